//! The state directories of earlier releases show everything that they showed with that release.
#![allow(clippy::unwrap_used)]

use std::{fs, path::Path};

use serde_json::{Value, json};
use weft_tests::{Lab, weft_binary};

/// Values that a reboot or another machine changes. They must still be present. `*` stands for one
/// key or object.
const CHANGING: &[&str] = &[
    "containers.json/*/NetworkSettings/SandboxKey",
    "containers.json/*/RestartCount",
    "containers.json/*/State/Health",
    "containers.json/*/State/Pid",
    "containers.json/*/State/StartedAt",
    "nodes.json/*/Description/Engine/EngineVersion",
    "nodes.json/*/Description/Platform/Architecture",
    "nodes.json/*/Description/Resources",
    "nodes.json/*/Tunnel",
    "nodes.json/*/UpdatedAt",
    "nodes.json/*/Version/Index",
    "ps.txt/*/CREATED",
    // The container has no restart policy, so the reboot ends it.
    "containers.json/plain/NetworkSettings/SandboxID",
    "containers.json/plain/State",
    "ps.txt/plain/STATUS",
];
/// Variables of the runtime, which 0.1.0 listed among the user's. Docker does not list them.
const RUNTIME_VARIABLES: [&str; 3] = ["PATH=", "HOSTNAME=", "HOME="];

#[test]
fn state_of_0_1_0_is_shown_as_before() {
    open("0.1.0", 0);
}

#[test]
fn state_and_backup_of_0_2_0_are_shown_as_before() {
    open("0.2.0", 5);
}

#[test]
fn state_and_backups_of_0_3_0_are_shown_as_before() {
    open("0.3.0", 5);
}

#[test]
fn state_and_backups_of_0_4_0_are_shown_as_before() {
    open("0.4.0", 5);
}

#[test]
fn state_and_backups_of_0_5_0_are_shown_as_before() {
    open("0.5.0", 5);
}

/// Compares all recorded output of a release, and `restored` files after restoring its backup.
fn open(release: &str, restored: usize) {
    let home = Path::new(env!("CARGO_MANIFEST_DIR")).join("stored");
    let recorded = home.join(release).join("shown");
    // The lab ends all processes that the script leaves.
    let lab = Lab::new("stored", 1);
    let paths = [home.join("open.sh"), home.join(release), weft_binary(), lab.dir().into()];
    let paths = paths.map(|path| path.display().to_string());
    let mut argv = vec!["unshare", "-n", "-m", "-p", "--fork", "--kill-child", "--mount-proc"];
    argv.extend(paths.iter().map(String::as_str));
    lab.host(1).run(&argv).ok();

    let (shown, backup) = (lab.dir().join("shown"), lab.dir().join("restored"));
    let mut lost = Vec::new();
    for file in files(&recorded) {
        let (mut old, new) = (read(&recorded, &file), read(&shown, &file));
        // The second of two services with one volume name gets a binding too.
        if let Value::String(text) = &mut old
            && file == "bindings.txt"
        {
            *text = text.replace("twins h1\n", "twins h1\ntwins h2\n");
        }
        compare(&file, &old, &new, CHANGING, &mut lost);
    }
    assert!(lost.is_empty(), "the state of {release} has changed:\n{}", lost.join("\n"));

    assert_eq!(files(&backup).len(), restored);
    for file in files(&backup) {
        let (old, new) = (read(&recorded, &file), read(&backup, &file));
        // The tasks of a restored cluster have no nodes to run on.
        compare(&file, &old, &new, &["services.json/*/ServiceStatus"], &mut lost);
    }
    assert!(lost.is_empty(), "the backup of {release} has changed:\n{}", lost.join("\n"));
}

