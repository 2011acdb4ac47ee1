//! Copies of volumes beside rsync, and the stop of a move beside Nomad. `SHRINK=N` divides all sizes.

mod nomad;

use std::path::{Path, PathBuf};
use std::{fs, thread, time::Duration, time::Instant};

use weft_tests::{Host, Lab, eventually};

use crate::cluster::{Cluster, PATIENCE};
use crate::{figure::Bench, report::Row, stats::Sample};

const ROUNDS: usize = 3;
const WRITER: &str = include_str!("volumes/writer.sh");

fn shrunk(count: usize) -> usize {
    count / std::env::var("SHRINK").map_or(1, |it| it.parse().expect("SHRINK is a number"))
}

/// Measures first passes and rescans.
pub fn copies(bench: &Bench) {
    let ours = bench.ours("bench-copies", 1, 1);
    let (ours, lab) = (&*ours, ours.lab());
    let (source, target, dir) = (lab.host(1), lab.host(2), lab.dir().display());
    limit_links(lab);
    let (megabytes, files) = (shrunk(1000), shrunk(100_000));
    let large = volume(ours, "large").display().to_string();
    source.sh(&format!("head -c {megabytes}MB /dev/urandom >{large}/table")).ok();
    fill(&volume(ours, "many"), files, &[b'x'; 1000]);
    let config = format!("uid = 0\ngid = 0\n[all]\npath = {}\n", source.state_dir().display());
    fs::write(lab.dir().join("rsyncd.conf"), config).expect("the lab's directory can be written");
    if bench.with_peer() {
        source.sh(&format!("rsync --daemon --config {dir}/rsyncd.conf </dev/null")).ok();
        eventually("rsync listens", PATIENCE, || {
            target.sh(&format!("rsync {}::", source.ip())).text()
        });
    }
    let rsync = |from: String, name: &str, then: &str| {
        let script =
            format!("rsync -aHAXS --delete {from}/volumes/{name}/_data/ {dir}/{name} && {then}");
        bench.with_peer().then(|| seconds(target, || target.sh(&script).ok()))
    };
    let mut rows = Vec::new();
    for (name, what) in [("large", format!("{megabytes} MB")), ("many", format!("{files} files"))] {
        let peer = rsync(format!("{}::all", source.ip()), name, &format!("sync -f {dir}"));
        ours.cli(1, &["volume", "bind", name, "n1"]).ok();
        let own = seconds(target, || ours.cli(1, &["volume", "move", name, "n2"]).ok());
        let (own, peer) = (Sample::from_iter([own]), Sample::from_iter(peer));
        rows.push(Row::ratio(&format!("first copy of {what}"), "s", &own, &peer));
    }
    ours.cli(2, &["run", "-d", "-v", "many:/data", &ours.image(), "sleep", "1000"]).ok();
    let own = (0..ROUNDS).map(|_| pause(ours, "many")).collect();
    let local = |_| rsync(target.state_dir().display().to_string(), "many", "true");
    let peer = (0..ROUNDS).filter_map(local).collect();
    rows.push(Row::ratio(&format!("rescan of {files} files"), "s", &own, &peer));
    bench.page.put("copies", "`rsync -aHAXS`", &rows, &[]);
}

/// Measures how long a move and a backup keep a task from working.
pub fn moves(bench: &Bench) {
    let megabytes = shrunk(1000);
    let (stop, paused) = interruptions(&*bench.ours("bench-moves", 1, 1), megabytes);
    let peer = nomad::program().filter(|_| bench.with_peer());
    let peer = peer.map(|program| nomad::stops(&program, megabytes)).unwrap_or_default();
    let rows = [
        Row::ratio("stop for a move", "s", &stop, &peer),
        Row::ratio("pause for a backup", "s", &paused, &Sample::default()),
    ];
    let note = format!("One file of {megabytes} MB, of which the task keeps changing 1 %.");
    bench.page.put("moves", "Nomad", &rows, &[note]);
}

fn interruptions(ours: &dyn Cluster, megabytes: usize) -> (Sample, Sample) {
    let lab = ours.lab();
    limit_links(lab);
    let log = lab.dir().join("witness");
    fs::write(&log, "").expect("the lab's directory can be written");
    volume(ours, "data");
    ours.cli(1, &["volume", "bind", "data", "n1"]).ok();
    let mounts =
        format!("--mount src=data,dst=/data --mount type=bind,src={},dst=/log", log.display());
    let create = format!("service create -d --name db {mounts} {} sh -c", ours.image());
    let command = [WRITER, "writer", "/data", &megabytes.to_string(), "/log"];
    ours.cli(1, &Vec::from_iter(create.split(' ').chain(command))).ok();
    let stop =
        stops(&log, |_, to| drop(ours.cli(1, &["volume", "move", "data", &format!("n{to}")]).ok()));
    (stop, (0..2).map(|_| pause(ours, "data")).collect())
}

/// Moves the writer from host 1 to host 2 and back, and returns the gaps in its log.
fn stops(log: &Path, move_between: impl Fn(usize, usize)) -> Sample {
    let time = |line: usize, word: &str| -> f64 {
        eventually(&format!("the writer logs {word}"), PATIENCE, || {
            let text = fs::read_to_string(log).unwrap_or_default();
            let found = text.lines().nth(line).and_then(|line| line.strip_prefix(word));
            found.and_then(|time| time.trim().parse().ok()).ok_or(text)
        })
    };
    time(0, "new");
    let gap = |(from, to, line)| {
        thread::sleep(Duration::from_secs(2));
        move_between(from, to);
        time(line + 1, "up") - time(line, "down")
    };
    [(1, 2, 1), (2, 1, 3)].into_iter().map(gap).collect()
}

fn limit_links(lab: &Lab) {
    for host in lab.hosts() {
        host.sh("tc qdisc add dev eth0 root tbf rate 1gbit burst 1m latency 20ms").ok();
    }
}

/// Creates a volume on host 1, and returns its directory.
fn volume(ours: &dyn Cluster, name: &str) -> PathBuf {
    ours.cli(1, &["volume", "create", name]).ok();
    ours.cli(1, &["volume", "inspect", "-f", "{{.Mountpoint}}", name]).ok().into()
}

fn fill(root: &Path, files: usize, content: &[u8]) {
    for number in 0..files {
        let directory = root.join((number / 100).to_string());
        let written = fs::create_dir_all(&directory)
            .and_then(|()| fs::write(directory.join(number.to_string()), content));
        written.expect("the volume can be written");
    }
}

fn seconds(host: &Host, work: impl FnOnce() -> String) -> f64 {
    host.sh(&format!("sync -f {}", host.state_dir().display())).ok();
    let began = Instant::now();
    work();
    began.elapsed().as_secs_f64()
}

/// Returns the seconds for which a backup pauses the users of a volume.
fn pause(ours: &dyn Cluster, name: &str) -> f64 {
    let output = ours.cli(1, &["volume", "backup", name, "--no-compress", "-o", "/dev/null"]);
    let time = || output.stderr.split_once("paused for ")?.1.split_once('s')?.0.parse().ok();
    time().unwrap_or_else(|| panic!("{output}"))
}
