//! The HTTP proxy through which this host reaches other nodes if it cannot reach them directly.

use std::{fmt, io, sync::Arc};

use arc_swap::ArcSwapOption;
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::{HostPort, connect_any};

/// Maximum length of the proxy's status line and headers.
const HEAD_MAX: usize = 8 << 10;

static CURRENT: ArcSwapOption<Proxy> = ArcSwapOption::const_empty();

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proxy {
    /// `HOST:PORT`.
    pub address: String,
    /// Value of `Proxy-Authorization`; may be empty.
    pub authorization: String,
}

impl Proxy {
    /// Sets the proxy of the whole process: a joining node has no identity that could hold it.
    pub fn set(proxy: Option<Self>) {
        CURRENT.store(proxy.map(Arc::new));
    }

    pub fn current() -> Option<Self> {
        CURRENT.load().as_deref().cloned()
    }

    pub(super) async fn connect(&self, to: &HostPort) -> io::Result<TcpStream> {
        self.tunnel(to)
            .await
            .map_err(|error| io::Error::other(format!("proxy {}: {error}", self.address)))
    }

    /// The tunnel of hyper-util would drop the status of a refusal.
    async fn tunnel(&self, to: &HostPort) -> io::Result<TcpStream> {
        let mut request = format!("CONNECT {to} HTTP/1.1\r\nHost: {to}\r\n");
        if !self.authorization.is_empty() {
            request += &format!(
                "Proxy-Authorization: {}\r\n",
                self.authorization.replace(char::is_control, "")
            );
        }
        let mut stream = connect_any(&self.address.parse().map_err(io::Error::other)?).await?;
        stream.write_all(format!("{request}\r\n").as_bytes()).await?;
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") && head.len() < HEAD_MAX {
            head.push(stream.read_u8().await?);
        }
        let head = String::from_utf8_lossy(&head);
        let (_, status) =
            head.lines().next().and_then(|line| line.split_once(' ')).unwrap_or_default();
        let advice = match status.split(' ').next() {
            Some("200") => return Ok(stream),
            Some("407") => "; proxy authorization required",
            Some("403") => {
                "; if it allows only port 443, set extra-port = 443 on the managers and use that"
            }
            _ => "",
        };
        Err(io::Error::other(format!("it answers {status:.80}{advice}")))
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy").field("address", &self.address).finish_non_exhaustive()
    }
}
