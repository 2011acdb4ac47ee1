//! Events of a storm.

use rand::{RngExt as _, rngs::StdRng, seq::SliceRandom as _};

use crate::shop::{HOSTS, Service};

#[derive(Clone, Copy, Debug)]
pub enum Event {
    Release(Service),
    BadRelease(Service, Fault),
    /// Drains a node, and makes it active again.
    Drain(Target),
    /// Backs the database up, destroys its files, and restores them on a node.
    Restore(Target),
    /// Kills a daemon and starts it again, perhaps in the middle of a release of the application.
    KillDaemon {
        target: Target,
        during_release: bool,
    },
    Lose(Target, Loss, Absence),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    NoImage,
    /// Exits with 1 before it listens.
    Crashes,
    /// Fails its health check, and exits with 0 on SIGTERM.
    Sick,
    /// Serves for a few seconds, and exits with 1.
    Dies,
    /// Serves for a few seconds, and stops answering.
    Hangs,
}

impl Fault {
    /// Returns whether a task with this fault takes over before it fails.
    pub fn is_late(self) -> bool {
        matches!(self, Self::Dies | Self::Hangs)
    }
}

/// A host, chosen when the event begins.
#[derive(Clone, Copy, Debug)]
pub enum Target {
    Host(usize),
    Leader,
    Runs(Service),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    Cable,
    Power,
    /// An orderly shutdown, as the systemd unit does it.
    Reboot,
}

/// How long a lost node stays away.
#[derive(Clone, Copy, Debug)]
pub enum Absence {
    Seconds(u64),
    /// Until the other nodes have taken over.
    UntilReplaced,
    /// Until they have also completed a release of the application.
    UntilReleased,
}

impl Event {
    /// Returns each kind of event once, in random order and with random details.
    pub fn round(random: &mut StdRng) -> Vec<Self> {
        let services = Service::ALL;
        let target = |random: &mut StdRng| match random.random_range(0..4) {
            0 => Target::Leader,
            1 => Target::Runs(Service::Db),
            _ => Target::Host(random.random_range(1..=HOSTS)),
        };
        let mut events = vec![
            Self::Release(Service::App),
            Self::Release(pick(random, &[Service::Proxy, Service::Db, Service::Cache])),
            Self::BadRelease(pick(random, &services), Fault::NoImage),
            Self::BadRelease(pick(random, &[Service::Proxy, Service::App]), Fault::Crashes),
            Self::BadRelease(Service::App, Fault::Sick),
            Self::BadRelease(Service::App, pick(random, &[Fault::Dies, Fault::Hangs])),
            Self::Drain(target(random)),
            Self::Drain(Target::Runs(Service::Db)),
            Self::Restore(target(random)),
            Self::KillDaemon { target: target(random), during_release: random.random() },
        ];
        for loss in [Loss::Cable, Loss::Power, Loss::Reboot] {
            // A node counts as down after 8 seconds, so it may return while its tasks are replaced.
            let seconds = Absence::Seconds(random.random_range(0..=12));
            let absences = [seconds, seconds, Absence::UntilReplaced, Absence::UntilReleased];
            events.push(Self::Lose(target(random), loss, pick(random, &absences)));
        }
        events.shuffle(random);
        events
    }
}

fn pick<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())]
}
