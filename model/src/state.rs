//! State of the cluster as a single value, which only commands can change.
//!
//! `apply` is total and deterministic: the same log leads to the same state on every manager. A
//! command is validated first, and then changes everything or nothing.

mod client;
mod cluster;
mod concerned;
mod container;
mod difference;
mod external;
mod indexed;
mod ingress;
mod journal;
mod level;
mod local;
mod network;
mod node;
mod point_to_point;
mod policy;
mod predefined;
mod root;
mod secret;
mod service;
mod task;
mod tunnel;

use std::{net::IpAddr, sync::Arc, time::Duration};

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

pub use concerned::Concerned;
pub use difference::{Pair, differences};
pub use local::SubnetConstraints;
pub use network::AddressUse;

use self::indexed::{Indexed, Referent};
use crate::{
    command::{Applied, Command, Digest, Named, Outcome, Proposal},
    id::{
        AttachmentId, ContainerId, NetworkId, NodeId, PointToPointId, RequestId, SecretId,
        ServiceId, TaskId,
    },
    object::{
        Attachment, ClientCertificate, Cluster, Container, ExternalAttachment, Holder, Network,
        Node, NodeState, RemovedNode, Service, Task, Wanted,
    },
    point_to_point::PointToPointLink,
    rejected::Rejected,
    schema::{Level, is_default},
    secret::Secret,
    time::Time,
};

/// Maximum number of results kept for retries.
const REQUESTS_MAX: usize = 4_096;
/// Time that a result is kept; callers retry for seconds.
const REQUEST_KEPT: Duration = Duration::from_secs(600);

type Map<K, V> = RedBlackTreeMapSync<K, Arc<V>>;

/// Result of an identified write, for retries.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Recorded {
    at: Time,
    outcome: Outcome,
    // Older snapshots lack this field.
    #[serde(default)]
    digest: Option<Digest>,
}

/// All objects of the cluster. Cheap to clone: only a few reference counts change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct State {
    revision: u64,
    now: Time,
    cluster: Option<Arc<Cluster>>,
    nodes: Map<NodeId, Node>,
    networks: Indexed<Network>,
    services: Indexed<Service>,
    tasks: Indexed<Task>,
    attachments: Indexed<Attachment>,
    #[serde(default, skip_serializing_if = "is_default")]
    secrets: Map<SecretId, Secret>,
    // Older snapshots lack these fields.
    #[serde(default, rename = "foreigners")]
    externals: Map<AttachmentId, ExternalAttachment>,
    #[serde(default)]
    containers: Map<ContainerId, Container>,
    #[serde(default, rename = "cables")]
    point_to_point_links: Map<PointToPointId, PointToPointLink>,
    #[serde(default)]
    removed: Map<NodeId, RemovedNode>,
    #[serde(default)]
    clients: Map<String, ClientCertificate>,
    requests: Map<RequestId, Recorded>,
    /// See [`crate::schema`].
    #[serde(default, skip_serializing_if = "is_default")]
    level: Level,
}

impl State {
    /// Applies `proposal`, the log entry at `index`. Each command is applied completely or, if it
    /// is rejected, not at all. A retry of an identified write gets the first result.
    pub fn apply(&mut self, index: u64, proposal: &Proposal) -> Outcome {
        self.revision = index;
        self.now = self.now.max(proposal.now);
        if let Some(outcome) = proposal.request.as_ref().and_then(|named| self.repeated(named)) {
            return outcome;
        }
        let results = match &proposal.commands[..] {
            all @ [Command::Transaction, ..] => vec![self.run_atomically(all); all.len()],
            all => all.chunks(1).map(|one| self.run_atomically(one)).collect(),
        };
        let outcome = Outcome { results };
        // A rejected write has changed nothing, so a retry may be applied.
        let changed = outcome.results.iter().any(Result::is_ok);
        if let Some(named) = proposal.request.as_ref().filter(|_| changed) {
            self.record(named.clone(), outcome.clone());
        }
        outcome
    }

    /// Returns the result of applying a proposal with one command, and the resulting state.
    ///
    /// # Errors
    /// [`Rejected`] when the command is invalid or rejected.
    pub fn attempt(&self, proposal: &Proposal) -> Result<(State, Applied), Rejected> {
        proposal.commands.iter().try_for_each(Command::check)?;
        let mut next = self.clone();
        // The leader raises the level before it writes such a command.
        if proposal.commands.iter().any(|command| self.demotes_one_of_many_unreachable(command)) {
            next.level = next.level.max(level::DEMOTION_OF_UNREACHABLE);
        }
        let applied = next.apply(self.revision + 1, proposal).into_result()?;
        Ok((next, applied))
    }

