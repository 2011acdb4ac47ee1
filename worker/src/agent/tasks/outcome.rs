//! The end of a task, as the managers learn it. See [`weft_model::object::Cause`].

use weft_model::{TaskState, object::TaskStatus};
use weft_worker_runtime::Exit;

pub(super) struct TaskOutcome {
    pub state: TaskState,
    pub message: &'static str,
    pub error: String,
    pub exit_code: Option<i32>,
    pub unhealthy: bool,
}

impl TaskOutcome {
    fn new(state: TaskState, message: &'static str, error: String) -> Self {
        Self { state, message, error, exit_code: None, unhealthy: false }
    }

    pub(super) fn failed(error: impl ToString) -> Self {
        Self::new(TaskState::Failed, "failed", error.to_string())
    }

    pub(super) fn unhealthy(error: String) -> Self {
        Self { unhealthy: true, ..Self::failed(error) }
    }

    pub(super) fn shutdown() -> Self {
        Self::new(TaskState::Shutdown, "shutdown", String::new())
    }

    /// Like every requested stop, it is followed by a new task at once, whatever the restart policy.
    pub(super) fn stopped_for_backup(self) -> Self {
        Self { message: "stopped for a backup", exit_code: self.exit_code, ..Self::shutdown() }
    }

    /// Marks the end of a wanted task. Its exit code only tells how it reacts to the stop signal.
    pub(super) fn stopped_on_node(self) -> Self {
        if self.state == TaskState::Shutdown {
            return self;
        }
        Self { message: TaskStatus::STOPPED_ON_NODE, ..self }
    }

    /// Returns the result of a task that a shutdown or a power cut of its host has ended. Its exit
    /// code only tells how it reacts to the stop signal.
    pub(super) fn interrupted(was_wanted: bool) -> Self {
        let error = if was_wanted { "stopped by a restart of its node" } else { "" };
        Self { error: error.to_owned(), ..Self::shutdown() }
    }

    /// Returns the result of a task that no fault of its own has kept from starting.
    pub(super) fn unfit_node(reason: &str) -> Self {
        Self { error: format!("its node cannot start tasks: {reason}"), ..Self::shutdown() }
    }

    /// Returns the result of a task whose container has ended. `memory` is its limit in bytes.
    pub(super) fn of(exit: &Exit, was_wanted: bool, memory: Option<u64>) -> Self {
        let end = match (was_wanted, exit.code, &exit.error) {
            (false, ..) => Self::shutdown(),
            (true, 0, _) => Self::new(TaskState::Complete, "finished", String::new()),
            (true, _, Some(error)) => Self::failed(error),
            (true, code, None) if exit.oom => {
                let limit = memory.map(|bytes| format!(", limit {} MiB", bytes >> 20));
                Self::failed(format!("task: out of memory ({code}){}", limit.unwrap_or_default()))
            }
            (true, code, None) => Self::failed(format!("task: non-zero exit ({code})")),
        };
        Self { exit_code: Some(exit.code), ..end }
    }
}
