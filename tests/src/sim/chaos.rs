//! Faults of the simulation, chosen by the seed.

use std::time::Duration;

use rand::{RngExt as _, rngs::StdRng};

use super::{HOSTS, MANAGERS, host::Death, ids::HostId, net::Impairment};

#[derive(Clone, Debug)]
pub(super) enum Fault {
    Kill(HostId, Death),
    Start(HostId),
    /// Cuts the power and replaces the machine by an empty one.
    Wipe(HostId),
    Pause(HostId),
    Resume(HostId),
    /// Cuts these hosts off from all others, in both directions.
    Isolate(Vec<HostId>),
    /// Cuts the current leader and one more host off from all others.
    IsolateLeader,
    /// Drops all messages in one direction.
    CutOneWay {
        from: HostId,
        to: HostId,
    },
    Heal,
    Impairment(Impairment),
    /// Sets the time that a disk takes to sync.
    SlowDisk(HostId, Duration),
    /// Makes some of the kernel's next operations fail.
    KernelFailures(HostId),
    /// Removes an object of the data plane, as an administrator could do manually.
    RemoveObject(HostId),
    /// Isolates a node while the key of one of its encrypted peers is rotated.
    RotateDuringPartition,
    /// Ends all containers while the kernel of one machine rejects every operation.
    StuckKernel,
    EndContainers,
}

/// Maximum time until the next fault, in milliseconds.
const PAUSE_MAX: u64 = 1_500;
/// Maximum time that a host is stopped or paused, in milliseconds.
const AWAY_MAX: u64 = 6_000;

/// Number of key rotations during a partition, for each run.
const ROTATIONS: u64 = 4;
/// Number of times that a kernel rejects every operation, for each run.
const STUCK_KERNELS: u64 = 2;
/// Number of times that all containers end while a kernel is stuck, and the interval in
/// milliseconds. A network has only five addresses, so the containers soon need the old ones.
const CONTAINER_ENDS: (u64, u64) = (3, 600);

/// Returns faults at moments that random faults rarely hit: when keys and addresses change owners.
/// The faults of each kind are spread over the `span` (milliseconds) and start after its first
/// fifth, when networks exist.
pub(super) fn targeted(random: &mut StdRng, span: u64) -> Vec<(u64, Fault)> {
    let mut faults = Vec::new();
    let mut spread = |count: u64| -> Vec<u64> {
        let begin = |part: u64| span / 5 + part * (span - span / 5) / count;
        (0..count).map(|part| random.random_range(begin(part)..begin(part + 1))).collect()
    };
    faults.extend(spread(ROTATIONS).into_iter().map(|at| (at, Fault::RotateDuringPartition)));
    for at in spread(STUCK_KERNELS) {
        faults.push((at, Fault::StuckKernel));
        faults.extend(
            (1..=CONTAINER_ENDS.0).map(|turn| (at + turn * CONTAINER_ENDS.1, Fault::EndContainers)),
        );
    }
    if random.random_ratio(1, 3) {
        faults
            .push((span / 2, Fault::Impairment(Impairment { distant: true, ..Impairment::NONE })));
    }
    faults
}

/// Returns the next random faults, each with its delay in milliseconds.
pub(super) fn random_faults(random: &mut StdRng) -> Vec<(u64, Fault)> {
    let at = random.random_range(50..PAUSE_MAX);
    let host = random.random_range(1..=HOSTS);
    let manager = random.random_range(1..=MANAGERS);
    let away = at + random.random_range(100..AWAY_MAX);
    match random.random_range(0..28) {
        0..=2 => crash(random, manager, at, away),
        3 | 4 => crash(random, host, at, away),
        5 => (1..=MANAGERS)
            .flat_map(|manager| {
                let back = at + random.random_range(100..AWAY_MAX);
                crash(random, manager, at, back)
            })
            .collect(),
        6 | 7 => vec![(at, Fault::Pause(manager)), (away, Fault::Resume(manager))],
        8 => vec![(at, Fault::Pause(host)), (away, Fault::Resume(host))],
        9 | 10 => vec![(at, Fault::Isolate(vec![host]))],
        11 => {
            let other = random.random_range(1..=HOSTS);
            vec![(at, Fault::Isolate(vec![host, other]))]
        }
        12 => vec![(at, Fault::IsolateLeader)],
        13..=15 => {
            let to = random.random_range(1..=HOSTS);
            vec![(at, Fault::CutOneWay { from: host, to })]
        }
        16 => vec![(at, Fault::Impairment(impairment(random)))],
        17 => vec![(at, Fault::Impairment(Impairment::NONE))],
        18..=20 => {
            let takes = Duration::from_millis(random.random_range(0..20));
            vec![(at, Fault::SlowDisk(manager, takes))]
        }
        21 | 22 => vec![(at, Fault::KernelFailures(host))],
        23 | 24 => vec![(at, Fault::RemoveObject(host))],
        _ => vec![(at, Fault::Heal)],
    }
}

fn crash(random: &mut StdRng, host: HostId, at: u64, back: u64) -> Vec<(u64, Fault)> {
    let death = if random.random() { Death::Killed } else { Death::PowerCut };
    vec![(at, Fault::Kill(host, death)), (back, Fault::Start(host))]
}

fn impairment(random: &mut StdRng) -> Impairment {
    Impairment {
        loss: random.random_range(3..100),
        duplicated: random.random_range(3..100),
        jitter: Duration::from_millis(random.random_range(0..200)),
        distant: false,
    }
}
