//! Rolling upgrade of a cluster from each earlier release to this one.

use std::{fs, time::Duration};

pub use weft_tests::released_binary as program;
use weft_tests::{Lab, eventually};

use crate::publish::drain::Load;

const PATIENCE: Duration = Duration::from_secs(30);

/// Script that creates networks one after the other until the file `stop` exists in the directory.
/// It writes the names of the created networks to `made`, and errors to `refused`. An interrupted
/// attempt may have succeeded.
const WRITER: &str = "cd \"$1\"; i=0; rm -f stop made refused; while [ ! -e stop ]; do i=$((i+1)); \
    if said=$(\"$0\" network create -d overlay w$i 2>&1) || echo \"$said\" | grep -q 'already exists'; \
    then echo w$i >>made; else echo \"$said\" >>refused; fi; done";

#[test]
#[ignore = "soak: builds the old release"]
fn rolling_upgrade_from_0_1_0_interrupts_nothing() {
    upgrade("0.1.0", &["--network", "host"]);
}

#[test]
#[ignore = "soak: builds the old release"]
fn rolling_upgrade_from_0_2_0_interrupts_nothing() {
    upgrade("0.2.0", &["--constraint", "engine.labels.retired!=yes"]);
}

#[test]
#[ignore = "soak: builds the old release"]
fn rolling_upgrade_from_0_3_0_interrupts_nothing() {
    upgrade("0.3.0", &[]);
}

#[test]
#[ignore = "soak: builds the old release"]
fn rolling_upgrade_from_0_4_0_interrupts_nothing() {
    upgrade("0.4.0", &[]);
}

/// Upgrades a cluster of `release`. `newer` are flags of a service that this release lacks, if any.
fn upgrade(release: &str, newer: &[&str]) {
    let old = program(release);
    let runs_old = format!("runs {release}");
    let lab = Lab::new("upgrade", 4);
    for host in lab.hosts() {
        host.runs(&old);
        host.start();
    }
    // In 0.1.0, `cluster join` returns before the manager votes.
    lab.found_with(3, 1, |_| {});
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop", "--replicas", "4"]);
    let clients = lab.clients("shop");
    let tasks = || -> Vec<String> {
        lab.hosts()
            .flat_map(|host| host.containers("web"))
            .map(|task| task.id().to_owned())
            .collect()
    };
    let before = tasks();
    let target = lab.host(4).container("web").address("shop").expect("address");
    let pid = clients[0].pid().expect("pid").to_string();
    let mut flow = lab
        .host(1)
        .command(&["nsenter", "-t", &pid, "-n", &lab.peer(), "flow", &target, "80"])
        .spawn()
        .expect("nsenter");

    // Services of 0.1.0 cannot publish ports, so the load goes only through the VIP.
    let vip = format!("{}:80", clients[0].lookup("web").expect("the VIP").remove(0));
    let load =
        Load::start([0, 1, 2, 3].map(|n| (clients[n].pid().expect("pid") as u32, vip.clone())));

    let image = lab.image();
    let create = |flags: &[&'static str]| {
        [&["service", "create", "--name", "new"], flags, newer, &[&image, "sleep", "1000"]].concat()
    };
    let leader = lab.leader(1).expect("a leader");
    let mut order = vec![leader];
    order.extend((1..=4).filter(|n| *n != leader));
    // The writer runs on the last host, whose own restart interrupts a call.
    let last = order[3];
    let new = weft_tests::weft_binary();
    for n in &order {
        let (host, other) = (lab.host(*n), lab.host(if *n == 1 { 2 } else { 1 }));
        let program = other.weft_argv(&[]).remove(0);
        let directory = lab.dir().display().to_string();
        let mut writer = other.command(&["sh", "-c", WRITER, &program, &directory]);
        let mut writer = writer.spawn().expect("sh runs");
        host.stop();
        host.runs(&new);
        host.start();
        lab.nodes_ready(4);
        fs::write(lab.dir().join("stop"), "").expect("the file can be written");
        writer.wait().expect("child process");
        assert_eq!(fs::read_to_string(lab.dir().join("refused")).unwrap_or_default(), "");
        let written =
            fs::read_to_string(lab.dir().join("made")).expect("the script has created networks");
        let list = lab.host(1).cli("network ls --format {{.Name}}").ok();
        for name in written.lines() {
            assert!(list.lines().any(|line| line == name), "{name} was lost: {list}");
            lab.host(1).weft(&["network", "rm", name]).ok();
        }
        crate::helpers::leaves_no_process_of(host, &old);
        load.assert_no_failure(&format!("upgrade of n{n}"));
        assert_eq!(tasks(), before, "after the upgrade of n{n}");
        assert_eq!(
            flow.try_wait().expect("child process"),
            None,
            "the connection was interrupted by the upgrade of n{n}"
        );
        for client in &clients {
            client.eventually("the service responds", 10, |client| client.tcp("web", 80));
        }
        if *n != last
            && !newer.is_empty()
            && lab.leader(1).is_ok_and(|leader| order[..order.len() - 1].contains(&leader))
        {
            let leads = lab.leader(1).expect("a leader");
            // A leader of the old release does not support the option.
            if order.iter().take_while(|done| *done != n).chain([n]).any(|done| *done == leads) {
                lab.host(*n).weft(&create(&["-d"])).refused(1, &["on every node", &runs_old]);
            }
        }
    }
    drop(load);
    let _ = flow.kill();
    let _ = flow.wait();
    lab.host(1).weft(&create(&[])).ok();
    let joiner = &lab.more_hosts(5, 1)[0];
    joiner.runs(&old);
    joiner.start();
    let (token, manager) = (lab.token("worker"), format!("{}:2377", lab.host(1).ip()));
    let joined = joiner.weft(&["cluster", "join", "--token", &token, &manager]);
    match newer {
        [] => _ = joined.ok(),
        _ => _ = joined.refused(1, &[&format!("runs Weft {release}"), "install"]),
    }
    eventually("the service is listed", PATIENCE, || lab.host(1).cli("service ps web").text());
}

