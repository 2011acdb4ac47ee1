//! The resource use of this node and its tasks in the last hour. It is kept in memory only.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fs,
    sync::Arc,
    time::{Duration, Instant},
};

use nix::unistd::{SysconfVar, sysconf};
use parking_lot::Mutex;
use tokio::{sync::watch, time::MissedTickBehavior};
use weft_model::{Assignments, TaskId, assignments::Item};
use weft_proto::{
    convert::usage::{INTERVAL, POINTS, add},
    v1::{UsagePoint, UsageSeries},
};
use weft_worker_runtime::{ContainerId, Embedded, Meter};

use crate::cluster::Assigned;

/// IDs of a task and its service; both are empty for the node.
type Owner = [String; 2];
/// Nanoseconds of processor time, bytes of memory, and bytes received and sent.
type Counters = [u64; 4];

/// Shared by all clones.
#[derive(Clone, Default)]
pub struct History(Arc<Mutex<BTreeMap<Owner, Track>>>);

#[derive(Default)]
struct Track {
    counters: Counters,
    /// The newest first. Seven digits are enough, and take half the memory.
    points: VecDeque<[f32; 4]>,
    /// Number of intervals since the newest point.
    age: usize,
}

impl History {
    pub(crate) async fn run(self, runtime: Embedded, assigned: watch::Receiver<Assigned>) {
        let mut ticks = tokio::time::interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut previous, meters) = (None, Arc::new(Mutex::default()));
        loop {
            ticks.tick().await;
            let (runtime, assigned) = (runtime.clone(), Arc::clone(&assigned.borrow().1));
            let meters = Arc::clone(&meters);
            if let Ok(read) = weft_proto::task::spawn_blocking(move || {
                read(&runtime, &assigned, &mut meters.lock())
            })
            .await
            {
                self.record(read, previous.replace(Instant::now()).map(|at| at.elapsed()));
            }
        }
    }

    /// Adds a point for each reading. The first readings of a daemon, without `elapsed`, give none.
    fn record(&self, readings: Vec<(Owner, Counters)>, elapsed: Option<Duration>) {
        let mut tracks = self.0.lock();
        tracks.values_mut().for_each(|track| track.age += 1);
        for (owner, counters) in readings {
            // The counters of a task that has started meanwhile began at 0.
            let track = tracks.entry(owner).or_default();
            let before = std::mem::replace(&mut track.counters, counters);
            let intervals = std::mem::take(&mut track.age).max(1);
            let Some(elapsed) = elapsed else { continue };
            let seconds = elapsed.as_secs_f32() * intervals as f32;
            let rate = |at: usize| counters[at].saturating_sub(before[at]) as f32 / seconds;
            for _ in 0..intervals {
                track.points.push_front([rate(0), counters[1] as f32, rate(2), rate(3)]);
            }
        }
        tracks.retain(|_, track| {
            track.points.truncate(POINTS - track.age);
            track.age < POINTS
        });
    }

    /// Returns at most `length` points for each of these services and tasks that has run here, or
    /// without IDs for the node.
    pub(crate) fn series(&self, ids: &[String], length: usize) -> BTreeMap<String, UsageSeries> {
        let (wanted, mut found) = (BTreeSet::from_iter(ids), BTreeMap::new());
        for (owner, track) in self.0.lock().iter() {
            if wanted.is_empty() {
                // The node's own figures include the processor time and memory of its tasks.
                let share = track.points().take(length).map(|point| match owner[0].is_empty() {
                    true => point,
                    false => UsagePoint { nano_cpus: 0, memory_bytes: 0, ..point },
                });
                add(found.entry(String::new()).or_default(), share);
            }
            for id in owner.iter().filter(|id| !id.is_empty() && wanted.contains(id)) {
                add(found.entry(id.clone()).or_default(), track.points().take(length));
            }
        }
        found
    }
}

impl Track {
    fn points(&self) -> impl Iterator<Item = UsagePoint> {
        let measured = self.points.iter().map(|point| {
            let [nano_cpus, memory_bytes, rx_rate, tx_rate] = point.map(|value| value as u64);
            UsagePoint { nano_cpus, memory_bytes, rx_rate, tx_rate }
        });
        std::iter::repeat_n(UsagePoint::default(), self.age).chain(measured)
    }
}

fn read(
    runtime: &Embedded,
    assigned: &Assignments,
    meters: &mut BTreeMap<TaskId, Meter>,
) -> Vec<(Owner, Counters)> {
    let mut known = std::mem::take(meters);
    let tasks = assigned.items.others().values().filter_map(|item| match item {
        Item::Task(task) if !task.status.state.is_final() => Some(task),
        _ => None,
    });
    let tasks = tasks.filter_map(|task| {
        let meter = known
            .remove(&task.id)
            .or_else(|| runtime.meter(&ContainerId::new(task.id.to_string()).ok()?))?;
        let stats = meter.usage()?;
        meters.insert(task.id, meter);
        let counters = [
            stats.cpu_nanos,
            stats.memory_bytes.saturating_sub(stats.memory_inactive_file),
            stats.networks.values().map(|link| link.rx_bytes).sum(),
            stats.networks.values().map(|link| link.tx_bytes).sum(),
        ];
        Some(([task.id.to_string(), task.service.to_string()], counters))
    });
    tasks.chain(read_host().map(|counters| (Owner::default(), counters))).collect()
}

/// Reads proc_stat(5) and proc_meminfo(5).
fn read_host() -> Option<Counters> {
    let numbers = |file, key| {
        let text = fs::read_to_string(file).ok()?;
        let words = text.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace();
        Some(Vec::<u64>::from_iter(words.filter_map(|word| word.parse().ok())))
    };
    let [user, nice, system, _, _, irq, softirq] = *numbers("/proc/stat", "cpu ")?.first_chunk()?;
    let tick = 1_000_000_000 / u64::try_from(sysconf(SysconfVar::CLK_TCK).ok()??).ok()?;
    let bytes = |key| numbers("/proc/meminfo", key)?.first()?.checked_mul(1024);
    let memory = bytes("MemTotal:")?.saturating_sub(bytes("MemAvailable:")?);
    Some([(user + nice + system + irq + softirq).wrapping_mul(tick), memory, 0, 0])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(task: &str, cpu: u64) -> (Owner, Counters) {
        ([task.to_owned(), "web".to_owned()], [cpu, 100, 0, 0])
    }

    fn shown(history: &History, id: &str) -> Vec<(u64, u64)> {
        let series = history.series(&[id.to_owned()], POINTS).remove(id).unwrap_or_default();
        series.points.iter().map(|point| (point.nano_cpus, point.memory_bytes)).collect()
    }

    #[test]
    fn service_keeps_the_use_of_a_replaced_task_for_an_hour() {
        let (history, elapsed) = (History::default(), Some(INTERVAL));
        history.record(vec![reading("old", 5_000)], None);
        history.record(vec![reading("old", 5_010)], elapsed);
        history.record(vec![reading("old", 5_030), reading("new", 40)], elapsed);
        history.record(vec![reading("new", 120)], elapsed);
        assert_eq!(shown(&history, "web"), [(8, 100), (6, 200), (1, 100)]);
        assert_eq!(shown(&history, "old"), [(0, 0), (2, 100), (1, 100)]);
        (0..POINTS).for_each(|_| history.record(vec![reading("new", 120)], elapsed));
        assert_eq!(shown(&history, "old"), []);
        assert_eq!(shown(&history, "web"), [(0, 100); POINTS]);
    }
}
