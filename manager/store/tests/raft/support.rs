//! An in-memory network, a small state machine, and clusters of stores on them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use tokio::time::Instant;
use weft_manager_store::{
    Backend, Machine, Member, MemberError, MemoryDisk, Peer, ProposeError, Store, StoreConfig,
    Transport, TransportError,
};

pub(crate) const PATIENCE: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(5);

/// A line that makes the state machine panic.
pub(crate) const POISON: &str = "poison";
/// A line that can be encoded, but not decoded.
pub(crate) const UNREADABLE: &str = "unreadable";

/// The written lines by log index.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct TestState {
    pub(crate) lines: Arc<BTreeMap<u64, String>>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Write(#[serde(deserialize_with = "read_line")] pub(crate) String);

fn read_line<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let line = String::deserialize(deserializer)?;
    if line == UNREADABLE { Err(D::Error::custom("a test asked for this error")) } else { Ok(line) }
}

impl Machine for TestState {
    type Proposal = Write;
    type Outcome = usize;

    fn apply(&mut self, index: u64, Write(line): &Write) -> usize {
        assert_ne!(line, POISON, "a test asked for this panic");
        Arc::make_mut(&mut self.lines).insert(index, line.clone());
        self.lines.len()
    }
}

impl TestState {
    pub(crate) fn texts(&self) -> Vec<String> {
        self.lines.values().cloned().collect()
    }
}

pub(crate) type TestStore = Store<TestState>;

/// The connected stores and the broken connections.
#[derive(Clone, Default)]
pub(crate) struct Net(Arc<Mutex<NetState>>);

#[derive(Default)]
struct NetState {
    stores: BTreeMap<u64, TestStore>,
    cut: BTreeSet<(u64, u64)>,
    /// Number of messages lost by a partition since the last one, by sender.
    lost: BTreeMap<u64, usize>,
    /// Randomly loses and delays messages if set.
    faults: Option<StdRng>,
    distance: Distance,
}

/// Properties of the lines between managers.
#[derive(Clone, Copy, Default)]
pub(crate) struct Distance {
    /// One-way delay.
    pub(crate) delay: Duration,
    /// Bytes per second; 0 for unlimited.
    pub(crate) rate: u32,
}

/// With faults, one in this many messages is lost in each direction.
const LOSS: u32 = 20;
/// Maximum one-way delay with faults.
const MAX_DELAY: Duration = Duration::from_millis(30);

impl Net {
    pub(crate) fn connect(&self, number: u64, store: TestStore) {
        self.0.lock().expect("lock").stores.insert(number, store);
    }

    pub(crate) fn disconnect(&self, number: u64) {
        self.0.lock().expect("lock").stores.remove(&number);
    }

    /// Disconnects `number` from all others, in both directions.
    pub(crate) fn isolate(&self, number: u64) {
        let mut state = self.0.lock().expect("lock");
        state.lost.clear();
        for other in 1..=9 {
            state.cut.insert((number, other));
            state.cut.insert((other, number));
        }
    }

    /// Returns the number of messages from `number` lost since the last partition.
    pub(crate) fn lost(&self, number: u64) -> usize {
        self.0.lock().expect("lock").lost.get(&number).copied().unwrap_or_default()
    }

    pub(crate) fn heal(&self) {
        self.0.lock().expect("lock").cut.clear();
    }

    /// Starts losing and delaying messages, as determined by `seed`.
    pub(crate) fn inject_faults(&self, seed: u64) {
        self.0.lock().expect("lock").faults = Some(StdRng::seed_from_u64(seed));
    }

    pub(crate) fn stop_faults(&self) {
        self.0.lock().expect("lock").faults = None;
    }

    pub(crate) fn set_distance(&self, distance: Distance) {
        self.0.lock().expect("lock").distance = distance;
    }

    /// Returns the delay of a message of `size` bytes, or `None` if it is lost.
    fn delay(&self, size: usize) -> Option<Duration> {
        let mut state = self.0.lock().expect("lock");
        let Distance { delay, rate } = state.distance;
        let sending = match rate {
            0 => Duration::ZERO,
            rate => Duration::from_secs_f64(size as f64 / f64::from(rate)),
        };
        let Some(faults) = &mut state.faults else { return Some(delay + sending) };
        let lost = faults.random_ratio(1, LOSS);
        let late = MAX_DELAY.mul_f64(faults.random::<f64>().powi(4));
        (!lost).then_some(delay + sending + late)
    }

    /// Waits until a message of `size` bytes arrives; forever if it is lost.
    async fn wait_for_delivery(&self, size: usize) {
        match self.delay(size) {
            Some(Duration::ZERO) => {}
            Some(delay) => tokio::time::sleep(delay).await,
            None => std::future::pending().await,
        }
    }

