//! The judges of what the owner is told.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use super::{
    Judged, Verdict,
    faults::Harm,
    world::{Node, World},
};

/// Time within which the owner must hear of a fault that lasts.
const TELL_WITHIN: Duration = Duration::from_secs(60);

/// The alert of a drained node that is down is due after five minutes, or never.
fn is_in_maintenance(node: &Node) -> bool {
    node.availability == "Drain" && node.status == "Down"
}

impl World {
    /// Whatever has happened to the managers, they still reach the receiver.
    pub fn judge_receiver(&self, manager: usize) -> Judged {
        let tests = || self.receiver.alerts().iter().filter(|alert| alert.status == "test").count();
        let before = tests();
        let sent = self.ask(manager, "alert test receiver");
        match tests() > before {
            true => Ok(()),
            false => Err(Verdict::LostAlert.because(sent.to_string())),
        }
    }

    /// Loss harms only a node that shares work with another one.
    fn has_link_to_lossy_node(&self) -> bool {
        let mut lossy = self.harms.iter().filter(|(_, harm)| *harm == Harm::Lossy);
        lossy.any(|(host, _)| {
            self.ask(*host, "node links --all --format {{.Loss}}").stdout.contains('%')
        })
    }

    /// Waits until the receiver hears of a slow fault, which has just hit a calm cluster.
    pub fn judge_report(&self, harm: Harm) -> Judged {
        let (verdict, words) = match harm {
            Harm::Hanging => (Verdict::UntoldFault, &["route ", "service "][..]),
            Harm::ReadOnly => (Verdict::UntoldFault, &["node ", "cluster"][..]),
            _ => (Verdict::UntoldLoss, &[""][..]),
        };
        let start = Instant::now();
        while start.elapsed() < TELL_WITHIN {
            let Ok((_, nodes)) = self.nodes() else { return Ok(()) };
            let is_harmless = match harm {
                Harm::Hanging => self.visit(&nodes).is_ok(),
                Harm::Lossy if !self.has_link_to_lossy_node() => true,
                _ => nodes
                    .iter()
                    .filter(|node| !is_in_maintenance(node))
                    .all(|node| !self.harms.contains(&(node.host, harm))),
            };
            let is_told = self
                .receiver
                .open()
                .iter()
                .any(|alert| words.iter().any(|word| alert.subject.starts_with(word)));
            if is_harmless || is_told {
                return Ok(());
            }
            sleep(Duration::from_secs(1));
        }
        self.convict(verdict.because(format!("{harm:?} for {TELL_WITHIN:?}, but no alert is open")))
    }
}
