//! Tests the operator itself: from random seeds, it must find the known faults of release 0.4.0.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
    thread,
};

use weft_tests::{released_binary, setting};

use super::{Failure, Run, Verdict, draw, play};
use crate::SEED;

const REQUIRED: usize = 8;
/// Number of clusters that run at once.
const CLUSTERS: u64 = 3;
const SEEDS_PER_CLUSTER: u64 = 20;
const ROUNDS: usize = 4;

struct Known {
    name: &'static str,
    verdict: Verdict,
    /// Parts of the evidence.
    signs: &'static [&'static str],
}

const fn known(name: &'static str, verdict: Verdict, signs: &'static [&'static str]) -> Known {
    Known { name, verdict, signs }
}

/// A failure counts as the first fault that it matches.
const KNOWN: [Known; 13] = [
    known("a renamed database gets two writers", Verdict::TwoWriters, &["have data"]),
    known("egress rules leave other addresses of nodes open", Verdict::OpenGuard, &["Nodes("]),
    known("a policy ends silently with its network", Verdict::OpenGuard, &["Policy("]),
    known("a rollback opens access silently", Verdict::OpenGuard, &[" rollback "]),
    known("an empty list opens a route", Verdict::OpenGuard, &["AdminPage", "an empty list"]),
    known("a revoked rule stays in force", Verdict::OpenGuard, &["Outside(", "--egress none"]),
    known("a key outlives a rotation of the root", Verdict::FormerKeyWorks, &["rotation"]),
    known("a key cannot run compose up", Verdict::MissingRight, &["ListVolumes"]),
    known("a user reads another stack's volume", Verdict::ForeignData, &[]),
    known("a site that hangs is healthy", Verdict::UntoldFault, &["Hanging"]),
    known("a node with a read-only disk is healthy", Verdict::UntoldFault, &["ReadOnly"]),
    known("a lossy path is healthy", Verdict::UntoldLoss, &["Lossy"]),
    known("a reboot moves a database", Verdict::NeedlessMove, &["reboot"]),
];

/// The known faults that were found, each with its first evidence.
#[derive(Clone, Default)]
pub struct Survey(Arc<Mutex<BTreeMap<&'static str, String>>>);

impl Survey {
    pub fn note(&self, script: &str, failure: &Failure) {
        let matches = |known: &&Known| {
            known.verdict == failure.verdict
                && known.signs.iter().all(|sign| failure.evidence.contains(sign))
        };
        match KNOWN.iter().find(matches) {
            Some(known) => {
                self.found().entry(known.name).or_insert(format!("{script}: {failure}"));
            }
            None => println!("{script} has a fault that does not count: {failure}"),
        }
    }

    fn found(&self) -> MutexGuard<'_, BTreeMap<&'static str, String>> {
        self.0.lock().expect("lock is not poisoned")
    }
}

#[test]
#[ignore = "soak: builds the old release"]
fn random_seeds_find_eight_faults_of_0_4_0() {
    let program = released_binary("0.4.0");
    let survey = Survey::default();
    let run = Run { program: Some(program), survey: Some(survey.clone()), ..Run::default() };
    let first = setting(SEED).unwrap_or_else(|| rand::random::<u32>().into());
    let play_seeds = |cluster| {
        let seeds = (0..SEEDS_PER_CLUSTER).map(|turn| first + turn * CLUSTERS + cluster);
        for seed in seeds.take_while(|_| survey.found().len() < REQUIRED) {
            let name = format!("seed-{seed}");
            if let Err((_, failure)) = play::script(&name, &draw::script(seed, ROUNDS), &run) {
                survey.note(&name, &failure);
            }
        }
    };
    thread::scope(|scope| {
        for cluster in 0..CLUSTERS {
            scope.spawn(move || play_seeds(cluster));
        }
    });
    let found = survey.found();
    println!("{SEED}={first} finds: {found:#?}");
    assert!(found.len() >= REQUIRED, "only {} faults were found", found.len());
}