    /// Applies commands to a copy, which replaces the state only if all of them succeed.
    fn run_atomically(&mut self, commands: &[Command]) -> Result<Applied, Rejected> {
        let mut next = self.clone();
        let applied =
            commands.iter().try_fold(Applied::default(), |_, command| next.run(command))?;
        *self = next;
        Ok(applied)
    }

    fn run(&mut self, command: &Command) -> Result<Applied, Rejected> {
        match command {
            Command::CreateCluster { cluster, node } => self.create_cluster(cluster, node),
            Command::UpdateCluster { expect, spec } => self.update_cluster(*expect, spec),
            Command::RotateToken { role, secret } => self.rotate_token(*role, *secret),
            Command::MintToken { token } => self.mint_token(token),
            Command::AddNode { node, secret } => self.add_node(node, *secret),
            Command::UpdateNode { id, expect, spec } => self.update_node(*id, *expect, spec),
            Command::DescribeNode { id, description, raft_incarnation } => {
                self.describe_node(*id, description, raft_incarnation.as_deref())
            }
            Command::ReportTunnel { id, report } => self.report_tunnel(*id, report),
            Command::RotateKey { id, generation, from } => self.rotate_key(*id, *generation, from),
            Command::SetNodeState { id, state, message } => {
                self.set_node_state(*id, *state, message)
            }
            Command::RemoveNode { id, force } => self.remove_node(*id, *force),
            Command::CreateNetwork { id, spec, vni, subnets } => {
                self.create_network(*id, spec, *vni, subnets)
            }
            Command::RemoveNetwork { id } => self.remove_network(*id),
            Command::SetGateway { network, node, addresses } => {
                self.set_gateway(*network, *node, addresses)
            }
            Command::CreatePolicy { network, policy } => self.create_policy(*network, policy),
            Command::RemovePolicy { name } => self.remove_policy(name),
            Command::CreateService { id, spec, vips } => self.create_service(*id, spec, vips),
            Command::UpdateService { id, expect, spec, vips, kind } => {
                self.update_service(*id, *expect, spec, vips, *kind)
            }
            Command::SetUpdateStatus { id, expect, status } => {
                self.set_update_status(*id, *expect, status)
            }
            Command::RemoveService { id } => self.remove_service(*id),
            Command::CreateSecret { id, spec, data } => self.create_secret(*id, spec, data),
            Command::UpdateSecret { id, expect, labels, data, services } => {
                self.update_secret(*id, *expect, labels, data.as_ref(), services)
            }
            Command::RemoveSecret { id } => self.remove_secret(*id),
            Command::CreateTask { id, service, slot, attempt, start_at, takes_over } => {
                self.create_task(*id, *service, *slot, *attempt, *start_at, *takes_over)
            }
            Command::Attach { task, attachments } => self.attach(*task, attachments),
            Command::Assign { task, node } => self.assign(*task, *node),
            Command::Explain { task, stuck } => self.explain(*task, stuck.as_ref()),
            Command::Stop { task, desired } => self.stop(*task, *desired),
            Command::Withdrawn { task } => self.withdrawn(*task),
            Command::Report { node, reports } => self.report(*node, reports),
            Command::Forget { task } => self.forget(*task),
            Command::AttachExternal { external } => self.attach_external(external),
            Command::ExternalReady { node, id } => self.external_ready(*node, *id),
            Command::DetachExternal { node, id } => self.detach_external(*node, *id),
            Command::SetPredefined { id, spec, subnets, readdressed } => {
                self.set_predefined(*id, spec, subnets, readdressed)
            }
            Command::CreateContainer { id, spec, endpoints } => {
                self.create_container(*id, spec, endpoints)
            }
            Command::SetContainer { id, wanted, ports, force } => {
                self.set_container(*id, *wanted, ports, *force)
            }
            Command::NoteContainer { id, last, wanted } => self.note_container(*id, last, *wanted),
            Command::Connect { container, spec, endpoint } => {
                self.connect(*container, spec, endpoint)
            }
            Command::Disconnect { container, network } => self.disconnect(*container, *network),
            Command::ConnectPair { id, ends } => self.connect_pair(*id, ends),
            Command::RenameContainer { id, name } => self.rename_container(*id, name),
            Command::UpdateContainer { id, limits, cgroup, restart } => {
                self.change_spec(*id, |spec| {
                    (spec.container.limits, spec.restart) = (*limits, *restart);
                    spec.container.cgroup.clone_from(cgroup);
                })
            }
            Command::ForgetContainer { id } => self.forget_container(*id),
            Command::NoteClient { certificate } => self.note_client(certificate),
            Command::RevokeClient { serials } => self.revoke_client(serials),
            Command::NodeCleared { id } => self.node_cleared(*id),
            Command::Transaction => Ok(Applied::default()),
            Command::RaiseLevel { level } => self.raise_level(*level),
            Command::RotateRoot { rotation, certificate_expiry } => {
                self.rotate_root(rotation, *certificate_expiry)
            }
            Command::FinishRootRotation { id } => self.finish_root_rotation(id),
        }
    }

