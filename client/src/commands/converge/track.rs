//! Tracks the state of a converging service: applies changes and produces views. Pure functions.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use weft_proto::v1::{self, TaskState, watch_response::Object};

use super::{
    ends::{self, has_ended, has_failed, since, slot},
    time_limit,
};
use crate::docker::{
    service::{is_job, replicas},
    task::{pull_progress, reason, state, state_of},
};

/// Number of finished tasks in a slot after which the wait fails.
const MAX_ENDS: usize = 3;

/// Definition of success.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// Tasks of the new spec are running.
    Converge,
    /// Tasks of the previous spec are running.
    Rollback,
}

/// The service after the write that is waited for.
#[derive(Debug, Clone)]
pub struct Target {
    service: v1::Service,
    version: u64,
    /// Start time of the previous update, to ignore its status.
    old_update: Option<(i64, i32)>,
    goal: Goal,
}

impl Target {
    /// `service` is the response to the write, `before` the service before it.
    pub fn new(service: v1::Service, before: Option<&v1::Service>, goal: Goal) -> Self {
        let version = version(&service);
        let old_update = before.and_then(started);
        Self { service, version, old_update, goal }
    }

    pub fn id(&self) -> &str {
        &self.service.id
    }

    pub fn name(&self) -> &str {
        self.service.spec.as_ref().map_or(&self.service.id, |spec| &spec.name)
    }
}

fn version(service: &v1::Service) -> u64 {
    service.meta.as_ref().map_or(0, |meta| meta.version)
}

fn started(service: &v1::Service) -> Option<(i64, i32)> {
    let time = service.update_status.as_ref()?.started_at.as_ref()?;
    Some((time.seconds, time.nanos))
}

/// Progress of one slot (or one node of a global service).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    pub name: String,
    pub state: &'static str,
    /// Progress from 0 to [`Line::STEPS`].
    pub step: usize,
    /// What the task is waiting for, or why the previous task failed; empty if all is well.
    pub reason: String,
}

impl Line {
    /// Number of steps from new to running.
    pub const STEPS: usize = 7;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Waiting,
    Converged,
    Failed { why: String, hint: String },
}

/// Current progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    pub running: usize,
    pub wanted: usize,
    pub lines: Vec<Line>,
    pub verdict: Verdict,
}

/// State collected from the watch stream.
#[derive(Debug)]
pub struct Tracker {
    target: Target,
    /// Last seen version of the service, not older than the write.
    service: Option<v1::Service>,
    tasks: BTreeMap<String, v1::Task>,
    /// Tasks that had finished before the write.
    old_ends: BTreeSet<String>,
    /// Whether the initial list of objects is complete.
    complete: bool,
    /// Whether no more tasks are expected.
    settled: bool,
}

impl Tracker {
    pub fn new(target: Target) -> Self {
        Self {
            target,
            service: None,
            tasks: BTreeMap::new(),
            old_ends: BTreeSet::new(),
            complete: false,
            settled: false,
        }
    }

    /// Clears the state before the stream sends all objects again.
    pub fn reset(&mut self) {
        self.tasks.clear();
        self.service = None;
        self.complete = false;
    }

    /// Applies a change.
    pub fn apply(&mut self, message: v1::WatchResponse) {
        let removed = message.kind() == v1::WatchKind::Removed;
        if message.kind() == v1::WatchKind::Bookmark && !self.complete {
            self.complete = true;
        }
        match message.object {
            Some(Object::Service(service)) if service.id == self.target.service.id => {
                // A lagging manager may still send the service from before the write.
                if removed {
                    self.service = Some(v1::Service { id: String::new(), ..service });
                } else if version(&service) >= self.target.version {
                    self.service = Some(service);
                }
            }
            Some(Object::Task(task)) if task.service_id == self.target.service.id => {
                if removed {
                    self.tasks.remove(&task.id);
                    return;
                }
                if !self.complete && has_ended(&task) {
                    self.old_ends.insert(task.id.clone());
                }
                self.tasks.insert(task.id.clone(), task);
            }
            // Not subscribed to; bookmarks have no object.
            Some(Object::Service(_) | Object::Task(_) | Object::Node(_) | Object::Network(_))
            | None => {}
        }
    }

    /// Applies the service as read after a quiet period.
    pub fn settled(&mut self, service: v1::Service) {
        if version(&service) >= self.target.version {
            self.service = Some(service);
            self.settled = true;
        }
    }

