//! Reports credentials that expire and backups that are too old.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use weft_model::{
    State, Time,
    object::{ClientCertificate, NodeHealth},
};

use crate::{Problem, Severity, Subject, problem::span};

const DAY: Duration = Duration::from_secs(24 * 3600);
/// Longest time before the end of a credential in which it is reported.
const NOTICE: Duration = DAY.saturating_mul(14);
/// The assumed interval of a backup that was made only once.
const WEEK: Duration = DAY.saturating_mul(7);

pub fn judge(state: &State, now: Time) -> Vec<Problem> {
    let mut problems = Vec::new();
    for user in state.users() {
        let Some(key) = user.token.as_ref().filter(|token| token.is_key) else { continue };
        let subject = Subject::new("key", &user.name);
        let hint = format!("weft user renew {}", user.name);
        problems.extend(ending(&subject, user.created, key.expires, now, hint));
    }
    let mut clients =
        Vec::from_iter(state.clients().filter(|client| {
            client.revoked.is_none() && client.serial != ClientCertificate::UNLISTED
        }));
    clients.sort_by_key(|client| client.expires);
    let newest = BTreeMap::from_iter(clients.into_iter().map(|client| (&client.name, client)));
    // A short certificate is meant to end, and an old one cannot be removed.
    for client in newest.values().filter(|client| {
        client.expires.since(client.issued) > WEEK && now.since(client.expires) < NOTICE
    }) {
        let subject = Subject::new("certificate", &client.name);
        let hint = format!("weft cluster client-cert {}", client.name);
        problems.extend(ending(&subject, client.issued, client.expires, now, hint));
    }
    problems.extend(backups(state, now));
    problems.extend(backup_key(state));
    problems
}

fn ending(
    subject: &Subject,
    issued: Time,
    expires: Time,
    now: Time,
    hint: String,
) -> Option<Problem> {
    let (severity, text) = match expires.since(now) {
        Duration::ZERO => (Severity::Critical, format!("{subject} has expired")),
        left if left < NOTICE.min(expires.since(issued) / 4) => {
            (Severity::Warning, format!("{subject} expires in {}", span(left)))
        }
        _ => return None,
    };
    Some(subject.problem("expiry", severity, text, hint))
}

fn backups(state: &State, now: Time) -> impl Iterator<Item = Problem> {
    state.backups().into_iter().filter_map(move |(name, times)| {
        let name = name.as_str();
        let severity = lateness(&times, now)?;
        let (what, hint) = if name == NodeHealth::CLUSTER_STATE {
            ("the cluster".to_owned(), "weft cluster backup".to_owned())
        } else {
            state.nodes().find_map(|node| node.description.volumes.generation(name))?;
            (format!("volume {name}"), format!("weft volume backup {name}"))
        };
        let text = format!("the last backup of {what} was {} ago", span(now.since(*times.last()?)));
        Some(Subject::new("backup", name).problem("age", severity, text, hint))
    })
}

fn backup_key(state: &State) -> Option<Problem> {
    let name = NodeHealth::CLUSTER_STATE;
    (state.awaits_saving_of_backup_key() && state.backups().contains_key(name)).then(|| {
        let text = "the key of the cluster's backups has not been saved".to_owned();
        let hint = "weft cluster backup-key".to_owned();
        Subject::new("backup", name).problem("key", Severity::Warning, text, hint)
    })
}

/// A backup is late a quarter after the longest of its recent intervals. Whoever has ignored that for a
/// month means it.
fn lateness(times: &BTreeSet<Time>, now: Time) -> Option<Severity> {
    let intervals = times
        .iter()
        .rev()
        .zip(times.iter().rev().skip(1))
        .map(|(later, earlier)| later.since(*earlier));
    let usual = intervals.take(NodeHealth::BACKUPS_KEPT).max().unwrap_or(WEEK).max(DAY);
    let late = now.since(*times.last()?).checked_sub(usual + usual / 4)?;
    Some(if late < 30 * DAY { Severity::Warning } else { Severity::Note })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(number: f64) -> Time {
        Time::default() + DAY.mul_f64(number)
    }

    #[test]
    fn backup_is_late_by_its_own_rhythm() {
        for (days, today, expected) in [
            (&[1.0, 2.0, 3.0][..], 4.1, None),
            (&[1.0, 2.0, 3.0], 4.3, Some(Severity::Warning)),
            (&[1.0, 4.0, 5.0], 8.1, None),
            (&[1.0], 8.0, None),
            (&[1.0], 10.0, Some(Severity::Warning)),
            (&[1.0], 50.0, Some(Severity::Note)),
        ] {
            let times = days.iter().copied().map(day).collect();
            assert_eq!(lateness(&times, day(today)), expected, "{days:?} on {today}");
        }
    }

    #[test]
    fn key_is_reported_before_its_end() {
        let on = |today| {
            ending(&Subject::new("key", "ci"), day(0.0), day(90.0), day(today), String::new())
                .map(|problem| problem.severity)
        };
        assert_eq!(
            [75.0, 77.0, 91.0].map(on),
            [None, Some(Severity::Warning), Some(Severity::Critical)]
        );
    }
}