    /// Returns the result of an earlier write with this ID, if it is still kept.
    pub fn recorded(&self, request: &RequestId) -> Option<&Outcome> {
        self.requests.get(request).map(|recorded| &recorded.outcome)
    }

    /// Returns the result for a write whose ID is already known: the first result if the request is
    /// the same, an error if it differs.
    pub fn repeated(&self, named: &Named) -> Option<Outcome> {
        let first = self.requests.get(&named.id)?;
        let other = first.digest.zip(named.digest).is_some_and(|(first, now)| first != now);
        Some(match other {
            true => Outcome { results: vec![Err(Rejected::OtherRequest)] },
            false => first.outcome.clone(),
        })
    }

    fn record(&mut self, named: Named, outcome: Outcome) {
        if self.requests.size() >= REQUESTS_MAX {
            self.drop_old_requests();
        }
        let recorded = Recorded { at: self.now, outcome, digest: named.digest };
        self.requests.insert_mut(named.id, Arc::new(recorded));
    }

    /// Drops expired results, and at least the older half.
    fn drop_old_requests(&mut self) {
        let mut by_age: Vec<_> =
            self.requests.iter().map(|(request, kept)| (kept.at, request.clone())).collect();
        by_age.sort();
        let (now, half) = (self.now, by_age.len() / 2);
        for (index, (at, request)) in by_age.into_iter().enumerate() {
            if index < half || now.since(at) > REQUEST_KEPT {
                self.requests.remove_mut(&request);
            }
        }
    }
}

/// Read access.
impl State {
    /// Returns the index of the last applied log entry.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the latest time of any proposal.
    pub fn now(&self) -> Time {
        self.now
    }

    /// Returns the cluster, once it is created.
    pub fn cluster(&self) -> Option<&Arc<Cluster>> {
        self.cluster.as_ref()
    }

    /// Returns all nodes, ordered by ID.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    /// Returns all networks, ordered by ID.
    pub fn networks(&self) -> impl Iterator<Item = &Arc<Network>> {
        self.networks.values()
    }

