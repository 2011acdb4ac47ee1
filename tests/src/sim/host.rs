//! One machine with its daemon, which is running, paused or stopped.
//!
//! Each daemon has its own Tokio runtime. A crash therefore ends all its tasks between two polls,
//! and a paused daemon does nothing.

use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

use super::{
    TICK,
    clock::millis,
    daemon::{self, Site, Slots},
    ids::HostId,
    link::Liveness,
};

/// Ways in which a daemon ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Death {
    /// The process is killed. The other ends of its connections are notified.
    Killed,
    /// The power is cut. The other ends of connections are not notified.
    PowerCut,
}

#[derive(Debug)]
enum Condition {
    Running,
    /// Stopped by a signal.
    Paused {
        since: u64,
    },
    Dead(Death),
}

pub(super) struct Host {
    pub(super) site: Site,
    pub(super) slots: Slots,
    condition: Condition,
    runtime: Option<Runtime>,
    starts: u64,
}

impl Host {
    /// Returns a machine whose daemon is not running.
    pub(super) fn new(site: Site) -> Self {
        Self {
            site,
            slots: Slots::empty(),
            condition: Condition::Dead(Death::Killed),
            runtime: None,
            starts: 0,
        }
    }

    pub(super) fn id(&self) -> HostId {
        self.site.id
    }

    /// Starts the daemon, unless it is running or paused.
    pub(super) fn start(&mut self) {
        if !matches!(self.condition, Condition::Dead(_)) {
            return;
        }
        self.starts += 1;
        self.site.note(format!("starts ({})", self.starts));
        let runtime = runtime();
        runtime.spawn(daemon::run(self.site.clone(), self.slots.clone(), self.starts));
        self.runtime = Some(runtime);
        self.condition = Condition::Running;
    }

    /// Ends the daemon without a shutdown.
    pub(super) fn kill(&mut self, death: Death) {
        let Some(runtime) = self.runtime.take() else { return };
        self.site.note(format!("dies: {death:?}"));
        self.site.disk.raft().crash();
        self.condition = Condition::Dead(death);
        drop(runtime);
        self.slots.manager.store(None);
        self.slots.worker.store(None);
        match death {
            Death::Killed => {}
            Death::PowerCut => self.site.machine.lose_power(),
        }
    }

    /// Replaces the machine by an empty one.
    pub(super) fn wipe(&mut self) {
        self.kill(Death::PowerCut);
        self.site.note("is wiped");
        self.site.disk.erase();
        self.site.machine.wipe();
        self.site.tracker.erase();
        for entry in std::fs::read_dir(self.site.dir.path()).into_iter().flatten().flatten() {
            // An entry that cannot be removed makes the next start fail.
            let path = entry.path();
            let _ = std::fs::remove_file(&path).or_else(|_| std::fs::remove_dir_all(&path));
        }
    }

    /// Pauses the daemon and its clock.
    pub(super) fn pause(&mut self) {
        if matches!(self.condition, Condition::Running) {
            self.site.note("is paused");
            self.condition = Condition::Paused { since: self.site.clock.now() };
        }
    }

    /// Resumes the daemon and advances its clock by the time of the pause.
    pub(super) fn resume(&mut self) {
        if let (Condition::Paused { since }, Some(runtime)) = (&self.condition, &self.runtime) {
            let missed = Duration::from_millis(self.site.clock.now() - since);
            self.site.note("is resumed");
            runtime.block_on(async { tokio::time::advance(missed).await });
            self.condition = Condition::Running;
        }
    }

    pub(super) fn is_paused(&self) -> bool {
        matches!(self.condition, Condition::Paused { .. })
    }

    /// Returns the condition of the daemon, as seen by its connections.
    pub(super) fn liveness(&self) -> Liveness {
        match self.condition {
            Condition::Running => Liveness::Running,
            Condition::Paused { .. } | Condition::Dead(Death::PowerCut) => Liveness::Silent,
            Condition::Dead(Death::Killed) => Liveness::Gone,
        }
    }

    /// Returns how the daemon ended, if it is not running.
    pub(super) fn death(&self) -> Option<Death> {
        match self.condition {
            Condition::Running | Condition::Paused { .. } => None,
            Condition::Dead(death) => Some(death),
        }
    }

    /// Advances the daemon by one step.
    pub(super) fn tick(&self) {
        if let (Condition::Running, Some(runtime)) = (&self.condition, &self.runtime) {
            runtime.block_on(async { tokio::time::sleep(TICK).await });
        }
    }

    /// Runs a task in the daemon.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(runtime) = &self.runtime {
            runtime.spawn(task);
        }
    }
}

/// Creates a runtime with a single thread and a paused clock, which advances only when the runtime
/// waits.
pub(super) fn runtime() -> Runtime {
    // A step must be whole milliseconds, the resolution of the runtime's timers.
    assert!(millis(TICK) > 0);
    Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime without I/O can always be created")
}
