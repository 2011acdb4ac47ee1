//! Judges one service by its tasks.

use std::{collections::BTreeSet, time::Duration};

use jiff::{SignedDuration, Timestamp};
use weft_model::{
    id::SHORT,
    object::{SkipReason, TaskStatus},
};
use weft_proto::{
    convert::unused_log,
    facts::{
        service::{is_between_runs, is_job, local_time},
        task::{delayed_stop, is_unready, is_wanted, reason, state, state_of},
    },
    v1::{self, JobRunState, TaskState},
};

use crate::{
    Problem, Severity, Subject,
    condition::{
        self, end_reason, has_failed, is_canary, since, slot, unfinished_update, update_text,
    },
};

/// Time in one step of its start after which a task is stalled.
const STALLED: SignedDuration = SignedDuration::from_mins(15);
const DAY_SECONDS: u64 = 24 * 3600;

struct Case<'a> {
    service: &'a v1::Service,
    spec: &'a v1::ServiceSpec,
    tasks: &'a [&'a v1::Task],
    now: Timestamp,
}

/// Returns the problems of a service, the most important first. `tasks` are all of its tasks.
pub fn judge(service: &v1::Service, tasks: &[&v1::Task], now: Timestamp) -> Vec<Problem> {
    let Some(spec) = &service.spec else { return Vec::new() };
    // The client of a one-off command has its result.
    if spec.container.as_ref().is_some_and(|container| !container.one_off.is_empty()) {
        return Vec::new();
    }
    let case = Case { service, spec, tasks, now };
    if service.stopped {
        return vec![case.problem(
            "stopped",
            Severity::Note,
            "stopped on request",
            "weft compose start".to_owned(),
        )];
    }
    let mut problems = Vec::from_iter(case.paused_update());
    // The failures of a paused update are its cause, and no further problem while the old tasks serve.
    if problems.is_empty() || case.missing() > 0 {
        let causes = [case.unplaced(), case.failing(), case.unready(), case.stalled()];
        let is_explained = causes.iter().any(Option::is_some);
        problems.extend(causes.into_iter().flatten());
        if !is_explained {
            problems.extend(case.failed_run().or_else(|| case.rerun()).or_else(|| case.short()));
        }
    }
    problems.extend(case.delayed_stop());
    problems.extend(case.skipped_run());
    problems.extend(service.warnings.first().map(|warning| {
        case.problem("ports", Severity::Warning, warning, "on that node: weft doctor".to_owned())
    }));
    if problems.is_empty() {
        problems.extend(case.note());
    }
    problems.extend(case.rollback());
    problems
}

/// Returns the recent rollback of a service as a problem.
pub(crate) fn rollback(service: &v1::Service, now: Timestamp) -> Option<Problem> {
    Case { service, spec: service.spec.as_ref()?, tasks: &[], now }.rollback()
}

