//! The faults that concern this node.
//!
//! The assignments say whom a fault affects, and [`flows`] derives the packets from them. Its end
//! comes from the managers through [`sync`], and is kept in the [`ledger`]; a fault without one has
//! not begun. The [`applier`] brings both into the kernel.

mod applier;
mod flows;
mod ledger;
mod sync;

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::sync::watch;
use weft_identity::LiveIdentity;
use weft_model::{
    Assignments,
    assignments::{EndpointItem, FaultItem, Item, Key},
    fault::{FaultId, REMOVED},
};
use weft_overlay::{
    Dataplane,
    kernel::{KernelError, fault::sweep},
};
use weft_proto::{
    convert::{fault, value},
    v1,
};

use self::{
    applier::{Applier, Wanted},
    ledger::Ledger,
};
use super::desired::AssignmentIndex;

#[derive(Debug)]
pub struct Faults {
    applier: Arc<Mutex<Applier>>,
    faults: watch::Sender<Vec<LocalFault>>,
    contacts: watch::Sender<Contacts>,
    /// Revision of the assignments that were applied last.
    revision: watch::Sender<u64>,
    /// Whether the kernel may have tables that an earlier daemon has left.
    has_leftovers: Mutex<bool>,
}

/// The managers to ask, and the certificate for that.
#[derive(Clone, Debug, Default)]
struct Contacts {
    identity: Option<LiveIdentity>,
    managers: BTreeSet<SocketAddr>,
}

/// A fault as this node has applied it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalFault {
    pub id: FaultId,
    pub item: Arc<FaultItem>,
    /// Serial number of its end; 0 until it has begun.
    serial: u64,
    ends: Option<Instant>,
    /// The kernel's refusal, if there is one.
    error: String,
}

impl Faults {
    pub fn open(run_dir: &Path) -> Self {
        let ledger = Ledger::open(run_dir);
        Self {
            has_leftovers: Mutex::new(ledger.is_on_disk()),
            applier: Arc::new(Mutex::new(Applier::new(ledger))),
            faults: watch::Sender::default(),
            contacts: watch::Sender::default(),
            revision: watch::Sender::default(),
        }
    }

    pub fn set_identity(&self, identity: LiveIdentity) {
        self.contacts.send_modify(|contacts| contacts.identity = Some(identity));
    }

    /// Applies the faults of the assignments to the host and to the sandboxes of `desired`.
    pub async fn follow(
        &self,
        assignments: &Assignments,
        index: &AssignmentIndex<'_>,
        desired: &Dataplane,
    ) {
        let items = assignments
            .items
            .others()
            .range(Key::Fault(FaultId(0))..=Key::Fault(FaultId(u64::MAX)));
        let extra_port =
            self.contacts.borrow().identity.as_ref().and_then(LiveIdentity::extra_port);
        let wanted = Vec::from_iter(items.filter_map(|entry| {
            let (Key::Fault(id), Item::Fault(item)) = entry else { return None };
            let flows = flows::of(item, index, desired, extra_port);
            Some(Wanted { id: *id, item: Arc::clone(item), flows })
        }));
        let sweeps = std::mem::take(&mut *self.has_leftovers.lock());
        if wanted.is_empty() && self.faults.borrow().is_empty() && !sweeps {
            return;
        }
        let sandboxes =
            sweeps.then(|| desired.sandboxes.values().map(|it| it.netns.clone()).collect());
        self.change(move |applier| applier.want(wanted, sandboxes)).await;
        self.revision.send_replace(assignments.revision);
        let managers = index.cluster.map(|cluster| cluster.managers.clone()).unwrap_or_default();
        self.contacts.send_if_modified(|it| {
            std::mem::replace(&mut it.managers, managers.clone()) != managers
        });
    }

    pub fn in_force(&self) -> Vec<LocalFault> {
        self.faults.borrow().iter().filter(|fault| !fault.time_left().is_zero()).cloned().collect()
    }

    /// Returns the faults in force, with this node's counters.
    pub async fn list(&self) -> Vec<v1::Fault> {
        let all = self.change(|_| {}).await.into_iter().filter(|(it, _)| !it.time_left().is_zero());
        all.map(|(fault, counters)| v1::Fault { counters: Some(counters), ..fault.to_wire() })
            .collect()
    }

    /// Ends faults on this node alone.
    pub async fn remove(&self, ids: Vec<FaultId>) {
        let now = Instant::now();
        self.change(move |applier| ids.iter().for_each(|id| applier.set_end(*id, REMOVED, now)))
            .await;
    }

    /// Changes what is wanted and brings it into the kernel. Returns the faults and their counters.
    async fn change(
        &self,
        edit: impl FnOnce(&mut Applier) + Send + 'static,
    ) -> Vec<(LocalFault, v1::FaultCounters)> {
        let (applier, faults) = (Arc::clone(&self.applier), self.faults.clone());
        let changing = weft_proto::task::spawn_blocking(move || {
            // Each pass compares everything again.
            let mut applier = applier.lock();
            edit(&mut applier);
            let applied = applier.apply();
            let now: Vec<_> = applied.iter().map(|(fault, _)| fault.clone()).collect();
            faults.send_if_modified(|before| std::mem::replace(before, now.clone()) != now);
            applied
        });
        changing.await.unwrap_or_default()
    }
}

impl LocalFault {
    pub fn time_left(&self) -> Duration {
        self.ends.map_or(Duration::ZERO, |ends| ends.duration_since(Instant::now()))
    }

    /// Returns "f1 (partition between web and db)".
    pub fn summary(&self) -> String {
        fault::summary(&self.to_wire())
    }

    /// Returns whether the fault affects packets between two members, in either direction.
    pub fn is_between(
        &self,
        index: &AssignmentIndex<'_>,
        one: &EndpointItem,
        other: &EndpointItem,
    ) -> bool {
        let spec = &self.item.spec;
        let leads =
            |from, to| flows::has(index, &spec.from, from) && flows::has(index, &spec.to, to);
        let are_apart = if spec.is_between_nodes() { one.node != other.node } else { one != other };
        are_apart && (leads(one, other) || leads(other, one))
    }

    fn to_wire(&self) -> v1::Fault {
        let hostname = |id| self.item.nodes.get(&id).map(|node| node.hostname.clone());
        let created_at = Some(value::timestamp(self.item.created));
        v1::Fault {
            id: self.id.to_string(),
            meta: Some(v1::Meta { created_at, ..v1::Meta::default() }),
            spec: Some(fault::spec(&self.item.spec, hostname)),
            time_left: Some(value::duration(self.time_left())),
            effect: self.item.spec.effect.to_string(),
            ..v1::Fault::default()
        }
    }
}

/// Removes the faults from the host, while no daemon runs.
pub fn remove_all(run_dir: &Path) -> Result<(), KernelError> {
    let mut ledger = Ledger::open(run_dir);
    if ledger.is_on_disk() {
        sweep(None, &[])?;
        ledger.retain(|_, _| false);
    }
    Ok(())
}
