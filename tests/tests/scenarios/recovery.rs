//! Recovery after a permanent loss of managers, with a remaining manager or from a backup.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use tonic_health::pb::{
    HealthCheckRequest,
    health_check_response::ServingStatus::{self, NotServing, Serving},
    health_client::HealthClient,
};
use weft_tests::{Host, Lab, eventually};

use crate::{attach::ExternalNetns, secrets::shell};

const PATIENCE: Duration = Duration::from_secs(30);

/// Returns the host names of all managers according to `host`.
fn managers(host: &Host) -> Result<Vec<String>, String> {
    let list = host.weft(&["node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}"]).text()?;
    let named = list.lines().filter_map(|line| line.split_once(' '));
    let mut found: Vec<_> =
        named.filter(|(_, status)| !status.is_empty()).map(|(name, _)| name.to_owned()).collect();
    found.sort();
    Ok(found)
}

/// Returns the health of all services, of those that need no manager, and of those that do.
fn health(host: &Host) -> [ServingStatus; 3] {
    let runtime = tokio::runtime::Runtime::new().expect("the runtime can be created");
    let _entered = runtime.enter();
    let client = HealthClient::new(weft_identity::unix_channel(&host.run_dir().join("weft.sock")));
    ["", "weft.v1.ContainerService", "weft.v1.ServiceService"].map(|service| {
        let request = HealthCheckRequest { service: service.to_owned() };
        let answer = runtime.block_on(client.clone().check(request)).expect("the service is known");
        answer.into_inner().status()
    })
}

