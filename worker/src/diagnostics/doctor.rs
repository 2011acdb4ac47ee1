//! `weft doctor`: diagnoses this node and its connections, and suggests commands.
//!
//! [`facts`] has the collected facts as values, and [`examine`] interprets them (pure: [`host`] for
//! the host, [`member`] for the cluster, [`closed`] for ports between nodes). [`gather`],
//! [`platform`] and [`ping`] collect the facts of a host without a daemon; [`ports`] and [`probe`]
//! test the data path together with other nodes.
//!
//! A finding without a fault states in one line what was checked. One about traffic rests on a
//! packet; where none could be sent, there is no such finding.

mod closed;
pub mod facts;
pub mod firewall;
pub mod fragments;
pub mod gather;
mod host;
mod member;
mod offload;
pub mod ping;
pub mod platform;
pub mod ports;
pub mod probe;
pub mod resolvers;

use std::{cmp::Reverse, path::Path};

pub use facts::Facts;

use crate::{
    helper::{Exposed, Kind},
    local::Pending,
    network::faults::LocalFault,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    Ok,
    /// Works now, but may fail soon.
    Warning,
    /// Does not work.
    Problem,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub severity: Severity,
    /// Name of the check, from a fixed list.
    pub check: &'static str,
    /// Result in one line.
    pub text: String,
    /// Explanation; empty without a fault.
    pub why: String,
    /// Suggested command; empty without a fault.
    pub fix: String,
}

impl Finding {
    fn ok(check: &'static str, text: impl Into<String>) -> Self {
        let (text, why, fix) = (text.into(), String::new(), String::new());
        Self { severity: Severity::Ok, check, text, why, fix }
    }

    fn warning(
        check: &'static str,
        text: impl Into<String>,
        why: impl Into<String>,
        fix: impl Into<String>,
    ) -> Self {
        let (text, why, fix) = (text.into(), why.into(), fix.into());
        Self { severity: Severity::Warning, check, text, why, fix }
    }

    fn problem(
        check: &'static str,
        text: impl Into<String>,
        why: impl Into<String>,
        fix: impl Into<String>,
    ) -> Self {
        Self { severity: Severity::Problem, ..Self::warning(check, text, why, fix) }
    }
}

/// Interprets the facts. Faults come first, because they explain other findings, and then the worst.
pub fn examine(facts: &Facts) -> Vec<Finding> {
    let mut findings = host::examine(facts);
    findings.extend(firewall::examine(facts));
    match &facts.daemon {
        Some(daemon) => {
            findings.extend(daemon.faults.iter().map(fault));
            findings.extend(daemon.pending.iter().map(setting));
            findings.extend(daemon.lost.iter().map(|files| lost(files)));
            findings.extend(daemon.helpers.iter().filter_map(helper));
            findings.extend(resolvers::examine(&daemon.resolvers));
            findings.extend(member::examine(daemon));
        }
        None => findings.push(Finding::problem(
            "daemon",
            "the daemon is not running on this node",
            "containers and networks keep working, but nothing is repaired or changed",
            "systemctl start weft, or: weft daemon",
        )),
    }
    findings.sort_by_key(|finding| (finding.check != "faults", Reverse(finding.severity)));
    findings
}

fn fault(fault: &LocalFault) -> Finding {
    Finding::warning(
        "faults",
        format!("fault {} is in force for another {}", fault.summary(), span(fault.time_left())),
        "it was added on purpose, and may cause other findings",
        format!("weft fault rm {0}, or without managers: weft fault rm --local {0}", fault.id),
    )
}

fn setting(pending: &Pending) -> Finding {
    let Pending { setting, why, hint } = pending;
    Finding::warning("settings", format!("{setting} is not in effect"), why, hint)
}

fn helper(helper: &Exposed) -> Option<Finding> {
    let Exposed { kind, pid, .. } = helper;
    let name = format!("the process {pid} ({})", kind.verb());
    if helper.runs_other_program {
        let text = format!("{name} runs another program than the daemon");
        let why = match kind {
            Kind::Edge => "a former edge keeps its open connections for up to an hour",
            _ => "the daemon replaces it when it has the configuration for a new one",
        };
        let fix = format!("wait, or interrupt its traffic: kill {pid}");
        return Some(Finding::warning("helpers", text, why, fix));
    }
    helper.is_root.then(|| {
        Finding::warning(
            "helpers",
            format!("{name} reads packets from outside as root"),
            "it failed to change its user; the daemon's log has the reason",
            "in a user namespace, map the IDs up to 65535, and open /dev/net/tun to all users",
        )
    })
}

fn lost(files: &Path) -> Finding {
    Finding::problem(
        "containers",
        format!(
            "the container with the files in {} is missing from the log of this node",
            files.display()
        ),
        "the log was damaged or replaced; the container's files are kept",
        format!("save what you need, then: rm -r {}; systemctl restart weft", files.display()),
    )
}

fn size(bytes: u64) -> String {
    const UNITS: [(u64, &str); 3] = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    let unit = UNITS.into_iter().find(|(unit, _)| bytes >= *unit);
    unit.map_or_else(|| format!("{bytes} B"), |(unit, word)| format!("{} {word}", bytes / unit))
}

/// Formats a duration for display, with its two largest units.
fn span(time: std::time::Duration) -> String {
    let seconds = time.as_secs();
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3600 => format!("{} min {} s", seconds / 60, seconds % 60),
        3600..86_400 => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
        _ => format!("{} d {} h", seconds / 86_400, seconds % 86_400 / 3600),
    }
}

#[cfg(test)]
mod tests;
