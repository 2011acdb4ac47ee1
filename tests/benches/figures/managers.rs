//! Writes per second beside etcd, and one manager with a thousand workers. The load comes from
//! `weft/benches/load`.

use std::{
    collections::BTreeMap,
    process::{Child, Stdio},
};

use weft_tests::{Host, Lab, eventually};

use crate::{
    cluster::PATIENCE, figure::Bench, image, memory::megabytes, report::Row, stats::Sample,
};

const RUNS: usize = 3;
const ETCD: &str = "http://127.0.0.1:2379";

pub fn writes(bench: &Bench) {
    let cluster = bench.ours("bench-writes", 3, 0);
    let lab = cluster.lab();
    let etcd = bench.with_peer().then(|| Etcd::start(lab));
    let rows = ["1", "64", "256"].map(|clients| {
        let [mut ours, mut peer] = [(); 2].map(|()| Sample::default());
        for _ in 0..RUNS {
            ours.add(load(lab.host(1), &["weft", &socket(lab.host(1)), clients])["writes"]);
            if etcd.is_some() {
                peer.add(load(Etcd::leader(lab), &["etcd", ETCD, clients])["writes"]);
            }
        }
        Row::ratio(&format!("clients: {clients}"), "writes/s", &ours, &peer)
    });
    bench.page.put("writes", "etcd", &rows, &[format!("{RUNS} runs of 2 s, in turns.")]);
}

pub fn workers(bench: &Bench) {
    let cluster = bench.ours("bench-workers", 1, 0);
    let (host, pid) = (cluster.lab().host(1), cluster.daemons(1)[0]);
    cluster.cli(1, &["node", "update", "--availability", "drain", "self"]).ok();
    let token = cluster.cli(1, &["cluster", "join-token", "-q", "worker"]).ok();
    host.sh("ip route add local 198.18.0.0/16 dev lo").ok();
    let values = load(host, &["workers", &socket(host), &token, &pid.to_string()]);
    let memory = megabytes(pid, "status", "VmHWM:").expect("the manager runs");
    let rows = [
        ("1,000 workers join", "s", values["join"]),
        ("200 services are created and their 20,000 tasks assigned", "s", values["fill"]),
        ("one more task runs and all nodes of its network know it, p99", "s", values["change"]),
        ("1,000 more tasks are assigned", "s", values["assign"]),
        ("processor use 5 s later", "% of a core", values["idle"]),
        ("processor time for all of this", "s", values["cpu"]),
        ("peak memory", "MB", memory),
    ];
    let rows =
        rows.map(|(what, unit, value)| [what.to_owned(), Sample::from_iter([value]).show(unit)]);
    bench.page.put_table("workers", &["", "Weft"], &rows, &[]);
}

pub fn socket(host: &Host) -> String {
    host.run_dir().join("weft.sock").display().to_string()
}

/// Runs the load generator and returns its measurements.
pub fn load(host: &Host, args: &[&str]) -> BTreeMap<String, f64> {
    let program = image::release().with_file_name("examples").join("load").display().to_string();
    let argv = [&["prlimit", "--nofile=4096", &program], args].concat();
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
