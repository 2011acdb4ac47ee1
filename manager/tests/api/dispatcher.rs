//! Tests of the dispatcher's core on a plain state, without Raft and gRPC, and with paused time.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
    time::{Instant, timeout},
};
use weft_manager::admit::Admitted;
use weft_manager::{
    ManagerTimings,
    ca::Authority,
    clock::ManualClock,
    dispatcher::{
        FromWorker, Hello, SessionEnd, SessionHandler, Sessions, StateStore, ToWorker, Welcome,
        liveness::Liveness,
    },
    manager::new_cluster,
    store::ProposeError,
};
use weft_model::{
    Assignments, ClusterId, Command, NodeId, Outcome, Proposal, PublicKey, Rotation, State, Time,
    TunnelReport, WireguardBackend,
    assignments::{Item, Key},
    command::{Force, NewNode},
    object::{ClusterSpec, NodeDescription, NodeState},
    spec::{NodeSpec, Role},
};
use weft_proto::convert::session::{AssignmentsUpdate, Reports};

use crate::support::running;

const MANAGER: NodeId = NodeId::from_bytes([1; 32]);
const WORKER: NodeId = NodeId::from_bytes([2; 32]);

/// A state with one manager and one worker, to which changes are applied immediately.
#[derive(Clone, Default)]
struct PlainStore {
    state: Arc<Mutex<Arc<State>>>,
    revision: Arc<watch::Sender<u64>>,
    written: Arc<Mutex<Vec<Command>>>,
    /// Proposals wait while a test holds this.
    disk: Arc<tokio::sync::Mutex<()>>,
}

impl PlainStore {
    fn new() -> Self {
        let plain = Self::default();
        let id = ClusterId::from_bytes([7; 32]);
        let authority = Authority::create(&id.to_string(), std::time::SystemTime::now()).unwrap();
        let cluster = new_cluster(id, &authority, ClusterSpec::default(), Time(1));
        let secret = cluster.tokens.worker;
        let node = new_node(MANAGER, Role::Manager);
        plain.write(Command::CreateCluster { cluster: Box::new(cluster), node });
        plain.write(Command::AddNode { node: new_node(WORKER, Role::Worker), secret });
        plain.written.lock().unwrap().clear();
        plain
    }

    fn write(&self, command: Command) {
        let commands = vec![command];
        self.apply(&Proposal { request: None, now: Time(1), commands, note: None })
            .into_result()
            .unwrap();
    }

    fn apply(&self, proposal: &Proposal) -> Outcome {
        let mut held = self.state.lock().unwrap();
        let mut state = State::clone(&held);
        let revision = state.revision() + 1;
        let outcome = state.apply(revision, proposal);
        *held = Arc::new(state);
        drop(held);
        self.written.lock().unwrap().extend(proposal.commands.clone());
        self.revision.send_replace(revision);
        outcome
    }

    fn set_roles(&self, roles: &[Role]) {
        for &role in roles {
            let spec = NodeSpec { role, ..NodeSpec::default() };
            self.write(Command::UpdateNode { id: WORKER, expect: None, spec });
        }
    }
}

impl StateStore for PlainStore {
    fn view(&self) -> Arc<State> {
        self.state.lock().unwrap().clone()
    }

    fn watch(&self) -> watch::Receiver<u64> {
        self.revision.subscribe()
    }

    async fn propose(&self, admitted: Admitted) -> Result<(u64, Outcome), ProposeError> {
        let _disk = self.disk.lock().await;
        let outcome = self.apply(&admitted.into());
        Ok((self.view().revision(), outcome))
    }
}

fn description(id: NodeId) -> NodeDescription {
    // Derive both addresses from the ID, because members must have different ones.
    let last = if id == MANAGER { 1 } else { 2 };
    NodeDescription {
        address: SocketAddr::from(([10, 0, 0, last], 2377)),
        data_path: [10, 0, 0, last].into(),
        ..weft_model::fixtures::description(last)
    }
}

fn new_node(id: NodeId, role: Role) -> NewNode {
    let spec = NodeSpec { role, ..NodeSpec::default() };
    NewNode { id, spec, description: description(id) }
}

