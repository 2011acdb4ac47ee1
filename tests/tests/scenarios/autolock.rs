//! Autolock: managers are locked when their daemon starts.

use std::{fs, path::Path, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use weft_identity::seal;
use weft_tests::{Host, Lab, Output, eventually};

const PATIENCE: Duration = Duration::from_secs(30);
const LOCKED: &str = "this manager is locked: run weft cluster unlock";
const SECRET: &str = "hunter2-in-the-environment";

/// Runs `weft ARGS` with a key on standard input.
fn with_key(host: &Host, args: &[&str], key: &str) -> Output {
    let words = host.weft_argv(args).join(" ");
    host.sh(&format!("echo {key} | {words}"))
}

/// Returns the files below `dir` that contain one of the texts.
pub(super) fn find_secrets(dir: &Path, texts: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("an entry")) {
        let path = entry.path();
        if entry.file_type().expect("a type").is_dir() {
            found.extend(find_secrets(&path, texts));
            continue;
        }
        // A file that was replaced meanwhile is checked next time.
        let bytes = fs::read(&path).unwrap_or_default();
        let has = |text: &&&str| bytes.windows(text.len()).any(|part| part == text.as_bytes());
        found.extend(texts.iter().filter(has).map(|text| format!("{text} in {}", path.display())));
    }
    found
}

/// Waits until `key` opens the data keys on a manager's disk. A change of their text proves nothing:
/// every write of the file encrypts them with a new nonce.
fn locked_with(host: &Host, key: &str) {
    let key = seal::key_of_text(key).expect("an unlock key");
    eventually("the manager has stored the unlock key", PATIENCE, || {
        let text = fs::read_to_string(host.state_dir().join("member.json")).expect("a file");
        let found: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        let sealed = STANDARD.decode(found["data_keys"].as_str().expect("data keys"));
        seal::open(&key, "data keys", &sealed.expect("base64")).map_err(|error| error.to_string())
    });
}

#[test]
fn manager_is_locked_after_a_restart_until_it_is_unlocked() {
    let lab = Lab::cluster_with_real_timers("autolock", 3, 0);
    lab.network("shop", "10.20.0.0/24");
    let env = format!("PASSWORD={SECRET}");
    lab.serve("web", &["--network", "shop", "--mode", "global", "--env", &env]);
    let (first, second) = (lab.host(1), lab.host(2));
    first.cli("cluster unlock-key").refused(1, &["no unlock key is set", "--autolock=true"]);
    second.weft(&["run", "-d", "--name", "own", &lab.image(), "sleep", "1000000"]).ok();

    let said = first.cli("cluster update --autolock=true").ok();
    let key = first.cli("cluster unlock-key -q").ok();
    assert!(key.starts_with("WFTKEY-1-") && said.contains(&key), "{said}");
    assert!(first.weft(&["info"]).ok().contains("Autolock Managers: true"));
    let token = lab.token("manager");
    let secrets = ["PRIVATE KEY", SECRET, &token[token.len() - 25..], &key[9..]];
    eventually("the files of all managers are encrypted", PATIENCE, || {
        let clear: Vec<_> =
            lab.hosts().flat_map(|host| find_secrets(&host.state_dir(), &secrets)).collect();
        if clear.is_empty() { Ok(()) } else { Err(clear.join(", ")) }
    });
    let task = second.container("web").id().to_owned();

    locked_with(second, &key);
    second.restart();
    assert!(second.weft(&["info"]).ok().contains("Cluster: locked"));
    for args in
        [&["node", "ls"][..], &["service", "ls"], &["cluster", "init"], &["cluster", "leave"]]
    {
        second.weft(args).refused(1, &[LOCKED]);
    }
    let said = second.weft(&["doctor"]);
    assert!(said.code == 1 && said.stdout.contains(LOCKED), "{said}");
    assert_eq!(find_secrets(&second.state_dir(), &secrets), Vec::<String>::new());
    // Containers continue to run and can be managed.
    assert_eq!(second.container("web").id(), task);
    second.container("web").eventually("names resolve", 10, |web| web.lookup("web"));
    second.container_named("own").exec(&["true"]).ok();
    second.cli("restart -t 0 own").ok();
    eventually("the others report the locked manager as unreachable", PATIENCE, || {
        first
            .weft(&["node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}"])
            .has("n2 Unreachable")
    });

    // The locked manager does not have the next key yet.
    let next = first.cli("cluster unlock-key --rotate -q").ok();
    assert_ne!(next, key);
    let unlock = ["cluster", "unlock"];
    with_key(second, &unlock, "WFTKEY-2")
        .refused(1, &["invalid unlock key", "hint: unlock keys begin with"]);
    with_key(second, &unlock, &next).refused(1, &["wrong unlock key", "previous key"]);
    with_key(second, &unlock, &key).ok();
    second.cli("node ls").ok();
    with_key(second, &unlock, &key).refused(1, &["not locked"]);
    lab.nodes_ready(3);
    assert_eq!(second.container("web").id(), task, "the task was replaced");
    locked_with(second, &next);
    second.restart();
    with_key(second, &unlock, &next).ok();

    // Without the key, the node can only leave and join again.
    second.restart();
    second.cli("cluster leave").refused(1, &[LOCKED, "leave --force"]);
    second.cli("cluster leave --force").ok();
    first.cli("node demote n2").ok();
    first.cli("node rm --force n2").ok();
    lab.join(2, "manager");
    lab.nodes_ready(3);

    first.cli("cluster update --autolock=false").ok();
    let leader = lab.leader(1).expect("a leader");
    lab.host(leader).restart();
    assert!(lab.host(leader).weft(&["info"]).ok().contains("Cluster: active"));
}

#[test]
#[ignore = "soak: a further case"]
fn locked_cluster_is_recovered_with_its_unlock_key() {
    let lab = Lab::new("lockedout", 2);
    let (first, other) = (lab.host(1), lab.host(2));
    first.start();
    let said = first.weft(&["cluster", "init", "--autolock", "--advertise-addr", &first.ip()]).ok();
    let key = first.cli("cluster unlock-key -q").ok();
    assert!(said.contains(&key), "{said}");
    first.cli("network create -d overlay shop").ok();
    let token = lab.token("worker");
    let secrets = ["PRIVATE KEY", &token[token.len() - 25..], &key[9..]];
    let file = lab.dir().join("cluster.backup").display().to_string();
    first.weft(&["cluster", "backup", &file]).prints(&["encrypted with the current unlock key"]);
    first.restart();
    assert_eq!(find_secrets(&first.state_dir(), &secrets), Vec::<String>::new());
    let force = "cluster init --force-new-cluster";
    first.cli(force).refused(1, &[LOCKED]);
    with_key(first, &["cluster", "unlock"], &key).ok();
    first.cli(force).ok();
    first.restart();
    with_key(first, &["cluster", "unlock"], &key).ok();
    eventually("the manager is the leader", PATIENCE, || first.cli("network inspect shop").text());
    first.kill9();

    other.start();
    let restore = ["cluster", "restore", "--advertise-addr", &other.ip(), &file];
    with_key(other, &restore, "none").refused(1, &["the backup is encrypted", "unlock key"]);
    with_key(other, &restore, &key).ok();
    other.cli("network inspect shop").ok();
    other.restart();
    other.cli("network inspect shop").refused(1, &[LOCKED]);
    with_key(other, &["cluster", "unlock"], &key).ok();
    assert_eq!(other.cli("cluster unlock-key -q").ok(), key);
}