    /// Returns whether a global service has no tasks, and possibly none to come.
    pub fn lacks_tasks(&self) -> bool {
        let global = self.spec_of(self.service()).is_some_and(|spec| replicas(spec).is_none());
        global
            && !self.settled
            && self.current().next().is_none()
            && self.finished_tasks().is_empty()
    }

    /// Returns whether a global service needs no task at all.
    pub fn has_no_node(&self) -> bool {
        let global = self.spec_of(self.service()).is_some_and(|spec| replicas(spec).is_none());
        global && self.view().is_some_and(|view| view.wanted == 0)
    }

    /// Returns how long to wait without any change.
    pub fn time_limit(&self) -> Duration {
        time_limit::of(self.service(), self.tasks.values(), &self.current().collect::<Vec<_>>())
    }

    /// Returns whether the tasks are meant to end.
    pub fn is_job(&self) -> bool {
        self.service().spec.as_ref().is_some_and(is_job)
    }

    /// Returns whether a node pulls the image. A pull that stalls fails by itself.
    pub fn is_pulling(&self) -> bool {
        self.current().any(|task| pull_progress(task).is_some())
    }

    /// Returns the newest known version of the service.
    pub fn service(&self) -> &v1::Service {
        self.service.as_ref().unwrap_or(&self.target.service)
    }

