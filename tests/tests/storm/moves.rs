//! Moves of PostgreSQL's volume under clients that record each commit, with a fault at each step.

use std::{collections::BTreeSet, fs, path::PathBuf};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use weft_tests::setting;

use crate::{
    SEED,
    shop::{HOSTS, Service, Shop, VOLUME, same},
    storm::wait,
};

const MOVES: &str = "WEFT_MOVES";

/// A point at which a move is held, and its state there.
type Step = (&'static str, &'static str);
const FIRST_PASS: Step = ("move.first-pass", "copying");
/// A job that mounts the volume holds the move here.
const JOB: Step = ("job", "copied");
const LAST_PASS: Step = ("move.last-pass", "finishing");
const SEALED: Step = ("move.sealed", "finishing");
const SWITCHED: Step = ("move.take-in", "switched");
const STEPS: [Step; 8] = [
    FIRST_PASS,
    ("move.copied", "copying"),
    JOB,
    ("task.stop", "stopping"),
    LAST_PASS,
    SEALED,
    SWITCHED,
    ("move.retire", "arrived"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Victim {
    Source,
    Target,
    Leader,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// The daemon is killed, and starts again at once.
    Kill(Victim),
    /// All processes are killed, and the host is away until it counts as down.
    PowerCut(Victim),
    FullTarget,
}

#[test]
#[ignore = "soak: needs the whole machine"]
fn moves_with_faults_lose_no_commit() {
    let mut database = Database::new();
    assert!(!database.play(FIRST_PASS, Fault::FullTarget));
    assert!(!database.play(SEALED, Fault::Kill(Victim::Target)));
    assert!(database.play(SWITCHED, Fault::Kill(Victim::Leader)));
}

#[test]
#[ignore = "soak: plays each pair of step and victim twice"]
fn moves_with_every_fault_in_every_state_lose_no_commit() {
    let seed = setting(SEED).unwrap_or_else(|| rand::random::<u32>().into());
    let count = setting(MOVES).unwrap_or(64) as usize;
    println!("{SEED}={seed} {MOVES}={count}");
    let mut random = StdRng::seed_from_u64(seed);
    let round = || {
        let mut all = Vec::from_iter(STEPS.map(|step| (step, Fault::FullTarget)));
        for victim in [Victim::Source, Victim::Target, Victim::Leader] {
            let mut fault =
                || if random.random() { Fault::Kill(victim) } else { Fault::PowerCut(victim) };
            all.extend(STEPS.map(|step| (step, fault())));
        }
        all.shuffle(&mut random);
        all
    };
    let mut database = Database::new();
    let cases = std::iter::repeat_with(round).flatten().take(count);
    let switched = cases.filter(|(step, fault)| database.play(*step, *fault)).count();
    let commits = database.commits().len();
    println!("{count} moves, of which {switched} switched over; {commits} commits, none lost");
}

struct Database {
    shop: Shop,
    host: usize,
}

impl Database {
    fn new() -> Self {
        let mut shop = Shop::new("moves");
        for host in shop.lab.hosts() {
            let volumes = host.state_dir().join("volumes");
            host.sh(&format!(
                "mkdir -p {0}; mount -t tmpfs -o size=1g weft {0}",
                volumes.display()
            ))
            .ok();
        }
        let tags = [(Service::Db, shop.publish(Service::Db, None))].into();
        shop.deploy_file("moves.yml", &tags, "", &[]).ok();
        let database = Self { host: wait("the volume is bound", || shop.volume_host()), shop };
        database.serves();
        database
    }

    /// Moves the volume with a fault at one step, and returns whether it has switched over.
    fn play(&mut self, step: Step, fault: Fault) -> bool {
        let (source, leader) = (self.host, wait("there is a leader", || self.shop.lab.leader(1)));
        let target = (1..=HOSTS).find(|host| ![source, leader].contains(host)).expect("a third");
        println!("n{source} -> n{target}, led by n{leader}: {fault:?} at {step:?}");
        let (id, hold) = self.move_until(step, target);
        let release = || fs::remove_file(&hold).expect("the move is held");
        match fault {
            Fault::FullTarget => {
                let fill =
                    "mount -o remount,size=$(($(df --output=used . | tail -1) + 4096))k $PWD";
                self.on_disk(target, &format!("{fill}; cat /dev/zero >.filler || true"));
                release();
                self.outcome(&id, &["failed", "switched", "arrived", "done"]);
                self.on_disk(target, "rm .filler; mount -o remount,size=1g $PWD");
            }
            Fault::Kill(victim) | Fault::PowerCut(victim) => {
                let host = match victim {
                    Victim::Source => source,
                    Victim::Target => target,
                    Victim::Leader => leader,
                };
                self.shop.lab.host(host).kill9();
                if fault == Fault::Kill(victim) {
                    release();
                } else {
                    self.shop.lab.host(host).lose_power();
                    release();
                    self.go_on_without(host, &id);
                }
                self.shop.start_daemon(host);
            }
        }
        let has_switched = self.outcome(&id, &["failed", "done"]) == "done";
        println!("  {}", wait("the move is listed", || self.field(&id, "{{.State}} {{.Message}}")));
        if step == JOB {
            wait("the job is removed", || self.shop.console().cli("service rm job").text());
        }
        self.host = if has_switched { target } else { source };
        self.check();
        has_switched
    }

    /// Begins a move, and returns its ID and the file that holds it at the step.
    fn move_until(&self, step: Step, target: usize) -> (String, PathBuf) {
        let (witness, console) = (self.shop.witness(), self.shop.console());
        let hold = witness.join(step.0);
        if step == JOB {
            let create = "service create -d --name job --mode replicated-job";
            let mounts = format!(
                "--mount src={VOLUME},dst=/data,ro --mount type=bind,src={},dst=/witness",
                witness.display()
            );
            let create = format!("{create} {mounts} {} sh -c", self.shop.lab.image());
            fs::write(&hold, "held").expect("the directory can be written");
            let script = "while [ -e /witness/job ]; do sleep 0.2; done";
            console.weft(&Vec::from_iter(create.split(' ').chain([script]))).ok();
            wait("the job runs", || {
                console.cli("service ps job --format {{.CurrentState}}").has("Running")
            });
        } else {
            fs::write(&hold, "").expect("the directory can be written");
        }
        let id = wait("the move begins", || {
            console.cli(&format!("volume move -d {VOLUME} n{target}")).text()
        });
        wait("the move is held", || {
            same("the file", fs::read_to_string(&hold).unwrap_or_default().as_str(), "held")?;
            same("the state", self.field(&id, "{{.State}}")?.as_str(), step.1)
        });
        (id, hold)
    }

    /// Checks that the database serves while a host is away, unless that host has the volume.
    fn go_on_without(&mut self, host: usize, id: &str) {
        self.shop.away = Some(host);
        let nodes = || self.shop.console().cli("node ls --format {{.Hostname}}={{.Status}}");
        wait("the node is down", || nodes().has(&format!("n{host}=Down")));
        self.outcome(id, &["failed", "switched", "arrived", "done"]);
        if wait("the volume is bound", || self.shop.volume_host()) != host {
            self.serves();
        }
        self.shop.away = None;
    }

    fn check(&self) {
        self.shop.lab.nodes_ready(HOSTS);
        assert_eq!(wait("the volume is bound", || self.shop.volume_host()), self.host);
        self.serves();
        let acknowledged = self.commits();
        let stored =
            wait("the orders are listed", || self.shop.sql("SELECT id FROM orders").text());
        let stored = stored.lines().map(str::to_owned).collect();
        let lost: Vec<_> = acknowledged.difference(&stored).collect();
        assert!(lost.is_empty(), "lost commits: {lost:?}");
        let starts = self.shop.database_starts();
        assert_eq!(starts.matches("empty").count(), 1, "starts of the database:\n{starts}");
        for host in 1..=HOSTS {
            let copies =
                || self.on_disk(host, &format!("ls -d {VOLUME} @incoming/* 2>/dev/null || true"));
            let wanted = if host == self.host { VOLUME } else { "" };
            wait("one copy is left", || same("copies", copies().as_str(), wanted));
        }
    }

    /// Waits for more commits than were on their way.
    fn serves(&self) {
        let least = self.commits().len() + 4 * HOSTS;
        wait("the database commits", || same("enough commits", self.commits().len() > least, true));
    }

    fn commits(&self) -> BTreeSet<String> {
        let text = fs::read_to_string(self.shop.witness().join("commits")).unwrap_or_default();
        let whole = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        whole.map(str::to_owned).collect()
    }

    fn field(&self, id: &str, format: &str) -> Result<String, String> {
        self.shop
            .console()
            .weft(&["volume", "moves", "-f", &format!("id={id}"), "--format", format])
            .text()
    }

    fn outcome(&self, id: &str, states: &[&str]) -> String {
        wait(&format!("the move is one of {states:?}"), || {
            let state = self.field(id, "{{.State}}")?;
            if states.contains(&state.as_str()) { Ok(state) } else { Err(state) }
        })
    }

    fn on_disk(&self, host: usize, script: &str) -> String {
        let host = self.shop.lab.host(host);
        host.sh(&format!("set -e; cd {}/volumes; {script}", host.state_dir().display())).ok()
    }
}
