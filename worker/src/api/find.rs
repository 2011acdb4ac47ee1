//! Lookup of a container by name or ID. Pure.

use std::time::SystemTime;

use tonic::{Code, Status};
use weft_model::id::swarm_task_id;
use weft_proto::convert::status::hinted;
use weft_worker_runtime::{Found, Phase, labels};

/// Maximum number of names in the error for an ambiguous name.
const NAMES_SHOWN: usize = 8;

/// Properties that a container can be found by.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate<'a> {
    pub id: &'a str,
    /// `web.1.<task ID>`
    pub name: &'a str,
    /// `web.1`; empty if it belongs to no service.
    pub task: &'a str,
    /// A task name means the running container if there are several.
    pub is_running: bool,
    pub created: Option<SystemTime>,
}

impl<'a> Candidate<'a> {
    pub fn of(found: &'a Found) -> Self {
        let id = found.id.as_str();
        let config = found.config.as_ref();
        let task = config.and_then(|config| config.spec.labels.get(labels::TASK_NAME));
        Self {
            id,
            name: config.map_or(id, |config| config.name.as_str()),
            task: task.map_or("", String::as_str),
            is_running: found.status.phase == Phase::Running,
            created: found.status.created,
        }
    }
}

/// Reason why no container was found.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum FindError {
    #[error("no container specified")]
    Unnamed,
    #[error("no such container: {text}")]
    Unknown { text: String },
    #[error("{text:?} is ambiguous: it matches {count} containers: {shown}")]
    Ambiguous { text: String, count: usize, shown: String },
}

impl FindError {
    pub fn status(&self) -> Status {
        let (code, hint) = match self {
            Self::Unnamed => (Code::InvalidArgument, None),
            Self::Unknown { .. } => (Code::NotFound, Some("weft ps -a")),
            Self::Ambiguous { .. } => (Code::InvalidArgument, Some("weft ps -a --no-trunc")),
        };
        hinted(code, self.to_string(), hint)
    }
}

/// Length of a task's ID in the output of `docker service ps`.
const TASK_DIGITS: usize = 12;

/// Returns the index of the container. A full name or ID takes precedence over the name of a task,
/// and that over a prefix of an ID.
pub(super) fn find(text: &str, all: &[Candidate<'_>]) -> Result<usize, FindError> {
    if text.is_empty() {
        return Err(FindError::Unnamed);
    }
    let places = |matches: &dyn Fn(&Candidate<'_>) -> bool| -> Vec<usize> {
        (0..all.len()).filter(|at| matches(&all[*at])).collect()
    };
    // Scripts for Swarm build the name from the output of `docker service ps`.
    let in_swarm = |one: &Candidate<'_>| {
        !one.task.is_empty() && text.rsplit_once('.') == Some((one.task, swarm_task_id(one.id)))
    };
    let whole = places(&|one| one.name == text || one.id == text || in_swarm(one));
    if !whole.is_empty() {
        return only(text, all, &whole);
    }
    let named = places(&|one| one.task == text);
    let running: Vec<usize> = named.iter().copied().filter(|at| all[*at].is_running).collect();
    if !running.is_empty() {
        return only(text, all, &running);
    }
    if let Some(newest) = named.into_iter().max_by_key(|at| all[*at].created) {
        return Ok(newest);
    }
    let mut found = places(&|one| one.id.starts_with(text));
    // Shorter prefixes would take names such as `db` from the containers of other nodes.
    if found.is_empty() && text.len() >= TASK_DIGITS {
        found = places(&|one| !one.task.is_empty() && swarm_task_id(one.id).starts_with(text));
    }
    only(text, all, &found)
}

fn only(text: &str, all: &[Candidate<'_>], places: &[usize]) -> Result<usize, FindError> {
    match places {
        [] => Err(FindError::Unknown { text: text.to_owned() }),
        [one] => Ok(*one),
        several => {
            let mut names: Vec<&str> =
                several.iter().take(NAMES_SHOWN).map(|at| all[*at].name).collect();
            if several.len() > NAMES_SHOWN {
                names.push("...");
            }
            let shown = names.join(", ");
            Err(FindError::Ambiguous { text: text.to_owned(), count: several.len(), shown })
        }
    }
}

#[cfg(test)]
mod tests;
