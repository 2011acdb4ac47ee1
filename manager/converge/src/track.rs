//! Tracks the state of a converging service: applies changes and produces views. Pure functions.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use weft_manager_health::condition::{end_reason, has_failed, is_canary, slot, update_text};
use weft_model::Time;
use weft_proto::{
    convert::value,
    facts::{
        service::{is_job, replicas},
        task::{delayed_stop, is_unready, is_wanted, pull_progress, reason, runs, state, state_of},
    },
    v1::{self, TaskState, watch_response::Object},
    well_known::Timestamp,
};

use super::{
    ends::{self, has_ended, is_stopping, since},
    left_out::LeftOut,
    time_limit,
};

/// Number of finished tasks in a slot after which the wait fails.
const MAX_ENDS: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// Tasks of the new spec are running.
    Converge,
    /// Tasks of the previous spec are running.
    Rollback,
    /// The run of a job is complete, even if the job has a schedule.
    Run,
}

/// The service after the write that is waited for.
#[derive(Debug, Clone)]
pub struct Target {
    service: v1::Service,
    version: u64,
    /// Start time of the previous update, to ignore its status.
    old_update: Option<(i64, i32)>,
    is_unchanged: bool,
    /// Whether the write has created the service, and it takes over no route.
    pub(super) is_new: bool,
    /// Whether the write only adds replicas, so that it stops no task.
    only_adds: bool,
    /// The `spec_version` that must run in the end, if any other is a failure.
    pub(super) expected: Option<u64>,
    goal: Goal,
}

impl Target {
    /// `service` is the response to the write, `before` the service before it.
    pub fn new(service: v1::Service, before: Option<&v1::Service>, goal: Goal) -> Self {
        let version = version(&service);
        // An update that goes on after the write decides about its success, too.
        let goes_on = |it: &&v1::Service| {
            it.update_status.as_ref().is_some_and(|status| status.state == "updating")
        };
        let old_update = before.filter(|it| !goes_on(it)).and_then(started);
        let is_unchanged = before.is_some_and(|before| before.spec == service.spec);
        let count = |it: &v1::Service| it.spec.as_ref().and_then(replicas);
        let only_adds = before.is_some_and(|it| {
            it.spec_version == service.spec_version && count(it) < count(&service)
        });
        Self {
            service,
            version,
            old_update,
            is_unchanged,
            is_new: before.is_none(),
            only_adds,
            expected: None,
            goal,
        }
    }

    /// For a wait that knows only when the write was made. An update that was over by then does not count.
    pub fn written_at(service: v1::Service, written: Time) -> Self {
        let is_earlier =
            |time: Option<Timestamp>| time.is_some_and(|time| value::time(&time) < written);
        let was_over =
            service.update_status.as_ref().is_some_and(|status| is_earlier(status.completed_at));
        Self {
            old_update: started(&service).filter(|_| was_over),
            is_new: !is_earlier(service.meta.and_then(|meta| meta.created_at))
                && service.previous_spec.is_none(),
            ..Self::new(service, None, Goal::Converge)
        }
    }

    /// For a service of a deployment, which fails if another write replaces it.
    #[must_use]
    pub fn expecting(self, wait: &v1::WaitDeploymentRequest) -> Self {
        Self {
            expected: wait.spec_versions.get(self.id()).copied(),
            is_new: self.is_new && wait.live_sites.iter().all(|id| id != self.id()),
            ..self
        }
    }

    pub fn is_unchanged(&self) -> bool {
        self.is_unchanged
    }

    /// Returns the service if the write starts no tasks, because they follow a schedule.
    pub fn scheduled(&self) -> Option<&v1::Service> {
        (self.service.runs.is_some() && self.goal != Goal::Run).then_some(&self.service)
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
    pub state: String,
    /// Progress from 0 to [`Line::STEPS`].
    pub step: usize,
    /// Cause of the task's wait, or of the previous task's failure; empty if all is well.
    pub reason: String,
}

impl Line {
    /// Number of steps from new to running.
    pub const STEPS: usize = 7;
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Verdict {
    #[default]
    Waiting,
    Converged,
    Failed {
        why: String,
        hint: String,
    },
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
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
    is_removed: bool,
    left_out: LeftOut,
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
            is_removed: false,
            left_out: LeftOut::default(),
        }
    }

    pub fn target(&self) -> &Target {
        &self.target
    }

    /// Notes that the service no longer exists.
    pub fn removed(&mut self) {
        self.is_removed = true;
    }

    /// Clears the state before the stream sends all objects again.
    pub fn reset(&mut self) {
        self.tasks.clear();
        self.service = None;
        self.complete = false;
    }

    pub fn apply(&mut self, message: v1::WatchResponse) {
        self.store(message);
        if self.complete {
            self.left_out = LeftOut::of(self.service(), &self.tasks);
        }
    }

