//! Network partitions: healthy tasks are not restarted, and their names keep resolving.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use weft_tests::{Container, Host, Lab, TIMEOUT, eventually, stays};

/// Maximum time until the tasks of an unreachable node are removed from names.
const HIDE_AFTER: Duration = Duration::from_secs(3);
/// Time after which the tasks of an unreachable node are replaced.
const REPLACE_AFTER: Duration = Duration::from_secs(8);
const SLACK: Duration = Duration::from_secs(2);

type Tasks = BTreeMap<String, (String, String)>;

/// Returns process and address of each container of `web` on a host.
fn tasks(host: &Host) -> Tasks {
    let of = |c: &Container<'_>| {
        let pid = c.pid().expect("pid").to_string();
        (c.id().to_owned(), (pid, c.address("shop").expect("address")))
    };
    host.containers("web").iter().map(of).collect()
}

fn disconnect_for(name: &str, time: Duration) {
    let lab = Lab::cluster_with_real_timers(name, 1, 2);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop", "--replicas", "3"]);
    let clients = lab.clients("shop");
    let (near, far) = (&clients[0], &clients[2]);
    let before = tasks(lab.host(3));
    assert_eq!(before.len(), 1);
    let (_, address) = before.values().next().expect("one").clone();
    near.eventually("the name has three addresses", 10, |c| match c.lookup("tasks.web")?.len() {
        3 => Ok(()),
        other => Err(format!("{other}")),
    });

    let start = Instant::now();
    lab.cut(3);
    // The address of the disconnected node's task is removed from the name on the other nodes.
    eventually(
        "the task of the disconnected node is removed from the name",
        HIDE_AFTER + SLACK,
        || {
            let found = near.lookup("tasks.web")?;
            if found.contains(&address) { Err(format!("{found:?}")) } else { Ok(()) }
        },
    );
    eprintln!("address removed after {:?}", start.elapsed());
    if time > REPLACE_AFTER {
        eventually("the task is replaced", REPLACE_AFTER + SLACK + Duration::from_secs(5), || {
            match near.lookup("tasks.web")?.len() {
                3 => Ok(()),
                other => Err(format!("{other} tasks")),
            }
        });
        assert!(
            start.elapsed() > REPLACE_AFTER - SLACK,
            "the task was replaced too early: {:?}",
            start.elapsed()
        );
    }
    // Everything continues to work on the disconnected node.
    while start.elapsed() < time {
        let own = far.lookup("tasks.web").expect("names resolve on the disconnected worker");
        assert!(own.contains(&address), "{own:?}");
        let _ = near.lookup("web").expect("the name of the service resolves");
        far.tcp(&address, 80).expect("the local task responds");
    }
    lab.heal();
    let healed = Instant::now();
    lab.nodes_ready(3);
    eventually("the name has the original address again", Duration::from_secs(15), || {
        let found = near.lookup("tasks.web")?;
        if found.contains(&address) && found.len() == 3 {
            Ok(())
        } else {
            Err(format!("{found:?}"))
        }
    });
    eprintln!("recovered {:?} after the reconnection", healed.elapsed());
    assert_eq!(tasks(lab.host(3)), before, "a healthy task was restarted or moved");
    eventually("the replacement has stopped", Duration::from_secs(20), || {
        let all: usize = lab.hosts().map(|host| host.containers("web").len()).sum();
        if all == 3 { Ok(()) } else { Err(format!("{all} containers")) }
    });
    for c in &clients {
        c.eventually("all tasks are reachable", 10, |c| {
            for address in c.lookup("tasks.web")? {
                c.tcp(&address, 80)?;
            }
            Ok(())
        });
    }
    assert_eq!(tasks(lab.host(3)), before);
}

#[test]
#[ignore = "soak: a further case"]
fn worker_is_disconnected_for_10_seconds() {
    disconnect_for("cut-10", Duration::from_secs(10));
}

#[test]
#[ignore = "soak: takes a minute"]
fn worker_is_disconnected_for_a_minute() {
    disconnect_for("cut-60", Duration::from_secs(60));
}

