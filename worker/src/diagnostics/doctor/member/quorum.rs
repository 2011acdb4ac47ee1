//! Checks of the Raft quorum and of the stores of the managers.

use std::time::Duration;

use crate::diagnostics::doctor::facts::Quorum;
use crate::diagnostics::doctor::{Finding, size, span};

/// Time for which a correction of the cluster's time is reported.
const REWIND_SHOWN: Duration = Duration::from_secs(3600);

/// Compares the time of the cluster's last change with this manager's clock.
pub(super) fn cluster_time(quorum: &Quorum) -> Option<Finding> {
    let fix = "on each manager: timedatectl set-ntp true; timedatectl status";
    if let Some(gap) = quorum.ahead {
        let text = format!("the cluster's time is {} ahead of this manager's clock", span(gap));
        let why = "restarts, updates and schedules wait while it is ahead of the leader's clock; the \
                   leader sets it back";
        return Some(Finding::problem("clock", text, why, format!("weft node ls; {fix}")));
    }
    let (ago, gap) = quorum.rewound.filter(|(ago, _)| *ago < REWIND_SHOWN)?;
    let text = format!("the leader's clock went back by {}, {} ago", span(gap), span(ago));
    let why = "delays go on; join tokens, devices and client certificates that were made while a \
               clock was wrong expire at the wrong time";
    Some(Finding::warning("clock", text, why, fix))
}

pub(super) fn quorum(quorum: &Quorum) -> Vec<Finding> {
    let voters = quorum.voters.len();
    let silent = quorum.voters.iter().filter(|(_, _, alive)| !alive);
    let silent: Vec<_> = silent.map(|(name, at, _)| format!("{name} ({at})")).collect();
    let (alive, majority) = (voters - silent.len(), voters / 2 + 1);
    let silent = silent.join(", ");
    let mut findings = Vec::new();
    if voters == 0 {
        findings.push(Finding::problem(
            "quorum",
            "this manager's store is empty",
            "it is new or was wiped, and no leader has added it",
            "on another manager: weft node demote NODE, then weft node promote NODE; if there is none: \
             weft cluster leave --force, then weft cluster restore FILE",
        ));
    } else if alive < majority {
        findings.push(Finding::problem(
            "quorum",
            format!(
                "the quorum is lost: {alive} of {voters} managers respond, {majority} are required"
            ),
            format!(
                "not responding: {silent}; the cluster cannot be changed, but containers keep running"
            ),
            "start the daemons of those managers: systemctl start weft; if they have new addresses: \
             weft cluster reconnect HOST:PORT...; if they are lost for good: \
             weft cluster init --force-new-cluster",
        ));
    } else if !quorum.leader {
        findings.push(Finding::problem(
            "quorum",
            "there is no leader",
            "an election takes a second or two; if it does not finish, managers cannot reach each other on port 2377",
            "weft info, again in some seconds; nc -vz MANAGER 2377",
        ));
    } else if alive == majority && voters > 1 {
        let why = match silent.is_empty() {
            true => format!("none of the {voters} managers may fail"),
            false => format!("not responding: {silent}"),
        };
        let fix = match silent.is_empty() {
            true => "weft node promote NODE, for an odd number of managers",
            false => {
                "on those managers: systemctl start weft; or weft node demote NODE and promote another"
            }
        };
        let text = "the quorum is lost if one more manager fails";
        findings.push(Finding::warning("quorum", text, why, fix));
    } else {
        findings
            .push(Finding::ok("quorum", format!("{alive} of {voters} managers, with a leader")));
    }
    findings.extend(quorum.condemned.iter().map(|why| {
        Finding::problem(
            "store",
            "this manager does not take part in the cluster",
            why,
            "on another manager: weft node demote NODE, then weft node promote NODE",
        )
    }));
    findings.extend(quorum.refused.iter().map(|(name, why)| {
        Finding::problem(
            "store",
            format!("the vote of manager {name} is missing"),
            why,
            format!("weft node demote {name}, then weft node promote {name}"),
        )
    }));
    findings.extend(quorum.without_vote.iter().map(|(name, why)| {
        Finding::problem(
            "quorum",
            format!("manager {name} does not vote"),
            why,
            format!(
                "on {name}: weft doctor; for a new store: weft node demote {name}, then weft node promote {name}"
            ),
        )
    }));
    findings.extend(quorum.joint.then(|| {
        Finding::warning(
            "quorum",
            "a change of the managers is not complete",
            "until the leader completes it, a majority of both the old and the new managers is required",
            "start the daemons of all managers, including those that were just demoted",
        )
    }));
    findings.extend(quorum.no_room.map(|(free, needed)| {
        let text =
            format!("this manager's disk has {} free, {} are required", size(free), size(needed));
        let why = "it rejects changes, and another manager with enough space becomes the leader";
        Finding::problem("store", text, why, "df -h /var/lib/weft; journalctl --vacuum-size 200M")
    }));
    findings.extend(quorum.away.iter().map(|(name, state, since, why)| {
        Finding::problem(
            "nodes",
            format!("node {name} is {state} for {}", span(*since)),
            if why.is_empty() { "it does not respond" } else { why },
            format!("on {name}: systemctl status weft; if it is gone permanently: weft node rm --force {name}"),
        )
    }));
    if quorum.away.is_empty() {
        findings.push(Finding::ok("nodes", "all are reachable"));
    }
    findings.extend(quorum.full_disks.iter().map(|name| {
        Finding::problem(
            "nodes",
            format!("the disk of node {name} is full"),
            "its containers may fail to write, and new ones to start",
            format!("weft --node {name} system df; on {name}: df -h; df -i"),
        )
    }));
    findings.extend(quorum.full.iter().map(|(name, free, all)| {
        let why = "tasks without an address stay pending";
        let text = format!("network {name} has {free} of {all} addresses free");
        Finding::warning(
            "addresses",
            text,
            why,
            "weft network create --subnet LARGER NAME, and move services to it",
        )
    }));
    findings
}
