//! State of the cluster as a single value, which only commands can change.
//!
//! `apply` is total and deterministic: the same log leads to the same state on every manager. A
//! command is validated first, and then changes everything or nothing.

mod address;
mod affinity;
mod backups;
mod client;
mod clock;
mod cluster;
mod concerned;
mod confine;
mod container;
mod deeds;
mod default_network;
mod device;
mod difference;
mod endpoint;
mod external;
mod fault;
mod host;
mod indexed;
mod ingress;
mod journal;
mod level;
mod limits;
mod local;
mod lookup;
mod members;
mod network;
mod node;
mod owners;
mod permit;
mod plugin;
mod point_to_point;
mod policy;
mod predefined;
mod rebalance;
mod replay;
mod requests;
mod root;
mod rotation;
mod route;
mod route_move;
mod rules;
mod runs;
mod secret;
mod service;
mod slot_address;
mod stack_history;
mod stack_release;
mod task;
mod team;
mod tunnel;
mod vacant_route;
mod view;
mod volume;
mod volume_move;

use std::{collections::BTreeSet, net::IpAddr, sync::Arc, time::Duration};

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

pub use address::AddressUse;
pub use concerned::Concerned;
pub use difference::{Pair, differences};
pub use local::SubnetConstraints;
pub use replay::{FirstLevel, Rule};
pub use route::RouteTarget;

use self::indexed::{Indexed, Referent};
use crate::team::{AlertReceiver, Grant, Note, Transient, User};
use crate::{
    acme::HostCertificate,
    command::{Applied, Command, Digest, Outcome, Proposal},
    fault::{Fault, FaultId},
    id::{AttachmentId, ContainerId, MoveId, NodeId, PointToPointId, RequestId, SecretId},
    object::Meta,
    object::{
        Attachment, ClientCertificate, Cluster, Container, ExternalAttachment, HostBinding,
        Network, Node, Release, RemovedNode, RouteMove, Service, StackRelease, Task, VacantRoute,
        VolumeBinding, VolumeMove,
    },
    point_to_point::PointToPointLink,
    rejected::Rejected,
    schema::{Level, is_default},
    secret::{Secret, SecretData},
    task_state::TaskState,
    time::Time,
};

type Map<K, V> = RedBlackTreeMapSync<K, Arc<V>>;

/// Result of an identified write, for retries.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Recorded {
    at: Time,
    outcome: Outcome,
    #[serde(default)]
    digest: Option<Digest>,
}

