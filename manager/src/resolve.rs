//! Lookup of objects by ID, name or ID prefix.

use std::sync::Arc;

use tonic::{Code, Status};
use weft_model::{
    Network, Node, NodeId, Rejected, Service, State, Task, TaskState,
    id::swarm_task_id,
    object::{ExternalAttachment, RemovedNode},
    secret::{Secret, SecretKind},
    spec::escape,
};
use weft_proto::convert::{
    seen,
    status::{hinted, refused, with_hint},
};

const CANDIDATES_SHOWN: usize = 5;
/// Maximum number of characters of an unknown name in an error.
pub(crate) const NAME_SHOWN: usize = 64;

/// Minimum length of an ID prefix that identifies a secret.
const SECRET_PREFIX_MIN: usize = 4;

/// An object with its full ID and names.
struct Candidate<'a, T> {
    id: String,
    names: Vec<String>,
    /// Preferred over others with the same name.
    live: bool,
    object: &'a Arc<T>,
}

impl<'a, T> Candidate<'a, T> {
    fn new(id: impl ToString, name: &str, object: &'a Arc<T>) -> Self {
        Self { id: id.to_string(), names: vec![name.to_owned()], live: true, object }
    }
}

/// Finds a network by name, ID or unique ID prefix.
pub(crate) fn network(state: &State, text: &str) -> Result<Arc<Network>, Status> {
    // An ID comes before a name; both spare the copies of all names.
    let by_id = text.parse().ok().and_then(|id| state.network(id));
    if let Some(found) = by_id.or_else(|| state.networks().find(|it| it.spec.name == text)) {
        return Ok(Arc::clone(found));
    }
    let all = state.networks().map(|it| Candidate::new(it.id, &it.spec.name, it));
    find("network", text, all.collect())
}

/// Finds a service by name, ID or unique ID prefix.
pub(crate) fn service(state: &State, text: &str) -> Result<Arc<Service>, Status> {
    let by_id = text.parse().ok().and_then(|id| state.service(id));
    if let Some(found) =
        by_id.or_else(|| state.service_named(text).filter(|it| it.spec.name == text))
    {
        return Ok(Arc::clone(found));
    }
    let all = state.services().map(|it| Candidate::new(it.id, &it.spec.name, it));
    find("service", text, all.collect())
}

/// Finds a device by name, ID or unique ID prefix.
pub(crate) fn device(state: &State, text: &str) -> Result<Arc<ExternalAttachment>, Status> {
    let all = state.devices().map(|(it, _)| Candidate::new(it.id, &it.name, it));
    find("device", text, all.collect())
}

/// Finds a secret or config by name, ID or unique ID prefix.
pub(crate) fn secret(state: &State, kind: SecretKind, text: &str) -> Result<Arc<Secret>, Status> {
    // A missing secret named "db" must not resolve to another one whose ID happens to start so.
    let is_candidate =
        |secret: &&Arc<Secret>| text.len() >= SECRET_PREFIX_MIN || secret.spec.name == text;
    let all =
        state.secrets(kind).filter(is_candidate).map(|it| Candidate::new(it.id, &it.spec.name, it));
    find(kind.word(), text, all.collect())
}

/// Finds a node by host name, ID or unique ID prefix; "self" means `asked`.
pub(crate) fn node(state: &State, text: &str, asked: Option<NodeId>) -> Result<Arc<Node>, Status> {
    let id = if text == "self" { asked } else { text.parse().ok() };
    if let Some(found) = id.and_then(|id| state.node(id)) {
        return Ok(Arc::clone(found));
    }
    let all = state.nodes().map(|it| Candidate::new(it.id, &it.description.hostname, it));
    find("node", text, all.collect())
}

/// Finds a removed node that still holds resources.
pub(crate) fn removed_node(state: &State, text: &str) -> Result<Arc<RemovedNode>, Status> {
    let all = state.removed_nodes().map(|it| Candidate::new(it.id, &it.hostname, it));
    find("removed node", text, all.collect())
}

