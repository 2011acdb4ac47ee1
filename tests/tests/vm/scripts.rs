//! Runs a script of `tests/vm` in all VMs of a lab at once. The scripts start their own daemons.

use std::{
    io::{BufRead, BufReader, Read, Write},
    path::{Path, PathBuf},
    process::Stdio,
    sync::mpsc::{self, Sender},
    thread,
    time::{Duration, Instant},
};

use serde_json::{Map, Value, json};
use weft_tests::Output;

use crate::lab::{Lab, minimal, root};

pub struct Script {
    /// The keys of each node in the lab file.
    nodes: Vec<Value>,
    /// An emulated VM on a busy machine is slow.
    limit: Duration,
}

enum Event {
    Line(String),
    /// A key and a value for the other VMs.
    Tell(String),
    /// One of the two outputs has ended.
    End,
}

impl Script {
    /// Prepares `tests/vm/NAME.sh` for the VMs vm1, vm2 and so on.
    pub fn new(name: &str, vms: usize) -> Script {
        let node = json!({ "vm": minimal(), "memory": "768m", "bare": true });
        Script { nodes: vec![node; vms], limit: Duration::from_secs(400) }
            .file("script", &path(name))
            .file("run.sh", &path("run"))
            .file("lab.sh", &path("lab"))
    }

    /// Sets a key of all nodes.
    pub fn with(mut self, key: &str, value: impl Into<Value> + Clone) -> Script {
        self.nodes.iter_mut().for_each(|node| node[key] = value.clone().into());
        self
    }

    /// Sets a key of the last node.
    pub fn last_with(mut self, key: &str, value: &str) -> Script {
        self.nodes.last_mut().expect("a node")[key] = value.into();
        self
    }

    /// Copies a file to /lab.
    pub fn file(mut self, name: &str, from: &Path) -> Script {
        self.nodes.iter_mut().for_each(|node| node["files"][format!("/lab/{name}")] = json!(from));
        self
    }

    pub fn seconds(self, limit: u64) -> Script {
        Script { limit: Duration::from_secs(limit), ..self }
    }

    /// Returns the output of a script that must succeed. Each line begins with `vmN| `.
    #[track_caller]
    pub fn run(&self) -> Output {
        self.run_in(&self.up())
    }

    pub fn up(&self) -> Lab {
        let node = |(number, keys): (usize, &Value)| {
            let mut keys = keys.clone();
            keys["site"] = "lan".into();
            (format!("vm{number}"), keys)
        };
        let nodes = Map::from_iter((1..).zip(&self.nodes).map(node));
        let file = json!({ "sites": { "lan": { "subnet": "10.99.0.0/24" } }, "nodes": nodes });
        // Nodes get their addresses in the order of their lines.
        Lab::new().up(&format!("{file:#}"))
    }

    #[track_caller]
    pub fn run_in(&self, lab: &Lab) -> Output {
        let (sender, events) = mpsc::channel();
        let start = |index: usize| {
            let (node, count) = (format!("vm{}", index + 1), self.nodes.len());
            let line = format!("VM={} VMS={count} exec sh /lab/run.sh", index + 1);
            let mut command = lab.command(&["exec", &node, "--", "sh", "-c", &line]);
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
            let mut child = command.spawn().expect("weft starts");
            listen(index, child.stdout.take().expect("a pipe"), sender.clone());
            listen(index, child.stderr.take().expect("a pipe"), sender.clone());
            (child, 2)
        };
        let mut vms = Vec::from_iter((0..self.nodes.len()).map(start));
        let (until, mut stdout) = (Instant::now() + self.limit, String::new());
        while vms.iter().any(|(_, outputs)| *outputs > 0) {
            let event = events.recv_timeout(until.saturating_duration_since(Instant::now()));
            let Ok((index, event)) = event else {
                panic!("not within {:?}:\n{stdout}", self.limit)
            };
            match event {
                Event::Line(line) => stdout += &format!("vm{}| {line}\n", index + 1),
                Event::Tell(value) => {
                    let others = vms.iter_mut().enumerate().filter(|(other, _)| *other != index);
                    for mut input in others.filter_map(|(_, (child, _))| child.stdin.as_ref()) {
                        // The script of that VM may have ended.
                        let _ = writeln!(input, "{} {value}", index + 1);
                    }
                }
                Event::End if vms[index].1 == 2 => vms[index].1 = 1,
                Event::End => {
                    vms[index].1 = 0;
                    let status = vms[index].0.wait().expect("weft is a child");
                    assert!(status.success(), "vm{}: {status}\n{stdout}", index + 1);
                }
            }
        }
        Output { command: "script".into(), code: 0, stdout, stderr: String::new() }
    }
}

/// Returns the path of `tests/vm/NAME.sh`.
pub fn path(name: &str) -> PathBuf {
    root().join(format!("tests/vm/{name}.sh"))
}

fn listen(index: usize, output: impl Read + Send + 'static, sender: Sender<(usize, Event)>) {
    thread::spawn(move || {
        let lines = BufReader::new(output).split(b'\n').map_while(Result::ok);
        let events = lines.map(|line| match line.strip_prefix(b"tell ") {
            Some(value) => Event::Tell(String::from_utf8_lossy(value).into_owned()),
            None => Event::Line(String::from_utf8_lossy(&line).into_owned()),
        });
        events.chain([Event::End]).try_for_each(|event| sender.send((index, event)).ok())
    });
}