/// All objects of the cluster. Cheap to clone: only a few reference counts change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct State {
    revision: u64,
    now: Time,
    /// When `now` was last set back, and by how much.
    #[serde(default, skip_serializing_if = "is_default")]
    rewound: Option<(Time, Duration)>,
    cluster: Option<Arc<Cluster>>,
    nodes: Indexed<Node>,
    networks: Indexed<Network>,
    services: Indexed<Service>,
    tasks: Indexed<Task>,
    attachments: Indexed<Attachment>,
    #[serde(default, skip_serializing_if = "is_default")]
    secrets: Map<SecretId, Secret>,
    #[serde(default, skip_serializing_if = "is_default")]
    host_certificates: Map<String, HostCertificate>,
    #[serde(default, skip_serializing_if = "is_default")]
    acme_key: Option<SecretData>,
    /// By `NAME@ID`, or by the name if the ID is unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    bindings: Map<String, VolumeBinding>,
    /// The nodes whose copy of a volume attracts no tasks.
    #[serde(default, skip_serializing_if = "is_default")]
    forgotten: Map<String, BTreeSet<NodeId>>,
    /// By the name of the service.
    #[serde(default, skip_serializing_if = "is_default")]
    host_bindings: Map<String, HostBinding>,
    #[serde(default, skip_serializing_if = "is_default")]
    moves: Map<MoveId, VolumeMove>,
    #[serde(default, skip_serializing_if = "is_default")]
    releases: Arc<BTreeSet<Release>>,
    #[serde(default, skip_serializing_if = "is_default")]
    faults: Map<FaultId, Fault>,
    #[serde(default, skip_serializing_if = "is_default")]
    last_fault: FaultId,
    /// The highest version of a removed service or secret.
    #[serde(default, skip_serializing_if = "is_default")]
    removed_version: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    stack_releases: Map<String, Vec<StackRelease>>,
    /// The releases that other changes than deployments have made. Both lists share their numbers.
    #[serde(default, skip_serializing_if = "is_default")]
    stack_changes: Map<String, Vec<StackRelease>>,
    /// By the name of the route.
    #[serde(default, skip_serializing_if = "is_default")]
    route_moves: Map<String, RouteMove>,
    /// By the name of the route.
    #[serde(default, skip_serializing_if = "is_default")]
    vacant_routes: Map<String, VacantRoute>,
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
    #[serde(default, skip_serializing_if = "is_default")]
    users: Map<String, User>,
    #[serde(default, skip_serializing_if = "is_default")]
    alerts: Map<String, AlertReceiver>,
    /// The note of the last entry, if that has changed something.
    #[serde(skip)]
    note: Transient<Option<Arc<Note>>>,
    /// In a draft for a user: the grant that each command must stay within.
    #[serde(skip)]
    grant: Transient<Option<Arc<Grant>>>,
    /// The grants of all users, in a view that lacks the users.
    #[serde(skip)]
    hidden_grants: Transient<Vec<Arc<Grant>>>,
    /// Set during [`State::replay`].
    #[serde(skip)]
    first_level: Transient<Option<FirstLevel>>,
}

impl State {
    /// Applies `proposal`, the log entry at `index`. Each command is applied completely or, if it
    /// is rejected, not at all. A retry of an identified write gets the first result.
    pub fn apply(&mut self, index: u64, proposal: &Proposal) -> Outcome {
        let before = proposal.commands.iter().any(Command::is_judged).then(|| self.clone());
        let outcome = self.apply_part(index, proposal);
        if let Some(before) = before {
            self.record_changes(&before, &proposal.commands);
        }
        outcome
    }

    /// Like [`Self::apply`], for some of the commands that will make an entry. It records no release
    /// by itself.
    pub fn apply_part(&mut self, index: u64, proposal: &Proposal) -> Outcome {
        self.revision = index;
        self.note.0 = None;
        self.now = self.now.max(proposal.now);
        if let Some(outcome) = proposal.request.as_ref().and_then(|named| self.repeated(named)) {
            return outcome;
        }
        self.note.0.clone_from(&proposal.note);
        let results = match &proposal.commands[..] {
            all @ [Command::Transaction, ..] => vec![self.run_atomically(all); all.len()],
            all => all.chunks(1).map(|one| self.run_atomically(one)).collect(),
        };
        let outcome = Outcome { results };
        // A rejected write has changed nothing, so a retry may be applied.
        let changed = outcome.results.iter().any(Result::is_ok);
        self.note.0.take_if(|_| !changed);
        if let Some(named) = proposal.request.as_ref().filter(|_| changed) {
            self.record(named.clone(), outcome.clone());
        }
        outcome
    }

    /// Returns the state after a proposal all of whose commands are valid, without the releases that
    /// its entry would record, and the result of the last command.
    pub fn attempt(&self, proposal: &Proposal) -> Result<(State, Applied), Rejected> {
        proposal.commands.iter().try_for_each(Command::check)?;
        let mut next = self.clone();
        let applied = next.apply_part(self.revision + 1, proposal).into_result()?;
        Ok((next, applied))
    }

    /// Returns the record of a new service or secret. An update that names a removed one by its name and
    /// version must not find this one.
    fn new_meta(&self) -> Meta {
        Meta { version: self.removed_version + 1, ..Meta::new(self.now) }
    }

