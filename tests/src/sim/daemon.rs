//! Simulated daemon, which opens the manager's store and starts the worker.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwapOption;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tempfile::TempDir;
use tokio::{sync::watch, task::JoinSet};
use weft_identity::{Cipher, LiveIdentity};
use weft_manager::admit::{Consent, admit_each};
use weft_manager::store::Migrations;
use weft_manager::{
    Manager, ManagerConfig, ManagerSlot, ManagerTimings,
    store::{self, Backend, LogLimits},
};
use weft_migrations::replicated;
use weft_model::{
    Cluster, ClusterId, Command,
    command::NewNode,
    object::{ClusterSpec, Meta, NodeDescription, Tokens},
    schema::{self, LEVEL, Level},
    spec::{NodeSpec, Role},
};
use weft_worker::{Worker, worker::Membership};

use super::{
    HOSTS, MANAGERS,
    attachment_backend::SimAttachmentBackend,
    audit::Audit,
    clock::{SimClock, WallClock},
    disk::{Disk, Member},
    ids::{HostId, address, host_name, node_id},
    kernel::SimHostKernel,
    link::{Dialler, Links},
    machine::Machine,
    message::{Answer, Call, Message, Response},
    net::{Net, RaftTransport},
    runtime::FakeRuntime,
    trace::Trace,
    tracker::AssignmentTracker,
};

/// Limits of the Raft log. Frequent compaction makes sure that snapshots are sent and read.
const LIMITS: LogLimits = LogLimits { snapshot_after: 40, keep: 20, promote_lag: 200, reserve: 0 };
/// Prefix length of networks. Few addresses mean that released ones are reused immediately.
const SUBNET: u8 = 29;
/// Interval of key rotation: the minimum.
pub(super) const KEY_ROTATION: Duration = Duration::from_secs(60);
/// Timeout for the removal of a demoted manager from Raft before its store is closed.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(3);
const JOIN_TIMEOUT: Duration = Duration::from_secs(3);
const JOIN_RETRY: Duration = Duration::from_millis(500);
/// Secrets of the join tokens for workers and managers.
const SECRETS: ([u8; 16], [u8; 16]) = ([1; 16], [2; 16]);

/// One host and its connections to the rest of the simulation. Clones are the same host.
#[derive(Clone)]
pub(super) struct Site {
    pub(super) id: HostId,
    pub(super) seed: u64,
    pub(super) clock: SimClock,
    pub(super) net: Net,
    pub(super) trace: Trace,
    pub(super) audit: Audit,
    pub(super) identity: LiveIdentity,
    pub(super) links: Links,
    /// Membership data and the manager's store.
    pub(super) disk: Disk,
    pub(super) dir: Arc<TempDir>,
    pub(super) machine: Machine,
    /// Assignments that may be in effect on this host.
    pub(super) tracker: AssignmentTracker,
    /// Error of the wall clock in milliseconds, positive if it is fast.
    pub(super) skew: i64,
    /// Schema level that the host announces until its first restart.
    pub(super) first_level: Level,
    /// Whether this host has created the cluster.
    pub(super) created_cluster: Arc<AtomicBool>,
    /// Whether the next start recovers the cluster.
    pub(super) force_new_cluster: Arc<AtomicBool>,
}

impl Site {
    pub(super) fn name(&self) -> String {
        host_name(self.id)
    }

    pub(super) fn note(&self, what: impl std::fmt::Display) {
        self.trace.note(&self.name(), what);
    }
}

pub(super) fn first_member(host: HostId) -> Member {
    let managers = (1..=MANAGERS).map(address).collect();
    Member { node: node_id(host, 0), number: host.into(), role: role(host), managers }
}

fn cluster_id() -> ClusterId {
    ClusterId::from_bytes([0xc1; 32])
}

fn role(host: HostId) -> Role {
    if host <= MANAGERS { Role::Manager } else { Role::Worker }
}

