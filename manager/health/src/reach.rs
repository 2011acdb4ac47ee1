//! Judges a service by its nodes, where the counts of its tasks show nothing wrong.

use weft_model::{
    Node, Service, State,
    object::NodeState,
    spec::{Availability, Mode},
};

use crate::{Problem, Severity, Subject};

/// Returns the problem of a global service that has no node. It wants no task, and so misses none.
pub(crate) fn without_node(state: &State, service: &Service, has_run: bool) -> Option<Problem> {
    if service.spec.mode != Mode::Global || service.stopped {
        return None;
    }
    let constraints = &service.spec.placement.constraints;
    let suitable = Vec::from_iter(
        state.nodes().filter(|node| constraints.iter().all(|constraint| constraint.allows(node))),
    );
    let takes_tasks = |node: &Node| {
        node.state != NodeState::Down && node.spec.availability == Availability::Active
    };
    if suitable.iter().any(|node| takes_tasks(node)) {
        return None;
    }
    // One that has never run may wait for a kind of node that the cluster does not have.
    let severity = if has_run { Severity::Critical } else { Severity::Note };
    let subject = Subject::new("service", &service.spec.name).of(service.id);
    let (reason, hint) = if suitable.is_empty() {
        let asked = Vec::from_iter(constraints.iter().map(ToString::to_string)).join(" and ");
        (format!("no node satisfies {asked}"), "compare that with: weft node inspect NODE")
    } else {
        ("all its nodes are down, drained or paused".to_owned(), "weft node ls")
    };
    let text = format!("{subject}: {reason}; no task runs");
    Some(subject.problem("placement", severity, text, hint.to_owned()))
}

/// Returns that the state of a service is unknown if its tasks count as running, but their nodes are silent.
pub(crate) fn on_silent_nodes(state: &State, service: &Service) -> Option<Problem> {
    let ready = Vec::from_iter(state.tasks_of(service.id).filter(|task| task.is_ready()));
    let nodes = ready.iter().filter_map(|task| state.node(task.node?));
    // Other nodes probe the tasks of a daemon that was stopped.
    let silent = nodes.filter(|node| node.state == NodeState::Silent && !node.is_stopped()).count();
    if silent == 0 || service.spec.container.one_off.is_some() {
        return None;
    }
    let subject = Subject::new("service", &service.spec.name).of(service.id);
    let text =
        format!("{subject}: {silent} of {} tasks are on nodes that do not answer", ready.len());
    Some(subject.problem("replicas", Severity::Unknown, text, "weft node ls".to_owned()))
}
