//! Metrics of a node's membership and, on managers, of the cluster. All managers report their
//! applied state; for nodes and tasks, only the leader's is current.

use std::collections::BTreeMap;

use weft_manager::{
    api::{routes, votes},
    manager::Manager,
    store::{Proposals, Role, Status},
};
use weft_manager_health::{Severity, news::word};
use weft_model::{State, Time, object::Node as Member};
use weft_proto::convert::seen;
use weft_worker::diagnostics::metrics::family::{counter, gauge, gauges};
use weft_worker::diagnostics::metrics::{Family, Labels, Unit, address_use};

use crate::node::{self, Node};

pub fn membership(node: &Node) -> Vec<Family> {
    let joined = node.joined();
    let manager = node.manager();
    let mut all = vec![
        gauge("cluster_member", "Whether the node is in a cluster", joined.is_some()),
        gauge("manager", "Whether the node is a manager", manager.is_some()),
    ];
    all.extend(joined.map(|joined| {
        let help = "Expiry time of this node's certificate, in seconds since the epoch";
        gauge("certificate_expiry_timestamp", help, seconds(node::expires(&joined.identity)))
            .in_unit(Unit::Seconds)
    }));
    all
}

pub fn families(manager: &Manager) -> Vec<Family> {
    let (state, store) = (manager.view(), manager.store());
    let mut all = raft(&store.status(), &state);
    let help = "Number of managers that should have a vote and have none";
    all.push(gauge("raft_managers_without_vote", help, votes::without_vote(manager).len()));
    all.extend(proposals(store.proposals()));
    if let Some((free, reserve)) = store.no_room() {
        let help = "Free disk space of the Raft store, if less than required";
        all.push(gauge("raft_disk_short_free", help, free).in_unit(Unit::Bytes));
        let help = "Disk space required by the Raft store, if less is free";
        all.push(gauge("raft_disk_short_needed", help, reserve).in_unit(Unit::Bytes));
    }
    all.extend(nodes(&state));
    all.push(certificates(&state));
    all.extend(objects(&state));
    all
}

fn proposals(proposals: Proposals) -> [Family; 2] {
    let help = "State changes proposed on this manager";
    let failed = "Proposals that were not, or possibly not, committed in time";
    [
        counter("raft_proposals", help, proposals.asked),
        counter("raft_proposals_failed", failed, proposals.failed),
    ]
}

fn raft(status: &Status, state: &State) -> Vec<Family> {
    let role = status.leadership.role;
    let leader = role == Role::Leader;
    let known = status.leadership.leader.is_some() && role != Role::Candidate;
    let lags = status.followers.iter().map(|(number, follower)| {
        let labels = match state.nodes().find(|node| node.number == *number) {
            Some(node) => labels(node),
            None => vec![("node_id", String::new()), ("hostname", format!("number {number}"))],
        };
        (labels, follower.lag as f64)
    });
    vec![
        gauge("raft_is_leader", "Whether this manager is the Raft leader", leader),
        gauge("raft_leader_known", "Whether this manager knows the Raft leader", known),
        gauge("raft_term", "Current Raft term", status.leadership.term),
        gauge("raft_voters", "Number of Raft voters", status.voters.len()),
        gauge(
            "raft_voters_refused",
            "Number of voters excluded because their store was wiped, rolled back or copied",
            status.voters.iter().filter(|voter| status.is_refused(voter.number)).count(),
        ),
        gauge("raft_joint", "Whether a change of the voters is not complete", status.joint),
        gauge("raft_learners", "Number of Raft learners", status.learners.len()),
        gauge(
            "raft_last_log_index",
            "Index of the last entry in this manager's log",
            status.last_log,
        ),
        gauge("raft_committed_index", "Index of the last committed entry", status.committed),
        gauge(
            "raft_applied_index",
            "Index of the last entry applied to this manager's state",
            status.applied,
        ),
        gauge(
            "raft_snapshot_index",
            "Index of the last entry in the newest snapshot",
            status.snapshot,
        ),
        gauge(
            "raft_condemned",
            "Whether this manager is excluded because its store was wiped, rolled back or copied",
            status.condemned.is_some(),
        ),
        gauges(
            "raft_follower_lag_entries",
            "Log entries that a follower is behind the leader (reported by the leader)",
            lags,
        ),
    ]
}