#[test]
fn remaining_manager_recovers_the_cluster_and_lost_ones_return_as_workers() {
    let lab = Lab::cluster_with_real_timers("survivor", 3, 1);
    lab.network("shop", "10.20.0.0/24");
    lab.serve(
        "web",
        &["--network", "shop", "--replicas", "2", "--constraint", "node.hostname==n4"],
    );
    let running = || -> Vec<String> {
        lab.host(4).containers("web").iter().map(|task| task.id().to_owned()).collect()
    };
    let (before, token) = (running(), lab.token("worker"));
    let alone = lab.host(1);
    alone.cli("cluster init --force-new-cluster").refused(1, &["nothing to recover"]);
    lab.host(2).kill9();
    lab.host(3).kill9();
    let quick = |args: &[&str], words: &[&str]| {
        let start = Instant::now();
        alone.weft(args).refused(1, words);
        assert!(start.elapsed() < Duration::from_secs(6), "{args:?}: {:?}", start.elapsed());
    };
    eventually("the error names the missing managers", PATIENCE, || {
        let said = alone.cli("network create -d overlay never");
        if said.stderr.contains("the quorum is lost") { Ok(()) } else { Err(said.to_string()) }
    });
    quick(&["service", "ls"], &["the quorum is lost", &lab.host(2).ip(), &lab.host(3).ip()]);
    assert_eq!(health(alone), [NotServing, Serving, NotServing]);
    let start = Instant::now();
    let said = lab.host(4).cli("cluster inspect");
    said.refused(1, &["the quorum is lost", "--force-new-cluster"]);
    assert!(start.elapsed() < Duration::from_secs(6), "on a worker: {:?}", start.elapsed());

    alone.cli("cluster init --force-new-cluster").ok();
    assert_eq!(managers(alone), Ok(vec!["n1".to_owned()]));
    assert_eq!(health(alone), [Serving; 3]);
    assert_eq!(lab.token("worker"), token);
    alone.cli("network create -d overlay after").ok();
    eventually("the worker is connected", PATIENCE, || {
        let list = alone.weft(&["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]).text()?;
        let ready = list.to_lowercase().contains("n4 ready");
        if ready { Ok(()) } else { Err(list) }
    });
    assert_eq!(running(), before, "a healthy task was replaced");

    // One of the lost managers is promoted before it returns with its old store.
    alone.cli("node update --role manager n2").ok();
    alone.cli("node demote n1").refused(1, &["without a vote: n2"]);
    eventually("the missing vote is reported", PATIENCE, || {
        let info = alone.weft(&["info"]).to_string();
        if info.contains("manager n2 does not vote") { Ok(()) } else { Err(info) }
    });

    // The two old managers would be a majority of the former cluster.
    lab.host(2).start();
    lab.host(3).start();
    lab.nodes_ready(4);
    eventually("the other former manager is a worker", PATIENCE, || {
        lab.host(3).weft(&["info"]).has("Is Manager: false")
    });
    assert_eq!(managers(alone), Ok(vec!["n1".to_owned(), "n2".to_owned()]));
    let said = alone.cli("node promote n2 n3").ok();
    assert_eq!(
        said,
        "Node n2 is already a manager.\nNode n3 promoted to a manager in the cluster."
    );
    alone.kill9();
    eventually("the cluster works without the first manager", PATIENCE, || {
        lab.host(2).cli("service scale web=3").text()
    });
}

/// Starts the daemon, which must fail, and returns its hint.
fn hint_at_start(host: &Host) -> String {
    host.start_with(&[]);
    eventually("the daemon ends", PATIENCE, || {
        if host.has_died() { Ok(()) } else { Err("it runs".to_owned()) }
    });
    let log = std::fs::read_to_string(host.log()).expect("the log can be read");
    let (_, error) = log.rsplit_once("error: daemon: ").expect("the daemon reports an error");
    error.lines().find_map(|line| line.strip_prefix("hint: ")).expect(error).to_owned()
}

/// Damages the files of a manager one at a time: the daemon starts, or names the way out. Leaves it
/// stopped.
fn damage_each_file(host: &Host) {
    host.kill9();
    let state = host.state_dir();
    let log = std::fs::read_dir(state.join("raft/log")).expect("a manager has a log");
    let mut log = log.map(|entry| entry.expect("the directory can be read").path());
    let log = log.find(|path| path.extension().is_some_and(|end| end == "wal")).expect("a chunk");
    let damage = |path: &Path| {
        let whole = std::fs::read(path).expect("the file exists");
        std::fs::write(path, vec![0xa5; whole.len()]).expect("the file can be written");
        whole
    };
    for name in ["raft/identity", "raft/identity.twin", "member.json", "assignments"] {
        damage(&state.join(name));
        host.start();
        eventually(name, PATIENCE, || host.cli("service ls").text());
        host.kill9();
    }
    let certificate = state.join("identity/identity.pem");
    for (path, way_out) in [(&log, "move `raft`"), (&certificate, "move `member.json`")] {
        let whole = damage(path);
        let hint = hint_at_start(host);
        assert!(hint.starts_with(way_out), "{}: {hint}", path.display());
        std::fs::write(path, whole).expect("the file can be written");
    }
    let aside = state.join("aside");
    std::fs::rename(&certificate, &aside).expect("the file can be moved");
    assert!(hint_at_start(host).starts_with("move `member.json`"));
    std::fs::rename(&aside, &certificate).expect("the file can be moved");
}

/// Follows the hint for the only manager, whose store is damaged.
fn restore_in_place(host: &Host, backup: &str) {
    std::fs::remove_dir_all(host.state_dir().join("raft")).expect("the store can be removed");
    host.start();
    host.cli("cluster leave --force").ok();
    host.weft(&["cluster", "restore", backup, "--advertise-addr", &host.ip()]).ok();
    assert!(host.cli("service ls").ok().contains("web"));
}

#[test]
fn backup_is_restored_on_another_machine() {
    let lab = Lab::cluster_with_real_timers("backup", 1, 1);
    lab.network("shop", "10.20.0.0/24");
    lab.serve(
        "web",
        &["--network", "shop", "--replicas", "2", "--constraint", "node.role==worker"],
    );
    let token = lab.token("worker");
    let file = lab.dir().join("cluster.backup");
    let file = file.to_str().expect("the path is UTF-8");
    lab.host(1).weft(&["cluster", "backup", file]).ok();
    let before: Vec<String> =
        lab.host(2).containers("web").iter().map(|task| task.id().to_owned()).collect();
    lab.host(1).weft(&["cluster", "restore", file]).refused(1, &["already"]);
    damage_each_file(lab.host(1));
    restore_in_place(lab.host(1), file);
    lab.nodes_ready(2);
    lab.host(1).weft(&["cluster", "backup", file]).ok();

    let new = &lab.more_hosts(3, 1)[0];
    new.start();
    new.weft(&["cluster", "restore", file, "--advertise-addr", &new.ip()])
        .refused(1, &["is running", "n1", "rehearse"]);
    lab.host(1).kill9();
    let damaged = lab.dir().join("damaged.backup");
    let mut bytes = std::fs::read(file).expect("the backup");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&damaged, bytes).expect("the file can be written");
    let damaged = damaged.to_str().expect("the path is UTF-8");
    new.weft(&["cluster", "restore", damaged]).refused(1, &["damaged"]);
    new.weft(&["cluster", "restore", file, "--advertise-addr", &new.ip()])
        .warns(&["place of node n1", "tasks that started after the backup"]);
    assert_eq!(new.cli("cluster join-token -q worker").ok(), token);
    eventually("the worker connects to the manager at its new address", PATIENCE, || {
        let list = new.cli("node ls --format {{.Status}}").text()?;
        let ready = list.lines().filter(|line| line.eq_ignore_ascii_case("ready")).count();
        if ready == 2 { Ok(()) } else { Err(list) }
    });
    new.cli("service scale web=3").ok();
    let after: Vec<String> =
        lab.host(2).containers("web").iter().map(|task| task.id().to_owned()).collect();
    assert!(before.iter().all(|task| after.contains(task)), "{before:?} {after:?}");
}

#[test]
#[ignore = "soak: a further case"]
fn containers_and_namespaces_that_are_newer_than_a_backup_keep_their_addresses() {
    let lab = Lab::cluster_with_real_timers("newer-members", 1, 1);
    let (manager, worker) = (lab.host(1), lab.host(2));
    let run = |name: &str| {
        let options = format!("--name {name} --network shop --stop-signal KILL");
        shell(&lab, 2, &format!("weft run -d {options} $IMAGE peer serve 80")).ok();
    };
    manager.cli("network create -d overlay --attachable --subnet 10.20.0.0/24 shop").ok();
    lab.serve("web", &["--network", "shop", "--constraint", "node.role==worker"]);
    run("replaced");
    let file = lab.dir().join("cluster.backup").display().to_string();
    manager.weft(&["cluster", "backup", &file]).ok();
    worker.cli("rm -f replaced").ok();
    run("replaced");
    run("new");
    let external = ExternalNetns::new(worker, "one");
    external.attach("shop", "outer", &["--alias", "further"]).ok();
    let addresses = || {
        let lookup = |name| worker.cli(&format!("exec new nslookup -type=a {name}.")).text();
        ["replaced", "new", "further"].map(lookup).into_iter().collect::<Result<Vec<_>, _>>()
    };
    let before = eventually("the names resolve", PATIENCE, addresses);

    manager.kill9();
    restore_in_place(manager, &file);
    eventually("the managers know all members", PATIENCE, || {
        let members = "network inspect -f {{range.Containers}}{{.Name}},{{end}} shop";
        ["replaced,", "new,", "outer,"]
            .iter()
            .try_for_each(|it| manager.cli(members).has(it).map(drop))
    });
    assert_eq!(eventually("the names resolve again", PATIENCE, addresses), before);
    for name in ["replaced", "new", "web"] {
        external.pings(name);
    }
    worker.cli("rm -f new").ok();
    run("new");
}

#[test]
#[ignore = "soak: a further case"]
fn task_whose_files_cannot_be_deleted_stops_no_restore_and_no_daemon() {
    let lab = Lab::cluster_with_real_timers("undeletable", 1, 1);
    let (manager, worker) = (lab.host(1), lab.host(2));
    lab.serve("web", &["--constraint", "node.role==worker"]);
    let old = worker.containers("web")[0].id().to_owned();
    let file = lab.dir().join("cluster.backup").display().to_string();
    manager.weft(&["cluster", "backup", &file]).ok();
    let dir = worker.sh(&format!("ls -d {}/containers/{old}*", worker.state_dir().display())).ok();
    worker.sh(&format!("mkdir {dir}/busy && mount -t tmpfs busy {dir}/busy")).ok();
    manager.cli("service rm web").ok();
    eventually("the mount point delays the removal", PATIENCE, || {
        worker.sh(&format!("cat {}", worker.log().display())).has("failed to remove the container")
    });

    manager.kill9();
    restore_in_place(manager, &file);
    eventually("a new task runs", PATIENCE, || worker.cli("ps --format {{.Names}}").has("web.1."));
    worker.kill9();
    let layer = worker.state_dir().join("images/layers/.1-1.new").display().to_string();
    worker.sh(&format!("mkdir {layer} && mount -t tmpfs layer {layer}")).ok();
    worker.start();
    assert_ne!(worker.containers("web")[0].id(), old);

    worker.sh("umount busy layer").ok();
    worker.cli("ps").ok();
    let left = worker.sh(&format!("ls -A {}/containers", worker.state_dir().display())).ok();
    assert!(!left.contains(&old), "{left}");
}

#[test]
#[ignore = "soak: a further case"]
fn manager_without_a_connection_to_the_leader_forwards_calls() {
    let lab = Lab::cluster("detour", 3, 0);
    let leader = lab.leader(1).expect("a leader");
    let other = (1..=3).find(|n| *n != leader).expect("two others");
    lab.cut_one_way(leader, other);
    lab.cut_one_way(other, leader);
    let host = lab.host(other);
    eventually("writes succeed through the third manager", PATIENCE, || {
        host.cli("network create -d overlay round").text()
    });
    host.cli("cluster init --force-new-cluster").refused(1, &["nothing to recover"]);
    lab.heal();
    eventually("the manager works normally again", PATIENCE, || host.cli("service ls").text());
}