struct Worker {
    to_manager: mpsc::Sender<FromWorker>,
    from_manager: mpsc::Receiver<ToWorker>,
    session: JoinHandle<SessionEnd>,
}

struct Fixture {
    store: PlainStore,
    sessions: Sessions,
    handler: SessionHandler<PlainStore>,
    clock: Arc<ManualClock>,
}

impl Fixture {
    fn new() -> Self {
        Self::over(PlainStore::new())
    }

    fn over(store: PlainStore) -> Self {
        let sessions = Sessions::default();
        let clock = Arc::new(ManualClock::at(Time(1_000)));
        let timings = ManagerTimings::default();
        let handler = SessionHandler::new(store.clone(), sessions.clone(), clock.clone(), timings);
        Self { store, sessions, handler, clock }
    }

    fn connect(&self, room: usize) -> Worker {
        let (to_manager, inbound) = mpsc::channel(64);
        let (outbound, from_manager) = mpsc::channel(room);
        let handler = self.handler.clone();
        let session = tokio::spawn(async move { handler.serve(WORKER, inbound, outbound).await });
        Worker { to_manager, from_manager, session }
    }

    async fn connected(&self) -> (Worker, Welcome, AssignmentsUpdate) {
        let mut worker = self.connect(16);
        worker.hello("boot").await;
        let Some(ToWorker::Welcome(welcome)) = worker.from_manager.recv().await else {
            panic!("welcome")
        };
        let complete = worker.update().await;
        (worker, welcome, complete)
    }
}

impl Worker {
    async fn say(&self, message: FromWorker) {
        self.to_manager.send(message).await.unwrap();
    }

    async fn end(self) -> SessionEnd {
        self.session.await.unwrap()
    }

    async fn hello(&self, boot_id: &str) {
        self.hello_as(boot_id, description(WORKER)).await;
    }

    async fn hello_as(&self, boot_id: &str, description: NodeDescription) {
        let (boot_id, raft_incarnation) = (boot_id.to_owned(), Some("0123".into()));
        let hello = Hello { description, boot_id, raft_incarnation };
        self.say(FromWorker::Hello(Box::new(hello))).await;
    }

    /// Returns whether the answer is a welcome, and how long it took.
    async fn welcomed(&mut self) -> (bool, Duration) {
        let asked = Instant::now();
        let welcome = matches!(self.from_manager.recv().await, Some(ToWorker::Welcome(_)));
        (welcome, asked.elapsed())
    }

