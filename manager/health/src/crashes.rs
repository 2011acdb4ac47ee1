//! The crashes of a service whose tasks run for a while in between.

use std::{collections::BTreeMap, time::Duration};

use weft_model::{Service, Task, TaskId, TaskState, Time};

use crate::{Problem, Severity, Subject, problem::span};

/// A task that ends sooner has failed to start, as many do until their database is up.
const STARTED: Duration = Duration::from_secs(10);
const REMEMBERED: Duration = Duration::from_secs(24 * 3600);
const KEPT: usize = 100;
/// Bounds of the time without a crash that ends the problem. Between them it is twice the last life.
const CALM_MIN: Duration = Duration::from_secs(2 * 60);
const CALM_MAX: Duration = Duration::from_secs(3600);

/// By the time of the end. They outlast the history of tasks, which may be short.
#[derive(Default)]
pub(crate) struct Crashes(BTreeMap<(Time, TaskId), Crash>);

struct Crash {
    spec_version: u64,
    life: Duration,
    error: String,
}

impl Crashes {
    pub fn note(&mut self, task: &Task) {
        let life = task.status.since.since(task.ran_since.unwrap_or(task.status.since));
        if task.status.state == TaskState::Failed && life >= STARTED {
            let crash =
                Crash { spec_version: task.spec_version, life, error: task.status.error.clone() };
            self.0.insert((task.status.since, task.id), crash);
        }
        if self.0.len() > KEPT {
            self.0.pop_first();
        }
    }

    pub fn judge(&mut self, service: &Service, now: Time) -> Option<Problem> {
        self.0.retain(|(end, _), crash| {
            now.since(*end) < REMEMBERED
                && (crash.spec_version == service.spec_version || service.is_paused())
        });
        let ((first, _), _) = self.0.first_key_value()?;
        let ((end, task), last) = self.0.last_key_value()?;
        let is_wanted = !service.stopped
            && !service.spec.mode.is_job()
            && service.spec.mode.replicas() != Some(0);
        if !is_wanted || now.since(*end) > (2 * last.life).clamp(CALM_MIN, CALM_MAX) {
            return None;
        }
        let subject = Subject::new("service", &service.spec.name).of(service.id);
        let what = match self.0.len() {
            // Unlike a signal, this is never on purpose.
            1 if last.error.contains("out of memory") => "a task has crashed".to_owned(),
            1 => return None,
            count => format!("{count} tasks have crashed in {}, the last", span(now.since(*first))),
        };
        let text = format!("{subject}: {what} after {}: {}", span(last.life), last.error);
        let problem = subject.problem(
            "crashes",
            Severity::Warning,
            text,
            format!("weft logs {}", task.short()),
        );
        Some(Problem { extent: self.0.len().ilog10().into(), patience: Duration::ZERO, ..problem })
    }
}
