//! Throughput of one TCP flow between containers of two hosts.

use std::{cell::RefCell, process::Child};

use weft_tests::eventually;

use crate::{
    cluster::{Cluster, PATIENCE},
    figure::Bench,
    manual_overlay::ManualOverlay,
    report::{Goal, Row},
    stats::Sample,
};

/// Runs per path, and the bytes of each. Many short runs in turns cancel out changes of the load.
const RUNS: usize = 31;
const BYTES: &str = "1G";
/// Duration of the timed runs of other figures in seconds, and the seconds before it that are not counted, because the TCP
/// window still grows.
pub const SECONDS: &str = "3";
pub const OMITTED: &str = "1";

/// Measures the throughput once, in bit/s.
type Measure<'a> = Box<dyn Fn() -> f64 + 'a>;

pub fn run(bench: &Bench) {
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let load = load.split(' ').next().unwrap_or_default();
    let ours = bench.ours("bench-flow", 1, 1);
    let peer = bench.peer("bench-flow-peer", 1, 1);
    let manual = ManualPath::new();
    let mut paths: Vec<Measure<'_>> =
        vec![Box::new(|| manual.measure()), prepare(&*ours, 0), prepare(&*ours, 1)];
    let create = ["service", "create", "-d", "--replicas", "0", "--network", "flow1"];
    ours.cli(1, &[&create[..], &["--name", "vip", &ours.image(), "true"]].concat()).ok();
    paths.extend(peer.as_deref().map(|peer| prepare(peer, 0)));
    let mut found = vec![Sample::default(); 4];
    for _ in 0..RUNS {
        for (measure, sample) in paths.iter().zip(&mut found) {
            sample.add(measure() / 1e9);
        }
    }
    let [manual, ours, with_vip, peer] = &found[..] else { unreachable!("there are four paths") };
    bench.page.put(
        "flow",
        &[
            Row::ratio("against the same path, created manually", "Gbit/s", ours, manual, Goal::AtLeast(0.97)),
            Row::ratio("the same on a network with a VIP", "Gbit/s", with_vip, manual, Goal::AtLeast(0.97)),
            Row::ratio("against Docker Swarm's overlay", "Gbit/s", ours, peer, Goal::AtLeast(1.0)),
        ],
        &[format!(
            "{RUNS} runs of each path, in turns: `iperf3 -c <address in n1> -n {BYTES}` in n2; load {load} at the start."
        )],
    );
}

/// Creates the network `flowNUMBER` with a server on n1, and returns the measurement from n2.
fn prepare(cluster: &dyn Cluster, number: u8) -> Measure<'_> {
    let (name, prefix) = (format!("flow{number}"), format!("10.31.{number}."));
    cluster.network(&name, &format!("{prefix}0/24"));
    cluster.create(&name, &name, &["--mode", "global"], &["iperf3", "-s"]);
    cluster.wait_running(&name);
    let target = cluster.address(1, &name, &prefix);
    Box::new(move || {
        eventually("iperf3 succeeds", PATIENCE, || {
            let argv = client(&target);
            let said = weft_tests::Output::of(&mut cluster.exec_command(2, &name, &argv), &argv);
            rate(&said.text()?)
        })
    })
}

/// The manually created path, with its server.
struct ManualPath {
    path: ManualOverlay,
    server: RefCell<Child>,
}

impl ManualPath {
    fn new() -> Self {
        let path = ManualOverlay::new("bench-flow-hand");
        let mut command = path.command(1, &["iperf3", "-s"]);
        let server = command.stdout(std::process::Stdio::null()).spawn().expect("iperf3 runs");
        Self { path, server: RefCell::new(server) }
    }

    fn measure(&self) -> f64 {
        eventually("iperf3 succeeds", PATIENCE, || {
            let argv = client("10.77.0.1");
            rate(&weft_tests::Output::of(&mut self.path.command(2, &argv), &argv).text()?)
        })
    }
}

impl Drop for ManualPath {
    fn drop(&mut self) {
        let mut server = self.server.borrow_mut();
        let _ = server.kill();
        let _ = server.wait();
    }
}

fn client(target: &str) -> [&str; 6] {
    ["iperf3", "-c", target, "-n", BYTES, "-J"]
}

/// Reads the received bit/s from the JSON output of iperf3.
pub fn rate(text: &str) -> Result<f64, String> {
    let value: serde_json::Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
    value["end"]["sum_received"]["bits_per_second"].as_f64().ok_or_else(|| text.to_owned())
}
