//! Docker's plugins on this host: drivers of networks, addresses and volumes.
//!
//! [`Plugins`] finds a plugin by name, and [`Plugin`] calls it. [`managed`] plugins are installed
//! from a registry and run by this daemon. [`external`] ones are started by others, and found by a
//! socket or a file with their address.
//!
//! **Architecture invariant:** each call has its own connection and a time limit, and no lock is held
//! during it, so a plugin that hangs holds up only its callers.

mod error;
mod external;
mod managed;
mod tls;
mod transport;
pub mod volumes;

use std::{
    collections::BTreeSet,
    fmt::{self, Display},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::sync::watch;

pub use error::Error;
use external::External;
pub use managed::{DIRECTORY, InstallError, Source, stop_all};
use managed::{Installed, Managed};
use transport::{Address, Failure};

use crate::images;

const SOCKETS: &str = "/run/docker/plugins";
/// Time between two searches for external plugins.
const SCAN_EVERY: Duration = Duration::from_secs(2);
/// Attempts to reach a managed plugin whose end the supervisor has yet to see, and their distance.
const ATTEMPTS: (usize, Duration) = (10, Duration::from_millis(200));
/// Methods that change nothing.
const QUESTIONS: [&str; 5] =
    ["Capabilities", "Get", "GetCapabilities", "GetDefaultAddressSpaces", "List"];

/// An interface that a plugin implements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Network,
    Ipam,
    Volume,
}

impl Kind {
    const ALL: [Self; 3] = [Self::Network, Self::Ipam, Self::Volume];

    /// Returns the type as `docker node inspect` shows it.
    pub fn word(self) -> &'static str {
        match self {
            Self::Network => "Network",
            Self::Ipam => "IPAM",
            Self::Volume => "Volume",
        }
    }

    fn interface(self) -> &'static str {
        match self {
            Self::Network => "NetworkDriver",
            Self::Ipam => "IpamDriver",
            Self::Volume => "VolumeDriver",
        }
    }

    fn of_interface(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.interface().eq_ignore_ascii_case(name))
    }

    /// Time limit of a call. A volume driver may have to create or attach a disk.
    fn deadline(self) -> Duration {
        match self {
            Self::Network | Self::Ipam => Duration::from_secs(15),
            Self::Volume => Duration::from_secs(120),
        }
    }
}

impl Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Network => "network",
            Self::Ipam => "IPAM",
            Self::Volume => "volume",
        })
    }
}

/// One interface of a plugin that was found.
#[derive(Clone)]
pub struct Plugin {
    kind: Kind,
    name: String,
    address: Address,
    managed: Option<Arc<Installed>>,
}

impl Plugin {
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Calls a method of the interface. `()` sends no body.
    pub async fn call(&self, method: &str, request: &impl Serialize) -> Result<Value, Error> {
        self.send(method, &serde_json::to_value(request).map_err(|why| self.error(why))?).await
    }

    async fn send(&self, method: &str, body: &Value) -> Result<Value, Error> {
        let path = format!("{}.{method}", self.kind.interface());
        let mut reply = self.address.post(&path, body, self.kind.deadline()).await;
        for _ in 1..ATTEMPTS.0 {
            let is_repeatable = match &reply {
                Err(Failure::Unreachable(_)) => true,
                Err(Failure::Broken(_)) => QUESTIONS.contains(&method),
                _ => false,
            };
            let Some(managed) = self.managed.as_ref().filter(|_| is_repeatable) else { break };
            tokio::time::sleep(ATTEMPTS.1).await;
            managed.listening(self.kind).await?;
            reply = self.address.post(&path, body, self.kind.deadline()).await;
        }
        reply.map_err(|failure| Error::of_call(self.kind, &self.name, method, failure))
    }

    /// Reads a reply as Go does, because plugins are tested only with Docker.
    pub fn parse<T: DeserializeOwned>(&self, reply: Value) -> Result<T, Error> {
        weft_image::json::from_value(reply)
            .map_err(|why| self.error(format!("invalid reply: {why}")))
    }

    /// Returns where the host has a path that the plugin has named; `None` if it is not absolute.
    pub fn on_host(&self, path: &Path) -> Option<PathBuf> {
        match &self.managed {
            Some(managed) => managed.on_host(path),
            None => path.is_absolute().then(|| path.to_owned()),
        }
    }

    /// Returns the error for a reply that cannot be used.
    pub fn error(&self, why: impl Display) -> Error {
        Error::Unusable { kind: self.kind, name: self.name.clone(), why: why.to_string() }
    }
}

type Available = watch::Sender<BTreeSet<(Kind, String)>>;
/// Returns pairs of a plugin's name and one of its users.
type Users = Arc<dyn Fn() -> Vec<(String, String)> + Send + Sync>;

/// The plugins of this host. Cheap to clone. The default has none.
#[derive(Clone, Default)]
pub struct Plugins(Arc<Inner>);

#[derive(Default)]
struct Inner {
    external: External,
    managed: Managed,
    available: Available,
    users: Mutex<Vec<Users>>,
}

impl Plugins {
    /// Returns the managed plugins of these directories, and the plugins in Docker's.
    pub fn of_host(state_dir: &Path, run_dir: &Path, registries: images::Settings) -> Self {
        let (external, available) = (External::of_host(), Available::default());
        let managed = Managed::load(state_dir, run_dir, registries, &available);
        Self(Arc::new(Inner { external, managed, available, ..Inner::default() }))
    }

    /// Finds and activates a plugin. Waits for a managed one that is starting.
    pub async fn get(&self, name: &str, kind: Kind) -> Result<Plugin, Error> {
        let (plugin, implements) = match self.0.managed.named(name) {
            Some(managed) => {
                managed.listening(kind).await?;
                let (name, address) = (managed.name.clone(), managed.address());
                let implements = managed.implements(kind);
                (Plugin { kind, name, address, managed: Some(managed) }, implements)
            }
            None => {
                let (address, kinds) = self.0.external.get(name, kind).await?;
                let name = name.to_owned();
                (Plugin { kind, name, address, managed: None }, kinds.contains(&kind))
            }
        };
        match implements {
            true => Ok(plugin),
            false => Err(plugin.error(format!("it is no {kind} driver"))),
        }
    }

    /// Subscribes to the plugins that accept calls.
    pub fn available(&self) -> watch::Receiver<BTreeSet<(Kind, String)>> {
        self.0.available.subscribe()
    }

    /// Adds a source of users, which keep a plugin from being disabled or removed. `users` returns
    /// pairs of a plugin's name and a user such as `network blue`.
    pub fn add_users(&self, users: impl Fn() -> Vec<(String, String)> + Send + Sync + 'static) {
        self.0.users.lock().push(Arc::new(users));
    }

    pub fn names(&self, kind: Kind) -> Vec<String> {
        let all = self.0.available.borrow();
        all.iter().filter(|(its, _)| *its == kind).map(|(_, name)| name.clone()).collect()
    }

    /// Starts the managed plugins, and keeps [`Self::available`] up to date.
    pub async fn run(self) {
        tokio::join!(self.0.managed.resume(), self.follow_external());
    }

    async fn follow_external(&self) {
        let (mut known, mut is_first) = (BTreeSet::new(), true);
        loop {
            let now = self.0.external.scan().await;
            self.0.available.send_if_modified(|all| {
                all.retain(|plugin| !known.contains(plugin));
                all.extend(now.iter().cloned());
                std::mem::take(&mut is_first) || known != now
            });
            known = now;
            tokio::time::sleep(SCAN_EVERY).await;
        }
    }
}
