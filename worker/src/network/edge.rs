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

use nix::{sys::signal::Signal, unistd::Pid};
use tokio::{
    net::UnixStream,
    time::{Instant, sleep, sleep_until},
};
use weft_edge::{Client, ClientError, Config, Options, SOCKET, VERB};
use weft_model::{
    error::chain,
    spec::{HTTP_PORT, HTTPS_PORT},
};
use weft_worker_runtime::CgroupParents;

pub use shared_port::SharedPort;

use super::helper;

/// Minimum time between two starts, for a process that keeps crashing.
const RESTART_PAUSE: Duration = Duration::from_secs(1);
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
    cgroups: CgroupParents,
    shared: Arc<SharedPort>,
    /// Closes when the process exits.
    connection: Option<UnixStream>,
    applied: Option<Config>,
    next_start: Instant,
}

impl Edge {
    pub(crate) fn new(run_dir: &Path) -> Self {
        Self {
            run_dir: run_dir.to_owned(),
            client: Client::new(run_dir),
            cgroups: CgroupParents::detect(run_dir),
            shared: Arc::new(SharedPort::new()),
            connection: None,
            applied: None,
            next_start: Instant::now(),
        }
    }

    pub(crate) fn shared_port(&self) -> Arc<SharedPort> {
        Arc::clone(&self.shared)
    }

    /// Starts or adopts the process, and configures it. With `verify` it must answer even if nothing
    /// has changed.
    pub(crate) async fn serve(&mut self, wanted: WantedEdge, verify: bool) -> Result<(), String> {
        let config = Config { cluster: Some(self.shared.socket_name()), ..wanted.config };
        if !self.connection.as_ref().is_some_and(helper::is_open) {
            let address = wanted.address.unwrap_or(Ipv6Addr::UNSPECIFIED.into());
            (self.connection, self.applied) = (None, None);
            let connection = self.adopt_or_start(address).await;
            self.shared.claim(connection.is_ok());
            self.connection = Some(connection?);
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
                self.kill().await;
                self.applied = None;
                Err(chain(&error))
            }
        }
    }

    /// Waits until the process has exited and may be started again; forever if it is not running.
    pub(crate) async fn ended(&mut self) {
        let Some(connection) = &self.connection else { return std::future::pending().await };
        helper::hung_up(connection).await;
        sleep_until(self.next_start).await;
        tracing::warn!("the edge has exited");
        self.connection = None;
    }

    /// Stops the process if it is running.
    pub(crate) async fn stop(&mut self) {
        if self.connection.take().is_none() && !self.run_dir.join(SOCKET).exists() {
            return;
        }
        let ended = self.connect().await.as_ref().and_then(helper::pid).map(Pid::as_raw);
        if let Err(ClientError::Io(_)) = self.client.stop().await {
            self.kill().await;
        }
        // A file that stays only causes another attempt.
        let _ = std::fs::remove_file(self.run_dir.join(SOCKET));
        self.shared.claim(false);
        tracing::info!("stopped the edge");
        let cgroups = self.cgroups.clone();
        // Fails only after a panic, which leaves an empty cgroup.
        let _ = tokio::task::spawn_blocking(move || cgroups.remove_unused(ended)).await;
    }

    async fn adopt_or_start(&mut self, address: IpAddr) -> Result<UnixStream, String> {
        let is_same = |ip: IpAddr| ip == address || ip.is_unspecified() && address.is_unspecified();
        match self.client.status().await {
            Ok(status) if is_same(status.http.ip()) => {
                // The new process takes over the sockets. If it fails, the old one serves on.
                if status.program != weft_edge::program() {
                    match self.start(address).await {
                        Ok(connection) => return Ok(connection),
                        Err(why) => tracing::warn!(why, "failed to replace the edge"),
                    }
                }
                if let Some(connection) = self.connect().await {
                    tracing::info!(pid = status.pid, "adopted the edge");
                    return Ok(connection);
                }
            }
            Ok(_) => self.stop().await,
            Err(ClientError::Io(_)) => self.kill().await,
            Err(ClientError::NotRunning) => {}
        }
        self.free_ports(address).await?;
        self.start(address).await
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

    async fn start(&mut self, address: IpAddr) -> Result<UnixStream, String> {
        self.next_start = Instant::now() + RESTART_PAUSE;
        let [http, https] = [HTTP_PORT, HTTPS_PORT].map(|port| SocketAddr::new(address, port));
        let mut words = Options { run_dir: self.run_dir.clone(), http, https }.arguments();
        words.insert(0, VERB.into());
        let mut child = helper::spawn("/proc/self/exe".as_ref(), words, &self.cgroups)
            .map_err(|error| format!("failed to start the edge: {error}"))?;
        let connection = helper::wait_for_socket(&mut child, &self.run_dir.join(SOCKET)).await;
        let connection = connection.ok_or("the edge did not start; see the daemon's log")?;
        tracing::info!(pid = child.id(), "started the edge");
        tokio::spawn(async move { child.wait().await });
        Ok(connection)
    }

    async fn kill(&self) {
        if let Some(connection) = self.connect().await.as_ref().or(self.connection.as_ref()) {
            helper::signal(connection, Signal::SIGKILL).await;
        }
    }

    async fn connect(&self) -> Option<UnixStream> {
        UnixStream::connect(self.run_dir.join(SOCKET)).await.ok()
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
