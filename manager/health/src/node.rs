//! Judges a node by its state and its own report.

use weft_model::{
    Node, Rejected, Time,
    object::NodeHealth,
    spec::{Availability, Role},
};
use weft_proto::{convert, facts::node::state};

use crate::{Problem, Severity, Subject, problem::span};

/// The facts about a node that the leader has observed and the replicated state lacks.
pub struct Standing {
    /// Whether it is a manager that takes no part in decisions.
    pub lacks_vote: bool,
    /// Whether it has said that its daemon stops, as at a reboot.
    pub has_announced_stop: bool,
    /// Why its daemon, which runs, gets no session.
    pub refusal: Option<Rejected>,
    /// Whether its heartbeats have stopped, whatever the state says.
    pub is_unheard: bool,
    pub is_store_full: bool,
    /// The restrictions that it may not enforce.
    pub unenforced: Option<String>,
}

pub fn judge(node: &Node, standing: &Standing, now: Time) -> Vec<Problem> {
    let name = &node.description.hostname;
    let subject = Subject::new("node", name).of(node.id);
    let doctor = || format!("on {name}: weft doctor");
    let is_full = node.description.disk_full || standing.is_store_full;
    let mut problems = resources(&subject, &node.description.health, is_full);
    let mut patience = Problem::PATIENCE;
    if !node.in_touch() {
        problems.iter_mut().for_each(|problem| problem.severity = Severity::Note);
        let is_drained = node.spec.availability == Availability::Drain;
        let is_stopped = standing.has_announced_stop && standing.refusal.is_none();
        let is_planned = node.left || is_drained || is_stopped;
        let severity = if is_planned { Severity::Warning } else { Severity::Critical };
        // Clients may still use its address, so it is shown. But its owner needs no alert.
        if node.left || is_drained && node.spec.role == Role::Worker {
            patience = std::time::Duration::MAX;
        } else if is_planned {
            patience = Problem::PLANNED;
        }
        let state = state(convert::node::state(node.state));
        let refusal = standing.refusal.as_ref();
        let why = refusal.map_or_else(|| node.message.clone(), Rejected::to_string);
        let text = format!("{subject} is {state} for {}: {why}", span(now.since(node.since)));
        let hint = refusal.and_then(Rejected::hint).unwrap_or_else(doctor);
        problems.insert(
            0,
            Problem {
                patience,
                may_recur: !is_planned,
                ..subject.problem("away", severity, text, hint)
            },
        );
    } else if standing.is_unheard {
        problems.push(subject.problem(
            "away",
            Severity::Critical,
            format!("{subject} is recorded as ready, but does not answer"),
            doctor(),
        ));
    } else if standing.lacks_vote {
        problems.push(missing_vote(&subject));
    }
    if let Some(unenforced) = &standing.unenforced {
        let text = format!("{subject} is behind; {unenforced}");
        problems.push(Problem {
            patience,
            ..subject.problem("rules", Severity::Warning, text, doctor())
        });
    }
    problems
}

fn missing_vote(manager: &Subject) -> Problem {
    let name = &manager.name;
    let text = format!("manager {name} does not vote");
    manager.problem("vote", Severity::Warning, text, format!("on {name}: weft doctor"))
}

/// Returns the problems in a node's own report.
pub fn resources(node: &Subject, health: &NodeHealth, is_full: bool) -> Vec<Problem> {
    let name = &node.name;
    let mut problems = Vec::new();
    if !health.start_error.is_empty() {
        let text = format!("{node} cannot start tasks: {}", health.start_error);
        problems.push(node.problem(
            "start",
            Severity::Critical,
            text,
            format!("on {name}: df; dmesg; journalctl -u weft"),
        ));
    }
    if is_full {
        let hint = format!("weft --node {name} system df");
        problems.push(node.problem(
            "disk-space",
            Severity::Critical,
            format!("the disk of {node} is full"),
            hint,
        ));
    }
    for shortage in &health.shortages {
        let cause = shortage.resource.to_ascii_lowercase().replace(' ', "-");
        if problems.iter().all(|problem| problem.cause != cause) {
            let text = match shortage.percent {
                weft_model::object::Shortage::OVERFLOW => {
                    format!("the {} of {node} has overflowed", shortage.resource)
                }
                percent => {
                    format!("{node} has used {percent} % or more of its {}", shortage.resource)
                }
            };
            let problem = node.problem(
                &cause,
                Severity::Warning,
                text,
                format!("on {name}: {}", shortage.hint),
            );
            problems.push(Problem { extent: shortage.percent.into(), ..problem });
        }
    }
    problems
}
