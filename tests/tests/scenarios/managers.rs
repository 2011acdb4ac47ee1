//! Crashes of one manager, of the leader, and of all managers.

use std::{
    thread,
    time::{Duration, Instant},
};

use weft_tests::{Lab, eventually, stays};

const PATIENCE: Duration = Duration::from_secs(30);

#[test]
fn cluster_survives_a_crash_of_the_leader() {
    let lab = Lab::cluster_with_real_timers("failover", 3, 1);
    lab.network("shop", "10.20.0.0/24");
    lab.serve(
        "web",
        &["--network", "shop", "--replicas", "2", "--constraint", "node.hostname==n4"],
    );
    let before: Vec<String> =
        lab.host(4).containers("web").iter().map(|c| c.id().to_owned()).collect();
    eventually("three managers vote", PATIENCE, || {
        let info = lab.host(1).weft(&["info"]).text()?;
        if info.matches(":2377").count() >= 3 { Ok(()) } else { Err(info) }
    });
    let first = lab.leader(1).expect("a leader");
    let others: Vec<usize> = (1..=3).filter(|n| *n != first).collect();
    lab.host(first).kill9();
    let start = Instant::now();
    let second = eventually("there is a new leader", PATIENCE, || {
        let now = lab.leader(others[0])?;
        if now == first { Err("the old leader is still reported".into()) } else { Ok(now) }
    });
    eprintln!("new leader after {:?}", start.elapsed());
    assert!(others.contains(&second));
    // Both remaining managers accept writes.
    for n in &others {
        let name = format!("net{n}");
        lab.host(*n).weft(&["network", "create", "-d", "overlay", &name]).ok();
    }
    lab.host(others[1]).cli("service scale web=3").ok();
    let now: Vec<String> =
        lab.host(4).containers("web").iter().map(|c| c.id().to_owned()).collect();
    assert!(before.iter().all(|id| now.contains(id)), "a healthy task was replaced");
    // The restarted manager receives the changes that it missed.
    lab.host(first).start();
    eventually("the restarted manager has all changes", PATIENCE, || {
        let list = lab.host(first).cli("network ls --format {{.Name}}").text()?;
        let all = others.iter().all(|n| list.contains(&format!("net{n}")));
        if all { Ok(()) } else { Err(list) }
    });
    lab.nodes_ready(4);
    // Without a majority, writes are rejected quickly with an error about the missing managers.
    for n in &others {
        lab.host(*n).kill9();
    }
    let start = Instant::now();
    let said = lab.host(first).cli("network create -d overlay never");
    assert_eq!(said.code, 1, "{said}");
    assert!(start.elapsed() < Duration::from_secs(20), "{:?}: {said}", start.elapsed());
    for n in &others {
        lab.host(*n).start();
    }
    lab.nodes_ready(4);
}

#[test]
#[ignore = "soak: a further case"]
fn names_and_virtual_addresses_work_without_managers() {
    let lab = Lab::cluster_with_real_timers("all-dead", 1, 2);
    lab.network("shop", "10.20.0.0/24");
    lab.serve(
        "web",
        &["--network", "shop", "--replicas", "2", "--constraint", "node.role==worker"],
    );
    let clients = lab.clients("shop");
    let client = &clients[1];
    let works = |when: &str| {
        for name in ["tasks.web", "web", "web.1"] {
            client.eventually(&format!("{when}: {name}"), 10, |c| c.lookup(name));
        }
        client.eventually(when, 10, |c| c.tcp("web", 80));
        let far = lab.host(3).container("web").address("shop").expect("address");
        client.eventually(&format!("{when}: the other worker"), 10, |c| c.tcp(&far, 80));
    };
    works("with a manager");
    let before = lab.host(2).snapshot();
    lab.host(1).kill9();
    works("without a manager");
    stays("names still resolve after the timeout of the session", Duration::from_secs(6), || {
        client.lookup("tasks.web")?;
        client.tcp("web", 80).map(drop)
    });
    lab.host(2).restart();
    works("after a restart without a manager");
    assert_eq!(before.changes(&lab.host(2).snapshot()), Vec::<String>::new());
    let ids: Vec<String> =
        lab.host(2).containers("web").iter().map(|c| c.id().to_owned()).collect();
    // The manager restarts. Healthy tasks are not replaced.
    lab.host(1).start();
    lab.nodes_ready(3);
    works("with a manager again");
    let now: Vec<String> =
        lab.host(2).containers("web").iter().map(|c| c.id().to_owned()).collect();
    assert_eq!(ids, now);
}

