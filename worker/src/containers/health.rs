//! Health checks: commands that are run in a container at intervals, by Docker's rules.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;
use weft_model::{
    TaskId,
    object::HealthState,
    spec::{Health as Spec, HealthTest},
};
use weft_proto::vital;
use weft_worker_runtime::{
    ContainerId, EXIT_NOT_STARTED, Error, ExecConfig, ExecIo, Runtime, Terminal,
};

/// Number of probes that are kept (Docker's).
pub const PROBES_KEPT: usize = 5;

/// Defaults for settings of 0 (Docker's).
const INTERVAL: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(30);
const START_INTERVAL: Duration = Duration::from_secs(5);
const RETRIES: u32 = 3;
/// Maximum bytes of a probe's output that are kept (Docker's).
const OUTPUT_KEPT: u64 = 4096;
/// Exit code of a probe that timed out or could not be run (Docker's).
const NO_CODE: i32 = -1;
/// Exit code after SIGKILL, with which the end of a container ends its probe.
const KILLED: i32 = 137;
/// Time in which the end of a container is reported, and ends its checks.
const END_REPORTED: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    pub started: SystemTime,
    pub finished: SystemTime,
    /// Exit code of the command; -1 if it timed out.
    pub exit_code: i32,
    /// Beginning of the command's output.
    pub output: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    pub state: HealthState,
    /// Consecutive failed probes.
    pub failing: u32,
    /// The last probes, newest last.
    pub probes: VecDeque<Probe>,
}

impl Health {
    /// Returns the health before the first probe.
    pub fn unprobed(state: HealthState) -> Self {
        Self { state, failing: 0, probes: VecDeque::new() }
    }
}

#[derive(Debug, Default)]
pub struct HealthRegistry(Mutex<BTreeMap<TaskId, Health>>);

impl HealthRegistry {
    pub fn note(&self, task: TaskId, health: Health) {
        self.0.lock().insert(task, health);
    }

    /// Removes a container that has ended.
    pub fn forget(&self, task: TaskId) {
        self.0.lock().remove(&task);
    }

    pub fn of(&self, task: TaskId) -> Option<Health> {
        self.0.lock().get(&task).cloned()
    }
}

/// Returns the command of a health check; `None` without a check.
pub(crate) fn command(spec: Option<&Spec>) -> Option<Vec<String>> {
    match &spec?.test {
        // A merged spec has the image's probe in its place.
        HealthTest::Off | HealthTest::Image => None,
        HealthTest::Shell(line) => Some(vec!["/bin/sh".to_owned(), "-c".to_owned(), line.clone()]),
        HealthTest::Exec(args) => Some(args.clone()),
    }
}

/// Starts the health checks of a running container, if its spec has any. They end with the handle.
pub(crate) fn watch(
    runtime: &Arc<dyn Runtime>,
    id: &ContainerId,
    spec: Option<&Spec>,
    initial: HealthState,
) -> (watch::Receiver<Option<Health>>, Option<AbortOnDropHandle<()>>) {
    let Some((args, spec)) = command(spec).zip(spec) else { return (watch::channel(None).1, None) };
    let health = Health::unprobed(initial);
    let (sender, results) = watch::channel(Some(health.clone()));
    let checks = Checks { runtime: Arc::clone(runtime), id: id.clone(), args, spec: spec.clone() };
    (
        results,
        Some(AbortOnDropHandle::new(tokio::spawn(vital::finite(
            "health check",
            checks.run(health, sender),
        )))),
    )
}

/// Runs a check once. Returns `None` if it has no command, or the container is paused.
pub(crate) async fn probe(
    runtime: &Arc<dyn Runtime>,
    id: &ContainerId,
    spec: Spec,
) -> Option<Probe> {
    let args = command(Some(&spec))?;
    Checks { runtime: Arc::clone(runtime), id: id.clone(), args, spec }.probe().await
}

struct Checks {
    runtime: Arc<dyn Runtime>,
    id: ContainerId,
    args: Vec<String>,
    spec: Spec,
}

impl Checks {
    async fn run(self, mut health: Health, results: watch::Sender<Option<Health>>) {
        let begun = Instant::now();
        loop {
            sleep(pause(&self.spec, health.state, begun.elapsed())).await;
            let Some(probe) = self.probe().await else { continue };
            let before = health.state;
            let early = begun.elapsed() < self.spec.start_period;
            let retries = if self.spec.retries == 0 { RETRIES } else { self.spec.retries };
            note(&mut health, probe, early, retries);
            results.send_replace(Some(health.clone()));
            if let Some(runtime) = self.runtime.embedded().filter(|_| health.state != before) {
                runtime.announce(&self.id, &format!("health_status: {}", health.state.word()), &[]);
            }
        }
    }

