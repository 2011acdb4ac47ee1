//! Cuts random sets of one-way links among five nodes. Each request that has a way must succeed, and
//! `top` must name exactly the broken pairs. While the cuts go on, it may add those that keep breaking.

use std::{
    collections::{BTreeMap, BTreeSet},
    thread,
    time::{Duration, Instant},
};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use weft_tests::{Lab, TIMEOUT, eventually, requests, setting};

use crate::{SECONDS, SEED};

const NODES: usize = 5;
/// The nodes with a task of `web`.
const SERVERS: [usize; 2] = [4, 5];
const UDP: &str = "meta l4proto udp";
/// ARP passes: without its replies, the other direction would fail too.
const IP: &str = "ether type ip";
/// Number of breaks from which Weft reports a path also while it works.
const RECURRING: usize = 3;

#[test]
fn fixed_cuts() {
    let (mut mesh, mut random) = (Mesh::new(), StdRng::seed_from_u64(1));
    for _ in 0..3 {
        mesh.cut(&mut random);
        eventually("requests and status follow the cuts", TIMEOUT * 2, || {
            mesh.check(&History::default())
        });
    }
}

#[test]
#[ignore = "soak: takes ten minutes"]
fn fresh_cuts() {
    let seed = setting(SEED).unwrap_or_else(|| rand::random::<u32>().into());
    let (mut mesh, mut random) = (Mesh::new(), StdRng::seed_from_u64(seed));
    let length = Duration::from_secs(setting(SECONDS).unwrap_or(300));
    let end = Instant::now() + length;
    let mut history = History::default();
    let mut failures = 0;
    while Instant::now() < end {
        mesh.cut(&mut random);
        history.note(mesh.cuts.keys().copied());
        thread::sleep(Duration::from_secs(5));
        if let Err(error) = mesh.check(&history) {
            println!("failed: {error}");
            failures += 1;
        }
    }
    assert_eq!(failures, 0, "{SEED}={seed}");

    // A recurring problem stays for twice the longest time between two of its occurrences.
    mesh.mend();
    eventually("top reports no path", 2 * length + TIMEOUT, || mesh.check(&History::default()));
}

/// How often each pair has been cut, with the lower number first.
#[derive(Default)]
struct History(BTreeMap<(usize, usize), usize>);

impl History {
    /// A pair that stays cut counts again, because the new cuts can break its detour.
    fn note(&mut self, cuts: impl Iterator<Item = (usize, usize)>) {
        for pair in BTreeSet::from_iter(cuts.map(|(a, b)| (a.min(b), a.max(b)))) {
            *self.0.entry(pair).or_default() += 1;
        }
    }

    /// Returns whether a problem of `top` reports repeated breaks, and no more than there were cuts.
    fn explains(&self, problem: &str) -> bool {
        self.0.iter().any(|(&(a, b), &cuts)| {
            (RECURRING..=cuts).any(|times| {
                problem == format!("the path between n{a} and n{b} loses many packets")
                    || problem.starts_with(&format!("path n{a},n{b} has failed {times} times"))
            })
        })
    }
}

struct Mesh {
    lab: Lab,
    /// Process and encrypted address of a task on each node.
    members: Vec<(u32, String)>,
    vip: String,
    cuts: BTreeMap<(usize, usize), &'static str>,
}

fn pairs() -> impl Iterator<Item = (usize, usize)> {
    (1..=NODES).flat_map(|a| (1..=NODES).map(move |b| (a, b))).filter(|(a, b)| a != b)
}

impl Mesh {
    fn new() -> Self {
        let lab = Lab::cluster("cuts", 1, NODES - 1);
        lab.host(1).cli("network create -d overlay plain").ok();
        lab.host(1).cli("network create -d overlay -o encrypted safe").ok();
        for n in SERVERS {
            lab.host(1).cli(&format!("node update --label-add web=1 n{n}")).ok();
        }
        lab.serve(
            "web",
            &["--mode=global", "--network=plain", "-p8080:80", "--constraint=node.labels.web==1"],
        );
        lab.serve("all", &["--mode=global", "--network=plain", "--network=safe"]);
        let members = lab.hosts().map(|host| {
            let task = host.container("all");
            (task.pid().expect("it runs") as u32, task.address("safe").expect("an address"))
        });
        let vip = lab.host(1).container("all").lookup("web").expect("a name").remove(0);
        for host in lab.hosts() {
            eventually("all links have answered", TIMEOUT, || {
                host.cli("node links -a --format {{.Loss}}").is(&["0%"; 2 * (NODES - 1)].join("\n"))
            });
        }
        Self { members: members.collect(), lab, vip, cuts: BTreeMap::new() }
    }

    /// The manager loses only UDP, so that all nodes stay ready.
    fn cut(&mut self, random: &mut StdRng) {
        let share = random.random_range(0.0..0.35);
        let cuts = pairs().filter_map(|(a, b)| {
            let which = if a.min(b) == 1 || random.random() { UDP } else { IP };
            random.random_bool(share).then_some(((a, b), which))
        });
        self.cuts = cuts.collect();
        println!("cut: {:?}", self.cuts);
        self.lab.lose(&Vec::from_iter(self.cuts.iter().map(|(&(a, b), which)| (a, b, *which))));
    }

    fn mend(&mut self) {
        self.cuts.clear();
        self.lab.lose(&[]);
    }

    fn check(&self, history: &History) -> Result<(), String> {
        let is_cut = |a, b| self.cuts.contains_key(&(a, b));
        let from = |n: usize| {
            let pid = self.members[n - 1].0;
            if SERVERS.iter().any(|&server| !is_cut(n, server) && !is_cut(server, n)) {
                requests(pid, &format!("{}:80", self.vip), 4)?;
                requests(self.lab.outside_pid(), &format!("10.99.0.{n}:8080"), 4)?;
            }
            // The manager reaches all nodes, if only by TCP.
            (1..).zip(&self.members).try_for_each(|(to, (_, address))| {
                requests(pid, &format!("{address}:80"), 1)
                    .map(drop)
                    .map_err(|it| format!("to n{to}: {it}"))
            })
        };
        (1..=NODES).try_for_each(|n| from(n).map_err(|error| format!("from n{n}: {error}")))?;
        let broken = pairs().filter(|&(a, b)| is_cut(a, b)).map(|(a, b)| {
            let how = match is_cut(b, a) {
                true => "are lost in both directions".to_owned(),
                false => format!("from n{a} to n{b} are lost"),
            };
            format!(
                "the path between n{} and n{} is broken: VXLAN packets {how}",
                a.min(b),
                a.max(b)
            )
        });
        let top = self.lab.host(1).cli("top").stdout;
        let named = top.lines().filter_map(|it| Some(it.strip_prefix("problem: ")?.to_owned()));
        let named = named.filter(|problem| !history.explains(problem));
        let (broken, named) = (BTreeSet::from_iter(broken), BTreeSet::from_iter(named));
        match top.contains("n5") && broken == named {
            true => Ok(()),
            false => {
                Err(format!("top lacks {:?}, and has {:?}", &broken - &named, &named - &broken))
            }
        }
    }
}
