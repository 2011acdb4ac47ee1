//! The flows of this node by name. One file has them and the readings of the counters that they
//! include, so that after a crash no connection is counted twice.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use serde::{Deserialize, Serialize};
use weft_model::{
    Assignments, AttachmentId, ClusterId,
    assignments::{Item, Key},
    spec::rules::UsedPort,
};
use weft_overlay::kernel::traffic::{COUNTERS_MAX, Counter};
use weft_proto::v1;

use crate::network::desired::{AssignmentIndex, Party};

const FILE: &str = "flows.json";
const KEPT: Duration = Duration::from_secs(30 * 86_400);
const SAVE_EVERY: Duration = Duration::from_secs(60);
/// Time without a packet after which a counter is removed.
const IDLE: Duration = Duration::from_secs(200);
const ROWS_MAX: usize = 10_000;

#[derive(Clone, Copy)]
pub(super) struct Attempts<'a> {
    pub sender: AttachmentId,
    pub source: Party<'a>,
    pub destination: Party<'a>,
    pub kind: v1::FlowKind,
    pub port: UsedPort,
    pub is_denied: bool,
    pub address: Option<IpAddr>,
    pub count: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Flow {
    /// Name and stack.
    source: [String; 2],
    is_denied: bool,
    kind: i32,
    destination: [String; 2],
    port: UsedPort,
}

#[derive(Debug, Serialize, Deserialize)]
struct Seen {
    attempts: u64,
    last: SystemTime,
    address: Option<IpAddr>,
    /// The row stays while this member does, because a pool connects only once.
    sender: AttachmentId,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Stored {
    cluster: Option<ClusterId>,
    /// Members that may have opened connections before the record began.
    older: Vec<AttachmentId>,
    /// When a set or the record was last full.
    overflow: Option<SystemTime>,
    uncounted: u64,
    /// With the time of their last change.
    #[serde(with = "pairs")]
    counters: BTreeMap<Counter, (u64, SystemTime)>,
    #[serde(with = "pairs")]
    rows: BTreeMap<Flow, Seen>,
}

#[derive(Debug)]
pub(super) struct Record {
    file: PathBuf,
    stored: Stored,
    now: SystemTime,
    /// Time of the first change that the file lacks.
    unsaved: Option<SystemTime>,
}

impl Record {
    pub(super) fn open(state_dir: &Path) -> Self {
        let file = state_dir.join(FILE);
        let stored = fs::read(&file).ok().and_then(|it| serde_json::from_slice(&it).ok());
        Self {
            file,
            stored: stored.unwrap_or_default(),
            now: SystemTime::UNIX_EPOCH,
            unsaved: None,
        }
    }

    /// Sets the time, and starts anew in another cluster. Returns whether the node is in one.
    pub(super) fn belongs_to(&mut self, assignments: &Assignments, now: SystemTime) -> bool {
        let Some(Item::Cluster(cluster)) = assignments.items.get(&Key::Cluster) else {
            return false;
        };
        self.now = now;
        if self.stored.cluster != Some(cluster.id) {
            let tasks = AssignmentIndex::new(assignments)
                .tasks
                .into_values()
                .filter(|it| it.ran_since.is_some());
            let older = tasks.filter_map(|it| it.attachments.first().copied()).collect();
            self.stored = Stored { cluster: Some(cluster.id), older, ..Stored::default() };
            self.unsaved = Some(SystemTime::UNIX_EPOCH);
        }
        true
    }

    /// Takes a reading of all counters, and returns by how much they have grown.
    pub(super) fn advance(
        &mut self,
        reading: BTreeMap<Counter, u64>,
        uncounted: u64,
    ) -> Vec<(Counter, u64)> {
        if std::mem::replace(&mut self.stored.uncounted, uncounted) < uncounted {
            self.stored.overflow = Some(self.now);
        }
        self.stored.counters.retain(|counter, _| reading.contains_key(counter));
        let mut grown = Vec::new();
        for (counter, count) in reading {
            let known = self.stored.counters.entry(counter).or_insert((0, self.now));
            if known.0 != count {
                // A smaller one has begun again, after a flush of the rules.
                grown.push((counter, count.checked_sub(known.0).unwrap_or(count)));
                *known = (count, self.now);
            }
        }
        grown
    }

    pub(super) fn add(&mut self, new: Attempts<'_>) {
        let Attempts { sender, source, destination, kind, port, is_denied, address, count } = new;
        let [source, destination] =
            [source, destination].map(|(name, stack)| [name, stack].map(str::to_owned));
        let flow = Flow { source, is_denied, kind: kind.into(), destination, port };
        let attempts = self.stored.rows.get(&flow).map_or(0, |it| it.attempts) + count;
        self.stored.rows.insert(flow, Seen { attempts, last: self.now, address, sender });
        self.unsaved.get_or_insert(self.now);
    }

