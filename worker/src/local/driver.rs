//! Driver of one container: creates, starts, watches, restarts and removes it.
//!
//! Level-triggered: the driver compares the requested state with the actual one and takes the next
//! step. After a crash at any step, the next run of the daemon continues from the container's
//! directories.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::{sync::watch, time::Instant};
use weft_model::{
    Backoff, Command, Container, ContainerId, Time,
    object::{LastRun, Wanted},
    spec::NetworkMode,
};

use super::{
    Local, health,
    live::{ContainerHandle, End, Failure, Phase as Seen, StopOptions},
    make::{self, Stop},
};
use crate::{
    container::{Error, Exit, Found, Phase},
    failpoint,
    health::Watching,
    resolv_conf::HostConf,
    volumes,
    workload::RETRY,
};

/// Delays between restarts (Docker's).
const RESTARTS: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(60));
/// A run of this length resets the delay.
const STABLE_RUN: Duration = Duration::from_secs(10);
/// Exit code of a container whose end was not observed (Docker's).
const EXIT_UNKNOWN: i32 = 255;

/// The container in the node's state; `None` once it is removed from the state.
pub(super) type Known = watch::Receiver<Option<Arc<Container>>>;

/// A run of the container's command.
struct Run {
    started: SystemTime,
    exit: Pin<Box<dyn Future<Output = Result<Exit, Error>> + Send>>,
    /// Stops the health checks when dropped.
    _health: Option<Watching>,
}

/// Drives a container until nothing of it is left. `left` is what an earlier run of the daemon
/// left, or `None` for a new container, which is started even if the start was requested before the
/// driver existed.
pub(super) async fn drive(
    local: Arc<Local>,
    id: ContainerId,
    known: Known,
    left: Option<Option<Found>>,
) {
    let handle = local.table.handle(id);
    let (handled_start, restarts) = (0, 0);
    let mut host = local.context.host.watch();
    // The file may have changed while no daemon ran.
    host.mark_changed();
    let etc_written = local.etc_written.subscribe();
    let mut driver = Driver {
        local,
        id,
        known,
        host,
        etc_written,
        handle,
        handled_start,
        restarts,
        backoff: RESTARTS,
        made: false,
    };
    let mut up = match left {
        Some(found) => driver.adopt(found).await,
        None => None,
    };
    while let Some(container) = driver.container() {
        up = match (container.wanted, up.take()) {
            (Wanted::Removed, run) => return driver.remove(&container, run).await,
            (Wanted::Stopped, Some(run)) => driver.stop(&container, run).await,
            (Wanted::Stopped, None) => {
                driver.handled_start = container.starts;
                driver.wait_while_stopped().await;
                None
            }
            (Wanted::Running, Some(run)) if container.starts > driver.handled_start => {
                driver.stop(&container, run).await
            }
            (Wanted::Running, Some(run)) => driver.run(&container, run).await,
            (Wanted::Running, None) => driver.start(&container).await,
        };
    }
    driver.local.table.forget(id);
}

/// Outdated part of a running container.
enum Outdated {
    All,
    /// Its files in /etc.
    Files,
}

pub(super) struct Driver {
    pub(super) local: Arc<Local>,
    pub(super) id: ContainerId,
    known: Known,
    /// Resolver configuration of the host.
    host: watch::Receiver<Arc<HostConf>>,
    /// Notifications that files of other containers were written.
    etc_written: watch::Receiver<()>,
    pub(super) handle: Arc<ContainerHandle>,
    /// Value of `Container::starts` that was handled last.
    handled_start: u64,
    /// Restarts by policy since that start.
    restarts: u32,
    backoff: Backoff,
    /// Whether the runtime has the container.
    pub(super) made: bool,
}