pub(super) fn description(host: HostId, level: Level) -> NodeDescription {
    NodeDescription {
        hostname: host_name(host),
        address: address(host),
        data_path: address(host).ip(),
        engine_version: schema::release(level),
        nano_cpus: 4_000_000_000,
        memory: 8 << 30,
        machine: host_name(host),
        ..weft_model::fixtures::description(1)
    }
}

/// Components of a running daemon, for the rest of the simulation.
#[derive(Clone)]
pub(super) struct Slots {
    pub(super) manager: ManagerSlot,
    pub(super) worker: Arc<ArcSwapOption<Worker>>,
}

impl Slots {
    pub(super) fn empty() -> Self {
        let (manager, worker) =
            (Arc::new(ArcSwapOption::empty()), Arc::new(ArcSwapOption::empty()));
        Self { manager, worker }
    }
}

/// Runs a daemon. All its tasks end with its runtime.
pub(super) async fn run(site: Site, slots: Slots, start: u64) {
    let mut random = StdRng::seed_from_u64(site.seed ^ start.rotate_left(32));
    let member = match site.disk.member() {
        Some(member) => member,
        None => join(&site).await,
    };
    let level = if start == 1 { site.first_level } else { LEVEL };
    site.tracker.set_level(level);
    let boot = format!("{:032x}", random.random::<u128>());
    let seed = random.random();
    let (incarnation, raft_incarnation) = watch::channel(None);
    let mut daemon = MemberDaemon { site, slots, random, running: JoinSet::new(), incarnation };
    if member.role == Role::Manager && !daemon.start_manager(&member).await {
        return;
    }
    // The session ends when this sender is dropped.
    let (_described, description) = watch::channel(description(daemon.site.id, level));
    let membership = Membership {
        identity: daemon.site.identity.clone(),
        description,
        raft_incarnation,
        managers: member.managers.clone(),
        boot,
        seed,
    };
    let Some(worker) = daemon.start_worker(&member).await else { return };
    let (links, host) = (daemon.site.links.clone(), daemon.site.id);
    let dialler = Dialler { links, host, node: member.node, tracker: daemon.site.tracker.clone() };
    worker.join_by(dialler, membership).await;
    daemon.create_cluster().await;
    daemon.follow_role(&worker).await;
}

struct MemberDaemon {
    site: Site,
    slots: Slots,
    random: StdRng,
    /// Background tasks of the manager.
    running: JoinSet<()>,
    /// Incarnation of the manager's store, for the session.
    incarnation: watch::Sender<Option<String>>,
}

impl MemberDaemon {
    /// Opens the manager's store. Returns `false` if this fails.
    async fn start_manager(&mut self, member: &Member) -> bool {
        let opened = match open(&self.site, member, self.random.random()).await {
            Ok(opened) => opened,
            Err(error) => {
                self.site.trace.violated(&self.site.name(), format!("{error:?}"));
                return false;
            }
        };
        self.slots.manager.store(Some(Arc::new(opened.clone())));
        self.site.note(format!("opens store {:.4}", opened.raft_incarnation()));
        self.incarnation.send_replace(Some(opened.raft_incarnation()));
        self.running.spawn(self.site.audit.clone().follow(self.site.name(), opened.clone()));
        self.running.spawn(trace_leadership(self.site.clone(), opened.clone()));
        self.running.spawn(report_fatal_error(self.site.clone(), opened));
        true
    }

    async fn start_worker(&self, member: &Member) -> Option<Arc<Worker>> {
        let Site { dir, machine, net, id, .. } = &self.site;
        let runtime = Arc::new(FakeRuntime::new(machine.clone()));
        let (machine, net, node) = (machine.clone(), net.clone(), member.node);
        let kernel = SimHostKernel::new(machine.clone());
        let backend = Arc::new(SimAttachmentBackend { machine, net, host: *id, node });
        match Worker::start_on(dir.path(), runtime, kernel, backend).await {
            Ok(worker) => {
                let worker = Arc::new(worker);
                self.slots.worker.store(Some(Arc::clone(&worker)));
                Some(worker)
            }
            Err(error) => {
                self.site.trace.violated(&self.site.name(), format!("{error:?}"));
                None
            }
        }
    }

