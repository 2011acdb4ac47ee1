//! Tasks.

mod details;

use jiff::Timestamp;
pub use weft_model::id::swarm_task_id;
use weft_proto::{
    facts::task::{is_wanted, pull_progress, reason, runs, state, state_of},
    v1,
};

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

/// Returns the desired state in Docker's terms.
pub fn desired(desired: v1::DesiredState) -> &'static str {
    match desired {
        v1::DesiredState::Unspecified | v1::DesiredState::Running => "running",
        v1::DesiredState::Ready => "ready",
        v1::DesiredState::Shutdown => "shutdown",
        v1::DesiredState::Remove => "remove",
    }
}

fn role(task: &v1::Task) -> &'static str {
    if task.status.as_ref().is_some_and(|status| status.primary) { " (primary)" } else { "" }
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