    fn store(&mut self, message: v1::WatchResponse) {
        let removed = message.kind() == v1::WatchKind::Removed;
        if message.kind() == v1::WatchKind::Bookmark && !self.complete {
            self.complete = true;
        }
        match message.object {
            Some(Object::Service(service)) if service.id == self.target.service.id => {
                // A lagging manager may still send the service from before the write.
                if removed {
                    self.removed();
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
            _ => {}
        }
    }

    /// Applies the service as read after a quiet period.
    pub fn settled(&mut self, service: v1::Service) {
        if version(&service) >= self.target.version {
            self.service = Some(service);
            self.settled = true;
        }
    }

    /// Returns whether the stream may have nothing more to say: it lacks the service, or the tasks
    /// of a global one.
    pub fn is_unsettled(&self) -> bool {
        let lacks_tasks = || {
            !self.replicated(self.service())
                && !self.settled
                && self.current().next().is_none()
                && self.finished_tasks().is_empty()
        };
        self.complete && !self.is_removed && (self.service.is_none() || lacks_tasks())
    }

    /// Returns the task of the written or the current spec that has failed last, or else one that does
    /// not pass its check.
    pub fn last_failure(&self) -> Option<&v1::Task> {
        let versions = [self.service().spec_version, self.target.service.spec_version];
        let own = || self.tasks.values().filter(|task| versions.contains(&task.spec_version));
        let failed = own().filter(|task| has_failed(task)).max_by_key(|task| since(task));
        let is_taken_back = |task: &v1::Task| task.spec_version != self.service().spec_version;
        failed.or_else(|| {
            own().find(|task| is_unready(task) || is_taken_back(task) && runs_or_ran(task))
        })
    }

    /// Returns whether the write has led to an update or rollback in this state.
    pub fn has_ended_in(&self, state: v1::UpdateState) -> bool {
        started(self.service()) != self.target.old_update
            && self.service().update_status.as_ref().is_some_and(|it| it.phase() == state)
    }

    /// Returns whether no task has a node.
    pub fn is_unplaced(&self) -> bool {
        self.wanted().all(|task| task.node_id.is_empty())
    }

    /// Returns what is missing although the service has converged.
    pub fn warnings(&self) -> Vec<String> {
        let has_no_node = !self.replicated(self.service()) && self.node_count() == 0;
        let no_node = has_no_node.then(|| {
            let text = "no node is suitable, so the service has no tasks; check its constraints \
                        against weft node inspect NODE";
            text.to_owned()
        });
        let is_unseen =
            |task: &&v1::Task| task.node_down && task.desired_state() == v1::DesiredState::Remove;
        let unseen = self.tasks.values().filter(is_unseen).map(|task| {
            format!("{} may still run: its node {} is down", task.name, task.node_hostname)
        });
        let name = self.target.name();
        let canary = self.service().update_status.as_ref().filter(|it| is_canary(it)).map(|it| {
            format!(
                "{}; to go on: weft service update {name}; to return: weft service rollback {name}",
                update_text(it)
            )
        });
        self.left_out.warning().or(no_node).into_iter().chain(unseen).chain(canary).collect()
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
        // A service that is scaled during a pause gets further tasks of its former spec.
        let takes_any = self.target.only_adds
            && self.service().update_status.as_ref().is_some_and(|it| it.state == "paused");
        self.wanted().filter(move |task| takes_any || task.spec_version == version)
    }

    fn wanted(&self) -> impl Iterator<Item = &v1::Task> {
        self.tasks.values().filter(|task| is_wanted(task) && !self.left_out.has(task))
    }

    fn stopping(&self) -> impl Iterator<Item = &v1::Task> {
        let placed = self.tasks.values().filter(|task| !task.node_id.is_empty() && !task.node_down);
        placed.filter(|task| is_stopping(task) && !self.target.only_adds)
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
        let live = self.wanted().filter(|task| step(state_of(task)) > 0);
        live.chain(self.finished_tasks()).map(slot).collect::<BTreeSet<_>>().len()
    }

    /// Returns the current progress, or `None` while the initial list is incomplete.
    pub fn view(&self) -> Option<View> {
        if self.is_removed {
            let verdict = failed("the service was removed", "weft service ls".into());
            return Some(View { verdict, ..View::default() });
        }
        if !self.complete {
            return None;
        }
        let service = self.service.as_ref()?;
        let serves = |task: &&v1::Task| !self.is_job() && state_of(task) == TaskState::Running;
        let running = self.current().filter(serves).map(slot).collect::<BTreeSet<_>>().len()
            + self.finished_tasks().iter().filter(|task| !has_failed(task)).count();
        let wanted = match self.spec_of(service).and_then(replicas) {
            Some(replicas) => (replicas as usize).saturating_sub(self.left_out.count()),
            None => self.node_count(),
        };
        let verdict = self.verdict(service, running, wanted);
        Some(View { running, wanted, lines: self.lines(), verdict })
    }

    fn verdict(&self, service: &v1::Service, running: usize, wanted: usize) -> Verdict {
        if service.stopped {
            return match self.target.service.stopped {
                true => Verdict::Converged,
                false => failed("the service was stopped", "weft compose start".into()),
            };
        }
        let status = service.update_status.clone().unwrap_or_default();
        let ours = started(service) != self.target.old_update || self.target.old_update.is_none();
        let updating = match (status.state.as_str(), self.target.goal) {
            _ if is_canary(&status) && !self.target.only_adds => return Verdict::Converged,
            _ if !ours => false,
            // The tasks of the bad release get requests until they have stopped.
            ("rollback_completed", Goal::Converge) if self.has_former_tasks() => true,
            ("paused" | "rollback_paused", _) | ("rollback_completed", Goal::Converge) => {
                let text = match status.not_rolled_back.as_str() {
                    "" => update_text(&status),
                    others => format!("{}; not rolled back: {others}", update_text(&status)),
                };
                return failed(&text, self.ps());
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
        let left_over = self.current().count() > wanted
            || (wanted == 0 && self.wanted().any(runs))
            || self.stopping().next().is_some()
            || self.has_delayed_stop();
        if running == wanted && !updating && expected && !left_over {
            Verdict::Converged
        } else {
            Verdict::Waiting
        }
    }

    fn has_delayed_stop(&self) -> bool {
        !self.target.only_adds
            && !self.target.is_unchanged
            && self.wanted().any(|task| delayed_stop(task).is_some())
    }

    /// The stream has the change of a service before those of its tasks.
    fn has_former_tasks(&self) -> bool {
        self.stopping().next().is_some()
            || self
                .wanted()
                .any(|task| runs(task) && task.spec_version != self.service().spec_version)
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
        for task in self.stopping() {
            newest.entry(slot(task)).or_insert(task);
        }
        let awaited = self
            .service()
            .update_status
            .iter()
            .filter(|it| !it.awaited_job.is_empty())
            .map(|it| it.message.clone());
        let earlier = self
            .wanted()
            .filter(|it| {
                self.is_job() && runs(it) && it.spec_version != self.service().spec_version
            })
            .map(|it| {
                format!(
                    "the run before must end; to stop it: weft service update --force {}",
                    it.service_name
                )
            });
        let delayed = self.wanted().filter_map(delayed_stop).map(|stuck| stuck.reason.clone());
        let waits = awaited.chain(earlier).chain(delayed).take(1).map(|reason| Line {
            name: self.target.name().to_owned(),
            state: "waiting".to_owned(),
            step: 0,
            reason,
        });
        newest.into_values().map(|task| self.line(task)).chain(waits).collect()
    }

    fn line(&self, task: &v1::Task) -> Line {
        if is_stopping(task) {
            let (name, state) = (task.name.clone(), "stopping".to_owned());
            return Line { name, state, step: 0, reason: String::new() };
        }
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
            state: state(state_of(task)).to_owned(),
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
        let delayed = self.tasks.values().find_map(delayed_stop);
        if let Some(found) = self.service().stuck.as_ref().or(delayed) {
            return stuck(found, self.target.name());
        }
        let waiting = self.current().filter(|task| state_of(task) != TaskState::Running);
        for task in waiting {
            if let Some(found) = &task.stuck {
                return stuck(found, &task.name);
            }
        }
        let status = self.service().update_status.as_ref();
        if let Some(status) = status.filter(|status| !status.awaited_job.is_empty()) {
            return (status.message.clone(), format!("weft service ps {}", status.awaited_job));
        }
        if let Some(status) = status.filter(|status| status.state.ends_with("paused")) {
            let name = self.target.name();
            return (
                update_text(status),
                format!("weft service ps {name}; weft service rollback {name}"),
            );
        }
        if let Some(status) = status.filter(|_| {
            self.target.goal == Goal::Converge
                && self.has_ended_in(v1::UpdateState::RollbackCompleted)
        }) {
            return (update_text(status), self.ps());
        }
        if let Some(task) = self.current().find(|task| is_unready(task)) {
            let why = format!("{} keeps running, but is {}", task.name, reason(task));
            return (why, format!("weft service logs {}", self.target.name()));
        }
        if let Some(last) = self.failures().max_by_key(|task| since(task)) {
            return (format!("{}: {}", last.name, end_reason(last)), self.ps());
        }
        if let Some(task) = self.stopping().next() {
            let why = format!("{} has not stopped on {}", task.name, task.node_hostname);
            return (why, "weft node ls".to_owned());
        }
        let line = self.lines().into_iter().find(|line| line.step < Line::STEPS);
        let why = match line {
            Some(line) => format!("{} is {}", line.name, line.state),
            None => "not all tasks have been created".to_owned(),
        };
        (why, self.ps())
    }
}

fn runs_or_ran(task: &v1::Task) -> bool {
    !task.node_id.is_empty() && state_of(task) >= TaskState::Starting
}

fn failed(why: &str, hint: String) -> Verdict {
    Verdict::Failed { why: why.to_owned(), hint }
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
