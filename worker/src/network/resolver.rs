//! The process `weft resolver`, which answers the DNS queries of all sandboxes and outlives the daemon.
//!
//! [`Resolver`] holds the names and sockets that it should serve. The reconciler's `keeper` runs the
//! [`process`], and sends it the changes over a `connection`. The process keeps the `answers` for
//! outside names, and opens the addresses that the `rules` allow.

mod answers;
mod connection;
mod journal;
mod keeper;
mod message;
pub mod process;
mod rules;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::IpAddr,
    path::PathBuf,
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::sync::Notify;
use weft_dns::{DnsClient, Zones, server::Totals};
use weft_worker_runtime::DnsSockets;

use self::connection::{Connection, Served, Wanted};
pub(crate) use self::{answers::Usage, keeper::Keeper};
use crate::helper::{Kind, Supervisor};

#[derive(Debug, Default)]
pub struct Resolver {
    wanted: Mutex<Wanted>,
    changed: Notify,
    /// Locked for the whole of a call.
    connection: Mutex<Option<Connection>>,
    error: Mutex<Option<String>>,
    /// The run directory, while no rule needs the process.
    spare: Mutex<Option<PathBuf>>,
}

impl Resolver {
    pub fn zones(&self) -> Arc<Zones> {
        Arc::clone(&self.wanted.lock().zones)
    }

    /// Returns why no process has served for a while.
    pub fn error(&self) -> Option<String> {
        self.error.lock().clone()
    }

    /// Replaces all zones at the end of the present reconciliation.
    pub(crate) fn publish(&self, zones: Zones) {
        self.wanted.lock().zones = Arc::new(zones);
    }

    /// Serves a sandbox once [`Self::update`] has set its identity. Until then its queries wait in
    /// the sockets: a client without networks would be told that its names do not exist.
    pub(crate) fn add(&self, key: &str, sockets: DnsSockets) {
        self.wanted
            .lock()
            .sandboxes
            .insert(key.to_owned(), Served { sockets: Arc::new(sockets), client: None });
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.wanted.lock().sandboxes.contains_key(key)
    }

    /// Sets the identity of a sandbox, if it was added.
    pub(crate) fn update(&self, key: &str, client: DnsClient) {
        if let Some(served) = self.wanted.lock().sandboxes.get_mut(key)
            && served.client.as_deref() != Some(&client)
        {
            served.client = Some(Arc::new(client));
            self.changed.notify_one();
        }
    }

    /// Closes the sockets of a sandbox, also those that only an earlier daemon has added.
    pub(crate) fn remove(&self, key: &str) {
        let mut wanted = self.wanted.lock();
        wanted.sandboxes.remove(key);
        wanted.removed.insert(key.to_owned());
        self.changed.notify_one();
    }

    /// Stops a process without sandboxes when the daemon ends. It would exit by itself, but cannot remove its cgroup.
    pub(crate) async fn stop_if_spare(&self) {
        let is_unused = self.wanted.lock().sandboxes.is_empty();
        let spare = self.spare.lock().take();
        if is_unused && let Some(run_dir) = spare {
            Supervisor::new(Kind::Resolver, &run_dir).stop().await;
        }
    }

    /// Returns the counters since the start of the process. Blocks.
    pub(crate) fn totals(&self) -> Totals {
        self.call(Connection::status).map(|status| status.totals).unwrap_or_default()
    }

    /// Returns the new queries for outside names, and the names behind pairs of source and destination. Blocks.
    pub(crate) fn usage(&self, pairs: BTreeSet<(IpAddr, IpAddr)>) -> Usage {
        self.call(|connection| connection.usage(pairs)).unwrap_or_default()
    }

    fn send_names(&self, connection: &mut Connection) -> io::Result<()> {
        let wanted = {
            let mut wanted = self.wanted.lock();
            Wanted {
                zones: Arc::clone(&wanted.zones),
                sandboxes: BTreeMap::clone(&wanted.sandboxes),
                removed: std::mem::take(&mut wanted.removed),
            }
        };
        connection.serve(wanted)
    }

    fn call<T>(&self, call: impl FnOnce(&mut Connection) -> io::Result<T>) -> io::Result<T> {
        let mut connection = self.connection.lock();
        call(connection.as_mut().ok_or(io::ErrorKind::NotConnected)?).inspect_err(|error| {
            tracing::warn!(%error, "a call to the DNS server has failed");
            *connection = None;
            self.changed.notify_one();
        })
    }
}