    fn route(&self, from: u64, to: u64) -> Option<TestStore> {
        let mut state = self.0.lock().expect("lock");
        if state.cut.contains(&(from, to)) || state.cut.contains(&(to, from)) {
            *state.lost.entry(from).or_default() += 1;
            return None;
        }
        state.stores.get(&to).cloned()
    }
}

#[derive(Clone)]
pub(crate) struct Link {
    pub(crate) from: u64,
    pub(crate) net: Net,
    pub(crate) alive: Arc<AtomicBool>,
    /// Size of the largest message sent.
    pub(crate) largest: Arc<AtomicUsize>,
    /// Number that the connection authenticates; the store's own unless a test changes it.
    pub(crate) proves: Arc<AtomicU64>,
}

impl Link {
    pub(crate) fn new(from: u64, net: Net) -> Self {
        Link {
            from,
            net,
            alive: Arc::new(AtomicBool::new(true)),
            largest: Arc::default(),
            proves: Arc::new(AtomicU64::new(from)),
        }
    }
}

impl Transport for Link {
    async fn call(
        &self,
        to: &Peer,
        request: Bytes,
        _deadline: Duration,
    ) -> Result<Bytes, TransportError> {
        let gone = || TransportError::Unreachable {
            address: to.address.clone(),
            reason: "not plugged in".into(),
        };
        self.largest.fetch_max(request.len(), Ordering::Relaxed);
        if !self.alive.load(Ordering::SeqCst) {
            return Err(gone());
        }
        self.net.wait_for_delivery(request.len()).await;
        let store = self.net.route(self.from, to.number).ok_or_else(gone)?;
        let from = self.proves.load(Ordering::SeqCst);
        // A server continues with a request even if the caller has given up.
        let handled = tokio::spawn(async move { store.handle(from, request).await });
        let answer = handled.await.map_err(|_| gone())?;
        // The way back can be interrupted as well.
        self.net.wait_for_delivery(answer.len()).await;
        self.net.route(self.from, to.number).ok_or_else(gone)?;
        Ok(answer)
    }
}

/// Waits for a condition; panics with `what` after [`PATIENCE`].
pub(crate) async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let until = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < until, "not within {PATIENCE:?}: {what}");
        tokio::time::sleep(POLL).await;
    }
}

/// Waits until a single manager leads and has applied its log.
pub(crate) async fn caught_up<M: Machine>(store: &Store<M>) {
    eventually("it leads", || store.leadership().borrow().is_leader()).await;
    store.read_barrier().await.expect("leads");
}

pub(crate) struct Node {
    pub(crate) store: TestStore,
    pub(crate) link: Link,
}

/// A cluster whose stores are on in-memory disks or in directories.
pub(crate) struct Cluster {
    pub(crate) net: Net,
    pub(crate) nodes: BTreeMap<u64, Node>,
    pub(crate) disks: BTreeMap<u64, Backend>,
    pub(crate) tune: fn(&mut StoreConfig),
    pub(crate) home: Option<tempfile::TempDir>,
    pub(crate) first_seed: u64,
    starts: u64,
}

impl Cluster {
    /// Starts `size` voters in memory, with the default settings.
    pub(crate) async fn of(size: u64) -> Self {
        Self::in_memory(|_| {}).grown(size).await
    }

    pub(crate) fn in_memory(tune: fn(&mut StoreConfig)) -> Self {
        Self::new(None, tune)
    }

    pub(crate) fn on_disk(tune: fn(&mut StoreConfig)) -> Self {
        Self::new(Some(tempfile::tempdir().expect("a directory")), tune)
    }

    fn new(home: Option<tempfile::TempDir>, tune: fn(&mut StoreConfig)) -> Self {
        let (net, nodes, disks) = Default::default();
        Cluster { net, nodes, disks, tune, home, first_seed: 0, starts: 0 }
    }

    pub(crate) fn backend(&mut self, number: u64) -> Backend {
        let fresh = match &self.home {
            Some(home) => Backend::Disk(home.path().join(number.to_string())),
            None => Backend::Memory(MemoryDisk::default()),
        };
        self.disks.entry(number).or_insert(fresh).clone()
    }

    pub(crate) fn memory(&self, number: u64) -> MemoryDisk {
        match &self.disks[&number] {
            Backend::Memory(disk) => disk.clone(),
            Backend::Disk(dir) => panic!("{} is no memory disk", dir.display()),
        }
    }

    pub(crate) async fn start(&mut self, number: u64) -> TestStore {
        let backend = self.backend(number);
        self.starts += 1;
        let seed = self.first_seed.wrapping_add(number * 1_000_003 + self.starts);
        let mut config = StoreConfig::new("/nowhere".into(), number, "test", seed);
        (self.tune)(&mut config);
        let link = Link::new(number, self.net.clone());
        let store = TestStore::open_with(config, backend, link.clone()).await.expect("opens");
        self.net.connect(number, store.clone());
        self.nodes.insert(number, Node { store: store.clone(), link });
        store
    }

