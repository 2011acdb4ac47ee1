//! Time until a lab is up, beside Mininet; and the figures that need VMs.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Command, Stdio},
    time::Instant,
};

use crate::{figure::Bench, image, report::Row, stats::Sample};

const RUNS: usize = 5;
const VM_RUNS: usize = 2;
const VM: &str = "debian-13";
const MININET: &str = include_str!("labs/start_mininet.py");

pub fn run(bench: &Bench) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut rows = Vec::new();
    for nodes in [3, 20] {
        let (mut ours, mut peer) = (Sample::default(), Sample::default());
        for _ in 0..RUNS {
            ours.add(lab(dir.path(), nodes, ""));
            if bench.with_peer() {
                peer.add(mininet(nodes));
            }
        }
        rows.push(Row::ratio(&format!("{nodes} nodes"), "s", &ours, &peer));
    }
    let machines = || lab(dir.path(), 2, &format!(", vm: {VM}"));
    // The first run may have to build the image.
    machines();
    let ours = Sample::from_iter((0..VM_RUNS).map(|_| machines()));
    rows.push(Row::ratio(&format!("2 emulated VMs with {VM}"), "s", &ours, &Sample::default()));
    let method = format!(
        "{RUNS} runs, in turns; {VM_RUNS} with VMs, whose image is cached. Weft: until `weft lab run` starts its \
         command, with one manager and the other nodes as ready workers. Mininet 2.3: until two hosts on a Linux \
         bridge have pinged; its hosts run only a shell."
    );
    bench.page.put("labs", "Mininet", &rows, &[method]);
}

/// Measures an encrypted network between VMs, whose kernels have WireGuard.
pub fn wireguard(bench: &Bench) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let node = format!("{{vm: {VM}-minimal, packages: [iperf3, iputils-ping, wireguard-tools]}}");
    fs::write(dir.path().join("lab.yml"), format!("nodes: {{n1: {node}, n2: {node}}}"))
        .expect("the directory can be written");
    let mut command = Command::new(image::release());
    command.args([
        "lab",
        "run",
        "--name",
        "bench",
        "--",
        "bash",
        "-c",
        include_str!("labs/wireguard.sh"),
        "wireguard.sh",
    ]);
    command
        .arg(image::release())
        .arg(RUNS.to_string())
        .current_dir(&dir)
        .env("WEFT_LAB_DIR", dir.path().join("labs"));
    let output = command.stderr(Stdio::inherit()).output().expect("the program runs");
    assert!(output.status.success());
    let text = String::from_utf8_lossy(&output.stdout);
    let rows = [("one flow", "Mbit/s", 0), ("round trip", "ms", 1)].map(|(what, unit, column)| {
        let of =
            |path| {
                Sample::from_iter(text.lines().filter_map(|line| {
                    line.strip_prefix(path)?.split(' ').nth(column)?.parse().ok()
                }))
            };
        Row::ratio(what, unit, &of("weft "), &of("hand "))
    });
    bench.page.put(
        "wireguard",
        "by hand",
        &rows,
        &[format!("{RUNS} runs, in turns, between two VMs with {VM}.")],
    );
}

/// Returns the seconds until a lab is up. `keys` are those of each node, after its role.
fn lab(dir: &Path, nodes: usize, keys: &str) -> f64 {
    let node =
        |n| format!("  n{n}: {{role: {}{keys}}}\n", if n == 1 { "manager" } else { "worker" });
    let text = format!("nodes:\n{}", String::from_iter((1..=nodes).map(node)));
    fs::write(dir.join("lab.yml"), text).expect("the directory can be written");
    let mut command = Command::new(image::release());
    command.args(["lab", "run", "--name", "bench", "--", "echo", "ready"]);
    until_ready(command.current_dir(dir).env("WEFT_LAB_DIR", dir.join("labs")))
}

fn mininet(hosts: usize) -> f64 {
    let argv = ["--net", "--mount", "/usr/bin/python3", "-c", MININET, &hosts.to_string()];
    until_ready(Command::new("unshare").args(argv))
}

/// Runs a command to its end, and returns the seconds until it has printed `ready`.
fn until_ready(command: &mut Command) -> f64 {
    let start = Instant::now();
    let mut child =
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program runs");
    let mut lines = BufReader::new(child.stdout.take().expect("stdout is piped")).lines();
    let is_ready = lines.any(|line| line.is_ok_and(|line| line == "ready"));
    let seconds = start.elapsed().as_secs_f64();
    let output = child.wait_with_output().expect("the program is a child");
    assert!(is_ready && output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    seconds
}
