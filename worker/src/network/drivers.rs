//! Docker plugins as network and address management drivers. Weft serves names and virtual
//! addresses; a network driver provides the interfaces, which the reconciler leaves alone.
//!
//! Each network and endpoint is recorded before its driver learns of it, and stays recorded until
//! the driver has answered its removal. Calls to one driver are made one at a time, and no other
//! driver or container waits for them.

mod discovery;
mod endpoints;
mod ipam;
mod networks;
mod records;
mod replies;
mod requests;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    path::Path,
    sync::Arc,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{Notify, OwnedMutexGuard, watch},
    task::JoinSet,
    time::Instant,
};
use weft_model::{NetworkId, State, object::Holder};

use self::records::Records;
pub(crate) use self::{endpoints::PluginEndpoint, networks::PluginNetwork};
use crate::cluster::Assigned;
use crate::plugins::{Error, Kind, Plugin, Plugins};

/// Interval at which failed removals are repeated, and changes of the nodes announced.
const TIDY_EVERY: Duration = Duration::from_secs(2);

/// One lock for each plugin, by its name.
#[derive(Default)]
pub(crate) struct PerPlugin<T>(Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<T>>>>);

impl<T: Default> PerPlugin<T> {
    pub(crate) fn of(&self, name: &str) -> Arc<tokio::sync::Mutex<T>> {
        Arc::clone(self.0.lock().entry(name.to_owned()).or_default())
    }
}

/// The state of the calls to one network driver.
#[derive(Default)]
struct Line {
    /// The nodes that the driver was told of, and whether each is this one.
    nodes: BTreeSet<(IpAddr, bool)>,
    /// The last call without a reply. Callers that waited behind it fail with it.
    silent: Option<(Instant, Error)>,
}

impl Line {
    fn note(&mut self, result: Result<(), Error>) -> Result<(), Error> {
        if let Err(error @ Error::NoReply { .. }) = &result {
            self.silent = Some((Instant::now(), error.clone()));
        }
        result
    }
}

/// The network and address management drivers of this node.
pub struct NetworkDrivers {
    plugins: Plugins,
    /// The node's own networks; `None` in simulations.
    own: Option<watch::Receiver<Arc<State>>>,
    assigned: watch::Receiver<Assigned>,
    records: Mutex<Records>,
    lines: PerPlugin<Line>,
    /// Notified when a driver is first used.
    used: Notify,
    /// The networks that each address management driver has learned of from this process.
    replayed: PerPlugin<BTreeSet<NetworkId>>,
}

impl NetworkDrivers {
    pub(crate) fn open(
        state_dir: &Path,
        plugins: Plugins,
        own: Option<watch::Receiver<Arc<State>>>,
        assigned: watch::Receiver<Assigned>,
    ) -> Arc<Self> {
        let records = Mutex::new(Records::open(state_dir));
        let (lines, used, replayed) = Default::default();
        let drivers = Arc::new(Self { plugins, own, assigned, records, lines, used, replayed });
        let weak = Arc::downgrade(&drivers);
        drivers.plugins.add_users(move || weak.upgrade().map(|it| it.users()).unwrap_or_default());
        drivers
    }

    fn records(&self) -> MutexGuard<'_, Records> {
        self.records.lock()
    }

    fn own(&self) -> Arc<State> {
        self.own.as_ref().map(|own| Arc::clone(&own.borrow())).unwrap_or_default()
    }

    /// Returns the drivers that this node needs, each with a network that uses it.
    fn users(&self) -> Vec<(String, String)> {
        let mut users = users_in(&self.own());
        let records = self.records();
        let shared = records.networks().filter(|it| !it.is_local);
        users.extend(shared.map(|it| (it.plugin.clone(), format!("network {}", it.name))));
        users
    }

    /// Returns the address by which a sandbox reaches other networks because its drivers offer no
    /// gateway.
    pub(crate) fn way_out(&self, holder: Holder) -> Option<Ipv4Addr> {
        self.records().way_out(&records::owner_of(holder))
    }

    /// Repeats failed removals, and tells the drivers of changes of the nodes.
    pub(crate) async fn run(self: Arc<Self>) {
        let (mut names, mut jobs) = (BTreeSet::new(), JoinSet::new());
        loop {
            names.extend(self.records().plugins());
            if names.is_empty() {
                self.used.notified().await;
            }
            for name in &names {
                let Ok(mut line) = self.lines.of(name).try_lock_owned() else { continue };
                let (drivers, name) = (Arc::clone(&self), name.clone());
                jobs.spawn(async move {
                    if let Err(error) = drivers.tidy(&name, &mut line).await {
                        tracing::debug!(%error, "failed to notify a network driver");
                    }
                });
            }
            tokio::time::sleep(TIDY_EVERY).await;
            while jobs.try_join_next().is_some() {}
        }
    }

    /// Waits for the turn at a driver. Fails if a call has stayed without a reply meanwhile.
    async fn line(&self, name: &str) -> Result<OwnedMutexGuard<Line>, Error> {
        let queued = Instant::now();
        let line = self.lines.of(name).lock_owned().await;
        line.silent.clone().filter(|(at, _)| *at > queued).map_or(Ok(line), |(_, error)| Err(error))
    }

    /// Removes the unused endpoints and networks of a driver now. [`Self::run`] repeats what fails.
    async fn settle(&self, name: &str) {
        if let Ok(mut line) = self.line(name).await
            && let Err(error) = self.tidy(name, &mut line).await
        {
            tracing::warn!(%error, "failed to notify a network driver, trying again later");
        }
    }

    /// Brings a driver up to date. The plugin is looked for only if there is something to tell.
    async fn tidy(&self, name: &str, line: &mut Line) -> Result<(), Error> {
        let removed = self.remove_unused(name).await;
        line.note(removed)?;
        let announced = self.announce(name, line).await;
        line.note(announced)
    }

    async fn remove_unused(&self, name: &str) -> Result<(), Error> {
        let ended = self.records().ended(name);
        for endpoint in ended {
            self.delete_endpoint(&self.driver(name).await?, endpoint).await?;
        }
        let unused = self.records().unused_networks(name, &self.own());
        for network in unused {
            self.delete_network(&self.driver(name).await?, network).await?;
        }
        Ok(())
    }

    async fn driver(&self, name: &str) -> Result<Plugin, Error> {
        self.plugins.get(name, Kind::Network).await
    }
}

/// Returns the plugins of the networks in a state, each with the network that uses it.
pub fn users_in(state: &State) -> Vec<(String, String)> {
    let specs = state.networks().map(|network| &network.spec);
    let users = specs.flat_map(|spec| {
        let plugins = spec.plugin.iter().chain(&spec.ipam_driver);
        plugins.map(|plugin| (plugin.clone(), format!("network {}", spec.name)))
    });
    users.collect()
}

/// Calls a method whose refusal changes nothing for Weft, such as a removal.
///
/// # Errors
/// If the plugin does not answer, so that the call has to be repeated.
async fn notify(plugin: &Plugin, method: &str, body: &requests::Request<'_>) -> Result<(), Error> {
    match plugin.call(method, body).await {
        Ok(_) | Err(Error::Unimplemented { .. }) => Ok(()),
        Err(error @ (Error::Refused { .. } | Error::Unusable { .. })) => {
            tracing::warn!(%error, "a plugin refused a call");
            Ok(())
        }
        Err(error) => Err(error),
    }
}
