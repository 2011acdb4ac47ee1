//! The HTTP proxy through which this host reaches other nodes if it cannot reach them directly.

use std::{fmt, io, sync::Arc};

use arc_swap::ArcSwapOption;
use hyper_util::{client::legacy::connect::proxy::Tunnel, rt::TokioIo};
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tonic::transport::Uri;
use tower::{ServiceExt as _, service_fn};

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
        let failed = |error: &dyn std::error::Error| {
            io::Error::other(format!("proxy {}: {}", self.address, error.source().unwrap_or(error)))
        };
        let address: HostPort = self.address.parse().map_err(|it| failed(&it))?;
        let connector = service_fn(move |_| {
            let address = address.clone();
            async move { connect_any(&address).await.map(TokioIo::new) }
        });
        let mut tunnel = Tunnel::new(Uri::default(), connector);
        if !self.authorization.is_empty() {
            tunnel = tunnel.with_auth(self.authorization.parse().map_err(io::Error::other)?);
        }
        let target = format!("https://{to}").parse().map_err(io::Error::other)?;
        tunnel.oneshot(target).await.map(TokioIo::into_inner).map_err(|it| failed(&it))
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy").field("address", &self.address).finish_non_exhaustive()
    }
}
