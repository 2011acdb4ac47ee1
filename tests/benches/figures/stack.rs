//! The cost of a stack of many services for a manager that also runs half of their tasks.

use std::{collections::BTreeMap, fs, thread::sleep, time::Duration};

use serde_json::json;
use weft_tests::{Lab, eventually};

use crate::{
    cluster::{Cluster, PATIENCE},
    figure::{Bench, PREVIOUS},
    memory::megabytes,
    report::Row,
    stats::Sample,
};

const UPDATES: usize = 5;
/// Longer than the interval at which the daemon returns freed memory.
const CALM: Duration = Duration::from_secs(12);
const ROWS: [(&str, &str); 7] = [
    ("RSS with 30 services", "MB"),
    ("RSS with 300", "MB"),
    ("RSS after `stack rm`", "MB"),
    ("peak RSS", "MB"),
    ("processor time to update one of 30", "ms"),
    ("to update one of 300", "ms"),
    ("300 against 30", ""),
];

pub fn run(bench: &Bench) {
    let ours = measure(&*bench.ours("bench-stack", 1, 1));
    let previous = bench.previous(Lab::new("bench-stack", 2), 1).map(|it| measure(&*it));
    let samples = ours.into_iter().zip(previous.unwrap_or_default());
    let rows = ROWS
        .iter()
        .zip(samples)
        .map(|((what, unit), (ours, previous))| Row::ratio(what, unit, &ours, &previous));
    bench.page.put("stack", PREVIOUS, &Vec::from_iter(rows), &[]);
}

fn measure(cluster: &dyn Cluster) -> [Sample; 7] {
    let pid = cluster.daemons(1)[0];
    let memory = || {
        sleep(CALM);
        Sample::from_iter(megabytes(pid, "status", "VmRSS:"))
    };
    let update = |_| {
        let before = milliseconds(pid);
        cluster.cli(1, &["service", "update", "-q", "--force", "big_s0"]).ok();
        sleep(Duration::from_secs(1));
        milliseconds(pid) - before
    };
    let [small, large] = [30, 300].map(|count| {
        deploy(cluster, count);
        (memory(), Sample::from_iter((0..UPDATES).map(update)))
    });
    cluster.cli(1, &["stack", "rm", "big"]).ok();
    eventually("the containers are gone", PATIENCE * 3, || cluster.cli(1, &["ps", "-aq"]).is(""));
    let growth = large.1.ratio_to(&small.1);
    let peak = Sample::from_iter(megabytes(pid, "status", "VmHWM:"));
    [small.0, large.0, memory(), peak, small.1, large.1, growth]
}

fn deploy(cluster: &dyn Cluster, count: usize) {
    let (mut services, mut secrets) = (BTreeMap::new(), BTreeMap::new());
    for number in 0..count {
        let (name, node) = (format!("s{number}"), format!("node.hostname==n{}", number % 2 + 1));
        let service = json!({
            "image": cluster.image(),
            "command": ["nc", "-l", "-p", "80"],
            "stop_signal": "SIGKILL",
            "ports": [format!("{}:80", 10_000 + number)],
            "secrets": [name],
            "deploy": {"placement": {"constraints": [node]}},
        });
        services.insert(name.clone(), service);
        secrets.insert(name, json!({"file": "secret"}));
    }
    let networks = json!({"default": {"ipam": {"config": [{"subnet": "10.60.0.0/20"}]}}});
    let stack = json!({"services": services, "secrets": secrets, "networks": networks});
    let file = cluster.lab().dir().join("stack.yml");
    fs::write(file.with_file_name("secret"), "text").expect("the lab is writable");
    fs::write(&file, stack.to_string()).expect("the lab is writable");
    cluster.cli(1, &["stack", "deploy", "-d", "-c", &file.display().to_string(), "big"]).ok();
    eventually("all tasks run", PATIENCE * 5, || {
        sleep(Duration::from_secs(1));
        let list = cluster.cli(1, &["service", "ls", "--format", "{{.Replicas}}"]).text()?;
        let running = list.lines().filter(|line| *line == "1/1").count();
        if running == count { Ok(()) } else { Err(format!("{running} of {count}")) }
    });
}

/// Returns utime plus stime of proc_pid_stat(5).
fn milliseconds(pid: i32) -> f64 {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).expect("the daemon runs");
    stat.split(' ').skip(13).take(2).flat_map(str::parse::<f64>).sum::<f64>() * 10.0
}