/// Finds a task by name (`web.1`), container name, ID or unique ID prefix, and then by the ID that
/// Docker's clients see. Of several with one name, it is the one that serves, or else the newest
/// one that has had a container.
pub(crate) fn task(state: &State, text: &str) -> Result<Arc<Task>, Status> {
    if let Some(found) = text.parse().ok().and_then(|id| state.task(id)) {
        return Ok(Arc::clone(found));
    }
    let rank = |task: &&Arc<Task>| {
        let started = task.status.state >= TaskState::Starting && task.node.is_some();
        (seen::serves(state, task), started, task.is_live(), task.meta.created)
    };
    let named = state.tasks().filter(|task| task.name() == text);
    if let Some(found) = named.max_by_key(rank) {
        return Ok(Arc::clone(found));
    }
    let by = |id: fn(&str) -> &str| {
        let all = state.tasks().map(|task| Candidate {
            id: id(&task.id.to_string()).to_owned(),
            names: vec![task.name(), task.container_name()],
            live: task.is_live(),
            object: task,
        });
        find("task", text, all.collect())
    };
    match by(|id| id) {
        Err(status) if status.code() == Code::NotFound => by(swarm_task_id),
        found => found,
    }
}

fn find<T>(kind: &str, text: &str, all: Vec<Candidate<'_, T>>) -> Result<Arc<T>, Status> {
    let by_id = all.iter().find(|candidate| candidate.id.eq_ignore_ascii_case(text));
    if let Some(found) = by_id {
        return Ok(Arc::clone(found.object));
    }
    let named = |candidate: &&Candidate<'_, T>| candidate.names.iter().any(|name| name == text);
    let by_name: Vec<_> = all.iter().filter(named).collect();
    let live: Vec<_> = by_name.iter().copied().filter(|candidate| candidate.live).collect();
    if let Some(found) = only(kind, text, if live.is_empty() { by_name } else { live })? {
        return Ok(found);
    }
    // The empty string is a prefix of every ID but must not match.
    let begins = |candidate: &&Candidate<'_, T>| !text.is_empty() && candidate.id.starts_with(text);
    let by_prefix: Vec<_> = all.iter().filter(begins).collect();
    only(kind, text, by_prefix)?.ok_or_else(|| {
        let (kind, name) = (kind.to_owned(), shown(text));
        let is_meant = |name: &&String| {
            name.eq_ignore_ascii_case(text)
                || name.strip_suffix(text).is_some_and(|it| it.ends_with('_'))
        };
        let meant = all.iter().flat_map(|candidate| &candidate.names).find(is_meant);
        let hint = meant.map(|name| format!("did you mean {name}?")).unwrap_or_default();
        with_hint(refused(&Rejected::NotFound { kind, name }), &hint)
    })
}

/// Returns the only candidate, `None`, or an error that lists them.
fn only<T>(
    kind: &str,
    text: &str,
    found: Vec<&Candidate<'_, T>>,
) -> Result<Option<Arc<T>>, Status> {
    match &found[..] {
        [] => Ok(None),
        [one] => Ok(Some(Arc::clone(one.object))),
        many => {
            let names = many.iter().take(CANDIDATES_SHOWN).map(|candidate| {
                let name = candidate.names.first().map_or("", String::as_str);
                format!("{name} ({})", &candidate.id[..weft_model::id::SHORT])
            });
            let mut names = names.collect::<Vec<_>>().join(", ");
            if many.len() > CANDIDATES_SHOWN {
                names += &format!(" and {} more", many.len() - CANDIDATES_SHOWN);
            }
            let message = format!("{kind} {} is ambiguous: {names}", shown(text));
            Err(hinted(Code::InvalidArgument, message, Some("use one of these IDs")))
        }
    }
}

/// Returns printable text unchanged, and anything else escaped and truncated.
fn shown(text: &str) -> String {
    let harmless = text.len() <= NAME_SHOWN && text.bytes().all(|byte| byte.is_ascii_graphic());
    if harmless && !text.is_empty() { text.to_owned() } else { escape(text, NAME_SHOWN) }
}