impl Driver {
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
            live.phase = Seen::Down;
            live.health = None;
        });
        self.changed().await;
    }

    /// Takes over what an earlier run of the daemon left.
    async fn adopt(&mut self, found: Option<Found>) -> Option<Run> {
        let container = self.container()?;
        let was_wanted = container.wanted == Wanted::Running;
        let recorded = container.last.as_ref().is_some_and(|last| last.start == container.starts);
        let Some(found) = found else {
            // Never created. But with --rm it may have ended and been removed, and must not run
            // twice.
            if was_wanted && container.spec.auto_remove {
                self.handled_start = container.starts;
                self.finish(&container, &unknown_exit(), SystemTime::UNIX_EPOCH).await;
            }
            return None;
        };
        self.made = true;
        let has_run = container.last.is_some() || found.status.started.is_some();
        if found.status.phase != Phase::Running && !has_run && !make::is_complete(self) {
            // A crash interrupted its creation, and the start is still due.
            make::tear_down(self).await;
            self.clear().await;
            return None;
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
                if let Err(error) = make::adopt(self, &container, &found).await {
                    tracing::warn!(container = %self.id.short(), %error, "failed to adopt the container");
                }
                return Some(self.up(&container, found.status.pid.unwrap_or(0), started));
            }
            // Partly created: start over.
            Phase::Created | Phase::Starting => make::tear_down(self).await,
            Phase::Exited(exit) if was_wanted && !is_known(&container, exit, recorded) => {
                make::tear_down(self).await;
                self.finish(&container, exit, started).await;
            }
            Phase::Failed { .. } if was_wanted => {
                make::tear_down(self).await;
                self.finish(&container, &unknown_exit(), started).await;
            }
            Phase::Exited(_) | Phase::Failed { .. } => make::tear_down(self).await,
        }
        None
    }

    fn up(&mut self, container: &Container, pid: i32, started: SystemTime) -> Run {
        self.handle.update(|live| {
            live.run += 1;
            live.start = self.handled_start;
            live.restarts = self.restarts;
            live.phase = Seen::Up { pid, since: started };
            live.failed = None;
        });
        let (runtime, id) = (Arc::clone(&self.local.context.runtime), make::runtime_id(self.id));
        let exit = Box::pin(async move { runtime.wait(&id).await });
        Run { started, exit, _health: health::watch(self, container) }
    }

    /// Starts the container: at once if requested, after a delay if it ended by itself.
    async fn start(&mut self, container: &Arc<Container>) -> Option<Run> {
        let asked = container.starts > self.handled_start;
        if asked {
            self.handled_start = container.starts;
            self.restarts = 0;
            self.backoff.reset();
        } else {
            let next = Instant::now() + self.backoff.next_delay();
            self.handle.update(|live| live.phase = Seen::Restarting);
            let unchanged = tokio::time::timeout_at(next, self.changed()).await.is_err();
            if !unchanged {
                return None;
            }
        }
        let started = SystemTime::now();
        self.handle.update(|live| live.phase = Seen::Starting);
        failpoint!("local.start.begin");
        match make::begin(self, container).await {
            Ok(pid) => Some(self.up(container, pid, started)),
            Err(Stop::Unwanted) => {
                make::tear_down(self).await;
                None
            }
            Err(Stop::Failed(failure)) => {
                make::tear_down(self).await;
                self.not_started(container, failure, asked, started).await;
                None
            }
        }
    }

    /// Saves a failed start. A requested start is not repeated.
    async fn not_started(
        &mut self,
        container: &Container,
        failure: make::Failed,
        asked: bool,
        started: SystemTime,
    ) {
        tracing::warn!(container = %self.id.short(), why = failure.message, "failed to start the container");
        let make::Failed { exit_code, message } = failure;
        let again = !asked && container.spec.restart.follows(exit_code, self.restarts);
        let last = self.last(exit_code, message.clone(), false, started, SystemTime::now());
        self.record_end(container, last, again).await;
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
            live.ended = Some(End { run: live.run, exit_code, error: message });
            live.phase = if again { Seen::Restarting } else { Seen::Down };
        });
    }

    /// Waits for a change that a running container must follow.
    async fn outdated(&mut self, container: &Container) -> Outdated {
        // A container in another's network namespace has copies of its files.
        let joined = matches!(container.spec.network, NetworkMode::Container(_));
        tokio::select! {
            Ok(()) = self.known.changed() => Outdated::All,
            Ok(()) = self.host.changed(), if !joined => Outdated::Files,
            Ok(()) = self.etc_written.changed(), if joined => Outdated::Files,
            // The daemon shuts down, which does not end the container.
            else => std::future::pending().await,
        }
    }

    /// Watches a run until it ends or another state is requested.
    async fn run(&mut self, container: &Container, mut run: Run) -> Option<Run> {
        let started = run.started;
        let exit = tokio::select! {
            exit = &mut run.exit => exit,
            outdated = self.outdated(container) => {
                match outdated {
                    Outdated::All => make::refresh(self).await,
                    Outdated::Files => make::refresh_files(self).await,
                }
                return Some(run);
            }
        };
        let exit =
            exit.unwrap_or_else(|error| Exit { error: Some(error.to_string()), ..unknown_exit() });
        failpoint!("local.end.seen");
        // Decide with the newest requested state.
        let container = self.container().unwrap_or_else(|| Arc::new(container.clone()));
        self.ended(&container, started, &exit).await;
        None
    }

    /// Stops a run on request. A restart continues from there.
    async fn stop(&mut self, container: &Container, run: Run) -> Option<Run> {
        let started = run.started;
        let StopOptions { grace, kill, last: _ } = self.handle.take_stop_options();
        let runtime = Arc::clone(&self.local.context.runtime);
        let id = make::runtime_id(self.id);
        let grace = grace.unwrap_or(container.spec.container.stop_grace);
        let stopping = async {
            if kill {
                // It may have ended by itself, which `stop` reports.
                let _ = runtime.kill(&id, libc::SIGKILL).await;
            }
            runtime.stop(&id, grace).await
        };
        tokio::pin!(stopping);
        let exit = loop {
            tokio::select! {
                exit = &mut stopping => break exit,
                () = self.changed() => {
                    let gone = self.container().is_none_or(|c| c.wanted == Wanted::Removed);
                    if gone || self.handle.take_stop_options().kill {
                        let _ = runtime.kill(&id, libc::SIGKILL).await;
                    }
                }
            }
        };
        let exit = match exit {
            Ok(exit) => exit,
            Err(error) => {
                tracing::warn!(container = %self.id.short(), %error, "failed to stop the container");
                Exit { error: Some(error.to_string()), ..unknown_exit() }
            }
        };
        drop(run);
        let container = self.container().unwrap_or_else(|| Arc::new(container.clone()));
        self.ended(&container, started, &exit).await;
        None
    }

    /// Releases the resources of a run and saves its end.
    async fn ended(&mut self, container: &Container, started: SystemTime, exit: &Exit) {
        if started.elapsed().unwrap_or_default() >= STABLE_RUN {
            self.backoff.reset();
        }
        make::tear_down(self).await;
        failpoint!("local.end.unmade");
        self.finish(container, exit, started).await;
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
        let last = self.last(exit.code, error.clone(), exit.oom, started, exit.finished);
        let rm = self.record_end(container, last, again || restarted).await;
        if again {
            self.restarts += 1;
        }
        let code = exit.code;
        self.handle.update(|live| {
            live.ended = Some(End { run: live.run, exit_code: code, error });
            live.phase = match (rm, again || restarted) {
                (true, _) => Seen::Removing,
                (false, true) => Seen::Restarting,
                (false, false) => Seen::Down,
            };
            live.health = None;
        });
    }

    fn last(
        &self,
        exit_code: i32,
        error: String,
        oom: bool,
        started: SystemTime,
        finished: SystemTime,
    ) -> LastRun {
        let health = self.handle.live.borrow().health.as_ref().map(|health| health.state);
        LastRun {
            start: self.handled_start.max(1),
            exit_code,
            error,
            oom,
            started: time(started),
            finished: time(finished),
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
            self.handle.update(|live| live.phase = Seen::Removing);
            self.clear().await;
            self.remove_volumes(container).await;
            make::release_addresses(self, container).await;
        }
        let wanted = match (again, rm) {
            (true, _) => Wanted::Running,
            (false, true) => Wanted::Removed,
            (false, false) => Wanted::Stopped,
        };
        let command = Command::NoteContainer { id, last, wanted };
        let mut commands = vec![command];
        if rm {
            commands.push(Command::ForgetContainer { id });
        }
        self.propose_until_saved(commands).await;
        failpoint!("local.end.noted");
        rm
    }

    /// Removes the container.
    async fn remove(&mut self, container: &Container, run: Option<Run>) {
        self.handle.update(|live| live.phase = Seen::Removing);
        let was_up = run.is_some();
        drop(run);
        make::tear_down(self).await;
        self.clear().await;
        if container.spec.auto_remove {
            self.remove_volumes(container).await;
        }
        if was_up {
            let live = self.handle.live.borrow().run;
            let exit_code = 128 + libc::SIGKILL;
            let end = End { run: live, exit_code, error: String::new() };
            self.handle.update(|live| live.ended = Some(end));
        }
        make::release_addresses(self, container).await;
        failpoint!("local.remove.cleared");
        self.propose_until_saved(vec![Command::ForgetContainer { id: self.id }]).await;
        self.local.table.forget(self.id);
    }

    /// Removes the container from the runtime.
    async fn clear(&mut self) {
        self.local.workload(self.id).remove().await;
        self.made = false;
        make::forget_files(self);
    }

    /// Removes the anonymous volumes of a container that was removed because of `--rm`.
    async fn remove_volumes(&self, container: &Container) {
        let state = self.local.engine.state();
        let names = volumes::anonymous(&container.spec.container.mounts);
        self.local.workload(self.id).remove_volumes(Some(&state), names).await;
    }

    /// Changes the state, retrying until the disk accepts it.
    async fn propose_until_saved(&self, commands: Vec<Command>) {
        loop {
            let given = commands.clone();
            match self.local.engine.propose(None, move |_| Ok(given)).await {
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

    /// Whether the handled start is still requested.
    pub(super) fn is_wanted(&mut self) -> bool {
        let handled_start = self.handled_start;
        self.container().is_some_and(|c| c.wanted == Wanted::Running && c.starts == handled_start)
    }

    /// Waits until another state may be requested.
    pub(super) async fn wait_changed(&mut self) {
        self.changed().await;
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

pub(super) fn time(at: SystemTime) -> Time {
    let since = at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Time(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}
