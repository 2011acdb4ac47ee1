//! Adds the manager's problems, and those of this node's resources, to the doctor's facts.

use weft_manager_health::{Problem, Severity, Subject, node::resources};
use weft_worker::diagnostics::doctor::facts::{AilingService, Daemon};

use crate::node::Node;

pub(super) fn add(node: &Node, daemon: &mut Daemon) {
    let Some(manager) = node.manager() else {
        let name = weft_worker::host::facts::read().map(|facts| node.hostname(&facts));
        let own =
            resources(&Subject::new("node", &name.unwrap_or_default()), &node.health(), false);
        return daemon.other_problems.extend(own.into_iter().map(entry));
    };
    let state = manager.view();
    for problem in weft_manager::api::problems::all(&manager) {
        match (problem.subject.kind, problem.cause.as_str()) {
            ("path", "loss" | "detour") => daemon.broken_paths.push((
                problem.text,
                problem.hint,
                problem.severity == Severity::Note,
            )),
            _ if !problem.needs_action() => {}
            ("service", _) => daemon.services.push(AilingService {
                text: problem.text.trim_start_matches(&format!("{}: ", problem.subject)).to_owned(),
                is_fault: problem.patience == Problem::PATIENCE
                    && problem.cause != "limits"
                    && problem.cause != "schedule",
                ..entry(problem)
            }),
            ("route", "certificate") => {
                let service =
                    state.route(&problem.subject.name).map(|(service, _)| service.name.to_owned());
                daemon
                    .routes
                    .push(AilingService { name: service.unwrap_or_default(), ..entry(problem) });
            }
            // The doctor's own checks say more about these, and need no leader.
            ("node", "away" | "vote" | "rules") | ("rollback", _) => {}
            ("node", "disk-space") if problem.severity == Severity::Critical => {}
            ("node", cause) if cause.starts_with("copy-") => {}
            // Installations and upgrades stop at the doctor's problems, which must be those of nodes.
            (kind, _) => daemon.other_problems.push(AilingService {
                is_fault: kind == "node" && problem.severity == Severity::Critical,
                ..entry(problem)
            }),
        }
    }
}

fn entry(problem: Problem) -> AilingService {
    AilingService {
        name: problem.subject.name,
        is_fault: problem.severity == Severity::Critical,
        text: problem.text,
        hint: problem.hint,
    }
}