impl Case<'_> {
    fn problem(&self, cause: &str, severity: Severity, text: &str, hint: String) -> Problem {
        let subject = Subject::new("service", &self.spec.name).of(&self.service.id);
        subject.problem(cause, severity, format!("{subject}: {text}"), hint)
    }

    /// Returns a problem that is as bad as the share of the tasks that are missing.
    fn task_problem(&self, cause: &str, text: &str, hint: String) -> Problem {
        let is_down = !is_job(self.spec) && self.service.running_tasks == 0 && self.missing() > 0;
        let severity = if is_down { Severity::Critical } else { Severity::Warning };
        let extent = match self.service.runs.as_ref().and_then(|runs| runs.last_at) {
            Some(run) => run.seconds.unsigned_abs() / DAY_SECONDS,
            None => (2 * self.missing()).div_ceil(self.service.desired_tasks.max(1)).into(),
        };
        let outage = if is_down && cause != "replicas" { "; no task runs" } else { "" };
        Problem {
            extent,
            ..self.problem(cause, severity, &format!("{}{text}{outage}", self.during()), hint)
        }
    }

    fn ps(&self) -> String {
        format!("weft service ps {}", self.spec.name)
    }

    fn wanted(&self) -> impl Iterator<Item = &v1::Task> {
        self.tasks.iter().copied().filter(|task| is_wanted(task))
    }

    fn during(&self) -> &'static str {
        match unfinished_update(self.service) {
            Some(status) if is_canary(status) => "update paused on request, ",
            Some(status) if status.state.ends_with("paused") => "",
            Some(_) if self.service.rebalancing => "rebalance in progress, ",
            Some(status) if status.state == "updating" => "update in progress, ",
            Some(_) => "rollback in progress, ",
            None => "",
        }
    }

    fn missing(&self) -> u32 {
        let v1::Service { running_tasks, desired_tasks, completed_tasks, .. } = *self.service;
        if !is_job(self.spec) {
            let finished = condition::finished(self.service, self.tasks) as u32;
            return desired_tasks.saturating_sub(running_tasks + finished);
        }
        // A job may limit how many of its tasks run at once.
        let is_active = running_tasks > 0 || self.wanted().any(is_unready);
        u32::from(!is_between_runs(self.service) && !is_active && completed_tasks < desired_tasks)
    }

    fn paused_update(&self) -> Option<Problem> {
        let status = unfinished_update(self.service)
            .filter(|status| status.state.ends_with("paused") && !is_canary(status))?;
        let name = &self.spec.name;
        let failure = condition::failure(self.service, self.tasks, self.now);
        let look = failure.map_or_else(|| self.ps(), |failure| failure.look(&self.ps()));
        let hint = match status.state.as_str() {
            _ if self.service.rebalancing => format!("{look}; then: weft service rebalance {name}"),
            "paused" => {
                format!("{look}; then update the service again, or: weft service rollback {name}")
            }
            _ => format!("{look}; then update the service again"),
        };
        Some(Problem {
            extent: self.service.spec_version,
            ..self.problem("update", Severity::Warning, &update_text(status), hint)
        })
    }

    fn stuck(&self) -> Option<&v1::Stuck> {
        self.wanted()
            .filter(|task| task.node_id.is_empty())
            .filter_map(|task| task.stuck.as_ref())
            .min_by_key(|stuck| stuck.hint.is_empty())
    }

    fn unplaced(&self) -> Option<Problem> {
        let stuck = self.stuck().filter(|stuck| !stuck.hint.is_empty())?;
        // The service that it waits for has a problem of its own if it fails.
        let patience = if stuck.awaits_service { Problem::PLANNED } else { Problem::PATIENCE };
        Some(Problem {
            patience,
            ..self.task_problem("placement", &stuck.reason, stuck.hint.clone())
        })
    }

    fn delayed_stop(&self) -> Option<Problem> {
        let stuck = self.wanted().filter_map(delayed_stop).find(|stuck| !stuck.hint.is_empty())?;
        Some(self.problem("members", Severity::Warning, &stuck.reason, stuck.hint.clone()))
    }

    fn failing(&self) -> Option<Problem> {
        // While an update is held back, tasks are restarted with the former spec.
        let restarted =
            self.wanted().filter(|task| task.attempt > 0).map(|task| task.spec_version).min();
        let failure =
            restarted.into_iter().chain([self.service.spec_version]).find_map(|version| {
                condition::failure_of(self.service, version, self.tasks, self.now)
            })?;
        let text = format!("{}: {}", failure.count(), end_reason(failure.task));
        Some(self.task_problem("failures", &text, failure.look(&self.ps())))
    }

    fn unready(&self) -> Option<Problem> {
        // A job often has the image of a server, with its check.
        let task = self.wanted().find(|task| is_unready(task) && !is_job(self.spec))?;
        let text = format!("{} is {}", task.name, reason(task));
        let hint = format!("weft logs {:.SHORT$}", task.id);
        Some(Problem {
            may_recur: task.started_at.is_some(),
            ..self.task_problem("readiness", &text, hint)
        })
    }

    fn stalled(&self) -> Option<Problem> {
        let mut starting = self
            .wanted()
            .filter(|task| (TaskState::Assigned..TaskState::Starting).contains(&state_of(task)));
        let text = starting.find_map(|task| match reason(task).as_str() {
            "" if self.now.duration_since(since(task)) < STALLED => None,
            "" => Some(format!(
                "{} has been {} on {} for over {STALLED:#}",
                task.name,
                state(state_of(task)),
                task.node_hostname
            )),
            reason => Some(format!("{} on {} is {reason}", task.name, task.node_hostname)),
        })?;
        Some(self.task_problem("start", &text, self.ps()))
    }

    fn scheduled_runs(&self) -> Option<&v1::JobRuns> {
        self.service.runs.as_ref().filter(|runs| runs.next_at.is_some())
    }

    fn failed_run(&self) -> Option<Problem> {
        (self.scheduled_runs()?.last_state() == JobRunState::Failed)
            .then(|| self.task_problem("failures", "the last run did not complete", self.ps()))
    }

    /// That a job runs again does not show that it succeeds.
    fn rerun(&self) -> Option<Problem> {
        self.wanted().find(|task| is_job(self.spec) && state_of(task) <= TaskState::Running)?;
        let ended = self
            .tasks
            .iter()
            .filter(|task| has_failed(task) || state_of(task) == TaskState::Complete);
        let last = ended.max_by_key(|task| since(task)).filter(|task| has_failed(task))?;
        let text = format!("{} failed, and runs again: {}", last.name, end_reason(last));
        Some(self.problem("failures", Severity::Warning, &text, self.ps()))
    }

    fn skipped_run(&self) -> Option<Problem> {
        let runs = self.scheduled_runs()?;
        let skipped = local_time(self.spec, runs.skipped_at.as_ref()?);
        let text = format!("skipped the run of {skipped}: {}", runs.skip_reason);
        let name = &self.spec.name;
        Some(if runs.skip_reason == SkipReason::Late.text() {
            self.problem("schedule", Severity::Warning, &text, format!("weft service run {name}"))
        } else if runs.last_state() == JobRunState::Active {
            self.problem(
                "schedule",
                Severity::Warning,
                &text,
                format!("weft service update --job-timeout DURATION {name}"),
            )
        } else {
            self.problem("skipped", Severity::Note, &text, self.ps())
        })
    }

    fn short(&self) -> Option<Problem> {
        if self.missing() == 0 {
            return None;
        }
        let placed =
            BTreeSet::from_iter(self.wanted().filter(|task| !task.node_id.is_empty()).map(slot));
        let lost = self
            .tasks
            .iter()
            .find(|task| task.node_down && task.slot > 0 && !placed.contains(&slot(task)));
        let lost = lost.map(|task| format!("node {} is down", task.node_hostname));
        let is_retried =
            self.wanted().any(|task| task.attempt > 0 && state_of(task) < TaskState::Running);
        let is_starting = lost.is_none()
            && !is_retried
            && self.wanted().any(|task| state_of(task) < TaskState::Running);
        let failed = self
            .tasks
            .iter()
            .filter(|task| is_retried && has_failed(task))
            .max_by_key(|task| since(task));
        let stopped =
            condition::last_of_slots(self.tasks).find(|task| condition::was_stopped_on_node(task));
        let why = self
            .stuck()
            .map(|stuck| stuck.reason.clone())
            .or(lost)
            .or(failed.map(|task| end_reason(task)))
            .or(stopped.map(|task| format!("{} was {}", task.name, TaskStatus::STOPPED_ON_NODE)));
        let why = why.map(|why| format!(": {why}")).unwrap_or_default();
        let text = format!(
            "{} of {} tasks run{why}",
            self.service.running_tasks, self.service.desired_tasks
        );
        let patience = if is_starting { Problem::PLANNED } else { Problem::PATIENCE };
        let hint = match stopped {
            Some(_) if self.spec.in_project => "weft compose start".to_owned(),
            Some(_) => format!("weft service update --force {}", self.spec.name),
            None => self.ps(),
        };
        Some(Problem { patience, ..self.task_problem("replicas", &text, hint) })
    }

    fn note(&self) -> Option<Problem> {
        let Some(status) = unfinished_update(self.service) else {
            // `docker stack deploy` drops the warnings for a new service, so this may be the only one.
            let unused = unused_log::of(self.spec).warnings().into_iter().next()?;
            return Some(self.problem("logging", Severity::Note, &unused, self.ps()));
        };
        if !status.awaited_job.is_empty() {
            let hint = format!("weft service logs {}", status.awaited_job);
            return Some(self.problem("update", Severity::Note, &status.message, hint));
        }
        let why = self.stuck().map(|stuck| format!(": {}", stuck.reason)).unwrap_or_default();
        let text =
            format!("{}{}{why}", self.during(), condition::updated(self.service, self.tasks));
        Some(self.problem("update", Severity::Note, &text, self.ps()))
    }

    /// Whoever has started a release may not know that it was taken back.
    fn rollback(&self) -> Option<Problem> {
        let status = condition::recent_rollback(self.service, self.now)?;
        // Only an automatic rollback has a cause in its message.
        let severity =
            if status.message.contains(':') { Severity::Warning } else { Severity::Note };
        let mut problem = self.problem("release", severity, &update_text(status), self.ps());
        problem.subject.kind = "rollback";
        Some(Problem { extent: self.service.spec_version, patience: Duration::ZERO, ..problem })
    }
}
