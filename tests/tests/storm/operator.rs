//! The random operator: types random commands on three hosts with real daemons, while these hosts
//! fail, and judges the outcome from outside.
//!
//! [`draw`] turns a seed into a script, of the lines in [`repertoire`]. [`play`] carries it out in a
//! [`world`], with [`typing`], [`maintenance`], [`faults`] and edits of a [`stack`] file. The judges
//! are [`records`], [`intent`], [`visitor`], [`guards`], [`keys`], [`unlocking`], [`releases`] and
//! [`alerts`]; [`settle`] asks them, with the help of [`repair`]. [`shrink`] shortens a script that fails.
//! [`coverage`] tests the operator itself.
//! [`paths`] cuts links among five hosts instead.

mod alerts;
mod coverage;
mod draw;
mod faults;
mod guards;
mod intent;
mod keys;
mod maintenance;
mod members;
mod paths;
mod play;
mod records;
mod releases;
mod repair;
mod repertoire;
mod settle;
mod shrink;
mod stack;
mod typing;
mod unlocking;
mod visitor;
mod world;

use std::{
    collections::BTreeSet,
    fmt,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use weft_tests::setting;

use crate::{SECONDS, SEED};

const SCRIPT: &str = "WEFT_SCRIPT";
const SHRINK_SECONDS: &str = "WEFT_SHRINK_SECONDS";
/// Number of rounds that a seed of the long form plays on its cluster.
const ROUNDS: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    LostRecords,
    TwoWriters,
    BadBackup,
    NoQuorum,
    NodeStaysAway,
    ServiceStaysDown,
    FalseHealth,
    FormerKeyWorks,
    FalseSuccess,
    WrongServices,
    OpenGuard,
    ForeignData,
    MissingRight,
    LostAlert,
    UntoldFault,
    UntoldLoss,
    NeedlessMove,
    /// An update that fits no node was stored.
    StuckUpdate,
    /// A command has stopped too many members of a database.
    LostQuorum,
    /// A release serves although its migration has failed.
    UnmigratedRelease,
    /// The newest unlock key does not open a manager.
    LockedOut,
    /// A daemon, the command line or the lab has panicked.
    Panic,
}

#[derive(Debug)]
struct Failure {
    verdict: Verdict,
    evidence: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.verdict, self.evidence)
    }
}

/// The settings and results that the scripts of one test share.
#[derive(Clone, Default)]
struct Run {
    /// The names of the commands that have succeeded.
    succeeded: Arc<Mutex<BTreeSet<String>>>,
}

impl Run {
    fn note_success(&self, line: &str) {
        self.succeeded.lock().expect("lock is not poisoned").insert(coverage::name_of(line));
    }

    fn has_succeeded(&self, name: &str) -> bool {
        self.succeeded.lock().expect("lock is not poisoned").contains(name)
    }
}

type Judged<T = ()> = Result<T, Failure>;

impl Verdict {
    fn because(self, evidence: impl Into<String>) -> Failure {
        Failure { verdict: self, evidence: evidence.into() }
    }
}

#[test]
#[ignore = "soak: takes minutes"]
fn fixed_seeds() {
    for seed in [1, 2] {
        assert!(
            passes(&format!("seed-{seed}"), draw::script(seed, 2), 0, &Run::default()),
            "seed {seed} fails"
        );
    }
}

#[test]
#[ignore = "soak: waits for the cluster to settle"]
fn top_sees_a_lost_node_that_the_managers_cannot_record() {
    let script = ["found 3", "fill-disk n1", "fill-disk n3", "power-cut n2; wait 3000", "settle"];
    assert!(
        passes("unrecorded", script.map(str::to_owned).into(), 0, &Run::default()),
        "the script fails"
    );
}

#[test]
#[ignore = "soak: waits for the cluster to settle"]
fn restored_managers_learn_of_a_task_that_ended_under_an_earlier_daemon() {
    let script = [
        "found 1",
        "weft volume move data n3; settle; weft cluster backup cluster.backup",
        "weft service update --force @db; settle",
        "kill-daemon n3; settle",
        "restore-cluster",
    ];
    assert!(
        passes("forgotten", script.map(str::to_owned).into(), 0, &Run::default()),
        "the script fails"
    );
}

#[test]
#[ignore = "soak: takes twenty minutes"]
fn fresh_seeds() {
    let end = Instant::now() + Duration::from_secs(setting(SECONDS).unwrap_or(600));
    let first = setting(SEED).unwrap_or_else(|| rand::random::<u32>().into());
    let seeds = (first..).take_while(|seed| *seed == first || Instant::now() < end);
    let run = Run::default();
    let fails =
        |seed: &u64| !passes(&format!("seed-{seed}"), draw::script(*seed, ROUNDS), 600, &run);
    let failed = Vec::from_iter(seeds.filter(fails));
    assert!(failed.is_empty(), "these values of {SEED} fail: {failed:?}");
    coverage::require_success_of_all(&run, first);
}

#[test]
#[ignore = "manual: plays the script that a failure has printed"]
fn replay() {
    let script = std::env::var(SCRIPT).expect(SCRIPT);
    let lines = script.lines().map(str::trim).filter(|line| !line.is_empty());
    assert!(
        passes("replay", lines.map(str::to_owned).collect(), 0, &Run::default()),
        "the script fails"
    );
}

/// Plays a script. If it fails, shrinks it for some time, and prints it as a shell command.
fn passes(name: &str, mut script: Vec<String>, shrink_seconds: u64, run: &Run) -> bool {
    println!("{name} begins");
    let Err((played, failure)) = play::script(name, &script, run) else {
        println!("{name} passes");
        return true;
    };
    println!("{name} fails: {failure}");
    script.truncate(played);
    let time = Duration::from_secs(setting(SHRINK_SECONDS).unwrap_or(shrink_seconds));
    let end = Instant::now() + time;
    let script = shrink::shrink(script, |shorter| {
        Instant::now() < end
            && play::script("shrinking", shorter, run)
                .is_err_and(|(_, again)| again.verdict == failure.verdict)
    });
    let program = std::env::var(world::PROGRAM).map(|it| format!("{}={it} ", world::PROGRAM));
    println!(
        "# {name}: {:?}\n{}{SCRIPT}='\n{}\n' \
         cargo test --workspace --test storm -- operator::replay --ignored --nocapture",
        failure.verdict,
        program.unwrap_or_default(),
        script.join("\n").replace('\'', r"'\''"),
    );
    false
}