/// Converts a time to seconds since the epoch.
fn seconds(time: Time) -> f64 {
    time.since(Time::default()).as_secs_f64()
}

fn labels(node: &Member) -> Labels {
    vec![("node_id", node.id.to_string()), ("hostname", node.description.hostname.clone())]
}

fn nodes(state: &State) -> Vec<Family> {
    let mut counts: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    for node in state.nodes() {
        let role = match node.spec.role {
            weft_model::spec::Role::Manager => "manager",
            weft_model::spec::Role::Worker => "worker",
        };
        *counts.entry((role, node.state.word())).or_default() += 1;
    }
    let counts = counts.into_iter().map(|((role, state), count)| {
        (vec![("role", role.to_owned()), ("state", state.to_owned())], count as f64)
    });
    let ready = state.nodes().map(|node| (labels(node), f64::from(u8::from(node.in_touch()))));
    let ends = state
        .nodes()
        .filter_map(|node| Some((labels(node), seconds(node.description.certificate_expires?))));
    vec![
        gauges("nodes", "Number of nodes by role and state", counts),
        gauges("node_ready", "Whether a node is reachable", ready),
        gauges(
            "node_certificate_expiry_timestamp",
            "Expiry time of a node's certificate, in seconds since the epoch",
            ends,
        )
        .in_unit(Unit::Seconds),
    ]
}

fn objects(state: &State) -> Vec<Family> {
    let mut tasks: BTreeMap<String, usize> = BTreeMap::new();
    for task in state.tasks() {
        *tasks.entry(seen::task_state(state, task).to_string()).or_default() += 1;
    }
    let waiting = state.tasks().filter(|task| task.stuck.is_some() && task.node.is_none()).count();
    let [used, usable] = address_use(state, "cluster");
    let tasks = tasks.into_iter().map(|(state, count)| (vec![("state", state)], count as f64));
    vec![
        gauges("tasks", "Number of tasks by state, including task history", tasks),
        gauge("tasks_stuck", "Number of tasks that cannot be scheduled or started", waiting),
        gauge("services", "Number of services", state.services().count()),
        gauge(
            "cluster_networks",
            "Number of cluster networks",
            state.networks().filter(|network| !network.spec.is_default()).count(),
        ),
        gauge(
            "cluster_endpoints",
            "Number of endpoints on cluster networks",
            state.attachments().count(),
        ),
        gauges("addresses_used", "Allocated addresses of a cluster network", used),
        gauges("addresses_usable", "Usable addresses of a cluster network", usable),
        gauge("state_revision", "Revision of the cluster state on this manager", state.revision()),
    ]
}

fn certificates(state: &State) -> Family {
    let ends = routes::all(state, state.now()).into_iter().filter_map(|route| {
        Some((vec![("route", route.spec?.name)], route.certificate?.expires?.seconds as f64))
    });
    let help = "Expiry time of a route's certificate, in seconds since the epoch";
    gauges("route_certificate_expiry_timestamp", help, ends).in_unit(Unit::Seconds)
}

pub fn problems(manager: &Manager) -> [Family; 3] {
    // An object may have several problems.
    let mut each = BTreeMap::new();
    let mut causes = BTreeMap::new();
    for problem in weft_manager::api::problems::all(manager) {
        let mut labels = vec![
            ("kind", problem.subject.kind.to_owned()),
            ("name", problem.subject.unique_name()),
        ];
        // Every rollback has a series. That of one by hand is 0.
        if problem.needs_action() || problem.subject.kind == "rollback" {
            each.insert(labels.clone(), f64::from(problem.needs_action()));
        }
        if problem.severity > Severity::Note {
            labels.extend([
                ("cause", problem.cause),
                ("severity", word(problem.severity).to_owned()),
            ]);
            causes.insert(labels, 1.0);
        }
    }
    [
        gauge(
            "problems",
            "Number of problems of the cluster (reported by the leader)",
            each.values().filter(|value| **value > 0.0).count(),
        ),
        gauges("problem", "A problem that weft top explains", each),
        gauges("problem_cause", "A cause of a problem, with its severity", causes),
    ]
}