    /// Keeps the rows and the kernel's counters within their limits, and saves them when it is time.
    pub(super) fn tidy<E>(
        &mut self,
        assignments: &Assignments,
        remove: impl FnOnce(&[Counter]) -> Result<(), E>,
    ) -> Result<(), E> {
        let now = self.now;
        let age = |time| now.duration_since(time).unwrap_or_default();
        let lives = |id: &AttachmentId| assignments.items.get(&Key::Endpoint(*id)).is_some();
        self.stored.older.retain(lives);
        self.stored.overflow.take_if(|time| age(*time) > KEPT);
        self.stored.rows.retain(|_, it| age(it.last) <= KEPT || lives(&it.sender));
        while self.stored.rows.len() > ROWS_MAX {
            self.halve_largest_source();
        }
        let patience =
            if self.stored.counters.len() > COUNTERS_MAX / 2 { Duration::ZERO } else { IDLE };
        let idle = Vec::from_iter(
            self.stored.counters.iter().filter(|(_, it)| age(it.1) > patience).map(|(it, _)| *it),
        );
        remove(&idle)?;
        idle.iter().for_each(|it| _ = self.stored.counters.remove(it));
        // A clock that was set back must not hold up the file.
        if !idle.is_empty()
            || self.unsaved.is_some_and(|since| since > now || age(since) >= SAVE_EVERY)
        {
            self.unsaved = Some(now);
            self.save();
        }
        Ok(())
    }

    /// A service that scans ports loses its own rows, the rarely used ones first.
    fn halve_largest_source(&mut self) {
        let all = Vec::from_iter(&self.stored.rows);
        let groups = all.chunk_by(|(a, _), (b, _)| {
            (&a.source, a.is_denied, a.kind) == (&b.source, b.is_denied, b.kind)
        });
        let mut largest = groups.max_by_key(|it| it.len()).unwrap_or_default().to_vec();
        largest.sort_by_key(|(_, it)| (it.attempts, it.last));
        for flow in Vec::from_iter(
            largest[..largest.len().div_ceil(2)].iter().map(|(it, _)| Flow::clone(it)),
        ) {
            self.stored.rows.remove(&flow);
        }
        self.stored.overflow = Some(self.now);
    }

    pub(super) fn counts_any(&self, addresses: &BTreeSet<IpAddr>) -> bool {
        self.stored
            .counters
            .keys()
            .any(|it| addresses.contains(&it.connection.0) || addresses.contains(&it.connection.1))
    }

    pub(super) fn save(&mut self) {
        if self.unsaved.take().is_some() {
            let bytes = serde_json::to_vec(&self.stored).map_err(std::io::Error::other);
            if let Err(error) =
                bytes.and_then(|bytes| weft_proto::file::replace(&self.file, &bytes))
            {
                tracing::warn!(%error, "failed to save the flows");
                self.unsaved = Some(self.now);
            }
        }
    }

    pub(super) fn to_wire(&self, index: &AssignmentIndex<'_>) -> v1::ListFlowsResponse {
        let flows = self.stored.rows.iter().map(|(flow, seen)| {
            let Flow {
                source: [source, source_stack],
                is_denied,
                kind,
                destination: [destination, destination_stack],
                port,
            } = flow.clone();
            v1::Flow {
                source,
                source_stack,
                destination,
                destination_stack,
                kind,
                protocol: port.map(|it| it.0.to_string()).unwrap_or_default(),
                port: port.map_or(0, |it| it.1.into()),
                attempts: seen.attempts,
                last: Some(seen.last.into()),
                verdict: if is_denied { v1::FlowVerdict::Denied } else { v1::FlowVerdict::Open }
                    .into(),
                rule: String::new(),
                address: seen.address.map(|it| it.to_string()).unwrap_or_default(),
            }
        });
        let overflow = self.stored.overflow.and_then(|time| jiff::Timestamp::try_from(time).ok());
        let mut notices = Vec::from_iter(
            overflow.map(|time| format!("had more flows than it can record, last at {time:.0}")),
        );
        if self.stored.older.iter().any(|id| index.endpoints.contains_key(id)) {
            notices.push("has tasks that are older than its record; it lacks the connections that they opened before".to_owned());
        }
        v1::ListFlowsResponse { flows: flows.collect(), notices }
    }
}

/// JSON has only texts as keys.
mod pairs {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(
        map: &BTreeMap<impl Serialize, impl Serialize>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        to.collect_seq(map)
    }

    pub fn deserialize<
        'de,
        D: Deserializer<'de>,
        K: Deserialize<'de> + Ord,
        V: Deserialize<'de>,
    >(
        from: D,
    ) -> Result<BTreeMap<K, V>, D::Error> {
        Vec::<(K, V)>::deserialize(from).map(BTreeMap::from_iter)
    }
}