#[test]
#[ignore = "soak: a further case"]
fn node_recovers_from_a_partition_in_one_direction() {
    let lab = Lab::cluster_with_real_timers("one-way", 1, 1);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop", "--replicas", "2"]);
    let before = tasks(lab.host(2));
    lab.cut_one_way(1, 2);
    eventually("the node is not ready", Duration::from_secs(15), || {
        let list =
            lab.host(1).weft(&["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]).text()?;
        if list.contains("n2 Ready") { Err(list) } else { Ok(()) }
    });
    lab.heal();
    lab.nodes_ready(2);
    eventually("there are two tasks", Duration::from_secs(20), || {
        let all: usize = lab.hosts().map(|host| host.containers("web").len()).sum();
        if all == 2 { Ok(()) } else { Err(format!("{all} containers")) }
    });
    assert_eq!(tasks(lab.host(2)), before, "a healthy task was restarted");
}

#[test]
#[ignore = "soak: a further case"]
fn addresses_of_an_unreachable_node_stay_reserved() {
    let lab = Lab::cluster_with_real_timers("held", 1, 1);
    // The subnet has addresses for exactly four tasks and the VIP.
    lab.network("small", "10.20.0.0/29");
    lab.serve("web", &["--network", "small", "--replicas", "4"]);
    let host = lab.host(1);
    lab.cut(2);
    eventually("the pending replacements show the reason", Duration::from_secs(30), || {
        let ps = ["service", "ps", "web", "--no-trunc", "--format", "{{.CurrentState}} {{.Error}}"];
        let list = host.weft(&ps).text()?;
        let told =
            list.lines().any(|l| l.contains("small is exhausted") && l.contains("unreachable"));
        if told { Ok(()) } else { Err(list) }
    });
    let addresses = |host: &Host| -> Vec<String> {
        host.containers("web").iter().map(|c| c.address("small").expect("address")).collect()
    };
    let (near, far) = (addresses(host), addresses(lab.host(2)));
    assert_eq!((near.len(), far.len()), (2, 2));
    assert!(near.iter().all(|address| !far.contains(address)), "{near:?} {far:?}");
    // Removing the node by force releases the addresses.
    host.cli("node rm --force n2").ok();
    eventually("the replacements run", Duration::from_secs(30), || {
        let now = addresses(host);
        if now.len() == 4 { Ok(()) } else { Err(format!("{now:?}")) }
    });
}

#[test]
#[ignore = "soak: a further case"]
fn node_drained_while_disconnected_stops_its_tasks() {
    let lab = Lab::cluster_with_real_timers("away", 1, 2);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop", "--replicas", "3"]);
    let host = lab.host(1);
    assert_eq!(lab.host(3).containers("web").len(), 1);
    lab.cut(3);
    eventually("the node is not ready", Duration::from_secs(15), || {
        let list = host.weft(&["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]).text()?;
        if list.contains("n3 Ready") { Err(list) } else { Ok(()) }
    });
    host.cli("node update --availability drain n3").ok();
    let here = || [lab.host(1), lab.host(2)].map(tasks);
    let count = |tasks: &[Tasks; 2]| tasks[0].len() + tasks[1].len();
    eventually("the task is replaced", Duration::from_secs(20), || match count(&here()) {
        3 => Ok(()),
        other => Err(format!("{other} tasks")),
    });
    let before = here();
    // The original task runs until the node is connected again.
    assert_eq!(lab.host(3).containers("web").len(), 1);
    lab.heal();
    eventually("the drained node stops its tasks", Duration::from_secs(20), || {
        match lab.host(3).containers("web").len() {
            0 => Ok(()),
            other => Err(format!("{other} containers")),
        }
    });
    assert_eq!(here(), before, "a healthy task was changed");
}

#[test]
#[ignore = "soak: waits for nodes to be taken for down"]
fn services_are_unaffected_when_the_leader_is_disconnected() {
    let lab = Lab::cluster_with_real_timers("leader-silent", 3, 2);
    lab.network("shop", "10.20.0.0/24");
    lab.serve(
        "web",
        &["--network", "shop", "--replicas", "4", "--constraint", "node.role==worker"],
    );
    let clients = lab.clients("shop");
    let client = &clients[4];
    client.eventually("the name has four addresses", 10, |c| match c.lookup("tasks.web")?.len() {
        4 => Ok(()),
        other => Err(format!("{other}")),
    });
    let running = || [4, 5].map(|n| tasks(lab.host(n)));
    let before = running();
    let leader = lab.leader(1).expect("a leader");
    lab.cut(leader);
    stays("the name keeps four addresses", REPLACE_AFTER + HIDE_AFTER * 2, || {
        let found = client.lookup("tasks.web")?;
        if found.len() == 4 { Ok(()) } else { Err(format!("{found:?}")) }
    });
    assert_eq!(running(), before, "a healthy task was replaced");
    lab.heal();
    lab.nodes_ready(5);
}

#[test]
fn update_of_a_disconnected_node_starts_no_second_writer() {
    let lab = Lab::cluster("absent-writer", 1, 1);
    let host = lab.host(1);
    let dir = lab.dir().join("db").display().to_string();
    lab.outside(&format!("mkdir {dir}")).ok();
    let flags =
        format!("-e V=first --constraint node.hostname==n2 --mount type=bind,src={dir},dst=/db");
    let program = "trap 'rmdir /db/lock; exit' TERM; mkdir /db/lock || V=beside; \
                   echo $V >>/db/starts; sleep 1000 & wait";
    lab.service("db", &Vec::from_iter(flags.split(' ')), &["sh", "-c", program]);
    lab.cut(2);
    eventually("the task has a successor", TIMEOUT, || {
        host.cli("service ps --format {{.CurrentState}} db").has("Pending")
    });
    host.cli("service update --detach --env-add V=alone db").ok();
    lab.heal();
    let starts = eventually("the new task starts", TIMEOUT, || {
        let starts = lab.outside(&format!("cat {dir}/starts")).ok();
        if starts.lines().count() < 2 { Err(starts) } else { Ok(starts) }
    });
    assert_eq!(starts, "first\nalone");
}