    fn spec_of<'a>(&self, service: &'a v1::Service) -> Option<&'a v1::ServiceSpec> {
        service.spec.as_ref()
    }

    /// Tasks of the current spec that should be running.
    fn current(&self) -> impl Iterator<Item = &v1::Task> {
        let version = self.service().spec_version;
        self.tasks.values().filter(move |task| {
            task.spec_version == version && task.desired_state() == v1::DesiredState::Running
        })
    }

    /// Finished tasks of the current spec that will not be replaced, such as those of jobs.
    fn finished_tasks(&self) -> Vec<&v1::Task> {
        let service = self.service();
        let current = self.tasks.values().filter(|task| task.spec_version == service.spec_version);
        self.spec_of(service).map(|spec| ends::finished(spec, current)).unwrap_or_default()
    }

    /// Number of nodes with tasks of a global service, including old tasks that will be replaced
    /// there. The number in the service itself may be outdated.
    fn node_count(&self) -> usize {
        let live = self.tasks.values().filter(|task| {
            task.desired_state() == v1::DesiredState::Running && step(state_of(task)) > 0
        });
        live.chain(self.finished_tasks()).map(slot).collect::<BTreeSet<_>>().len()
    }

    /// Returns the current progress, or `None` while the initial list is incomplete.
    pub fn view(&self) -> Option<View> {
        if !self.complete {
            return None;
        }
        let service = self.service.as_ref()?;
        let serves = |task: &&v1::Task| !self.is_job() && state_of(task) == TaskState::Running;
        let running = self.current().filter(serves).count()
            + self.finished_tasks().iter().filter(|task| !has_failed(task)).count();
        let wanted = match self.spec_of(service).and_then(replicas) {
            Some(replicas) => replicas as usize,
            None => self.node_count(),
        };
        let verdict = self.verdict(service, running, wanted);
        Some(View { running, wanted, lines: self.lines(), verdict })
    }

    fn verdict(&self, service: &v1::Service, running: usize, wanted: usize) -> Verdict {
        if service.id.is_empty() {
            return failed("the service was removed", "weft service ls".into());
        }
        let status = service.update_status.clone().unwrap_or_default();
        let ours = started(service) != self.target.old_update || self.target.old_update.is_none();
        let updating = match (status.state.as_str(), self.target.goal) {
            _ if !ours => false,
            ("paused" | "rollback_paused", _) => {
                return failed(&format!("the update is paused: {}", status.message), self.ps());
            }
            ("rollback_completed", Goal::Converge) => {
                return failed(&format!("rolled back: {}", status.message), self.ps());
            }
            ("updating" | "rollback_started", _) => true,
            _ => false,
        };
        if let Some((why, hint)) = self.failing_slot() {
            return failed(&why, hint);
        }
        if let Some(task) = self.finished_tasks().into_iter().find(|task| has_failed(task)) {
            return failed(&format!("{} failed: {}", task.name, end_reason(task)), self.ps());
        }
        let expected = wanted > 0 || self.settled || self.replicated(service);
        let left_over = self.current().count() > wanted;
        if running == wanted && !updating && expected && !left_over {
            Verdict::Converged
        } else {
            Verdict::Waiting
        }
    }

    fn replicated(&self, service: &v1::Service) -> bool {
        self.spec_of(service).and_then(replicas).is_some()
    }

    fn ps(&self) -> String {
        format!("weft service ps {}", self.target.name())
    }

    /// Returns the reason and a hint if the tasks of a slot keep exiting.
    fn failing_slot(&self) -> Option<(String, String)> {
        let mut slots: BTreeMap<(u32, &str), Vec<&v1::Task>> = BTreeMap::new();
        for task in self.ends().filter(|task| !self.is_job() || has_failed(task)) {
            slots.entry(slot(task)).or_default().push(task);
        }
        let tasks = slots.into_values().find(|tasks| tasks.len() >= MAX_ENDS)?;
        let last = tasks.iter().max_by_key(|task| since(task))?;
        let (name, times) = (&last.name, tasks.len());
        if has_failed(last) {
            return Some((format!("{name} failed {times} times: {}", end_reason(last)), self.ps()));
        }
        let service = self.target.name();
        Some((
            format!(
                "{name} exited {times} times, last with exit code 0, and keeps being restarted"
            ),
            format!(
                "if the command is meant to exit: weft service update --restart-condition on-failure {service}"
            ),
        ))
    }

    /// Tasks that finished after the write.
    fn ends(&self) -> impl Iterator<Item = &v1::Task> {
        let version = self.service().spec_version;
        self.tasks.values().filter(move |task| {
            task.spec_version == version && has_ended(task) && !self.old_ends.contains(&task.id)
        })
    }

    fn failures(&self) -> impl Iterator<Item = &v1::Task> {
        self.ends().filter(|task| has_failed(task))
    }

    fn lines(&self) -> Vec<Line> {
        let mut newest: BTreeMap<(u32, &str), &v1::Task> = BTreeMap::new();
        for task in self.current().chain(self.finished_tasks()) {
            let known = newest.entry(slot(task)).or_insert(task);
            if since(task) > since(known) {
                *known = task;
            }
        }
        newest.into_values().map(|task| self.line(task)).collect()
    }

    fn line(&self, task: &v1::Task) -> Line {
        let mut why = pull_progress(task).map_or_else(|| reason(task), str::to_owned);
        let done = matches!(state_of(task), TaskState::Running | TaskState::Complete);
        if why.is_empty() && !done {
            let before = self.failures().filter(|other| slot(other) == slot(task));
            if let Some(last) = before.max_by_key(|other| since(other)) {
                why = format!("after: {}", end_reason(last));
            }
        }
        Line {
            name: task.name.clone(),
            state: state(state_of(task)),
            step: if done { Line::STEPS } else { step(state_of(task)) },
            reason: why,
        }
    }

    /// Returns the most likely reason why the service has not converged, and a hint.
    pub fn stall_reason(&self) -> (String, String) {
        let stuck = |stuck: &v1::Stuck, name: &str| {
            let hint = if stuck.hint.is_empty() { self.ps() } else { stuck.hint.clone() };
            (format!("{name}: {}", stuck.reason), hint)
        };
        if let Some(found) = &self.service().stuck {
            return stuck(found, self.target.name());
        }
        let waiting = self.current().filter(|task| state_of(task) != TaskState::Running);
        for task in waiting {
            if let Some(found) = &task.stuck {
                return stuck(found, &task.name);
            }
        }
        if let Some(last) = self.failures().max_by_key(|task| since(task)) {
            return (format!("{}: {}", last.name, end_reason(last)), self.ps());
        }
        let line = self.lines().into_iter().find(|line| line.step < Line::STEPS);
        let why = match line {
            Some(line) => format!("{} is {}", line.name, line.state),
            None => "not all tasks have been created".to_owned(),
        };
        (why, self.ps())
    }
}

fn failed(why: &str, hint: String) -> Verdict {
    Verdict::Failed { why: why.to_owned(), hint }
}

/// The error of a finished task, or how it ended.
fn end_reason(task: &v1::Task) -> String {
    let text = reason(task);
    if !text.is_empty() {
        return text;
    }
    let status = task.status.clone().unwrap_or_default();
    match (status.exit_code, status.message.is_empty()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, false) => status.message,
        (None, true) => state(status.state()).to_owned(),
    }
}

fn step(state: TaskState) -> usize {
    match state {
        TaskState::Unspecified | TaskState::New => 1,
        TaskState::Pending => 2,
        TaskState::Assigned => 3,
        TaskState::Accepted => 4,
        TaskState::Preparing => 5,
        TaskState::Starting => 6,
        TaskState::Running => Line::STEPS,
        TaskState::Complete
        | TaskState::Shutdown
        | TaskState::Failed
        | TaskState::Rejected
        | TaskState::Orphaned => 0,
    }
}
