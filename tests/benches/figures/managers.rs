//! Writes per second beside etcd and Swarm, and managers with thousands of workers. The load comes from
//! `weft/benches/load`.

use std::{
    collections::BTreeMap,
    process::{Child, Stdio},
};

use weft_tests::{Host, Lab, eventually};

use crate::{
    cluster::{Cluster, PATIENCE, home},
    figure::Bench,
    image,
    memory::peak,
    stats::Sample,
};

const RUNS: usize = 3;
const ETCD: &str = "http://127.0.0.1:2379";

pub fn writes(bench: &Bench) {
    let cluster = bench.ours("bench-writes", 3, 0);
    let swarm = bench.peer("bench-writes-peer", 3, 0);
    let etcd = bench.with_peer().then(|| Etcd::start(cluster.lab()));
    let rows = ["1", "64", "256"].map(|clients| {
        let rate = |host, kind, address: &str| load(host, &[kind, address, clients])["writes"];
        let mut samples = [(); 3].map(|()| Sample::default());
        for _ in 0..RUNS {
            samples[0].add(rate(cluster.lab().host(1), "weft", &socket(cluster.lab().host(1))));
            if let (Some(_), Some(swarm)) = (&etcd, &swarm) {
                samples[1].add(rate(Etcd::leader(cluster.lab()), "etcd", ETCD));
                let socket = home(swarm.lab(), swarm.lab().host(1)).join("sock");
                samples[2].add(rate(swarm.lab().host(1), "swarm", &socket.display().to_string()));
            }
        }
        let ratios = [1, 2].map(|peer| samples[0].ratio_to(&samples[peer]));
        let cells = samples.iter().chain(&ratios).map(|sample| sample.show(""));
        Vec::from_iter([clients.to_owned()].into_iter().chain(cells))
    });
    let head = ["clients", "Weft", "etcd", "Swarm", "ratio to etcd", "ratio to Swarm"];
    let note = format!("Writes per second; {RUNS} runs of 2 s, in turns.");
    bench.page.put_table("writes", &head, &rows, &[note]);
}

pub fn workers(bench: &Bench) {
    let cluster = bench.ours("bench-workers", 1, 0);
    let (host, pid) = (cluster.lab().host(1), cluster.daemons(1)[0]);
    let token = prepare(&*cluster);
    host.sh("ip route add local 198.18.0.0/16 dev lo").ok();
    let mut values = load(host, &["workers", &socket(host), &token, &pid.to_string()]);
    values.extend(peak(pid).map(|peak| ("memory".to_owned(), peak)));
    let rows = [
        ("1,000 workers join", "s", "join"),
        ("200 services are created and their 20,000 tasks assigned", "s", "fill"),
        ("one more task runs and all nodes of its network know it, p99", "s", "change"),
        ("1,000 more tasks are assigned", "s", "assign"),
        ("processor time for all of this", "s", "cpu"),
        ("processor use in 30 idle seconds", "% of a core", "idle"),
        ("peak memory", "MB", "memory"),
    ];
    bench.page.put_alone(
        "workers",
        &rows.map(|(what, unit, key)| (what, Sample::from_iter([values[key]]).show(unit))),
    );
}

pub fn failover(bench: &Bench) {
    let cluster = bench.ours("bench-failover", 3, 0);
    let (lab, token) = (cluster.lab(), prepare(&*cluster));
    let fleet = &lab.more_hosts(4, 1)[0];
    // A manager limits the handshakes from one address.
    let sources = (0..5000).map(|n| format!("{n} : 198.18.{}.{}", n / 250, n % 250 + 1));
    let rules = format!(
        "add table ip fleet
         add chain ip fleet out {{ type nat hook postrouting priority 100; }}
         add rule ip fleet out snat to numgen inc mod 5000 map {{ {} }}\n",
        Vec::from_iter(sources).join(", ")
    );
    let file = lab.dir().join("fleet.nft");
    std::fs::write(&file, rules).expect("the lab is writable");
    fleet.sh(&format!("nft -f {}", file.display())).ok();
    for host in lab.hosts() {
        host.sh(&format!("ip route add 198.18.0.0/16 via {}", fleet.ip())).ok();
    }
    cluster
        .cli(1, &["node", "inspect", "-f", "{{.ManagerStatus.Leader}}", "self"])
        .is("true")
        .expect("n1 leads");
    let leader = cluster.daemons(1)[0].to_string();
    let values = load(fleet, &["failover", &socket(lab.host(2)), &token, &leader, "5000"]);
    let peaks = [2, 3].map(|host| peak(cluster.daemons(host)[0]));
    let show = |value, unit| Sample::from_iter([value]).show(unit);
    let rows = [
        ("5,000 workers join", show(values["join"], "s")),
        ("the leader is killed, until all have a session again", show(values["back"], "s")),
        ("workers that counted as silent or down", values["doubted"].to_string()),
        ("tasks that were stopped or created, of 5,000", values["moved"].to_string()),
        (
            "peak memory of a remaining manager",
            show(peaks.into_iter().flatten().fold(0.0, f64::max), "MB"),
        ),
    ];
    bench.page.put_alone("failover", &rows);
}

/// Keeps tasks off the managers, and returns the token for workers.
fn prepare(cluster: &dyn Cluster) -> String {
    for host in cluster.lab().hosts() {
        cluster.cli(1, &["node", "update", "--availability", "drain", &host.name()]).ok();
    }
    cluster.cli(1, &["cluster", "join-token", "-q", "worker"]).ok()
}

pub fn socket(host: &Host) -> String {
    host.run_dir().join("weft.sock").display().to_string()
}

/// Runs the load generator and returns its measurements.
pub fn load(host: &Host, args: &[&str]) -> BTreeMap<String, f64> {
    let program = image::built().with_file_name("release/examples/load").display().to_string();
    let argv = [&[program.as_str()], args].concat();
    let output = host.command(&argv).stderr(Stdio::inherit()).output().expect("the program runs");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "the load generator failed after: {text}");
    let pairs = text.lines().filter_map(|line| line.split_once(' '));
    pairs.map(|(name, value)| (name.to_owned(), value.parse().expect("a number"))).collect()
}

/// One member on each host, with TLS between them.
struct Etcd(Vec<Child>);

impl Etcd {
    fn start(lab: &Lab) -> Self {
        let url = |host: &Host| format!("https://{}:2380", host.ip());
        let members: Vec<_> =
            lab.hosts().map(|host| format!("{}={}", host.name(), url(host))).collect();
        let start = |host: &Host| {
            let mut etcd = host.command(&["etcd", "--peer-auto-tls", "--name", &host.name()]);
            etcd.arg("--data-dir").arg(host.state_dir().join("etcd"));
            etcd.args([
                "--listen-peer-urls",
                &url(host),
                "--initial-advertise-peer-urls",
                &url(host),
            ]);
            etcd.args(["--listen-client-urls", ETCD, "--advertise-client-urls", ETCD]);
            etcd.args(["--initial-cluster", &members.join(",")]);
            etcd.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("etcd is installed")
        };
        Self(lab.hosts().map(start).collect())
    }

    fn leader(lab: &Lab) -> &Host {
        let leads =
            format!("busybox wget -Y off -qO- {ETCD}/metrics | grep '^etcd_server_is_leader 1'");
        eventually("etcd has a leader", PATIENCE, || {
            lab.hosts().find(|host| host.sh(&leads).text().is_ok()).ok_or_else(String::new)
        })
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        for member in &mut self.0 {
            let _ = member.kill();
            let _ = member.wait();
        }
    }
}