    /// Returns all services, ordered by ID.
    pub fn services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.services.values()
    }

    /// Returns all tasks, ordered by ID.
    pub fn tasks(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.values()
    }

    /// Returns all attachments, ordered by ID.
    pub fn attachments(&self) -> impl Iterator<Item = &Arc<Attachment>> {
        self.attachments.values()
    }

    pub fn node(&self, id: NodeId) -> Option<&Arc<Node>> {
        self.nodes.get(&id)
    }

    /// Returns the removed nodes that still hold addresses, ordered by ID.
    pub fn removed_nodes(&self) -> impl Iterator<Item = &Arc<RemovedNode>> {
        self.removed.values()
    }

    pub fn removed_node(&self, id: NodeId) -> Option<&Arc<RemovedNode>> {
        self.removed.get(&id)
    }

    /// Returns the serial numbers of revoked client certificates that have not expired.
    pub(crate) fn revoked_clients(&self) -> impl Iterator<Item = &String> {
        let revoked =
            self.clients().filter(|noted| noted.revoked.is_some() && noted.expires > self.now());
        revoked.map(|noted| &noted.serial)
    }

    /// Returns the stored client certificates, ordered by serial number.
    pub fn clients(&self) -> impl Iterator<Item = &Arc<ClientCertificate>> {
        self.clients.values()
    }

    pub fn client(&self, serial: &str) -> Option<&Arc<ClientCertificate>> {
        self.clients.get(serial)
    }

    /// Returns the number of addresses that a current or removed node holds.
    pub fn addresses_held_at(&self, node: NodeId) -> usize {
        self.attachments_on(node).map(|attachment| attachment.addresses.len()).sum()
    }

    pub fn network(&self, id: NetworkId) -> Option<&Arc<Network>> {
        self.networks.get(&id)
    }

    pub fn service(&self, id: ServiceId) -> Option<&Arc<Service>> {
        self.services.get(&id)
    }

    pub fn task(&self, id: TaskId) -> Option<&Arc<Task>> {
        self.tasks.get(&id)
    }

    pub fn attachment(&self, id: AttachmentId) -> Option<&Arc<Attachment>> {
        self.attachments.get(&id)
    }

    /// Finds a service by its name, in any letter case.
    pub fn service_named(&self, name: &str) -> Option<&Arc<Service>> {
        self.services.of(Referent::name(name)).find(|it| it.spec.name.eq_ignore_ascii_case(name))
    }

    /// Returns the services that publish ports.
    pub fn publishing_services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.services.of(Referent::Ingress)
    }

    /// Returns the services on this network and no other.
    pub(crate) fn services_only_on(&self, id: NetworkId) -> impl Iterator<Item = &Arc<Service>> {
        self.services.of(Referent::Network(id))
    }

    /// Returns the services on this network and others.
    pub(crate) fn services_also_on(&self, id: NetworkId) -> impl Iterator<Item = &Arc<Service>> {
        self.services.of(Referent::OneOfNetworks(id))
    }

    /// Returns the draining tasks that nodes may still send new connections to.
    pub fn withdrawing_tasks(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.of(Referent::Withdrawal)
    }

    /// Returns the tasks of a service.
    pub fn tasks_of(&self, service: ServiceId) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.of(Referent::Service(service))
    }

    /// Returns the tasks without a node.
    pub fn unassigned_tasks(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.of(Referent::NoNode)
    }

    /// Returns the tasks on a node.
    pub fn tasks_on(&self, node: NodeId) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.of(Referent::Node(node))
    }

    /// Returns the attachments to a network.
    pub fn attachments_to(&self, network: NetworkId) -> impl Iterator<Item = &Arc<Attachment>> {
        self.attachments.of(Referent::Network(network))
    }

    /// Returns the attachments on a node.
    pub fn attachments_on(&self, node: NodeId) -> impl Iterator<Item = &Arc<Attachment>> {
        self.attachments.of(Referent::Node(node))
    }

    /// Returns whether DNS and VIPs include the holder of an attachment: it is running, healthy and
    /// wanted, and its node is reachable. A service without such a task keeps those on silent
    /// nodes: only their daemons may be away, and no other task could answer.
    pub fn is_visible(&self, holder: Holder) -> bool {
        let in_touch = |node| self.node(node).is_some_and(|node| node.in_touch());
        let is_silent = |node| self.node(node).is_some_and(|it| it.state == NodeState::Silent);
        let is_reachable = |task: &Arc<Task>| task.is_ready() && task.node.is_some_and(in_touch);
        match holder {
            Holder::Task(task) => self.task(task).is_some_and(|task| {
                is_reachable(task)
                    || task.is_ready()
                        && task.node.is_some_and(is_silent)
                        && !self.tasks_of(task.service).any(is_reachable)
            }),
            Holder::External(id) => {
                self.external(id).is_some_and(|external| external.ready && in_touch(external.node))
            }
            Holder::Container(id) => {
                self.container(id).is_some_and(|container| container.wanted == Wanted::Running)
            }
        }
    }

    /// Returns the cluster, or an error if there is none.
    pub(crate) fn require_cluster(&self) -> Result<&Arc<Cluster>, Rejected> {
        self.cluster.as_ref().ok_or_else(|| Rejected::Forbidden {
            what: "this node is not part of a cluster".to_owned(),
            why: "there is nothing to manage yet".to_owned(),
            hint: "weft cluster init".to_owned(),
        })
    }
}

/// Returns the error for a name or ID that no object has.
pub(crate) fn not_found(kind: &str, name: impl ToString) -> Rejected {
    Rejected::NotFound { kind: kind.to_owned(), name: name.to_string() }
}

/// Checks that the caller has seen the current version.
pub(crate) fn expect_version(
    kind: &str,
    name: &str,
    expected: Option<u64>,
    found: u64,
) -> Result<(), Rejected> {
    match expected {
        Some(expected) if expected != found => {
            Err(Rejected::Stale { kind: kind.to_owned(), name: name.to_owned(), expected, found })
        }
        Some(_) | None => Ok(()),
    }
}

/// Returns the number of IPv4 and of IPv6 addresses.
pub(crate) fn families<'a>(addresses: impl IntoIterator<Item = &'a IpAddr>) -> (usize, usize) {
    addresses.into_iter().fold((0, 0), |(v4, v6), address| match address {
        IpAddr::V4(_) => (v4 + 1, v6),
        IpAddr::V6(_) => (v4, v6 + 1),
    })
}

impl Applied {
    /// Returns a result with the ID of an object.
    pub(crate) fn of(id: impl ToString) -> Self {
        Self { id: id.to_string() }
    }
}
