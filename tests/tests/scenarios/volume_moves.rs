//! `weft volume move` and `weft node drain`. The storm moves a database under faults.

use std::{fs, time::Duration};

use weft_tests::{ARCHITECTURE, Host, Lab, eventually};

use crate::{
    public_addresses::{FIRST, join},
    secrets::shell,
};

const TIMEOUT: Duration = Duration::from_secs(60);
const CREATE: &str = "weft service create --stop-signal KILL --update-monitor 100ms";
const BINDINGS: &str = "weft volume ls --cluster --format '{{.Name}} {{.Node}}'";
const ODD_FILES: &str = r#"mkdir -m 2750 dir; echo orders >dir/table; ln dir/table link
    ln -s /nowhere dangling; mkfifo pipe; echo odd >"$(printf 'caf\351\n-')"
    truncate -s 10G holes; head -c 3000000 /dev/urandom >big; chown -hR 999:998 .; chmod 700 .
    python3 -c 'import socket; socket.socket(socket.AF_UNIX).bind("socket")'"#;
const LISTING: &str = "find . ! -type s -printf '%p %y %m %U:%G %n %T@ %l\\n' | sort | cat -v
    cat link caf*; cksum big; stat -c %s:%b holes";

#[track_caller]
fn shows(lab: &Lab, script: &str, expected: &str) {
    eventually(&format!("{script} shows {expected}"), TIMEOUT, || {
        shell(lab, 1, script).has(expected)
    });
}

fn in_volume(host: &Host, script: &str) -> String {
    host.sh(&format!("set -e; cd {}/volumes/data/_data; {script}", host.state_dir().display())).ok()
}

#[test]
fn drain_moves_volumes_and_their_image_between_nodes_behind_nat() {
    let lab = Lab::new("move-nat", 3);
    let sh = |script: &str| shell(&lab, 1, script);
    let homes = [2, 3].map(|n| lab.site(n));
    homes[0].place(2, FIRST);
    homes[1].place(3, FIRST);
    for host in lab.hosts() {
        host.start_with(&["--insecure-registry=10.99.0.254:5000"]);
        host.wait_until_ready();
    }
    lab.found(1, 0);
    join(&lab, 2, "worker", "10.99.0.1:2377").ok();
    lab.nodes_ready(2);
    // A worker's image counts only if the registry says that it has none.
    let (_empty, image) = (lab.registry(5000), "10.99.0.254:5000/db:1");
    let archive = lab.random_image(image, ARCHITECTURE, 1);
    shell(&lab, 2, &format!("weft load -i {}", archive.display())).ok();
    shows(&lab, "weft --node n2 images", "5000/db");
    let mounts = "--mount src=data,dst=/data,volume-label=tier=db --mount src=logs,dst=/logs";
    sh(&format!("{CREATE} --name db --constraint node.role==worker {mounts} {image} sleep 1000"))
        .ok();
    sh(&format!("{CREATE} --name tail --mount src=logs,dst=/logs,ro $IMAGE sleep 1000")).ok();
    let files = in_volume(lab.host(2), &format!("{ODD_FILES}; {LISTING}"));
    sh("weft node drain --plan n2").refused(1, &["n1 does not satisfy node.role==worker"]);

    join(&lab, 3, "worker", "10.99.0.1:2377").ok();
    shows(
        &lab,
        "weft node drain --plan n2",
        "data,logs  n2 -> n3  3MB, with a short stop of db.1, tail.1",
    );
    assert_eq!(sh("weft volume moves -q").ok(), "");
    let drained = sh("weft node drain n2");
    drained.prints(&["3MB copied while db.1, tail.1 ran", "running on n3 after", "n2 is empty."]);
    assert_eq!(sh(BINDINGS).ok(), "data n3\nlogs n3");
    assert_eq!(in_volume(lab.host(3), LISTING), files);
    assert_eq!(sh("weft exec db.1 cat /data/link").ok(), "orders");
    assert_eq!(shell(&lab, 3, "weft volume inspect -f '{{.Labels.tier}}' data").ok(), "db");
    shows(&lab, "weft --node n2 volume ls -q", "data.moved-");
    let events =
        "weft events --since 1h --until 0s -f event=move --format '{{.Actor.Attributes.state}}'";
    shows(&lab, events, "done");
    assert_eq!(sh("weft node drain n2").ok(), "n2 is empty.");
}

