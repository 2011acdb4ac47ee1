//! Operator of the cluster. It promotes, demotes, drains and activates nodes, rotates keys, and
//! replaces machines by new ones at the same address, one operation at a time.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use rand::RngExt as _;
use tonic::Code;
use weft_model::{
    NodeId,
    spec::{Availability, Role},
};
use weft_proto::v1::{self, RemoveNodeRequest, UpdateNodeRequest};

use super::{
    HOSTS, MANAGERS,
    caller::{Caller, Outcome, RETRY},
    chaos::Fault,
    clock::millis,
    daemon::Slots,
    disk::Disk,
    expected::NodeEntry,
    ids::{HostId, address, host_name},
    message::Call,
};

/// Maximum delay between two operations.
const PAUSE: Duration = Duration::from_millis(1_500);
const MANAGERS_MAX: usize = 5;
const DRAINED_MAX: usize = 3;
const VOTERS_TIMEOUT: Duration = Duration::from_secs(6);
/// Maximum time between the loss of a machine and the start of its replacement, in milliseconds.
const REPLACEMENT_DELAY_MAX: u64 = 3_000;

/// Faults requested by the operator, in order.
#[derive(Clone, Default)]
pub(super) struct FaultQueue(Arc<Mutex<VecDeque<Fault>>>);

impl FaultQueue {
    fn push(&self, fault: Fault) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push_back(fault);
    }

    /// Removes and returns the oldest request.
    pub(super) fn take(&self) -> Option<Fault> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).pop_front()
    }
}

pub(super) struct Operator {
    pub(super) caller: Caller,
    pub(super) stop: Arc<AtomicBool>,
    pub(super) fault_queue: FaultQueue,
    /// Disks and components of all hosts, in order.
    pub(super) machines: Vec<(Disk, Slots)>,
}

impl Operator {
    /// Runs operations until the stop flag is set, and completes the last one.
    pub(super) async fn run(mut self) {
        while !self.stop.load(Ordering::Relaxed) {
            let pause = self.caller.random.random_range(0..millis(PAUSE));
            tokio::time::sleep(Duration::from_millis(pause)).await;
            self.next().await;
        }
        self.reconnect_managers();
        self.caller.note("makes no more calls");
    }

    /// Does what `weft cluster reconnect` does, on a manager that was away while all the others
    /// that it knows were demoted. A simulated leader does not call nodes without a session.
    fn reconnect_managers(&self) {
        let mut managers = self.caller.expected.entries().nodes;
        managers.retain(|_, node| node.role == Role::Manager);
        for host in managers.keys() {
            let others = || managers.keys().filter(|it| *it != host).map(|it| address(*it));
            let (disk, slots) = &self.machines[usize::from(*host) - 1];
            if let (Some(member), Some(worker)) = (disk.member(), slots.worker.load_full())
                && !others().any(|other| member.managers.contains(&other))
            {
                self.caller.note(format!("reconnect {}", host_name(*host)));
                others().for_each(|other| worker.manager_found(other));
            }
        }
    }

    async fn next(&mut self) {
        let nodes = self.caller.expected.entries().nodes;
        let host = self.caller.random.random_range(1..=HOSTS);
        let node = nodes[&host];
        let managers = nodes.values().filter(|node| node.role == Role::Manager).count();
        let drained =
            nodes.values().filter(|node| node.availability == Availability::Drain).count();
        let may_demote = managers > usize::from(MANAGERS) && self.all_know_another_manager(host);
        match (self.caller.random.random_range(0..10), node.role, node.availability) {
            (0..=3, Role::Worker, _) if managers < MANAGERS_MAX => {
                self.set_role(host, Role::Manager).await;
            }
            (0..=3, Role::Manager, _) if may_demote => self.set_role(host, Role::Worker).await,
            (4..=7, _, Availability::Active) if drained < DRAINED_MAX => {
                self.set_availability(host, Availability::Drain).await;
            }
            (4..=7, _, Availability::Drain) => {
                self.set_availability(host, Availability::Active).await;
            }
            (8 | 9, Role::Worker, _) => self.replace(host, node).await,
            (8 | 9, Role::Manager, _) if may_demote => self.replace_manager(host, node).await,
            _ => self.caller.rotate_key(host, node.node).await,
        }
    }

    /// A node that knows none of the managers needs `weft cluster reconnect`.
    fn all_know_another_manager(&self, than: HostId) -> bool {
        let mut others = self.caller.expected.entries().nodes;
        others.retain(|host, node| *host != than && node.role == Role::Manager);
        let mut members = self.machines.iter().filter_map(|(disk, _)| disk.member());
        members.all(|member| others.keys().any(|host| member.managers.contains(&address(*host))))
    }

    async fn set_role(&mut self, host: HostId, role: Role) {
        let what = match role {
            Role::Manager => "promote",
            Role::Worker => "demote",
        };
        let value = match role {
            Role::Manager => v1::Role::Manager,
            Role::Worker => v1::Role::Worker,
        };
        let change = UpdateNodeRequest { role: Some(value.into()), ..Default::default() };
        self.update(host, what, change).await;
        self.record(host, |node| node.role = role);
    }

