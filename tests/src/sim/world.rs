//! One run: a cluster is created, faults are injected while clients use it, and the result is
//! checked after the faults have ended.

mod drills;
mod faults;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime},
};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use weft_identity::{LiveIdentity, Role as TlsRole};
use weft_manager::{
    Manager,
    ca::{Authority, Subject},
};
use weft_model::{
    object::NodeState,
    schema::{LEVEL, PREVIOUS},
    spec::Role,
};

use super::{
    HOSTS, MANAGERS, TICK,
    audit::Audit,
    caller::Caller,
    chaos::Fault,
    client::{Client, variable_fields},
    clock::{SimClock, millis},
    convergence,
    daemon::{KEY_ROTATION, Site, first_member},
    disk::Disk,
    expected::{Certainty, ExpectedState},
    host::{self, Death, Host},
    ids::{HostId, host_name, node_id},
    keys,
    link::{Links, Liveness},
    local,
    machine::Machine,
    message::{Answer, Message},
    net::{Arrival, Net},
    operator::{FaultQueue, Operator},
    request,
    trace::Trace,
    tracker::AssignmentTracker,
};

const READY_TIMEOUT: Duration = Duration::from_secs(30);
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Minimum and maximum time until the keys are due for rotation when fault injection starts, in
/// milliseconds.
const KEY_TIME_LEFT: (u64, u64) = (2_000, 9_000);
/// Changes the seed for targeted faults, so that their random numbers differ from the others.
const TARGETED_SEED: u64 = 0x5eed;
const CLIENT_COUNT: u64 = 3;
/// Maximum error of a host's wall clock, in milliseconds.
const SKEW_MAX: i64 = 300;

#[derive(Debug)]
pub struct RunReport {
    /// Lines of all violations.
    pub violations: Vec<String>,
    /// Counters of the run, in one line.
    pub figures: String,
}

/// Runs the simulation of `seed`. `print` receives the trace line by line; runs with the same seed
/// have the same trace.
pub fn run(seed: u64, print: impl Fn(&str) + Send + Sync + 'static) -> RunReport {
    let clock = SimClock::default();
    World::new(seed, clock.clone(), Trace::new(clock, print)).run(seed)
}

struct World {
    random: StdRng,
    clock: SimClock,
    net: Net,
    links: Links,
    trace: Trace,
    audit: Audit,
    hosts: Vec<Host>,
    clients: Runtime,
    expected: ExpectedState,
    stop: Arc<AtomicBool>,
    /// Random numbers for targeted faults. They are separate, so that targeted faults do not change
    /// the random ones.
    targeted_random: StdRng,
    fault_queue: FaultQueue,
    /// Scheduled faults, by time and then in the order of scheduling.
    scheduled: BTreeMap<(u64, u64), Fault>,
    scheduled_count: u64,
    /// Number of kernel changes at the last check.
    kernel_changes: u64,
    /// Number of encrypted paths between nodes that were checked for lost packets.
    encrypted_paths: u64,
}