#[test]
#[ignore = "soak: builds the old release"]
fn project_of_0_4_0_returns_to_its_host_paths_after_down() {
    let old = program("0.4.0");
    let lab = Lab::new("upgrade-compose", 2);
    for host in lab.hosts() {
        host.runs(&old);
        host.start();
    }
    lab.found(2, 0);
    let directory = lab.dir().display();
    let file = format!("{directory}/compose.yaml");
    let text = format!(
        "
name: shop
services:
  app: {{image: app, init: true, volumes: ['{directory}/app:/app', './media:/m', './media/uploads:/u']}}
  db:
    image: app
    init: true
    volumes: ['{directory}/db:/db']
    deploy: {{placement: {{constraints: [node.labels.disk==ssd]}}}}
"
    );
    fs::write(&file, text).expect("the directory is writable");
    let first = lab.host(1);
    let old_up = |n| {
        let program = old.display().to_string();
        first.run(&[&program, "-H", &lab.host(n).uri(), "compose", "-f", &file, "up"]).ok()
    };
    let compose = |line: &str| first.cli(&format!("compose -f {file} {line}")).ok();
    let nodes = || compose("ps --format {{.Node}}");
    for host in lab.hosts() {
        host.cli(&format!("load -i {}", lab.image_archive("app:latest").display())).ok();
    }
    first.cli("node update --label-add disk=ssd n2").ok();
    old_up(1);
    for host in lab.hosts() {
        host.runs(&weft_tests::weft_binary());
        host.restart();
    }
    eventually("both nodes are upgraded", PATIENCE, || {
        let versions = first.cli("node ls --format {{.EngineVersion}}").text()?;
        if versions.contains("0.4.0") { Err(versions) } else { Ok(()) }
    });
    first.cli("node update --label-add disk=ssd n1").ok();
    compose("down -v");
    first.cli(&format!("compose -f {file} up")).warns(&["./media/uploads covers any files"]);
    assert_eq!(nodes(), "n1\nn2");
    compose("down -v");
    old_up(2);
    assert_eq!(compose("ps --format {{.Node}} app"), "n1");
}