    async fn set_availability(&mut self, host: HostId, availability: Availability) {
        let (what, value) = match availability {
            Availability::Drain => ("drain", v1::Availability::Drain),
            Availability::Active | Availability::Pause => ("activate", v1::Availability::Active),
        };
        let change = UpdateNodeRequest { availability: Some(value.into()), ..Default::default() };
        self.update(host, what, change).await;
        self.record(host, |node| node.availability = availability);
    }

    fn record(&self, host: HostId, change: impl FnOnce(&mut NodeEntry)) {
        if let Some(node) = self.caller.expected.lock().nodes.get_mut(&host) {
            change(node);
        }
    }

    /// Repeats an update with the same request ID until it succeeds: a rejected update can succeed
    /// later.
    async fn update(&mut self, host: HostId, what: &str, change: UpdateNodeRequest) {
        let what = format!("{what} {}", host_name(host));
        let node = self.caller.expected.entries().nodes[&host].node;
        let request = self.caller.new_request_id();
        let call = |request_id| {
            let node = node.to_string();
            Call::UpdateNode(UpdateNodeRequest { node, request_id, ..change.clone() })
        };
        while let Outcome::Refused { status, .. } =
            self.caller.call_as(request.clone(), &what, call).await
        {
            // A random fault can start a wiped machine early. It replaces only a worker, so the
            // demotion was carried out, and its answer was lost.
            if status.code() == Code::NotFound && self.successor(host, node).is_some() {
                return;
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Replaces a manager and demotes it, before or after the loss of its machine. The voters must
    /// match the managers first, so that enough of them remain.
    async fn replace_manager(&mut self, host: HostId, node: NodeEntry) {
        let before = self.caller.random.random();
        if before {
            self.set_role(host, Role::Worker).await;
        }
        if self.voters_are_managers().await {
            if before {
                self.replace(host, node).await;
            } else {
                self.fault_queue.push(Fault::Wipe(host));
                self.set_role(host, Role::Worker).await;
                self.start_replacement(host, node).await;
            }
        }
    }

    /// Replaces a machine by a new one at the same address.
    async fn replace(&mut self, host: HostId, node: NodeEntry) {
        self.fault_queue.push(Fault::Wipe(host));
        self.start_replacement(host, node).await;
    }

    async fn start_replacement(&mut self, host: HostId, node: NodeEntry) {
        self.caller.note(format!("replace {}", host_name(host)));
        let pause = self.caller.random.random_range(0..REPLACEMENT_DELAY_MAX);
        tokio::time::sleep(Duration::from_millis(pause)).await;
        // Otherwise the new node can only join after the cluster has marked the old one as down.
        if self.caller.random.random() {
            self.remove(host, node).await;
        }
        self.fault_queue.push(Fault::Start(host));
        let new_node = loop {
            match self.successor(host, node.node) {
                Some(successor) => break successor,
                None => tokio::time::sleep(RETRY).await,
            }
        };
        let availability = Availability::Active;
        self.record(host, |entry| {
            *entry = NodeEntry { node: new_node, role: Role::Worker, availability };
        });
        self.caller.note(format!("{} is replaced", host_name(host)));
    }

    /// Returns the node that has joined from a host in place of `former`.
    fn successor(&self, host: HostId, former: NodeId) -> Option<NodeId> {
        let (disk, _) = &self.machines[usize::from(host) - 1];
        disk.member().map(|member| member.node).filter(|node| *node != former)
    }

    async fn remove(&mut self, host: HostId, node: NodeEntry) {
        let what = format!("remove node {}", host_name(host));
        let node = node.node.to_string();
        let call = |request_id| {
            Call::RemoveNode(RemoveNodeRequest { node: node.clone(), force: true, request_id })
        };
        // This fails if the new node has already joined and replaced the old one.
        let _ = self.caller.call(&what, call).await;
    }

    /// Waits until the voters match the managers, as shown in the list of nodes.
    async fn voters_are_managers(&self) -> bool {
        let matching = async {
            while !self.voters_match() {
                tokio::time::sleep(RETRY).await;
            }
        };
        tokio::time::timeout(VOTERS_TIMEOUT, matching).await.is_ok()
    }

    fn voters_match(&self) -> bool {
        let managers = self.machines.iter().filter_map(|(_, slots)| slots.manager.load_full());
        let Some(leader) = managers.into_iter().find(|manager| manager.is_leader()) else {
            return false;
        };
        let voters = leader.store().voters();
        let voters: BTreeSet<u64> = voters.iter().map(|voter| voter.number).collect();
        let state = leader.view();
        let wanted = state.nodes().filter(|node| node.spec.role == Role::Manager);
        voters == wanted.map(|node| node.number).collect()
    }
}