    fn note_removed(&mut self, meta: Meta) {
        if self.follows(Rule::VersionsAreUnique) {
            self.removed_version = self.removed_version.max(meta.version);
        }
    }

    /// Applies commands to a copy, which replaces the state only if all of them succeed.
    fn run_atomically(&mut self, commands: &[Command]) -> Result<Applied, Rejected> {
        let mut next = self.clone();
        let applied = commands.iter().try_fold(Applied::default(), |_, command| {
            next.permit(command).and_then(|()| next.run(command))
        })?;
        *self = next;
        Ok(applied)
    }

    fn run(&mut self, command: &Command) -> Result<Applied, Rejected> {
        match command {
            Command::CreateCluster { cluster, node } => self.create_cluster(cluster, node),
            Command::UpdateCluster { expect, spec } => self.update_cluster(*expect, spec),
            Command::RotateToken { role, secret } => self.rotate_token(*role, *secret),
            Command::MintToken { token } => self.mint_token(token),
            Command::SaveBackupKey => self.change_cluster(|it| it.backup_key_is_saved = true),
            Command::RevokeToken { token } => self.revoke_token(&token.secret),
            Command::AddNode { node, secret } => self.add_node(node, *secret),
            Command::UpdateNode { id, expect, spec } => {
                self.retry_moves_from(*id);
                self.update_node(*id, *expect, spec)
            }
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
            Command::CreatePluginNetwork { id, spec, vni, subnets, allocation } => {
                self.create_network(*id, spec, *vni, subnets)?;
                self.set_allocation(*id, allocation)
            }
            Command::SetVip { service, network, addresses } => {
                self.set_vip(*service, *network, addresses)
            }
            Command::Released { release } => Ok(self.drop_releases(std::slice::from_ref(release))),
            Command::RemoveNetwork { id } => self.remove_network(*id),
            Command::SetGateway { network, node, addresses } => {
                self.set_gateway(*network, *node, addresses)
            }
            Command::CreatePolicy { network, policy } => self.create_policy(*network, policy),
            Command::RemovePolicy { name } => self.remove_policy(name),
            Command::SetAcmeKey { key } => Ok(self.set_acme_key(key)),
            Command::NoteOrder { host, step } => Ok(self.note_order(host, step)),
            Command::AddFault { spec, ends } => self.add_fault(spec, *ends),
            Command::SetFaultEnd { id, serial, ends } => self.set_fault_end(*id, *serial, *ends),
            Command::RemoveFault { id } => Ok(self.remove_fault(*id)),
            Command::CreateService { id, spec, vips } => self.create_service(*id, spec, vips),
            Command::UpdateService { id, expect, spec, vips, kind } => {
                self.update_service(*id, *expect, spec, vips, *kind)
            }
            Command::SetUpdateStatus { id, expect, status } => {
                self.set_update_status(*id, *expect, status)
            }
            Command::PauseAfter { id, slots } => self.edit_service(*id, |service| {
                service.update.iter_mut().for_each(|update| update.pause_after = *slots);
                Ok(())
            }),
            Command::RecordRelease { stack, after_failure, restores } => {
                Ok(self.record_release(stack, *after_failure, *restores))
            }
            Command::ForgetReleases { stack } => Ok(self.forget_releases(stack)),
            Command::MoveRoute { route, moving } => Ok(self.move_route(route, moving)),
            Command::RemoveServiceKeepRoutes { id } => self.remove_service_keep_routes(*id),
            Command::RemoveVacantRoute { name } => self.remove_vacant_route(name),
            Command::RunJob { id, due } => self.run_job(*id, *due),
            Command::SkipJob { id, due, reason } => self.skip_job(*id, *due, *reason),
            Command::EndJob { id, spec_version, result } => {
                self.end_job(*id, *spec_version, *result)
            }
            Command::SetStopped { id, stopped } => self.set_stopped(*id, *stopped),
            Command::SetNextImage { id, pin } => self.edit_service(*id, |service| {
                service.next_image.clone_from(pin);
                Ok(())
            }),
            Command::Rebalance { id, moves } => self.rebalance(*id, moves),
            Command::RemoveService { id } => self.remove_service(*id),
            Command::CreateSecret { id, spec, data } => self.create_secret(*id, spec, data),
            Command::UpdateSecret { id, expect, labels, data, services } => {
                self.update_secret(*id, *expect, labels, data.as_ref(), services)
            }
            Command::RemoveSecret { id } => self.remove_secret(*id),
            Command::BindVolume { name, node, mark, markers, claims } => {
                self.bind_volume(name, *node, *mark, markers, claims)
            }
            Command::BindHost { service, binding } => Ok(self.bind_host(service, binding.as_ref())),
            Command::UnbindVolume { name, id, forget } => Ok(self.unbind_volume(name, *id, forget)),
            Command::StartMove { id, spec } => self.start_move(*id, spec),
            Command::AdvanceMove { id, stage } => self.advance_move(*id, *stage),
            Command::NoteMove { id, progress } => self.note_move(*id, *progress),
            Command::FailMove { id, error } => self.fail_move(*id, error),
            Command::ForgetMove { id } => self.forget_move(*id),
            Command::CreateTask {
                id,
                service,
                slot,
                attempt,
                start_at,
                takes_over,
                held,
                like,
            } => {
                self.create_task(*id, *service, *slot, *attempt, *start_at, *takes_over)?;
                self.make_successor(*id, *held, *like)
            }
            Command::Inherit { task, from } => self.edit_task(*task, |task| task.inherits = *from),
            Command::KeepAddresses { task } => self.keep_addresses(*task),
            Command::Reattach { task, attachments } => self.reattach(*task, attachments),
            Command::ClaimStop { task, until } => {
                self.edit_task(*task, |task| task.stops_by = Some(*until))
            }
            Command::Proceed { task } => self.edit_task(*task, |task| task.held = false),
            Command::Retain { task, spec_version } => {
                self.edit_task(*task, |task| task.spec_version = *spec_version)
            }
            Command::Doubt { task } => self.edit_task(*task, |task| {
                task.unconfirmed = task.status.state == TaskState::Running;
            }),
            Command::Attach { task, attachments } => self.attach(*task, attachments),
            Command::Assign { task, node } => self.assign(*task, *node),
            Command::Explain { task, stuck } => self.explain(*task, stuck.as_ref()),
            Command::Stop { task, desired } => self.stop(*task, *desired),
            Command::Withdrawn { task } => self.withdrawn(*task),
            Command::Report { node, reports } => self.report(*node, reports),
            Command::Forget { task } => self.forget(*task),
            Command::AttachExternal { external } => self.attach_external(external, None),
            Command::AddDevice { external, access } => self.add_device(external, access),
            Command::MoveDevice { id, external, access } => {
                self.move_device(*id, external.as_ref(), access)
            }
            Command::RemoveDevice { id } => self.remove_device(*id),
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
            Command::PutUser { user } => self.put_user(user),
            Command::RemoveUser { name } => self.remove_user(name),
            Command::AddAlert { receiver } => self.add_alert(receiver),
            Command::NoteAlert { name, progress } => self.note_alert(name, progress),
            Command::RemoveAlert { name } => self.remove_alert(name),
            Command::NoteClient { certificate } => self.note_client(certificate),
            Command::RevokeClient { serials } => self.revoke_client(serials),
            Command::NodeCleared { id } => self.node_cleared(*id),
            Command::RewindClock { to } => Ok(self.rewind_clock(*to)),
            Command::Transaction => Ok(Applied::default()),
            Command::RaiseLevel { level } => self.raise_level(*level),
            Command::Migrate { level } => self.migrate(*level),
            Command::RotateRoot { rotation, certificate_expiry } => {
                self.rotate_root(rotation, *certificate_expiry)
            }
            Command::FinishRootRotation { id } => self.finish_root_rotation(id),
        }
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
