//! A script that worked with the previous release works with this one.
//!
//! `tests/stored/recorded.txt` has the steps of `tests/stored/script.txt`, each with the facts of its output. All of
//! them must still hold; further JSON keys and metrics may appear. The facts are the exit code, and:
//!
//! | step | facts |
//! |---|---|
//! | `run` | no others. Only these steps may change something, because the others are repeated |
//! | `wait` | no others; it must succeed in the end |
//! | `text` | the whole output |
//! | `table` | the headings |
//! | `keys` | the path and type of each JSON value |
//! | `metrics` | the name and type of each metric |
#![allow(clippy::unwrap_used)]

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use serde_json::Value;
use weft_tests::{Host, Lab, Output, TIMEOUT, eventually, previous_binary, weft_binary};

use crate::helpers::Traffic;

const FUNCTIONS: &str = r#"
on2() { weft -H "$N2" "$@"; }
create() { weft service create -q --stop-grace-period 0s --update-monitor 100ms --rollback-monitor 100ms --name "$@"; }
api() { curl -fsS --unix-socket "${DOCKER_HOST#unix://}" "http://localhost/v1.41/$1"; }
"#;

fn stored(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("stored").join(file)
}

fn start(host: &Host, program: &Path) {
    let socket = format!("--docker-socket={}/docker.sock", host.run_dir().display());
    host.runs(program);
    host.start_with(&[&socket, "--metrics-addr=127.0.0.1:9323"]);
    host.wait_until_ready();
}

/// The third host is for a device.
fn cluster(program: &Path) -> Lab {
    let lab = Lab::new("promise", 3);
    lab.hosts().take(2).for_each(|host| start(host, program));
    lab.found(1, 1);
    lab
}

/// Returns a function that takes a step with the command line of `client`.
fn player(lab: &Lab, client: &Path) -> impl Fn(&str) -> (BTreeSet<String>, Output) {
    let setup = format!(
        "cd {}; export HOME=$PWD PATH={}:/usr/local/lib/weft-tests/clients/usr/bin:$PATH DOCKER_HOST=unix://{}/docker.sock
         N2={} IMAGE={} ARCHIVE={} PEER={}{FUNCTIONS}",
        lab.dir().display(),
        client.parent().unwrap().display(),
        lab.host(1).run_dir().display(),
        lab.host(2).uri(),
        lab.image(),
        lab.image_archive("app:1").display(),
        lab.peer(),
    );
    move |step| {
        let (kind, command) = step.split_once(' ').unwrap();
        let mut output = lab.host(1).sh(&format!("{setup}{command}"));
        command.clone_into(&mut output.command);
        (facts(kind, &output), output)
    }
}

fn facts(kind: &str, output: &Output) -> BTreeSet<String> {
    let (mut facts, text) = (BTreeSet::from([format!("exit {}", output.code)]), &output.stdout);
    match kind {
        "run" | "wait" => {}
        "text" => facts.extend([format!("{text:?}")]),
        "table" => facts
            .extend(text.lines().next().map(|it| Vec::from_iter(it.split_whitespace()).join(" "))),
        "metrics" => {
            facts.extend(text.lines().filter_map(|it| it.strip_prefix("# TYPE ")).map(Into::into))
        }
        "keys" => {
            for value in serde_json::Deserializer::from_str(text).into_iter() {
                keys("", &value.unwrap(), &mut facts);
            }
        }
        _ => panic!("unknown kind of step: {kind}"),
    }
    facts
}

fn keys(path: &str, value: &Value, facts: &mut BTreeSet<String>) {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(items) => {
            items.iter().for_each(|item| keys(&format!("{path}[]"), item, facts));
            "array"
        }
        Value::Object(entries) => {
            for (key, value) in entries {
                // Which tasks run on other nodes, and so have this prefix, differs from run to run.
                let id = key.trim_start_matches("ep-");
                let is_id = id.len() >= 12 && id.bytes().all(|it| it.is_ascii_hexdigit());
                keys(&format!("{path}.{}", if is_id { "*" } else { key }), value, facts);
            }
            "object"
        }
    };
    facts.insert(format!("{path}:{kind}"));
}

fn replay(lab: &Lab, client: &Path) {
    let recording = fs::read_to_string(stored("recorded.txt")).unwrap();
    let play = player(lab, client);
    for block in recording.split("\n\n") {
        let (step, recorded) = block.split_once('\n').unwrap();
        let check = || {
            let (facts, output) = play(step);
            // A key without a value may get one.
            let holds = |fact: &str| match fact.strip_suffix("null") {
                Some(key) => facts.iter().any(|it| it.starts_with(key)),
                None => facts.contains(fact),
            };
            let lost = Vec::from_iter(recorded.lines().filter(|fact| !holds(fact)));
            if lost.is_empty() {
                Ok(())
            } else {
                Err(format!("the previous release gave {lost:?}: {output}"))
            }
        };
        match step.starts_with("run ") {
            true => check().unwrap_or_else(|error| panic!("{error}")),
            false => eventually(step, TIMEOUT, check),
        }
    }
}

#[test]
fn script_of_the_previous_release_works() {
    replay(&cluster(&weft_binary()), &weft_binary());
}

#[test]
#[ignore = "soak: builds the previous release"]
fn client_of_the_previous_release_works_after_an_upgrade_under_load() {
    let old = previous_binary();
    let lab = cluster(&old);
    let mut traffic = Traffic::start(&lab);
    traffic.upgrade(&old, |host| start(host, &weft_binary()));
    traffic.remove();
    replay(&lab, &old);
}

#[test]
#[ignore = "manual: records the previous release"]
fn record() {
    let program = previous_binary();
    let lab = cluster(&program);
    let (play, mut blocks) = (player(&lab, &program), Vec::new());
    for step in fs::read_to_string(stored("script.txt")).unwrap().lines() {
        match step.split_once(' ') {
            None | Some(("#", _)) => {}
            Some((kind, _)) => {
                if kind == "wait" {
                    eventually(step, TIMEOUT, || play(step).1.text());
                }
                let (facts, output) = play(step);
                if output.code != 0 {
                    println!("check that this should fail: {output}");
                }
                blocks.push(format!("{step}\n{}\n", Vec::from_iter(facts).join("\n")));
            }
        }
    }
    fs::write(stored("recorded.txt"), blocks.join("\n")).unwrap();
}