#[test]
#[ignore = "soak: a further case"]
fn restore_fails_if_the_volume_moves_meanwhile() {
    let lab = Lab::cluster("move-restore", 1, 1);
    let sh = |script: &str| shell(&lab, 1, script);
    sh("weft node update --availability pause n2").ok();
    sh(&format!("{CREATE} --name db --mount src=data,dst=/data $IMAGE sleep 1000")).ok();
    in_volume(lab.host(1), "head -c 20000000 /dev/urandom >big");
    sh("weft volume backup data -o saved; weft service scale db=0").ok();
    sh("weft node update --availability active n2").ok();
    shows(&lab, "echo $(weft ps -q | wc -l) run", "0 run");
    // No buffer on the way holds that much, so the node has begun when the volume moves.
    sh("{ head -c 19000000 saved; weft volume move data n2 >&2; tail -c +19000001 saved; } |
        weft volume restore data -")
    .refused(1, &["volume data has left this node"]);
    sh("weft volume restore data saved").ok();
}

#[test]
#[ignore = "soak: a further case"]
fn move_that_is_refused_or_cancelled_leaves_the_service_on_the_source() {
    let lab = Lab::new("move-cancel", 2);
    let sh = |script: &str| shell(&lab, 1, script);
    lab.host(2).holds_at(lab.dir());
    lab.hosts().for_each(Host::start);
    lab.found(1, 1);
    let disk = lab.host(2).state_dir().join("volumes").display().to_string();
    lab.host(2).sh(&format!("mkdir -p {disk}; mount -t tmpfs -o size=81m weft {disk}")).ok();
    sh("weft node update --availability pause n2").ok();
    let mounts = "--mount src=data,dst=/data --mount type=bind,src=$PWD/conf,dst=/conf,ro";
    sh(&format!("mkdir conf; {CREATE} --name db {mounts} $IMAGE sleep 1000")).ok();
    in_volume(lab.host(1), "head -c 3000000 /dev/urandom >big; echo orders >table");
    let task = sh("weft service ps -q db").ok();

    sh("weft volume move data n2").refused(1, &["n2 is paused", "--availability active n2"]);
    sh("weft node update --availability active n2").ok();
    sh("weft volume move other n2").refused(1, &["volume other is not bound"]);
    sh("weft volume move data n9").refused(1, &["n9"]);
    sh("weft volume move --cancel data").refused(1, &["volume data is not moving"]);
    assert_eq!(sh("weft volume move data n1").ok(), "data is on n1 already.");
    for command in ["volume move --plan data n2", "volume move data n2", "node drain n1"] {
        sh(&format!("weft {command}")).refused(1, &["data stays on n1", "too little space"]);
    }
    sh("weft node update --availability active n1").ok();
    lab.host(2).sh(&format!("mount -o remount,size=200m {disk}")).ok();
    sh("mv conf away").ok();
    for command in ["weft node drain --plan n1", "weft volume move data n2"] {
        sh(command).refused(1, &["data stays on n1", "/conf on the target"]);
    }
    sh("mv away conf").ok();
    sh("weft run -d --name shell -v data:/data $IMAGE sleep 1000").ok();
    sh("weft volume move data n2").refused(1, &["container shell uses volume data"]);
    sh("weft rm -f shell").ok();
    shell(&lab, 2, "weft run --rm -v data:/data $IMAGE touch /data/mine").ok();
    sh("weft volume move data n2").refused(1, &["has another volume named data"]);
    eventually("the volume is removed", TIMEOUT, || shell(&lab, 2, "weft volume rm data").text());
    assert_eq!(sh("weft service ps -q db").ok(), task);

    let hold = lab.dir().join("move.sealed");
    fs::write(&hold, "").unwrap();
    let id = eventually("the move begins", TIMEOUT, || sh("weft volume move -d data n2").text());
    shows(&lab, "cat move.sealed", "held");
    assert_eq!(sh("weft volume move -d data n2").ok(), id);
    shows(&lab, "weft service ps --no-trunc db", "volume data is moving to n2");
    sh("weft cluster leave").refused(1, &["volume data, which is being moved"]);
    sh("weft volume move --cancel data").ok();
    shows(&lab, "weft exec db.1 sh -c 'echo more >/data/table' && echo runs", "runs");
    fs::remove_file(&hold).unwrap();
    eventually("the copy is deleted", TIMEOUT, || {
        lab.host(2).sh(&format!("find {disk} -type f")).is("")
    });

    // A node keeps only the latest of its old copies.
    for node in ["n2", "n1", "n2"] {
        sh(&format!("weft volume move data {node}")).prints(&[&format!("running on {node}")]);
    }
    assert_eq!(sh("weft exec db.1 cat /data/table").ok(), "more");
    let old = format!("data.moved-{}", sh("weft volume moves -q | sed -n 1p").ok());
    eventually("one old copy is left", TIMEOUT, || sh("weft volume ls -q").is(&old));
    sh("weft volume moves -f state=failed").prints(&["the move was cancelled"]);
}

#[test]
#[ignore = "soak: a further case"]
fn volume_leaves_a_full_disk_although_the_command_is_interrupted() {
    let lab = Lab::new("move-full", 2);
    let sh = |script: &str| shell(&lab, 1, script);
    let disk = lab.host(2).state_dir().display().to_string();
    lab.host(2).sh(&format!("mkdir -p {disk}; mount -t tmpfs -o size=24m weft {disk}")).ok();
    lab.host(1).holds_at(lab.dir());
    lab.hosts().for_each(Host::start);
    lab.found(1, 1);
    let pin = "node.hostname==n2";
    sh(&format!(
        "{CREATE} --name db --constraint {pin} --mount src=data,dst=/data $IMAGE sleep 1000"
    ))
    .ok();
    sh("weft volume move data n1").refused(1, &["n1 does not satisfy", "--constraint-rm"]);
    sh(&format!(
        "weft service update -d --constraint-rm {pin} --constraint-add node.hostname==n1 db"
    ))
    .ok();
    let sum = in_volume(lab.host(2), "cat /dev/urandom >big || cksum <big");

    let command = lab.host(1).weft_argv(&["volume", "move", "data", "n1"]).join(" ");
    let interrupt =
        r"timeout 60 sh -c 'until grep -qs 0B/ screen; do sleep 0.1; done'; printf '\003'";
    sh(&format!(
        "touch move.first-pass; ({interrupt}) | timeout 70 script -qfc '{command}' screen"
    ))
    .prints(&["n2 -> n1  [>  "]);
    sh("rm move.first-pass").ok();
    shows(&lab, "weft volume moves", "done");
    shows(&lab, "weft exec db.1 cat /data/big | cksum", &sum);
    assert_eq!(sh(BINDINGS).ok(), "data n1");
}