fn files(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

/// Reads the output of a command as JSON, without what belongs to tasks: a reboot replaces them.
fn read(dir: &Path, file: &str) -> Value {
    let text = fs::read_to_string(dir.join(file)).unwrap();
    let mut value = match file {
        "audit.txt" | "bindings.txt" | "data.txt" | "flows.txt" | "history.txt"
        | "kept-logs.txt" | "logs.txt" | "marks.txt" => return text.into(),
        "names.txt" => {
            // The answers for IPv4 and IPv6 arrive in any order.
            let mut lines: Vec<&str> = text.lines().collect();
            lines.sort_unstable();
            return lines.into();
        }
        _ if file.ends_with(".txt") => table(&text),
        _ => serde_json::from_str(&text).unwrap_or_else(|error| panic!("{file}: {error}: {text}")),
    };
    let of_task = |object: &Value| name(object).is_some_and(|name| name.contains('.'));
    let objects = value.as_array_mut().unwrap();
    objects.retain(|object| !of_task(object));
    for object in objects {
        if object["Scope"] == "cluster" {
            // Which tasks run on the host that answers is a new decision as well.
            object["Containers"] = json!({});
        }
        // A node whose start is slow becomes ready anew, in today's words.
        if object["Status"]["Message"] == "in touch" {
            object["Status"]["Message"] = "connected".into();
        }
        let services = object.get_mut("Services").and_then(Value::as_object_mut);
        for service in services.into_iter().flat_map(|services| services.values_mut()) {
            if let Some(tasks) = service.get_mut("Tasks") {
                *tasks = (!tasks.as_array().unwrap().is_empty()).into();
            }
        }
        if let Some(Value::Array(env)) = object.pointer_mut("/Config/Env")
            && env.iter().any(|entry| entry.as_str().unwrap().starts_with("HOSTNAME="))
        {
            let added = |entry: &str| RUNTIME_VARIABLES.iter().any(|name| entry.starts_with(name));
            env.retain(|entry| !added(entry.as_str().unwrap()));
        }
        if let Some(Value::String(status)) = object.get_mut("STATUS") {
            // "Exited (3) 8 days ago" without its age.
            let lasting = |word: &&str| word.starts_with('(') && word.ends_with(')');
            let mut words = status.split(' ');
            let state = words.next().unwrap();
            *status = format!("{state} {}", words.next().filter(lasting).unwrap_or_default());
        }
    }
    value
}

/// Converts each row of a table to an object, whose keys are the headings.
fn table(text: &str) -> Value {
    let mut lines = text.lines();
    let head = lines.next().unwrap_or_default();
    let begins =
        |at: &usize| *at == 0 || head[..*at].ends_with("  ") && !head[*at..].starts_with(' ');
    let starts: Vec<usize> = (0..head.len()).filter(begins).collect();
    let cells = |line: &str| -> Vec<String> {
        let ends = starts[1..].iter().chain([&usize::MAX]);
        let cell = |(start, end): (&usize, &usize)| -> String {
            line.chars().take(*end).skip(*start).collect::<String>().trim().to_owned()
        };
        starts.iter().zip(ends).map(cell).collect()
    };
    lines.map(|line| cells(head).into_iter().zip(cells(line)).collect::<Value>()).collect()
}

fn name(object: &Value) -> Option<&str> {
    let places = ["/Name", "/Spec/Name", "/NAME", "/NAMES", "/ID", "/Id"];
    let found = places.iter().find_map(|place| object.pointer(place)?.as_str());
    found.map(|name| name.trim_start_matches('/'))
}

/// Adds to `lost` each value of `old` that `new` lacks or has changed. New keys are no change.
fn compare(path: &str, old: &Value, new: &Value, changing: &[&str], lost: &mut Vec<String>) {
    let covers = |pattern: &&str| {
        pattern.split('/').count() == path.split('/').count()
            && pattern.split('/').zip(path.split('/')).all(|(a, b)| a == "*" || a == b)
    };
    if changing.iter().any(covers) {
        return;
    }
    let pairs: Vec<(String, &Value, Option<&Value>)> = match (old, new) {
        _ if old == new => return,
        // A recording may have 0 for 0.0.
        (Value::Number(old), Value::Number(new))
            if new.is_f64() && old.as_f64() == new.as_f64() =>
        {
            return;
        }
        (Value::Object(old), Value::Object(new)) => {
            old.iter().map(|(key, value)| (key.clone(), value, new.get(key))).collect()
        }
        // The recordings of networks and volumes have only those that a user has named.
        (Value::Array(old), Value::Array(new))
            if old.len() == new.len() || ["networks.json", "volumes.json"].contains(&path) =>
        {
            let pair = |(index, value): (usize, _)| match name(value) {
                Some(own) => (own.to_owned(), value, new.iter().find(|it| name(it) == Some(own))),
                None => (format!("{index}"), value, new.get(index)),
            };
            // Two plugins may have one name.
            let is_kept = |value: &Value| name(value).is_some() && new.contains(value);
            old.iter().enumerate().filter(|(_, value)| !is_kept(value)).map(pair).collect()
        }
        _ => return lost.push(format!("{path}: was {old}, is {new}")),
    };
    for (key, old, new) in pairs {
        match new {
            Some(new) => compare(&format!("{path}/{key}"), old, new, changing, lost),
            None => lost.push(format!("{path}/{key}: was {old}, is missing")),
        }
    }
}
