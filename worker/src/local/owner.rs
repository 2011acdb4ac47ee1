//! The node as the owner of a container: it follows the user's requests and the restart policy.
//!
//! Level-triggered: the requested state is compared with the actual one. After a crash at any step,
//! the next run of the daemon continues from the container's directories.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::time::Instant;
use weft_model::{
    Backoff, Command, Container, ContainerId,
    object::{HealthState, LastRun, Wanted},
};
use weft_worker_runtime::{EXIT_NOT_STARTED, Exit, Found, Phase, failpoint, volumes};

use super::live::{Activity, ContainerHandle, Failure, RunOutcome};
use super::run::{Known, Run};
use super::{LocalEngine, files::Written, store::time};
use crate::containers::driver::{Abort, ContainerDriver, RETRY};

/// Delays between restarts (Docker's).
const RESTARTS: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(60));
/// A run of this length resets the delay.
const STABLE_RUN: Duration = Duration::from_secs(10);
/// Exit code of a container whose end was not observed (Docker's).
const EXIT_UNKNOWN: i32 = 255;

/// Returns when nothing of the container is left. `left` is what an earlier run of the daemon left,
/// or `None` for a new container.
pub(super) async fn run(
    local: Arc<LocalEngine>,
    id: ContainerId,
    known: Known,
    left: Option<Option<Found>>,
) {
    let mut owner = LocalOwner {
        driver: local.driver(id),
        handle: local.table.handle(id),
        local,
        id,
        known,
        handled_start: 0,
        restarts: 0,
        backoff: RESTARTS,
        made: false,
    };
    if let Some((found, container)) = left.zip(owner.container()) {
        owner.adopt(container, found).await;
    }
    while let Some(container) = owner.container() {
        match container.wanted {
            Wanted::Removed => return owner.remove(&container).await,
            Wanted::Stopped => {
                owner.handled_start = container.starts;
                owner.wait_while_stopped().await;
            }
            Wanted::Running => owner.start(&container).await,
        }
    }
    owner.local.table.forget(id);
}

struct LocalOwner {
    local: Arc<LocalEngine>,
    driver: ContainerDriver,
    id: ContainerId,
    known: Known,
    handle: Arc<ContainerHandle>,
    /// Value of `Container::starts` that was handled last.
    handled_start: u64,
    /// Restarts by policy since that start.
    restarts: u32,
    backoff: Backoff,
    /// Whether the runtime has the container.
    made: bool,
}

impl LocalOwner {
    fn container(&mut self) -> Option<Arc<Container>> {
        self.known.borrow_and_update().clone()
    }

