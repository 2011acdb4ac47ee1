//! The HTTP proxy through which this host reaches other nodes if it cannot reach them directly.

use std::{fmt, io, sync::Arc};

use arc_swap::ArcSwapOption;
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use weft_http::TunnelError;

use super::{HostPort, connect_any};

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

    async fn tunnel(&self, to: &HostPort) -> io::Result<TcpStream> {
        let stream = connect_any(&self.address.parse().map_err(io::Error::other)?).await?;
        let login = self.authorization.replace(char::is_control, "");
        let login = Some(login.as_bytes()).filter(|login| !login.is_empty());
        match weft_http::tunnel(TokioIo::new(stream), &to.to_string(), login).await {
            Ok(stream) => Ok(stream.into_inner()),
            Err(error @ TunnelError::Refused(status)) if status == 403 => {
                Err(io::Error::other(format!(
                    "{error}; if it allows only port 443, set extra-port = 443 on the managers and use that"
                )))
            }
            Err(error) => Err(io::Error::other(weft_model::error::chain(&error))),
        }
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy").field("address", &self.address).finish_non_exhaustive()
    }
}
