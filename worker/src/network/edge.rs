//! The process `weft edge`, which serves the routes.
//!
//! It outlives the daemon, which finds it through its socket. The reconciler configures it before it
//! acknowledges assignments, so the managers know when it has a challenge or has dropped a task.

mod shared_port;

use std::{
    io::ErrorKind,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use tokio::time::{Instant, sleep};
use weft_edge::{Client, ClientError, Config, Options};
use weft_model::{
    error::chain,
    spec::{HTTP_PORT, HTTPS_PORT},
};

pub use shared_port::SharedPort;

use crate::helper::{Kind, Supervisor};

/// How long the daemon may take to give up the shared port.
const RELEASED_WITHIN: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(5);

/// What the edge of this node should do.
#[derive(Clone, Debug, PartialEq)]
pub struct WantedEdge {
    pub config: Config,
    /// `None`: all addresses of the host.
    pub address: Option<IpAddr>,
}

/// Handle of the process, which may not be running. Dropping it does not stop the process.
pub(crate) struct Edge {
    run_dir: PathBuf,
    client: Client,
    pub(super) supervisor: Supervisor,
    shared: Arc<SharedPort>,
    applied: Option<Config>,
}

impl Edge {
    pub(crate) fn new(run_dir: &Path) -> Self {
        Self {
            run_dir: run_dir.to_owned(),
            client: Client::new(run_dir),
            supervisor: Supervisor::new(Kind::Edge, run_dir),
            shared: Arc::new(SharedPort::new()),
            applied: None,
        }
    }

    pub(crate) fn shared_port(&self) -> Arc<SharedPort> {
        Arc::clone(&self.shared)
    }

    /// Starts or adopts the process, and configures it. With `verify` it must answer even if nothing
    /// has changed.
    pub(crate) async fn serve(&mut self, wanted: WantedEdge, verify: bool) -> Result<(), String> {
        let config = Config { cluster: Some(self.shared.socket_name()), ..wanted.config };
        if !self.supervisor.is_running() {
            let address = wanted.address.unwrap_or(Ipv6Addr::UNSPECIFIED.into());
            self.applied = None;
            let running = self.run(address).await;
            self.shared.claim(running.is_ok());
            running?;
        }
        let answer = match self.applied.as_ref() == Some(&config) {
            true if !verify => return Ok(()),
            true => self.client.status().await,
            false => self.client.set(&config).await,
        };
        match answer {
            Ok(status) => {
                for (host, why) in status.unusable {
                    tracing::warn!(host, why, "the edge cannot use a certificate");
                }
                self.applied = Some(config);
                Ok(())
            }
            Err(error) => {
                // It would go on sending requests to addresses that other tasks may get.
                self.supervisor.kill().await;
                self.applied = None;
                Err(chain(&error))
            }
        }
    }

    /// Stops the process if it is running.
    pub(crate) async fn stop(&mut self) {
        let request = async {
            let is_stopped = self.client.stop().await.is_ok();
            // The daemon need not wait for the last connections.
            self.shared.claim(!is_stopped);
            is_stopped
        };
        self.supervisor.stop_by(request).await;
        self.shared.claim(false);
    }

    async fn run(&mut self, address: IpAddr) -> Result<(), String> {
        let is_same = |ip: IpAddr| ip == address || ip.is_unspecified() && address.is_unspecified();
        let has_ports = self.client.status().await.map(|status| is_same(status.http.ip()));
        match has_ports {
            Ok(false) => self.stop().await,
            Err(ClientError::Io(_)) => self.supervisor.kill().await,
            Ok(true) | Err(ClientError::NotRunning) => {}
        }
        if !matches!(has_ports, Ok(true)) {
            self.free_ports(address).await?;
        }
        let [http, https] = [HTTP_PORT, HTTPS_PORT].map(|port| SocketAddr::new(address, port));
        let arguments = Options { run_dir: self.run_dir.clone(), http, https }.arguments();
        self.supervisor.ensure(&arguments).await.map_err(|error| chain(&error))
    }

    /// Takes the shared port from the daemon, but only if the edge can have the other one, too.
    async fn free_ports(&self, address: IpAddr) -> Result<(), String> {
        check_free(address, HTTP_PORT)?;
        self.shared.claim(true);
        let until = Instant::now() + RELEASED_WITHIN;
        loop {
            match check_free(address, HTTPS_PORT) {
                Err(_) if self.shared.is_wanted() && Instant::now() < until => sleep(POLL).await,
                result => return result,
            }
        }
    }
}

fn check_free(address: IpAddr, port: u16) -> Result<(), String> {
    match TcpListener::bind((address, port)) {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == ErrorKind::AddrInUse => {
            Err(format!("port {port}/tcp is in use by another program or container"))
        }
        Err(_) if address == Ipv6Addr::UNSPECIFIED => {
            check_free(Ipv4Addr::UNSPECIFIED.into(), port)
        }
        Err(error) => Err(format!("port {port}/tcp cannot be bound on {address}: {error}")),
    }
}