    /// Waits for a change. Never returns when the daemon shuts down, since the container continues.
    async fn changed(&mut self) {
        if self.known.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    async fn wait_while_stopped(&mut self) {
        self.handle.update(|live| {
            live.phase = Activity::Down;
            live.health = None;
        });
        self.changed().await;
    }

    /// Takes over what an earlier run of the daemon left.
    async fn adopt(&mut self, container: Arc<Container>, found: Option<Found>) {
        let was_wanted = container.wanted == Wanted::Running;
        let recorded = container.last.as_ref().is_some_and(|last| last.start == container.starts);
        let Some(found) = found else {
            // Never created. But with --rm it may have ended and been removed, and must not run
            // twice.
            if was_wanted && container.spec.auto_remove {
                self.handled_start = container.starts;
                self.finish(&container, &unknown_exit(), SystemTime::UNIX_EPOCH).await;
            }
            return;
        };
        self.made = true;
        let has_run = container.last.is_some() || found.status.started.is_some();
        // The contents of /etc are saved once the runtime has created the whole container.
        let is_complete = || Written::new(&self.local.directory, self.id).load().is_some();
        if found.status.phase != Phase::Running && !has_run && !is_complete() {
            // A crash interrupted its creation, and the start is still due.
            self.release().await;
            self.clear().await;
            return;
        }
        if was_wanted {
            // A container that has run is restarted according to its policy.
            self.handled_start = container.starts;
        }
        let started = found.status.started.unwrap_or(SystemTime::UNIX_EPOCH);
        match &found.status.phase {
            Phase::Running => {
                self.handled_start = container.starts;
                self.restarts = container.last.as_ref().map_or(0, |last| last.restarts);
                let run = self.new_run(&container);
                self.driver.adopt(&run, &found).await;
                self.supervise(run, found.status.pid.unwrap_or(0), started).await;
            }
            // Partly created: start over.
            Phase::Created | Phase::Starting => self.release().await,
            Phase::Exited(exit) if was_wanted && !is_known(&container, exit, recorded) => {
                self.release().await;
                self.finish(&container, exit, started).await;
            }
            Phase::Failed { .. } if was_wanted => {
                self.release().await;
                self.finish(&container, &unknown_exit(), started).await;
            }
            Phase::Exited(_) | Phase::Failed { .. } => self.release().await,
        }
    }

    fn new_run(&self, container: &Arc<Container>) -> Run {
        Run::new(&self.local, container, self.known.clone(), self.made)
    }

    /// Waits for the end of a run, releases its resources and saves its result.
    async fn supervise(&mut self, mut run: Run, pid: i32, started: SystemTime) {
        self.handle.update(|live| {
            live.run += 1;
            live.start = self.handled_start;
            live.restarts = self.restarts;
            live.phase = Activity::Up { pid, since: started };
            live.failed = None;
        });
        let container = Arc::clone(&run.container);
        let ended =
            self.driver.supervise(&mut run, &container.spec.container, HealthState::Starting);
        let Some(exit) = ended.await else { return };
        let exit = exit.unwrap_or_else(|error| {
            tracing::warn!(container = %self.id.short(), %error, "failed to wait for the container's end");
            Exit { error: Some(error.to_string()), ..unknown_exit() }
        });
        failpoint!("local.end.seen");
        // Decide with the newest requested state.
        let container = self.container().unwrap_or(container);
        if started.elapsed().unwrap_or_default() >= STABLE_RUN {
            self.backoff.reset();
        }
        self.release().await;
        failpoint!("local.end.unmade");
        self.finish(&container, &exit, started).await;
    }

    /// Releases everything that a complete or partial run holds.
    async fn release(&self) {
        self.driver.disconnect().await;
        if self.made {
            self.driver.release().await;
        }
    }

    /// Starts the container: at once if requested, after a delay if it ended by itself.
    async fn start(&mut self, container: &Arc<Container>) {
        let asked = container.starts > self.handled_start;
        if asked {
            self.handled_start = container.starts;
            self.restarts = 0;
            self.backoff.reset();
        } else {
            let next = Instant::now() + self.backoff.next_delay();
            self.handle.update(|live| live.phase = Activity::Restarting);
            let unchanged = tokio::time::timeout_at(next, self.changed()).await.is_err();
            if !unchanged {
                return;
            }
        }
        let started = SystemTime::now();
        self.handle.update(|live| live.phase = Activity::Starting);
        failpoint!("local.start.begin");
        let mut run = self.new_run(container);
        let result = self.driver.start(&mut run).await;
        self.made = run.made;
        match result {
            Ok(pid) => {
                failpoint!("local.start.started");
                self.supervise(run, pid, started).await;
            }
            Err(Abort::Cancelled) => self.release().await,
            Err(Abort::Failed { exit_code, message }) => {
                self.release().await;
                // The absence of the managers must not end the restart policy. Only the first start fails for good.
                let is_final = asked && !(run.lacks_managers && container.starts > 1);
                self.not_started(container, exit_code, message, is_final, started).await;
            }
        }
    }

    /// Saves a failed start. Unless it `is_final`, the restart policy applies.
    async fn not_started(
        &mut self,
        container: &Container,
        exit_code: i32,
        message: String,
        is_final: bool,
        started: SystemTime,
    ) {
        tracing::warn!(container = %self.id.short(), why = message, "failed to start the container");
        let again = !is_final && container.spec.restart.follows(exit_code, self.restarts);
        let exit = Exit { code: exit_code, error: Some(message.clone()), ..unknown_exit() };
        self.record_end(container, self.last(&exit, started), again).await;
        if again {
            self.restarts += 1;
        }
        // Clients that wait for its output get none.
        drop(self.handle.take_attaching());
        let start = self.handled_start;
        self.handle.update(|live| {
            live.start = start;
            live.run += 1;
            live.failed = Some(Failure { start, exit_code, message: message.clone() });
            live.ended = Some(RunOutcome { run: live.run, exit_code, error: message });
            live.phase = if again { Activity::Restarting } else { Activity::Down };
        });
    }

    /// Saves the end of a run whose resources are released, and decides whether it is restarted.
    async fn finish(&mut self, container: &Container, exit: &Exit, started: SystemTime) {
        let by_itself =
            container.wanted == Wanted::Running && container.starts == self.handled_start;
        let again = by_itself
            && !self.handle.take_stop_options().last
            && container.spec.restart.follows(exit.code, self.restarts);
        // A requested restart follows whatever the policy.
        let restarted =
            container.wanted == Wanted::Running && container.starts > self.handled_start;
        let error = exit.error.clone().unwrap_or_default();
        let rm = self.record_end(container, self.last(exit, started), again || restarted).await;
        if again {
            self.restarts += 1;
        }
        self.handle.update(|live| {
            live.ended = Some(RunOutcome { run: live.run, exit_code: exit.code, error });
            live.phase = match (rm, again || restarted) {
                (true, _) => Activity::Removing,
                (false, true) => Activity::Restarting,
                (false, false) => Activity::Down,
            };
            live.health = None;
        });
    }

    fn last(&self, exit: &Exit, started: SystemTime) -> LastRun {
        let health = self.handle.live.borrow().health.as_ref().map(|health| health.state);
        LastRun {
            start: self.handled_start.max(1),
            exit_code: exit.code,
            error: exit.error.clone().unwrap_or_default(),
            oom: exit.oom,
            started: time(started),
            finished: time(exit.finished),
            restarts: self.restarts,
            health,
        }
    }

    /// Saves an end and its consequences as one log entry. Returns whether the container was
    /// removed because of `--rm`.
    async fn record_end(&mut self, container: &Container, last: LastRun, again: bool) -> bool {
        let id = self.id;
        let rm = container.spec.auto_remove && !again;
        if rm {
            self.handle.update(|live| live.phase = Activity::Removing);
            self.clear().await;
            self.remove_volumes(container).await;
            self.local.release_addresses(container).await;
        }
        let wanted = match (again, rm) {
            (true, _) => Wanted::Running,
            (false, true) => Wanted::Removed,
            (false, false) => Wanted::Stopped,
        };
        let mut commands = vec![Command::NoteContainer { id, last, wanted }];
        if rm {
            commands.push(Command::ForgetContainer { id });
        }
        self.propose_until_saved(commands).await;
        failpoint!("local.end.noted");
        rm
    }

    async fn remove(&mut self, container: &Container) {
        let was_up = matches!(self.handle.live.borrow().phase, Activity::Up { .. });
        self.handle.update(|live| live.phase = Activity::Removing);
        self.release().await;
        self.clear().await;
        if container.spec.auto_remove {
            self.remove_volumes(container).await;
        }
        if was_up {
            let live = self.handle.live.borrow().run;
            let exit_code = 128 + libc::SIGKILL;
            let end = RunOutcome { run: live, exit_code, error: String::new() };
            self.handle.update(|live| live.ended = Some(end));
        }
        self.local.release_addresses(container).await;
        failpoint!("local.remove.cleared");
        self.propose_until_saved(vec![Command::ForgetContainer { id: self.id }]).await;
        self.local.table.forget(self.id);
    }

    async fn clear(&mut self) {
        let report = |error: String| {
            self.handle.update(|live| {
                live.not_removed = (live.not_removed.0 + 1, error.clone());
                // `run --rm` waits for the end of the run, which would follow the removal.
                if live.ended.as_ref().is_none_or(|end| end.run < live.run) {
                    live.ended =
                        Some(RunOutcome { run: live.run, exit_code: EXIT_NOT_STARTED, error });
                }
            });
        };
        self.driver.remove_reporting(report).await;
        self.made = false;
        self.local.forget_files(self.id);
    }

    /// Removes the anonymous volumes of a container that was removed because of `--rm`.
    async fn remove_volumes(&self, container: &Container) {
        let state = self.local.store.state();
        let names = volumes::anonymous(&container.spec.container.mounts);
        self.driver.remove_volumes(Some(&state), names).await;
    }

    /// Changes the state, retrying until the disk accepts it.
    async fn propose_until_saved(&self, commands: Vec<Command>) {
        loop {
            let given = commands.clone();
            match self.local.store.propose(None, move |_| Ok(given)).await {
                Ok(_) => return,
                Err(super::ProposeError::Rejected(why)) => {
                    // The container was removed or changed meanwhile.
                    return tracing::debug!(container = %self.id.short(), %why, "state change rejected, the container has changed");
                }
                Err(error) => {
                    tracing::error!(container = %self.id.short(), %error, "failed to save the container's state");
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
    }
}

/// Whether the state already includes this end.
fn is_known(container: &Container, exit: &Exit, recorded: bool) -> bool {
    let finished = time(exit.finished);
    recorded && container.last.as_ref().is_some_and(|last| last.finished >= finished)
}

/// Returns the exit of a run whose end was not observed.
fn unknown_exit() -> Exit {
    Exit { code: EXIT_UNKNOWN, signal: None, oom: false, finished: SystemTime::now(), error: None }
}

#[cfg(test)]
mod tests {
    #[test]
    fn restart_delays_are_those_of_docker() {
        let mut backoff = super::RESTARTS;
        let delays: Vec<_> = (0..12).map(|_| backoff.next_delay().as_millis()).collect();
        assert_eq!(delays[..3], [100, 200, 400]);
        assert_eq!(delays[9..], [51_200, 60_000, 60_000]);
    }
}