    /// Returns `None` if a pause of the container has kept the probe from succeeding.
    async fn probe(&self) -> Option<Probe> {
        let started = SystemTime::now();
        let limit = or_default(self.spec.timeout, TIMEOUT);
        let answer = timeout(limit, self.ask()).await;
        let finished = SystemTime::now();
        // A job that has finished must not fail for the probe that it took along, or kept from
        // starting.
        if matches!(answer, Ok(Ok((KILLED | EXIT_NOT_STARTED, _)) | Err(_))) {
            sleep(END_REPORTED).await;
        }
        let (exit_code, output) = match answer {
            Ok(Ok(told)) => told,
            Ok(Err(Error::Paused { .. })) => return None,
            Ok(Err(error)) => (NO_CODE, error.to_string()),
            Err(_) => (NO_CODE, format!("Health check exceeded timeout ({limit:?})")),
        };
        let runtime = self.runtime.embedded();
        if exit_code != 0 && runtime.is_some_and(|it| it.was_paused_since(&self.id, started)) {
            return None;
        }
        Some(Probe { started, finished, exit_code, output })
    }

    /// Runs the command and returns its exit code and output. Dropping the future kills the
    /// command.
    async fn ask(&self) -> Result<(i32, String), Error> {
        let config = ExecConfig {
            args: self.args.clone(),
            env: Vec::new(),
            cwd: None,
            terminal: Terminal::No,
            stdin: false,
            user: String::new(),
            privileged: false,
            supervised: true,
        };
        let mut session = match self.runtime.exec(&self.id, config).await {
            Ok(session) => session,
            Err(Error::NotExecuted { exit_code, reason, .. }) => return Ok((exit_code, reason)),
            Err(error) => return Err(error),
        };
        let mut output = Vec::new();
        if let ExecIo::Pipes { stdout, stderr, .. } = &mut session.io {
            let (mut out, mut err) = (Vec::new(), Vec::new());
            tokio::join!(read(stdout, &mut out), read(stderr, &mut err));
            output = [out, err].concat();
        }
        let code = session.wait().await?;
        Ok((code, String::from_utf8_lossy(&output).into_owned()))
    }
}

/// Keeps the beginning of the output and discards the rest, so that the command is not blocked.
async fn read(from: &mut (impl AsyncRead + Unpin), into: &mut Vec<u8>) {
    // Whatever was read before an error is kept.
    let _ = from.take(OUTPUT_KEPT).read_to_end(into).await;
    let _ = tokio::io::copy(from, &mut tokio::io::sink()).await;
}

/// Returns the time until the next probe of a container that has run for `age`.
fn pause(spec: &Spec, state: HealthState, age: Duration) -> Duration {
    let interval = or_default(spec.interval, INTERVAL);
    if state != HealthState::Starting || age >= spec.start_period {
        return interval;
    }
    // Unlike in Docker, the default never makes a start slower.
    or_default(spec.start_interval, START_INTERVAL.min(interval))
}

fn or_default(asked: Duration, default: Duration) -> Duration {
    if asked.is_zero() { default } else { asked }
}

/// Adds a probe. A success makes the container healthy at once; `retries` consecutive failures make
/// it unhealthy, but do not count during the start period.
fn note(health: &mut Health, probe: Probe, early: bool, retries: u32) {
    if probe.exit_code == 0 {
        health.failing = 0;
        health.state = HealthState::Healthy;
    } else if health.state != HealthState::Starting || !early {
        health.failing = health.failing.saturating_add(1);
        if health.failing >= retries {
            health.state = HealthState::Unhealthy;
        }
    }
    health.probes.push_back(probe);
    while health.probes.len() > PROBES_KEPT {
        health.probes.pop_front();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(codes: &[(i32, bool)]) -> (HealthState, u32) {
        let mut health = Health::unprobed(HealthState::Starting);
        for (exit_code, early) in codes {
            let at = SystemTime::UNIX_EPOCH;
            let output = String::new();
            let probe = Probe { started: at, finished: at, exit_code: *exit_code, output };
            note(&mut health, probe, *early, 3);
        }
        assert!(health.probes.len() <= PROBES_KEPT);
        (health.state, health.failing)
    }

    #[test]
    fn start_interval_applies_until_success_or_the_end_of_the_start_period() {
        use HealthState::{Healthy, Starting};
        let seconds = Duration::from_secs;
        for (interval, start_interval, state, age, expected) in [
            (0, 0, Starting, 0, 5),
            (1, 0, Starting, 0, 1),
            (1, 2, Starting, 59, 2),
            (0, 2, Starting, 60, 30),
            (9, 2, Healthy, 0, 9),
        ] {
            let spec = Spec {
                test: HealthTest::Shell("true".into()),
                interval: seconds(interval),
                timeout: Duration::ZERO,
                start_period: seconds(60),
                start_interval: seconds(start_interval),
                retries: 0,
            };
            assert_eq!(pause(&spec, state, seconds(age)), seconds(expected), "{spec:?} {age}");
        }
    }

    #[test]
    fn health_follows_dockers_rules() {
        use HealthState::{Healthy, Starting, Unhealthy};
        assert_eq!(seen(&[(1, false), (1, false)]), (Starting, 2));
        assert_eq!(seen(&[(1, false), (1, false), (1, false)]), (Unhealthy, 3));
        assert_eq!(seen(&[(1, true), (1, true), (1, true), (1, true)]), (Starting, 0));
        assert_eq!(seen(&[(0, true), (1, true), (1, true), (1, true)]), (Unhealthy, 3));
        assert_eq!(seen(&[(1, false), (1, false), (0, false), (1, false)]), (Healthy, 1));
        let many = [(1, false); 9];
        assert_eq!(seen(&many), (Unhealthy, 9));
    }
}
