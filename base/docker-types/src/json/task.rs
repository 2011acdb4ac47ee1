//! Tasks.

mod details;

use jiff::Timestamp;
pub use weft_model::id::swarm_task_id;
use weft_proto::v1;

pub use self::details::Task;
use super::{Trunc, node::capitalize};
use crate::{
    row::{Columns, Row},
    text::time::ago,
};

/// `weft service ps` and `weft node ps`
pub const COLUMNS: Columns = Columns {
    shown: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Image", "IMAGE"),
        ("Node", "NODE"),
        ("DesiredState", "DESIRED STATE"),
        ("CurrentState", "CURRENT STATE"),
        ("Error", "ERROR"),
        ("Ports", "PORTS"),
    ],
    more: &[],
    id: "ID",
};

/// Returns the state in Docker's terms.
pub fn state(state: v1::TaskState) -> &'static str {
    match state {
        v1::TaskState::Unspecified | v1::TaskState::New => "new",
        v1::TaskState::Pending => "pending",
        v1::TaskState::Assigned => "assigned",
        v1::TaskState::Accepted => "accepted",
        v1::TaskState::Preparing => "preparing",
        v1::TaskState::Starting => "starting",
        v1::TaskState::Running => "running",
        v1::TaskState::Complete => "complete",
        v1::TaskState::Shutdown => "shutdown",
        v1::TaskState::Failed => "failed",
        v1::TaskState::Rejected => "rejected",
        v1::TaskState::Orphaned => "orphaned",
    }
}

/// Returns the desired state in Docker's terms.
pub fn desired(desired: v1::DesiredState) -> &'static str {
    match desired {
        v1::DesiredState::Unspecified | v1::DesiredState::Running => "running",
        v1::DesiredState::Ready => "ready",
        v1::DesiredState::Shutdown => "shutdown",
        v1::DesiredState::Remove => "remove",
    }
}

pub fn state_of(task: &v1::Task) -> v1::TaskState {
    task.status.as_ref().map_or(v1::TaskState::Unspecified, v1::TaskStatus::state)
}

/// Returns whether a task should run, at once or when its predecessor has stopped.
pub fn is_wanted(task: &v1::Task) -> bool {
    !matches!(task.desired_state(), v1::DesiredState::Shutdown | v1::DesiredState::Remove)
}

/// Returns whether a task should run and does.
pub fn runs(task: &v1::Task) -> bool {
    is_wanted(task) && state_of(task) == v1::TaskState::Running
}

/// Returns whether a task should run, and fails its readiness check.
pub fn is_unready(task: &v1::Task) -> bool {
    is_wanted(task) && task.status.as_ref().is_some_and(|status| status.unready)
}

fn role(task: &v1::Task) -> &'static str {
    if task.status.as_ref().is_some_and(|status| status.primary) { " (primary)" } else { "" }
}

/// Returns why a member of a database that is due to stop keeps running.
pub fn delayed_stop(task: &v1::Task) -> Option<&v1::Stuck> {
    task.stuck.as_ref().filter(|_| runs(task))
}

/// Returns a text such as `pulling 40 %` while the task's node gets the image.
pub fn pull_progress(task: &v1::Task) -> Option<&str> {
    let message = task.status.as_ref()?.message.as_str();
    (state_of(task) == v1::TaskState::Preparing && message.starts_with("pulling"))
        .then_some(message)
}

/// Returns the error of a task or what it is waiting for; empty if there is no problem.
pub fn reason(task: &v1::Task) -> String {
    let error = task.status.as_ref().map(|status| &status.error).filter(|it| !it.is_empty());
    error.or(task.stuck.as_ref().map(|stuck| &stuck.reason)).cloned().unwrap_or_default()
}

/// Sorts tasks by service and slot (or node): the one that runs, then its successor, then the
/// others, newest first.
pub fn sort(tasks: &mut [v1::Task]) {
    let rank = |task: &v1::Task| {
        (
            !runs(task),
            !is_wanted(task) || state_of(task) > v1::TaskState::Running,
            task.node_id.is_empty(),
        )
    };
    tasks.sort_by(|a, b| {
        (group(a), rank(a)).cmp(&(group(b), rank(b))).then_with(|| created(b).cmp(&created(a)))
    });
}

/// Identifies tasks that replace each other.
fn group(task: &v1::Task) -> (&str, u32, &str) {
    let node = if task.slot == 0 { task.node_id.as_str() } else { "" };
    (&task.service_name, task.slot, node)
}

fn created(task: &v1::Task) -> (i64, i32, &str) {
    let time = task.meta.as_ref().and_then(|meta| meta.created_at.as_ref());
    time.map_or((0, 0, task.id.as_str()), |time| (time.seconds, time.nanos, task.id.as_str()))
}

/// Formats sorted tasks as rows; older tasks of a slot are shown below the newest one with ` \_ `.
pub fn rows(tasks: &[v1::Task], now: Timestamp, trunc: Trunc, resolve: Resolve) -> Vec<Row> {
    let mut rows = Vec::with_capacity(tasks.len());
    for (at, task) in tasks.iter().enumerate() {
        let older = at > 0 && group(&tasks[at - 1]) == group(task);
        let mut row = row(task, now, trunc, resolve);
        if older {
            row.table.insert("Name".into(), format!(" \\_ {}", name(task, resolve)));
        }
        rows.push(row);
    }
    rows
}

/// Whether lists show names or IDs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resolve {
    Names,
    Ids,
}

impl Resolve {
    pub fn unless(no_resolve: bool) -> Self {
        if no_resolve { Self::Ids } else { Self::Names }
    }
}

fn name(task: &v1::Task, resolve: Resolve) -> String {
    match resolve {
        Resolve::Names => task.name.clone(),
        Resolve::Ids => format!("{}.{}", task.service_id, task.slot),
    }
}

fn row(task: &v1::Task, now: Timestamp, trunc: Trunc, resolve: Resolve) -> Row {
    let since = task.status.as_ref().and_then(|status| status.since.as_ref());
    let mut current =
        format!("{} {}", capitalize(state(state_of(task))), lower_first(&ago(since, now)));
    current.extend(pull_progress(task).map(|progress| format!(" ({progress})")));
    let error = reason(task);
    let node = match resolve {
        Resolve::Names if !task.node_hostname.is_empty() => task.node_hostname.clone(),
        Resolve::Names | Resolve::Ids => trunc.id(&task.node_id),
    };
    Row::new([
        ("CurrentState", format!("{}{}", current.trim_end(), role(task))),
        ("DesiredState", capitalize(desired(task.desired_state()))),
        ("Error", if error.is_empty() { error } else { format!("\"{error}\"") }),
        ("ID", trunc.id(&task.id)),
        ("Image", task.container.as_ref().map_or_else(String::new, |c| c.image.clone())),
        ("Name", name(task, resolve)),
        ("Node", node),
        ("Ports", super::port::text(&task.ports)),
    ])
}

fn lower_first(text: &str) -> String {
    let mut chars = text.chars();
    match chars.next() {
        Some(first) => first.to_lowercase().chain(chars).collect(),
        None => String::new(),
    }
}