    /// Starts a manager on another disk than its last one.
    pub(crate) async fn start_on(&mut self, number: u64, disk: MemoryDisk) -> TestStore {
        self.disks.insert(number, Backend::Memory(disk));
        self.start(number).await
    }

    pub(crate) async fn grown(mut self, size: u64) -> Self {
        let first = self.start(1).await;
        first.initialize("host-1").await.expect("initializes");
        self.leader().await;
        for number in 2..=size {
            self.join(number).await;
        }
        self
    }

    /// Starts a new manager and makes it a voter.
    pub(crate) async fn join(&mut self, number: u64) {
        self.learn(number).await;
        let leader = self.leader().await;
        let until = Instant::now() + PATIENCE;
        loop {
            match leader.promote(number).await {
                Ok(()) => return,
                Err(MemberError::NotCaughtUp { .. } | MemberError::InProgress) => {}
                Err(error) => panic!("promote {number}: {error}"),
            }
            assert!(Instant::now() < until, "manager {number} does not catch up");
            tokio::time::sleep(POLL).await;
        }
    }

    /// Starts a new manager and adds it as a learner.
    pub(crate) async fn learn(&mut self, number: u64) -> TestStore {
        let store = self.start(number).await;
        let (address, incarnation) = (format!("host-{number}"), store.boot().incarnation);
        let member = Member { number, address, incarnation };
        self.leader().await.add_learner(member).await.expect("lets in");
        store
    }

    /// Stops a manager like a power failure.
    pub(crate) async fn kill(&mut self, number: u64) {
        let node = self.nodes.remove(&number).expect("runs");
        node.link.alive.store(false, Ordering::SeqCst);
        self.net.disconnect(number);
        match &self.disks[&number] {
            Backend::Memory(disk) => disk.crash(),
            // A directory cannot be opened twice in one process, so its lock must be released.
            Backend::Disk(_) => node.store.shutdown().await,
        }
    }

    pub(crate) async fn kill_all(&mut self) {
        for number in Vec::from_iter(self.nodes.keys().copied()) {
            self.kill(number).await;
        }
    }

    #[track_caller]
    pub(crate) fn assert_texts(&self, expected: &[&str]) {
        for (number, node) in &self.nodes {
            assert_eq!(node.store.view().texts(), expected, "manager {number}");
        }
    }

    /// Returns a follower in a cluster of three.
    pub(crate) async fn follower(&self) -> u64 {
        if self.leader().await.status().number == 3 { 2 } else { 3 }
    }

    pub(crate) fn store(&self, number: u64) -> &TestStore {
        &self.nodes[&number].store
    }

    /// Returns the leader, once exactly one manager leads and has a majority.
    pub(crate) async fn leader(&self) -> TestStore {
        let until = Instant::now() + PATIENCE;
        loop {
            for node in self.nodes.values() {
                let leads = node.store.leadership().borrow().is_leader();
                if leads && node.store.read_barrier().await.is_ok() {
                    return node.store.clone();
                }
            }
            assert!(Instant::now() < until, "no leader within {PATIENCE:?}");
            tokio::time::sleep(POLL).await;
        }
    }

    /// Writes a line through the current leader, and retries until it is committed.
    pub(crate) async fn write(&self, line: &str) -> u64 {
        let until = Instant::now() + PATIENCE;
        loop {
            match self.leader().await.propose(Write(line.into())).await {
                Ok((index, _)) => return index,
                Err(ProposeError::NotLeader { .. } | ProposeError::NoQuorum) => {}
                // The line may be written twice; the tests that break connections allow for that.
                Err(ProposeError::Unknown { .. }) => {}
                Err(error) => panic!("write {line:.40}: {error}"),
            }
            assert!(Instant::now() < until, "cannot write {line:.40}");
        }
    }

    pub(crate) async fn write_lines(&self, count: usize) {
        for n in 0..count {
            self.write(&format!("line {n}")).await;
        }
    }

    /// Writes a line, and waits until all running managers have it.
    pub(crate) async fn replicate(&self, line: &str) {
        self.settled(self.write(line).await).await;
    }

    /// Waits until all running managers have applied `index`.
    pub(crate) async fn settled(&self, index: u64) {
        for (number, node) in &self.nodes {
            eventually(&format!("manager {number} applies {index}"), || {
                *node.store.watch().borrow() >= index
            })
            .await;
        }
    }

    pub(crate) async fn close(self) {
        for node in self.nodes.into_values() {
            self.net.disconnect(node.link.from);
            node.store.shutdown().await;
        }
    }
}
