//! The listeners of the metrics and the web page.

use std::{io::ErrorKind, net::SocketAddr, sync::Arc};

use anyhow::Context as _;
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;
use weft_proto::vital;
use weft_web::http::{Site, serve};

use crate::listen::PendingAddresses;

pub struct Server {
    flag: &'static str,
    pub address: SocketAddr,
    /// `None` if this host does not have the address yet.
    listener: Option<TcpListener>,
}

impl Server {
    /// Binds the address of `flag`, if it is set, so that the daemon fails to start if it is in use.
    pub async fn bind(
        what: &str,
        flag: &'static str,
        address: Option<SocketAddr>,
    ) -> anyhow::Result<Option<Self>> {
        let Some(address) = address else { return Ok(None) };
        let listener = match TcpListener::bind(address).await {
            Err(error) if error.kind() == ErrorKind::AddrNotAvailable => None,
            bound => {
                Some(bound.with_context(|| format!("cannot serve {what} on {address} ({flag})"))?)
            }
        };
        Ok(Some(Self { flag, address, listener }))
    }

    /// Serves `site` once the host has the address. Dropping the handle closes all connections.
    pub fn spawn(self, waiting: &PendingAddresses, site: impl Site) -> AbortOnDropHandle<()> {
        let waiting = waiting.clone();
        AbortOnDropHandle::new(tokio::spawn(vital::endless("pages", async move {
            let listener = match self.listener {
                Some(listener) => listener,
                None => waiting.bind(self.flag, self.address).await,
            };
            serve(listener, Arc::new(site)).await;
        })))
    }
}
