//! Serves many sandboxes from one runtime. The caller binds the sockets of each sandbox in its
//! namespace. A client is identified by the socket that its queries arrive on, never by their
//! contents.
//!
//! Another process may hold the sockets too. When this server ends, it closes its own descriptors,
//! and queries wait in the sockets until the next server takes over.

mod egress;
mod sandbox;
mod search;
mod tcp;
mod thread;
mod totals;
mod udp;

use std::collections::BTreeMap;
use std::io;
use std::net::{TcpListener, UdpSocket};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::SetOnce;
use tokio::task::JoinSet;

pub use egress::Egress;
use sandbox::Sandbox;
pub use sandbox::Stats;
use thread::{Thread, keep_serving};
pub use totals::{Origin, Outcome, Totals, WAITS};

use crate::dns_client::DnsClient;
use crate::forward::Forwarder;
use crate::zone::Zones;

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) zones: ArcSwap<Zones>,
    pub(crate) forwarder: Arc<Forwarder>,
    pub(crate) counts: totals::Counts,
    egress: OnceLock<Arc<dyn Egress>>,
    /// Set when the server leaves new queries to the next one.
    ending: SetOnce<()>,
}

impl Shared {
    fn egress(&self) -> Option<&dyn Egress> {
        self.egress.get().map(Arc::as_ref)
    }
}

/// DNS server of a node. Dropping it stops everything that it started.
#[derive(Debug)]
pub struct Server {
    shared: Arc<Shared>,
    runtime: Handle,
    running: Mutex<BTreeMap<String, Running>>,
    /// Thread of the runtime, if the server has its own. Declared after the tasks, which must end
    /// first.
    _thread: Option<Thread>,
}

/// One sandbox and its tasks, which end when this value is dropped.
#[derive(Debug)]
struct Running {
    sandbox: Arc<Sandbox>,
    tasks: JoinSet<()>,
}

#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("sandbox {key} is already served")]
    Exists { key: String },
    #[error("sandbox {key} is not served")]
    Unknown { key: String },
    #[error("failed to register the sockets of sandbox {key}")]
    Socket { key: String, source: io::Error },
}

impl Server {
    /// Creates a server without sandboxes, whose tasks run on this runtime.
    pub fn new(zones: Zones, runtime: Handle) -> Self {
        let forwarder = Arc::default();
        let (zones, counts) = (ArcSwap::from_pointee(zones), totals::Counts::default());
        let shared = Arc::new(Shared {
            zones,
            forwarder,
            counts,
            egress: OnceLock::new(),
            ending: SetOnce::new(),
        });
        Self { shared, runtime, running: Mutex::default(), _thread: None }
    }

    /// Creates a server without sandboxes and with its own thread: other work of the process does
    /// not delay answers, and no answer moves between threads.
    pub fn start(zones: Zones) -> io::Result<Self> {
        let thread = Thread::start()?;
        let server = Self::new(zones, thread.runtime.clone());
        Ok(Self { _thread: Some(thread), ..server })
    }

    /// Subjects all forwarded queries to `egress`. Only the first call has an effect.
    pub fn filter(&self, egress: Arc<dyn Egress>) {
        self.shared.egress.get_or_init(|| egress);
    }

    /// Replaces all zones at once, effective with the next query of every sandbox.
    pub fn publish(&self, zones: Zones) {
        self.shared.zones.store(Arc::new(zones));
    }

    pub fn zones(&self) -> Arc<Zones> {
        self.shared.zones.load_full()
    }

    pub fn add(
        &self,
        key: &str,
        dns_client: DnsClient,
        udp: UdpSocket,
        tcp: TcpListener,
    ) -> Result<(), ServeError> {
        let mut running = self.running.lock();
        if running.contains_key(key) {
            return Err(ServeError::Exists { key: key.into() });
        }
        // Sockets can only be registered inside the runtime's context.
        let _entered = self.runtime.enter();
        let socket = |source| ServeError::Socket { key: key.into(), source };
        udp.set_nonblocking(true).and_then(|()| tcp.set_nonblocking(true)).map_err(socket)?;
        let udp = tokio::net::UdpSocket::from_std(udp).map_err(socket)?;
        let tcp = tokio::net::TcpListener::from_std(tcp).map_err(socket)?;
        let address = udp.local_addr().map_err(socket)?;
        let sandbox = Arc::new(Sandbox::new(key, self.shared.clone(), dns_client));
        let mut tasks = JoinSet::new();
        let (own, udp) = (sandbox.clone(), Arc::new(udp));
        tasks.spawn_on(
            keep_serving(move || udp::serve(own.clone(), udp.clone(), address)),
            &self.runtime,
        );
        let (own, tcp) = (sandbox.clone(), Arc::new(tcp));
        tasks.spawn_on(keep_serving(move || tcp::serve(own.clone(), tcp.clone())), &self.runtime);
        running.insert(key.into(), Running { sandbox, tasks });
        Ok(())
    }

    /// Changes the identity of a sandbox (its networks and servers), effective with the next query.
    pub fn update(&self, key: &str, dns_client: DnsClient) -> Result<(), ServeError> {
        let running = self.running.lock();
        let unknown = || ServeError::Unknown { key: key.into() };
        running.get(key).ok_or_else(unknown)?.sandbox.update(dns_client);
        Ok(())
    }

    /// Stops serving a sandbox and closes its sockets.
    pub fn remove(&self, key: &str) -> Result<(), ServeError> {
        let unknown = || ServeError::Unknown { key: key.into() };
        self.running.lock().remove(key).map(drop).ok_or_else(unknown)
    }

    /// Returns the keys of the served sandboxes, in order.
    pub fn sandboxes(&self) -> Vec<String> {
        self.running.lock().keys().cloned().collect()
    }

    pub fn stats(&self, key: &str) -> Option<Stats> {
        self.running.lock().get(key).map(|running| running.sandbox.counters.read())
    }

    /// Returns the counters of all sandboxes since the server's start.
    pub fn totals(&self) -> Totals {
        self.shared.counts.read()
    }

    /// Stops reading from the sockets, and returns when the queries that were read have their answers.
    pub async fn shutdown(&self) {
        // Fails if this is the second call.
        let _ = self.shared.ending.set(());
        let all = std::mem::take(&mut *self.running.lock());
        for running in all.into_values() {
            running.tasks.join_all().await;
        }
    }
}