    async fn update(&mut self) -> AssignmentsUpdate {
        match self.from_manager.recv().await {
            Some(ToWorker::Assignments(update)) => update,
            other => panic!("assignments, not {other:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_manager_demoted_and_promoted_unnoticed_keeps_its_store() {
    let fixture = Fixture::new();
    let (worker, ..) = fixture.connected().await;
    let store = || fixture.store.view().node(WORKER).unwrap().raft_incarnation.clone();
    let mut revision = fixture.store.watch();
    fixture.store.set_roles(&[Role::Manager, Role::Worker, Role::Manager]);
    // The worker may be about to close the store that it has reported, which would end its session.
    worker.say(FromWorker::Heartbeat).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(store(), None);
    fixture.clock.advance(Duration::from_secs(15));
    revision.mark_unchanged();
    worker.say(FromWorker::Heartbeat).await;
    revision.changed().await.unwrap();
    assert_eq!(store().as_deref(), Some("0123"));
}

#[tokio::test(start_paused = true)]
async fn hello_that_a_demotion_overtakes_does_not_bind_the_next_store() {
    let fixture = Fixture::new();
    let store = &fixture.store;
    store.set_roles(&[Role::Manager]);
    let stall = store.disk.lock().await;
    let mut worker = fixture.connect(16);
    worker.hello_as("boot", description(WORKER)).await;
    tokio::time::sleep(Duration::from_millis(1)).await;
    store.set_roles(&[Role::Worker]);
    drop(stall);
    assert!(worker.welcomed().await.0);
    store.set_roles(&[Role::Manager]);
    assert_eq!(store.view().node(WORKER).unwrap().raft_incarnation, None);
}

#[tokio::test(start_paused = true)]
async fn hello_does_not_bring_back_the_store_that_a_demotion_forgets() {
    let fixture = Fixture::new();
    let store = || fixture.store.view().node(WORKER).unwrap().raft_incarnation.clone();
    fixture.store.set_roles(&[Role::Manager]);
    drop(fixture.connected().await);
    assert_eq!(store().as_deref(), Some("0123"));
    let stall = fixture.store.disk.lock().await;
    let mut worker = fixture.connect(16);
    worker.hello_as("boot", description(WORKER)).await;
    tokio::time::sleep(Duration::from_millis(1)).await;
    fixture.store.set_roles(&[Role::Worker]);
    drop(stall);
    assert!(worker.welcomed().await.0);
    assert_eq!(store(), None);
}

#[tokio::test(start_paused = true)]
async fn slow_write_of_the_manager_is_no_silence_of_the_node() {
    let fixture = Fixture::new();
    let (worker, ..) = fixture.connected().await;
    let silence = || fixture.sessions.heard()[&WORKER].elapsed().as_secs();
    let stall = fixture.store.disk.lock().await;
    let renamed = NodeDescription { hostname: "other".into(), ..description(WORKER) };
    worker.hello_as("boot", renamed).await;
    for _ in 0..10 {
        worker.say(FromWorker::Heartbeat).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(silence() <= 1, "{} s", silence());
    }
    drop(stall);
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(silence(), 5);
}

#[tokio::test(start_paused = true)]
async fn complete_assignments_are_followed_by_differences() {
    let fixture = Fixture::new();
    let (mut worker, welcome, complete) = fixture.connected().await;
    assert_eq!(welcome.heartbeat, Duration::from_secs(1));
    assert_eq!(welcome.managers, [(1, MANAGER, "10.0.0.1:2377".to_owned())]);
    assert_eq!(welcome.role, Role::Worker);
    assert!(complete.complete && complete.applies_to == 0);
    assert_eq!(fixture.store.view().node(WORKER).unwrap().state, NodeState::Ready);
    // Workers cannot report a Raft store.
    assert_eq!(fixture.store.view().node(WORKER).unwrap().raft_incarnation, None);

    let mut known = Assignments::default();
    known.take(complete.changes, complete.results_in);
    for role in [Role::Manager, Role::Worker] {
        fixture.store.set_roles(&[role]);
        let update = worker.update().await;
        assert!(!update.complete);
        assert_eq!(update.applies_to, known.revision);
        update.apply_to(&mut known);
        let Some(Item::Node(own)) = known.items.get(&Key::Node) else { panic!("no node item") };
        assert_eq!(own.role, role);
        assert_eq!(known, fixture.store.view().assignments(WORKER));
    }
}

#[tokio::test(start_paused = true)]
async fn refusal_of_an_old_release_is_kept_until_the_node_has_a_session() {
    let fixture = Fixture::new();
    let old = fixture.connect(16);
    let engine_version = weft_model::schema::release(weft_model::schema::PREVIOUS);
    old.hello_as("1", NodeDescription { engine_version, ..description(WORKER) }).await;
    assert!(matches!(old.end().await, SessionEnd::Refused(_)));
    let refusal = fixture.sessions.refusal(WORKER).unwrap();
    assert!(refusal.to_string().contains("it runs Weft"), "{refusal}");
    let _session = fixture.connected().await;
    assert_eq!(fixture.sessions.refusal(WORKER), None);
}

#[tokio::test(start_paused = true)]
async fn simultaneous_changes_are_sent_together_and_unrelated_ones_skipped() {
    let fixture = Fixture::new();
    let (mut worker, _, complete) = fixture.connected().await;
    worker.say(FromWorker::Applied(complete.results_in)).await;
    for byte in 1..=3 {
        fixture.store.write(Command::RotateToken { role: Role::Worker, secret: [byte; 16] });
    }
    let told = timeout(Duration::from_secs(5), worker.from_manager.recv()).await;
    assert!(told.is_err(), "tokens are not told");
    // There was nothing to apply, so the node has applied the newest revision.
    assert_eq!(fixture.sessions.applied(WORKER), Some(fixture.store.view().revision()));
    fixture.store.set_roles(&[Role::Manager, Role::Worker, Role::Manager]);
    let update = worker.update().await;
    assert_eq!(update.results_in, fixture.store.view().revision());
    assert!(timeout(Duration::from_secs(5), worker.from_manager.recv()).await.is_err());
    assert_eq!(fixture.sessions.applied(WORKER), Some(complete.results_in), "not yet applied");
    worker.say(FromWorker::Applied(update.results_in)).await;
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(fixture.sessions.applied(WORKER), Some(update.results_in));
}

#[tokio::test(start_paused = true)]
async fn reports_are_acknowledged_and_written_only_if_new() {
    let fixture = Fixture::new();
    let (mut worker, _, _) = fixture.connected().await;
    fixture.store.written.lock().unwrap().clear();
    let report = running(weft_model::TaskId::from_bytes([9; 32]));
    for number in 1..=3 {
        let reports = Reports { number, reports: vec![report.clone()] };
        worker.say(FromWorker::Reports(reports)).await;
    }
    let mut taken = 0;
    while taken < 3 {
        let Some(ToWorker::ReportsTaken(number)) = worker.from_manager.recv().await else {
            panic!()
        };
        assert!(number > taken);
        taken = number;
    }
    assert_eq!(*fixture.store.written.lock().unwrap(), [], "a task that nobody knows is no news");
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_a_node_is_refused_until_the_node_is_gone() {
    let fixture = Fixture::new();
    let on = |machine: &str| NodeDescription { machine: machine.into(), ..description(WORKER) };
    let mut first = fixture.connect(16);
    first.hello_as("1", on("first")).await;
    assert!(first.welcomed().await.0);
    let to_manager = first.to_manager.clone();
    let beating = tokio::spawn(async move {
        while to_manager.send(FromWorker::Heartbeat).await.is_ok() {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    });
    let copy = fixture.connect(16);
    copy.hello_as("2", on("second")).await;
    let end = copy.end().await;
    assert!(matches!(&end, SessionEnd::Copy { hostname } if hostname == "n2"), "{end}");
    assert!(!first.session.is_finished());

    // A power failure: the session is not closed.
    beating.abort();
    let mut moved = fixture.connect(16);
    moved.hello_as("3", on("second")).await;
    let (welcome, after) = moved.welcomed().await;
    assert!(welcome && after <= Duration::from_secs(3), "{after:?}");
    let mut restarted = fixture.connect(16);
    restarted.hello_as("4", on("second")).await;
    assert_eq!(restarted.welcomed().await, (true, Duration::ZERO));

    // The next leader has no sessions, but knows the machine ID.
    let next = Fixture::over(fixture.store.clone());
    let mut copy = next.connect(16);
    copy.hello_as("1", on("first")).await;
    let (welcome, after) = copy.welcomed().await;
    assert!(welcome && after >= Duration::from_secs(3), "nobody else came: {after:?}");
}

#[tokio::test(start_paused = true)]
async fn a_node_may_return_with_the_address_of_an_unreachable_one() {
    const OTHER: NodeId = NodeId::from_bytes([3; 32]);
    let fixture = Fixture::new();
    let (address, data_path) = (([10, 0, 0, 3], 2377).into(), [10, 0, 0, 3].into());
    let moved = NodeDescription { address, data_path, ..description(WORKER) };
    let secret = fixture.store.view().cluster().unwrap().tokens.worker;
    let node = NewNode { description: moved.clone(), ..new_node(OTHER, Role::Worker) };
    fixture.store.write(Command::AddNode { node, secret });
    let set = |state| Command::SetNodeState { id: OTHER, state, message: String::new() };
    fixture.store.write(set(NodeState::Ready));
    let refused = fixture.connect(16);
    refused.hello_as("1", moved.clone()).await;
    assert!(matches!(refused.end().await, SessionEnd::AddressTaken(_)));
    assert_eq!(fixture.sessions.heard().get(&WORKER), None, "who is refused is not in touch");
    assert!(!fixture.store.view().node(WORKER).unwrap().in_touch());
    fixture.store.write(set(NodeState::Silent));
    let mut worker = fixture.connect(16);
    worker.hello_as("1", moved.clone()).await;
    assert!(worker.welcomed().await.0);
    let state = fixture.store.view();
    assert_eq!(state.node(WORKER).unwrap().description, moved);
    assert_eq!(state.node(OTHER).unwrap().description.data_path.to_string(), "240.0.0.3");
    assert_eq!(state.check(), vec![]);
}

#[tokio::test(start_paused = true)]
async fn every_end_of_a_session_has_its_reason() {
    let fixture = Fixture::new();
    let silent = fixture.connect(16);
    assert!(matches!(silent.end().await, SessionEnd::NoHello));
    let rude = fixture.connect(16);
    rude.say(FromWorker::Heartbeat).await;
    assert!(matches!(rude.end().await, SessionEnd::NoHello));

    let (older, _, _) = fixture.connected().await;
    let (newer, _, _) = fixture.connected().await;
    assert!(matches!(older.end().await, SessionEnd::Replaced { boot_id } if boot_id == "boot"));
    drop(newer.to_manager);
    assert!(matches!(newer.session.await.unwrap(), SessionEnd::Closed));
    assert_eq!(fixture.sessions.applied(WORKER), None, "a session that ended is forgotten");

    // There is room for the welcome, but it is never read.
    let stuck = fixture.connect(1);
    stuck.hello("stuck").await;
    assert!(matches!(stuck.end().await, SessionEnd::Lagging { .. }));

    let (member, _, _) = fixture.connected().await;
    fixture.store.write(Command::RemoveNode { id: WORKER, force: Force::Yes });
    assert!(matches!(member.end().await, SessionEnd::NotMember { node } if node == WORKER));
    let stranger = fixture.connect(16);
    stranger.hello("again").await;
    assert!(matches!(stranger.end().await, SessionEnd::NotMember { .. }));
}

#[test]
fn liveness_follows_the_timeouts() {
    use NodeState::{Down, Ready, Silent, Unknown};
    let (silent, down) = (Duration::from_secs(3), Duration::from_secs(8));
    let start = Instant::now();
    let at = |millis: u64| start + Duration::from_millis(millis);
    // State before, last heartbeat, time of the check, new state, and time of the next check; all
    // times in milliseconds since the leader started.
    let table: [(NodeState, Option<u64>, u64, Option<NodeState>, Option<u64>); 14] = [
        // A new leader gives all nodes the full timeout, whatever their state was.
        (Ready, None, 0, None, Some(3_000)),
        (Unknown, None, 2_999, None, Some(3_000)),
        (Ready, None, 3_000, Some(Silent), Some(8_000)),
        (Unknown, None, 3_000, Some(Silent), Some(8_000)),
        (Silent, None, 7_999, None, Some(8_000)),
        (Silent, None, 8_000, Some(Down), None),
        (Down, None, 8_000, None, None),
        (Down, None, 4_000, None, Some(8_000)),
        // After a heartbeat the node is ready at once, and for three more seconds.
        (Ready, Some(5_000), 7_999, None, Some(8_000)),
        (Ready, Some(5_000), 8_000, Some(Silent), Some(13_000)),
        (Silent, Some(5_000), 5_000, Some(Ready), Some(8_000)),
        (Down, Some(20_000), 20_001, Some(Ready), Some(23_000)),
        (Unknown, Some(1), 1, Some(Ready), Some(3_001)),
        (Silent, Some(5_000), 13_000, Some(Down), None),
    ];
    for (before, heard, now, expected, wake) in table {
        let plain = PlainStore::new();
        // Only the worker is tested.
        let message = String::new();
        plain.write(Command::SetNodeState { id: WORKER, state: before, message });
        let mut liveness = Liveness::new(silent, down);
        let number = plain.view().node(WORKER).unwrap().number;
        liveness.unreachable = [number].into();
        liveness.step(&plain.view(), &BTreeMap::new(), start);
        let mut heard_at: BTreeMap<_, _> =
            heard.map(|heard| (WORKER, at(heard))).into_iter().collect();
        // The manager has a current heartbeat, and its timeout is never the next one.
        heard_at.insert(MANAGER, at(now));
        let verdict = liveness.step(&plain.view(), &heard_at, at(now));
        let found = verdict.commands.iter().find_map(|command| match command {
            Command::SetNodeState { id, state, .. } if *id == WORKER => Some(*state),
            _ => None,
        });
        let row = (before, heard, now);
        assert_eq!(found, expected, "{row:?}");
        let of_manager = at(now) + silent;
        let wake = wake.map_or(of_manager, |wake| at(wake).min(of_manager));
        assert_eq!(verdict.wake_at, Some(wake), "{row:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_have_time_to_find_a_new_leader() {
    let (silent, down) = (Duration::from_secs(3), Duration::from_secs(8));
    let plain = PlainStore::new();
    let message = String::new();
    plain.write(Command::SetNodeState { id: WORKER, state: NodeState::Ready, message });
    let (start, mut liveness) = (Instant::now(), Liveness::new(silent, down));
    for (passed, quiet) in [(0, true), (5_999, true), (6_000, false)] {
        let now = start + Duration::from_millis(passed);
        let heard = BTreeMap::from([(MANAGER, now)]);
        let commands = liveness.step(&plain.view(), &heard, now).commands;
        let hides = |command: &Command| matches!(command, Command::SetNodeState { id, .. } if *id == WORKER);
        assert_eq!(!commands.iter().any(hides), quiet, "after {passed} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_heartbeat_counts_after_the_session_has_ended() {
    let fixture = Fixture::new();
    let (worker, _, _) = fixture.connected().await;
    let heard = fixture.sessions.heard().get(&WORKER).copied();
    assert!(heard.is_some());
    drop(worker.to_manager);
    assert!(matches!(worker.session.await.unwrap(), SessionEnd::Closed));
    assert_eq!(fixture.sessions.heard().get(&WORKER).copied(), heard);
    fixture.sessions.close(WORKER);
    assert_eq!(fixture.sessions.heard().get(&WORKER), None, "a node that leaves is not waited for");
}

#[tokio::test(start_paused = true)]
async fn reported_keys_are_written_only_if_needed() {
    let fixture = Fixture::new();
    let (worker, _, _) = fixture.connected().await;
    let key = |generation: u64| (generation, PublicKey([u8::try_from(generation).unwrap(); 32]));
    let report = |generations: &[u64]| TunnelReport {
        engine: WireguardBackend::Userspace,
        reason: String::new(),
        lanes: 1,
        keys: generations.iter().map(|generation| key(*generation)).collect(),
    };
    let rotation = || Some(fixture.store.view().node(WORKER)?.tunnel.as_ref()?.rotation);
    let written = || {
        let written = fixture.store.written.lock().unwrap();
        written.iter().filter(|command| matches!(command, Command::ReportTunnel { .. })).count()
    };
    // All other tasks are idle when this returns.
    let pause = || tokio::time::sleep(Duration::from_millis(100));
    worker.say(FromWorker::Tunnel(report(&[1, 2]))).await;
    worker.say(FromWorker::Tunnel(report(&[1, 2]))).await;
    pause().await;
    assert_eq!((rotation(), written()), (Some(Rotation::Idle), 1), "repeated");
    let from = Rotation::Idle;
    fixture.store.write(Command::RotateKey { id: WORKER, generation: 2, from });
    worker.say(FromWorker::Tunnel(report(&[2]))).await;
    pause().await;
    assert_eq!((rotation(), written()), (Some(Rotation::Wanted), 1), "it says nothing new");
    worker.say(FromWorker::Tunnel(report(&[2, 3]))).await;
    pause().await;
    assert!(matches!(rotation(), Some(Rotation::Distributed { .. })));
    // The worker already has the next key when it is needed, and does not report it again.
    for generation in [2, 3] {
        let from = rotation().unwrap();
        fixture.store.write(Command::RotateKey { id: WORKER, generation, from });
    }
    worker.say(FromWorker::Tunnel(report(&[3, 4]))).await;
    pause().await;
    assert_eq!(rotation(), Some(Rotation::Idle));
    fixture.store.write(Command::RotateKey { id: WORKER, generation: 3, from });
    pause().await;
    assert!(matches!(rotation(), Some(Rotation::Distributed { .. })), "{:?}", rotation());
}