    /// Creates the cluster, on the first host only.
    async fn create_cluster(&self) {
        let Some(manager) = self.slots.manager.load_full().filter(|_| self.site.id == 1) else {
            return;
        };
        if self.site.created_cluster.load(Ordering::Relaxed) {
            return;
        }
        match create_cluster(&self.site, &manager).await {
            Ok(()) => self.site.created_cluster.store(true, Ordering::Relaxed),
            Err(error) => {
                self.site
                    .trace
                    .violated(&self.site.name(), format!("cannot create the cluster: {error}"));
            }
        }
    }

    /// Applies changes of the desired role, until the daemon ends.
    async fn follow_role(&mut self, worker: &Worker) {
        let mut status = worker.session_status();
        loop {
            let (managers, wanted) = {
                let now = status.borrow_and_update();
                (now.managers.clone(), now.role)
            };
            if !managers.is_empty() {
                self.site.disk.change(|member| member.managers = managers);
            }
            let Some(member) = self.site.disk.member() else { return };
            match wanted.filter(|role| *role != member.role) {
                Some(Role::Manager) => self.become_manager(&member).await,
                Some(Role::Worker) => self.become_worker(&member).await,
                None => {}
            }
            if status.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    async fn become_manager(&mut self, member: &Member) {
        // The store of an earlier time as manager contains votes that are no longer valid.
        self.site.disk.erase_raft();
        if self.start_manager(member).await {
            self.site.disk.change(|member| member.role = Role::Manager);
            self.site.note("is a manager now");
        }
    }

    async fn become_worker(&mut self, member: &Member) {
        if let Some(manager) = self.slots.manager.load_full() {
            self.incarnation.send_replace(None);
            let mut changes = manager.store().watch();
            let removed = async {
                while manager.store().voters().iter().any(|voter| voter.number == member.number) {
                    if changes.changed().await.is_err() {
                        return;
                    }
                }
            };
            // If the timeout expires, the other managers remove this one without its help.
            let _ = tokio::time::timeout(REMOVAL_TIMEOUT, removed).await;
            self.slots.manager.store(None);
            self.running.shutdown().await;
            manager.shutdown().await;
        }
        self.site.disk.change(|member| member.role = Role::Worker);
        self.site.disk.erase_raft();
        self.site.note("is a worker now");
    }
}

/// Joins as a new node, with retries until a manager accepts.
async fn join(site: &Site) -> Member {
    let generation = site.disk.next_generation();
    let spec = NodeSpec { role: Role::Worker, ..NodeSpec::default() };
    let node = NewNode {
        id: node_id(site.id, generation),
        spec,
        description: description(site.id, LEVEL),
    };
    let request = format!("join-host-{:04}-node-{generation:04}", site.id);
    loop {
        let manager = site.machine.lock().random.random_range(1..=HOSTS);
        let body = Call::Join { request: request.clone(), node: node.clone(), secret: SECRETS.0 };
        let message = |call| Message::Api { call, client: site.id, hops: 0, body };
        match site.net.ask(site.id, manager, message).answer(JOIN_TIMEOUT).await {
            Some(Answer::Api(Ok(Response::NodeNumber(number)))) => {
                site.note(format!("is a new node, number {number}"));
                let managers = vec![address(manager)];
                let member = Member { node: node.id, number, role: Role::Worker, managers };
                site.disk.save(member.clone());
                return member;
            }
            // The cluster may not yet have noticed that the previous node is gone.
            _ => tokio::time::sleep(JOIN_RETRY).await,
        }
    }
}

async fn open(
    site: &Site,
    member: &Member,
    seed: [u8; 32],
) -> Result<Manager, weft_manager::StartError> {
    let config = ManagerConfig {
        audit: None,
        dir: "/nowhere".into(),
        node: member.node,
        number: member.number,
        cluster: cluster_id(),
        address: address(site.id),
        identity: site.identity.clone(),
        clock: Arc::new(WallClock { clock: site.clock.clone(), skew: site.skew }),
        seed,
        timings: ManagerTimings::default(),
        limits: LIMITS,
        migrations: Migrations {
            retired_fields: replicated::RETIRED_FIELDS,
            apply: replicated::apply,
        },
        cipher: Cipher::default(),
        plugins: None,
    };
    let transport = RaftTransport { net: site.net.clone(), host: site.id, number: member.number };
    let backend = Backend::Memory(site.disk.raft());
    if site.force_new_cluster.swap(false, Ordering::Relaxed) {
        return Manager::recover_on(config, backend, transport).await;
    }
    Manager::open_on(config, backend, transport).await
}

async fn create_cluster(site: &Site, manager: &Manager) -> Result<(), String> {
    let (worker, manager_secret) = SECRETS;
    let cluster = Cluster {
        id: cluster_id(),
        meta: Meta::default(),
        spec: ClusterSpec {
            subnet_size: SUBNET,
            key_rotation: Some(KEY_ROTATION),
            ..ClusterSpec::default()
        },
        tokens: Tokens { worker, manager: manager_secret, extra: Vec::new() },
        root_certificate: String::new(),
        root_key: String::new(),
        next_number: 1,
        last_vni: None,
        root_rotation: None,
        former_roots: Vec::new(),
        founded: site.first_level,
        former_backups: Default::default(),
        backup_key_is_saved: false,
    };
    let (first, own) = (new_node(site.id, site.first_level), address(site.id).to_string());
    manager.found(own, cluster, first).await.map_err(|error| format!("{error:?}"))?;
    for host in 2..=HOSTS {
        let secret = if role(host) == Role::Manager { manager_secret } else { worker };
        let commands = vec![Command::AddNode { node: new_node(host, site.first_level), secret }];
        let view = manager.view();
        let admitted = admit_each(&view, commands, view.now(), &Consent::default());
        let admitted = admitted.map_err(|refusal| refusal.rejected.to_string())?;
        let (_, outcome) =
            manager.store().propose(admitted).await.map_err(|error| error.to_string())?;
        outcome.into_result().map_err(|error| error.to_string())?;
    }
    Ok(())
}

fn new_node(host: HostId, level: Level) -> NewNode {
    let spec = NodeSpec { role: role(host), ..NodeSpec::default() };
    NewNode { id: node_id(host, 0), spec, description: description(host, level) }
}

/// Traces leadership and Raft members of this manager.
async fn trace_leadership(site: Site, manager: Manager) {
    let (mut leadership, mut changes) = (manager.store().leadership(), manager.store().watch());
    let (mut led, mut known) = (None, None);
    loop {
        let now = leadership.borrow_and_update().clone();
        let leads = now.is_leader().then_some(now.term);
        if leads != led {
            site.note(match leads {
                Some(term) => format!("leads in term {term}"),
                None => "is no longer the leader".to_owned(),
            });
            led = leads;
        }
        let store = manager.store();
        let members = (store.voters(), store.status().learners);
        if known.as_ref() != Some(&members) {
            site.note(format!(
                "voters {}, learners {}",
                format_members(&members.0),
                format_members(&members.1)
            ));
            known = Some(members);
        }
        tokio::select! {
            changed = leadership.changed() => if changed.is_err() { return },
            changed = changes.changed() => if changed.is_err() { return },
        }
    }
}

/// Formats members as their numbers and the first characters of their incarnations.
fn format_members(members: &[store::Member]) -> String {
    let member =
        |member: &store::Member| format!("{}:{:.4}", member.number, member.incarnation.to_string());
    let members: Vec<_> = members.iter().map(member).collect();
    format!("[{}]", members.join(" "))
}

/// Reports a fatal error of Raft. The simulated disk never fails, so any such error is a bug.
async fn report_fatal_error(site: Site, manager: Manager) {
    let error = manager.fatal().await;
    site.trace.violated(&site.name(), format!("{error}"));
}