#[test]
#[ignore = "soak: restarts several managers"]
fn cluster_recovers_after_a_crash_of_all_managers() {
    let lab = Lab::cluster_with_real_timers("all-killed", 3, 0);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop", "--replicas", "3"]);
    let ids = |lab: &Lab| -> Vec<String> {
        lab.hosts().flat_map(|host| host.containers("web")).map(|c| c.id().to_owned()).collect()
    };
    let before = ids(&lab);
    for host in lab.hosts() {
        host.kill9();
    }
    for n in [2, 3, 1] {
        lab.host(n).start();
    }
    eventually("there is a leader", PATIENCE, || lab.leader(1));
    lab.nodes_ready(3);
    assert!(lab.host(2).cli("network ls").ok().contains("shop"));
    stays("healthy tasks continue to run", Duration::from_secs(5), || {
        let now = ids(&lab);
        if now == before { Ok(()) } else { Err(format!("{now:?}, previously {before:?}")) }
    });
    lab.host(3).cli("service scale web=4").ok();

    // A new store replays memberships that have the previous stores of the others. In the third
    // round at the latest, its leader is one of those.
    for _ in 0..3 {
        let leader = eventually("there is a leader", PATIENCE, || lab.leader(1));
        let (demoted, other) = (lab.host(leader), lab.host(leader % 3 + 1));
        other.weft(&["node", "demote", &demoted.name()]).ok();
        let said = other.weft(&["node", "promote", &demoted.name()]).ok();
        assert!(said.ends_with("in the cluster."), "{said}");
        lab.nodes_ready(3);
    }

    // Only the leader exchanges messages with a manager whose store was wiped.
    let leader = eventually("there is a leader", PATIENCE, || lab.leader(1));
    let (wiped, follower) = (lab.host(leader % 3 + 1), lab.host((leader + 1) % 3 + 1));
    wiped.kill9();
    std::fs::remove_dir_all(wiped.state_dir().join("raft")).expect("the store can be removed");
    wiped.start();
    eventually("a follower reports the missing vote", PATIENCE, || {
        let said = follower.weft(&["doctor"]).stdout;
        let named = said.contains(&format!("the vote of manager {} is missing", wiped.name()));
        if named { Ok(()) } else { Err(said) }
    });
    follower.cli("node demote self").refused(1, &["no quorum", &wiped.name()]);
}

#[test]
#[ignore = "soak: restarts several managers"]
fn nodes_join_during_a_crash_of_the_leader() {
    let lab = Lab::cluster_with_real_timers("join-kill", 3, 0);
    lab.network("shop", "10.20.0.0/24");
    let first = lab.leader(1).expect("a leader");
    let survivor = (1..=3).find(|n| *n != first).expect("there are three managers");
    let token = lab.token("worker");
    let joiners = lab.more_hosts(4, 4);
    for host in &joiners {
        host.start();
    }
    let results: Vec<_> = thread::scope(|scope| {
        let started: Vec<_> = joiners
            .iter()
            .map(|host| {
                let argv = host.weft_argv(&[
                    "cluster",
                    "join",
                    "--token",
                    &token,
                    &format!("10.99.0.{first}:2377"),
                ]);
                let mut command =
                    host.command(&argv.iter().map(String::as_str).collect::<Vec<_>>());
                scope.spawn(move || command.output().expect("weft can be started"))
            })
            .collect();
        lab.host(first).kill9();
        started.into_iter().map(|one| one.join().expect("the thread has not panicked")).collect()
    });
    eventually("there is a new leader", PATIENCE, || {
        lab.leader(survivor).and_then(|n| {
            if n == first { Err("the old leader is still reported".into()) } else { Ok(n) }
        })
    });
    // Each join either succeeded or can be repeated, and creates only one node.
    for (host, result) in joiners.iter().zip(&results) {
        let told = String::from_utf8_lossy(&result.stderr).into_owned();
        eventually(&format!("{} is a member ({told})", host.name()), PATIENCE, || {
            let info = host.weft(&["info"]).text()?;
            if info.contains("Cluster: active") {
                return Ok(());
            }
            let again = ["cluster", "join", "--token", &token, &format!("10.99.0.{survivor}:2377")];
            host.weft(&again).text().map(drop)
        });
    }
    lab.host(first).start();
    eventually("each node is listed once and is ready", PATIENCE, || {
        let list = lab
            .host(survivor)
            .weft(&["node", "ls", "--format", "{{.Hostname}} {{.Status}}"])
            .text()?;
        let once = joiners.iter().all(|host| {
            let name = format!("{} ", host.name());
            let mine: Vec<&str> = list.lines().filter(|line| line.starts_with(&name)).collect();
            mine.iter().filter(|line| line.ends_with("Ready")).count() == 1
        });
        if once { Ok(()) } else { Err(list) }
    });
}

#[test]
#[ignore = "soak: a further case"]
fn one_of_two_managers_keeps_its_vote_until_the_other_has_removed_it() {
    let lab = Lab::cluster_with_real_timers("demote-stall", 2, 0);
    let first = eventually("there is a leader", PATIENCE, || lab.leader(1));
    let (demoted, other) = (lab.host(first), lab.host(3 - first));
    let log = || std::fs::read_to_string(demoted.log()).expect("the log can be read");
    let (before, began) = (log().len(), Instant::now());
    let argv = demoted.weft_argv(&["node", "demote", "self"]);
    let mut command = demoted.command(&Vec::from_iter(argv.iter().map(String::as_str)));
    let mut demotion = command.spawn().expect("weft starts");
    // The new leader removes the vote within milliseconds.
    while !log()[before..].contains("no longer the leader") && began.elapsed() < PATIENCE {
        thread::yield_now();
    }
    other.freeze(true);
    thread::sleep(Duration::from_secs(5));
    other.freeze(false);
    assert!(demotion.wait().expect("a child process").success());
    other.cli("network create -d overlay alone").ok();

    // A manager that leaves by force outlasts a stall, too.
    other.weft(&["node", "promote", &demoted.name()]).ok();
    other.freeze(true);
    eventually("the quorum is lost", PATIENCE, || {
        demoted.cli("info --format {{.Raft.Leader}}").is("")
    });
    let (before, argv) = (log().len(), demoted.weft_argv(&["cluster", "leave", "--force"]));
    let mut command = demoted.command(&Vec::from_iter(argv.iter().map(String::as_str)));
    let mut leave = command.spawn().expect("weft starts");
    eventually("the first attempt fails", PATIENCE, || {
        log()[before..].contains("failed to demote").then_some(()).ok_or_else(String::new)
    });
    other.freeze(false);
    assert!(leave.wait().expect("a child process").success());
    other.cli("network create -d overlay again").ok();
}