impl World {
    fn new(seed: u64, clock: SimClock, trace: Trace) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let net = Net::new(clock.clone(), random.random());
        let audit = Audit::new(trace.clone());
        let links = Links::new(net.clone(), clock.clone());
        let identity = identity();
        // In half of the runs, the hosts have the previous release until their first restart.
        let first_level = if seed.is_multiple_of(2) { PREVIOUS } else { LEVEL };
        let hosts = (1..=HOSTS)
            .map(|id| {
                Host::new(Site {
                    id,
                    seed: random.random(),
                    clock: clock.clone(),
                    net: net.clone(),
                    trace: trace.clone(),
                    audit: audit.clone(),
                    identity: identity.clone(),
                    links: links.clone(),
                    disk: Disk::new(first_member(id)),
                    dir: Arc::new(directory()),
                    machine: Machine::new(clock.clone(), random.random()),
                    tracker: AssignmentTracker::new(host_name(id), trace.clone()),
                    skew: random.random_range(-SKEW_MAX..=SKEW_MAX),
                    first_level,
                    created_cluster: Arc::default(),
                    force_new_cluster: Arc::default(),
                })
            })
            .collect();
        Self {
            random,
            clock,
            net,
            links,
            trace,
            audit,
            hosts,
            clients: host::runtime(),
            expected: ExpectedState::new(),
            stop: Arc::default(),
            targeted_random: StdRng::seed_from_u64(seed ^ TARGETED_SEED),
            fault_queue: FaultQueue::default(),
            scheduled: BTreeMap::new(),
            scheduled_count: 0,
            kernel_changes: 0,
            encrypted_paths: 0,
        }
    }

    fn run(mut self, seed: u64) -> RunReport {
        self.hosts.iter_mut().for_each(Host::start);
        if self.wait_until("the cluster is ready", READY_TIMEOUT, Self::not_ready) {
            self.age_keys();
            self.start_clients();
            self.inject_faults();
            self.end_faults();
            self.stop.store(true, Ordering::Relaxed);
            if self.converge() {
                self.drill(seed);
                self.converge();
            }
        }
        self.end()
    }

    fn converge(&mut self) -> bool {
        let converged =
            self.wait_until("the cluster has converged", CONVERGENCE_TIMEOUT, Self::not_converged);
        self.check_acknowledged();
        converged
    }

    /// Runs until `missing` returns nothing, or until the timeout. Checks are expensive, so there
    /// is a pause between them.
    fn wait_until(
        &mut self,
        what: &str,
        timeout: Duration,
        missing: fn(&Self) -> Vec<String>,
    ) -> bool {
        let deadline = self.clock.now() + millis(timeout);
        let mut last: Vec<String> = Vec::new();
        while self.clock.now() < deadline && self.trace.violations().is_empty() {
            self.run_for(CHECK_INTERVAL);
            let now = missing(self);
            if let Some(first) = now.first().filter(|first| last.first() != Some(*first)) {
                self.trace.note("all", format!("waiting: {first}"));
            }
            last = now;
            if last.is_empty() {
                self.trace.note("all", what);
                return true;
            }
        }
        self.trace.violated("all", format!("timeout after {timeout:?}: {what}"));
        for (host, manager) in self.managers() {
            self.trace.note(&host_name(host), format!("{:?}", manager.store().status()));
        }
        last.into_iter().for_each(|what| self.trace.violated("all", what));
        false
    }

    fn run_for(&mut self, span: Duration) {
        let end = self.clock.now() + millis(span);
        while self.clock.now() < end {
            self.tick();
        }
    }

    /// Advances all hosts and clients by one step.
    fn tick(&mut self) {
        while let Some(entry) = self.scheduled.first_entry() {
            if entry.key().0 > self.clock.now() {
                break;
            }
            let fault = entry.remove();
            self.inject(fault);
        }
        while let Some(fault) = self.fault_queue.take() {
            self.inject(fault);
        }
        self.hosts.iter().for_each(|host| host.site.machine.tick());
        let paused: Vec<_> = self.hosts.iter().filter(|h| h.is_paused()).map(Host::id).collect();
        for arrival in self.net.arrived(|host| paused.contains(&host)) {
            self.deliver(arrival);
        }
        self.check_machines();
        self.links.tick(|host| self.host(host).map_or(Liveness::Gone, Host::liveness));
        self.hosts.iter().for_each(Host::tick);
        self.clients.block_on(async { tokio::time::sleep(TICK).await });
        self.clock.advance(TICK);
    }

    fn deliver(&self, Arrival { from, to, message }: Arrival) {
        let host = self.host(to);
        match host.and_then(Host::death) {
            Some(Death::PowerCut) => return,
            Some(Death::Killed) => return self.reject(from, to, &message),
            None => {}
        }
        match (message, host) {
            (Message::Answer { call, answer }, _) => self.net.answered(call, answer),
            (Message::Raft { call, sender, bytes }, Some(host)) => {
                let Some(manager) = host.slots.manager.load_full() else {
                    let refused = Message::Answer { call, answer: Answer::Refused };
                    return self.net.send(to, from, refused);
                };
                let net = self.net.clone();
                host.spawn(async move {
                    let bytes = manager.store().handle(sender, bytes).await;
                    net.send(to, from, Message::Answer { call, answer: Answer::Raft(bytes) });
                });
            }
            (Message::Api { call, client, hops, body }, Some(host)) => {
                let (net, slot) = (self.net.clone(), Arc::clone(&host.slots.manager));
                host.spawn(request::take((net, to), slot, (call, client, hops, body)));
            }
            (Message::Local { call, body }, Some(host)) => {
                let (net, worker) = (self.net.clone(), Arc::clone(&host.slots.worker));
                host.spawn(local::take((net, to), worker, (call, body)));
            }
            (Message::Open { call, link, node, hops }, Some(host)) => {
                let slot = Arc::clone(&host.slots.manager);
                host.spawn(self.links.clone().take(slot, to, (call, link, node, hops)));
            }
            // Only hosts receive requests.
            (
                Message::Raft { .. }
                | Message::Api { .. }
                | Message::Local { .. }
                | Message::Open { .. },
                None,
            ) => {}
        }
    }

    /// Rejects a message to a machine whose daemon is not running.
    fn reject(&self, from: HostId, to: HostId, message: &Message) {
        match message {
            Message::Raft { call, .. }
            | Message::Api { call, .. }
            | Message::Local { call, .. }
            | Message::Open { call, .. } => {
                let refused = Message::Answer { call: *call, answer: Answer::Refused };
                self.net.send(to, from, refused);
            }
            Message::Answer { .. } => {}
        }
    }

    fn host(&self, id: HostId) -> Option<&Host> {
        self.hosts.iter().find(|host| host.id() == id)
    }

    fn host_mut(&mut self, id: HostId) -> &mut Host {
        self.hosts.iter_mut().find(|host| host.id() == id).expect("faults have valid host numbers")
    }

    fn managers(&self) -> impl Iterator<Item = (HostId, Arc<Manager>)> {
        self.hosts.iter().filter_map(|host| Some((host.id(), host.slots.manager.load_full()?)))
    }

    fn leader(&self) -> Option<(HostId, Arc<Manager>)> {
        self.managers().find(|(_, manager)| manager.is_leader())
    }

    // ---- creation

    /// Returns the number of voters and ready nodes, or nothing once the cluster is complete.
    fn not_ready(&self) -> Vec<String> {
        let Some((_, leader)) = self.leader() else { return vec!["no leader".to_owned()] };
        let voters = leader.store().voters().len();
        let state = leader.view();
        let ready = state.nodes().filter(|node| node.state == NodeState::Ready).count();
        if voters == usize::from(MANAGERS) && ready == usize::from(HOSTS) {
            return Vec::new();
        }
        vec![format!("{voters} voters, {ready} ready nodes")]
    }

    fn start_clients(&self) {
        let caller = |name: &str, number: u64| {
            let random = StdRng::seed_from_u64(self.hosts[0].site.seed.wrapping_add(number));
            let (net, trace) = (self.net.clone(), self.trace.clone());
            Caller::new(name, net, trace, self.expected.clone(), random)
        };
        for number in 1..=CLIENT_COUNT {
            let machines = self.hosts.iter().map(|host| host.site.machine.clone()).collect();
            let caller = caller(&format!("c{number}"), number);
            let client = Client { caller, stop: Arc::clone(&self.stop), machines, created: 0 };
            self.clients.spawn(client.run());
        }
        let machines = self.hosts.iter().map(|h| (h.site.disk.clone(), h.slots.clone())).collect();
        let operator = Operator {
            caller: caller("op", 0),
            stop: Arc::clone(&self.stop),
            fault_queue: self.fault_queue.clone(),
            machines,
        };
        self.clients.spawn(operator.run());
    }

    /// Advances the time of day, so that keys are due for rotation during fault injection.
    fn age_keys(&mut self) {
        let time_left =
            KEY_TIME_LEFT.0 + self.hosts[0].site.seed % (KEY_TIME_LEFT.1 - KEY_TIME_LEFT.0);
        self.clock.skip(KEY_ROTATION - Duration::from_millis(time_left));
    }

    // ---- checks

    /// Checks the conditions that must hold at any time: no two sandboxes have the same address in
    /// a network, no task runs twice, and no packet is lost because of a key rotation.
    fn check_machines(&mut self) {
        let changes = |host: &Host| host.site.machine.lock().changes + host.site.tracker.changes();
        let changes = self.hosts.iter().map(changes).sum();
        if changes != self.kernel_changes {
            self.kernel_changes = changes;
            let (lost, encrypted_paths) = keys::lost_packets(&self.hosts);
            self.encrypted_paths += encrypted_paths;
            lost.into_iter().for_each(|what| self.trace.violated("all", what));
            for what in convergence::duplicate_addresses(&self.hosts)
                .into_iter()
                .chain(convergence::duplicate_tasks(&self.hosts))
                .chain(convergence::released_early(&self.hosts, &self.audit.newest()))
            {
                self.trace.violated("all", what);
            }
        }
    }

    /// Returns the differences from the converged state. Expensive checks run only if the others
    /// find nothing.
    fn not_converged(&self) -> Vec<String> {
        let clients = self.clients.metrics().num_alive_tasks();
        if clients > 0 {
            return vec![format!("{clients} clients have pending calls")];
        }
        let leaders: Vec<_> = self.managers().filter(|(_, m)| m.is_leader()).collect();
        let [(_, leader)] = &leaders[..] else {
            return vec![format!("{} leaders", leaders.len())];
        };
        let (state, voters) = (leader.view(), leader.store().voters());
        let mut found = convergence::services(&state);
        found.extend(keys::unfinished_rotations(&state));
        let entries = self.expected.entries();
        found.extend(convergence::nodes(&self.hosts, &state, &entries));
        found.extend(convergence::attachments(&self.hosts, &state, &entries));
        let wanted = state.nodes().filter(|node| node.spec.role == Role::Manager);
        let wanted: BTreeSet<u64> = wanted.map(|node| node.number).collect();
        for (host, manager) in self.managers() {
            let own: BTreeSet<u64> = manager.store().voters().iter().map(|v| v.number).collect();
            if manager.store().voters() != voters || own != wanted {
                found.push(format!("n{host} has voters {own:?}, expected {wanted:?}"));
            }
            if manager.view().revision() != state.revision() || *manager.view() != *state {
                found.push(format!("n{host} has a different state"));
            }
        }
        if found.is_empty() {
            found.extend(self.hosts.iter().flat_map(|host| convergence::worker(host, &state)));
            found.extend(keys::stale_keys(&self.hosts, &state));
        }
        found
    }

    /// Checks that the cluster has exactly the objects whose creation was acknowledged.
    fn check_acknowledged(&self) {
        let Some((_, leader)) = self.leader() else { return };
        let (state, entries) = (leader.view(), self.expected.entries());
        // The managers create the default network by themselves.
        let networks: Vec<_> = state
            .networks()
            .filter(|network| !network.spec.is_default())
            .map(|network| network.spec.name.clone())
            .collect();
        for (name, certainty) in &entries.networks {
            if *certainty == Certainty::Known && !networks.contains(name) {
                self.trace.violated("all", format!("network {name} is missing"));
            }
        }
        for name in networks.iter().filter(|name| !entries.networks.contains_key(*name)) {
            self.trace.violated("all", format!("network {name} must not exist"));
        }
        for (name, entry) in &entries.services {
            let found = state.services().find(|service| service.spec.name == *name);
            let found =
                found.map(|s| variable_fields(&weft_proto::convert::service::spec(&s.spec)));
            if found.as_ref() != Some(&variable_fields(&entry.spec)) {
                let asked = variable_fields(&entry.spec);
                self.trace.violated("all", format!("service is {found:?}, expected {asked:?}"));
            }
        }
        for service in state.services() {
            if !entries.services.contains_key(&service.spec.name) {
                let name = &service.spec.name;
                self.trace.violated("all", format!("service {name} must not exist"));
            }
        }
    }

    fn end(self) -> RunReport {
        let (audit, entries) = (self.audit.figures(), self.expected.entries());
        let figures = format!(
            "{} ms simulated, revision {}, {} states checked and {} compared, {} task \
             replacements, {} encrypted paths checked, {} calls acknowledged, {} refused, \
             {} retried",
            self.clock.now(),
            audit.revision,
            audit.checked,
            audit.compared,
            audit.replacements,
            self.encrypted_paths,
            entries.acknowledged,
            entries.refused,
            entries.retried,
        );
        RunReport { violations: self.trace.violations(), figures }
    }
}

/// Creates a temporary directory, in memory if possible, because its files are often synced.
fn directory() -> TempDir {
    const MEMORY: &str = "/dev/shm";
    let created = tempfile::tempdir_in(MEMORY).or_else(|_| tempfile::tempdir());
    created.expect("a temporary directory can be created")
}

/// Returns an identity for the configuration. The simulation does not verify it.
fn identity() -> LiveIdentity {
    let now = SystemTime::now();
    let cluster = "c1".repeat(32);
    let authority = Authority::create(&cluster, now).expect("the cluster ID is valid");
    let subject = Subject { role: TlsRole::Manager, node_id: node_id(1, 0).to_string() };
    let day = Duration::from_secs(24 * 3600);
    let identity = authority.issue_identity(&subject, day, now);
    LiveIdentity::new(identity.expect("the authority can issue a certificate"))
}
