//! Faults between services and between nodes.

use std::time::Duration;

use weft_tests::{Container, Host, Lab, stays};

use crate::publish::{weft, words};

/// Flags of `fault add`, exit code, and words of the error.
const BAD: &[(&str, i32, &[&str])] = &[
    ("--from wbe --to db --partition", 1, &["wbe"]),
    ("--from web --to node=n9 --partition", 1, &["n9"]),
    ("--from web --to n2 --partition", 1, &["node=n2"]),
    ("--from label=a --to db --partition", 1, &["SERVICE.SLOT"]),
    ("--from db.0 --to db --partition", 1, &["no such slot"]),
    ("--from db.1 --to 1.db --partition", 1, &["must differ"]),
    ("--from web --to 10.0.0.1 --partition", 1, &["10.0.0.1", "an address"]),
    ("--from web --to db", 2, &["--partition"]),
    ("--from web --to db --partition --delay 1s", 2, &["--delay"]),
    ("--from web --to db --loss 0", 1, &["change nothing"]),
    ("--from web --to db --loss 101%", 2, &["100%"]),
    ("--from web --to db --rate 5mbps", 2, &["mbit"]),
    ("--from web --to db --delay 5ms --jitter 6ms", 1, &["exceed"]),
    ("--from web --to db --partition --for 25h", 1, &["24h"]),
    ("--from web --to db --partition --port 1-100", 1, &["16"]),
    ("--from node=n1 --to node=n2 --partition --port 22", 1, &["between nodes"]),
];

fn add(host: &Host, flags: &str) -> String {
    host.cli(&format!("fault add -q {flags}")).ok()
}

fn counter(host: &Host, id: &str, name: &str) -> u64 {
    let text = host.cli(&format!("fault inspect --format {{{{.Counters.{name}}}}} {id}")).ok();
    text.parse().expect("a number")
}

/// Returns the round-trip time of a ping in milliseconds.
fn round_trip(from: &Container<'_>, to: &str) -> f64 {
    let text = from.exec(&["ping", "-c1", "-W10", to]).ok();
    let time = text.split("time=").nth(1).and_then(|rest| rest.split(' ').next());
    time.and_then(|time| time.parse().ok()).expect("a time")
}

/// Runs a script on the host, in the network namespace of a container.
fn beside(host: &Host, container: &Container<'_>, script: &str) -> String {
    host.sh(&format!("nsenter -t {} -n {script}", container.pid().expect("a process"))).ok()
}

#[track_caller]
fn has_nothing_left(host: &Host, container: &Container<'_>) {
    host.eventually("no table or thread of a fault is left", 30, |host| {
        let threads = std::fs::read_dir(format!("/proc/{}/task", host.pid())).expect("threads");
        let names =
            threads.flatten().flat_map(|it| std::fs::read_to_string(it.path().join("comm")));
        let tables = host.sh("nft list tables").ok() + &beside(host, container, "nft list tables");
        let all = tables + &names.collect::<String>();
        if all.contains("weft-fault") || all.contains("weft-delay") { Err(all) } else { Ok(()) }
    });
}

#[test]
fn faults_follow_services_and_end_on_time() {
    let lab = Lab::cluster_with_real_timers("faults", 1, 1);
    let (n1, n2) = (lab.host(1), lab.host(2));
    weft(&lab, "network create -d overlay --ipv6 shop").ok();
    lab.serve("web", &words("--network shop --constraint node.hostname==n1"));
    lab.serve("db", &words("--network shop --constraint node.hostname==n2"));
    let others = lab.clients("shop");
    let (web, db) = (n1.container("web"), n2.container("db"));
    let vips = ["a", "aaaa"].map(|kind| web.lookup_type("db", kind).expect("a VIP").remove(0));
    vips.iter().for_each(|vip| web.pings(vip));

    weft(&lab, "fault add --from web --to db --partition").refused(1, &["--allow-faults"]);
    weft(&lab, "cluster update --allow-faults").ok();
    for (flags, code, expected) in BAD {
        weft(&lab, &format!("fault add {flags}")).refused(*code, expected);
    }
    weft(&lab, "fault run --from web --to bd --partition -- true").refused(125, &["bd"]);
    weft(&lab, "fault rm --local --node n2").refused(2, &["--node"]);
    weft(&lab, "fault ls -q").is("").expect("refused faults leave nothing");

    // A fault is in force when `add` returns, and over when `rm` does.
    weft(&lab, "fault add --from web --to db --partition").prints(&["f1 is active on 2 nodes"]);
    for vip in &vips {
        web.tcp(vip, 80).expect_err("the partition drops it");
        others[0].tcp(vip, 80).expect("other services are not affected");
    }
    db.ping("web").expect_err("a partition goes both ways");
    assert!(counter(n1, "f1", "Dropped") >= 3);
    weft(&lab, "top").prints(&["fault f1 (partition between web and db) ends in"]);
    n2.cli("doctor").prints(&["fault f1"]);
    weft(&lab, "trace web db:80").refused(1, &["weft fault rm f1"]);
    beside(n2, &db, "nft flush table inet weft-fault-1");
    n2.eventually("the rules are repaired", 30, |host| {
        let rules = beside(host, &db, "nft list table inet weft-fault-1");
        if rules.contains("drop") { Ok(()) } else { Err(rules) }
    });
    weft(&lab, "fault rm f1").is("f1").expect("the ID");
    web.tcp("db", 80).expect("the link is back");
    weft(&lab, "fault rm f1").refused(1, &["no such fault"]);
    weft(&lab, "events --since 10m --until 0s --filter type=fault")
        .prints(&["fault create f1 (effect=partition, from=web", "fault remove f1"]);

    let id = add(n1, "--from web --to db --reject --port 80");
    for vip in &vips {
        let error = web.tcp(vip, 80).expect_err("the connection is refused");
        assert!(error.contains("refused"), "{error}");
        web.udp(vip, 80).expect("other ports are not affected");
    }
    weft(&lab, &format!("fault rm {id}")).ok();

    // Delays add up, also on one node, and a partition wins.
    let slow = add(n1, "--from web,clients-shop --to db --delay 200ms");
    add(n1, "--from web --to db --delay 100ms --both --rate 1mbit");
    assert!(round_trip(&web, &vips[1]) >= 400.0);
    assert!(round_trip(&others[1], "db") >= 200.0);
    assert_eq!(counter(n1, &slow, "Delayed"), 2);
    add(n1, "--from web --to db --loss 100%");
    web.ping("db").expect_err("all packets are lost");
    assert_eq!(weft(&lab, "fault rm --all").ok().lines().count(), 3);
    has_nothing_left(n2, &db);

    let run = ["fault", "run", "--from", "web", "--to", "db", "--partition", "--", "sh", "-c"];
    let script = format!(
        "{} || exit 7",
        n1.weft_argv(&["exec", web.id(), "peer", "tcp", "db", "80"]).join(" ")
    );
    let ran = n1.weft(&[&run[..], &[&script]].concat());
    assert_eq!(ran.code, 7, "{ran}");
    weft(&lab, "fault ls -q").is("").expect("the fault ends with the command");

    // A slot stays cut off when its task is replaced and moves, and a new task cannot send first.
    add(n1, "--from db.1 --to db,web --partition --one-way");
    let ready = "--constraint-rm node.hostname==n2 --constraint-add node.hostname==n1 --replicas 2";
    weft(&lab, &format!("service update {ready} db")).ok();
    let [first, second] = ["db.1", "db.2"]
        .map(|name| move |to: &str| n1.cli(&format!("exec {name} ping -c1 -W1 {to}")).text());
    first("web").expect_err("the slot is cut off");
    first("2.db").expect_err("also from the other tasks of its service");
    first("1.db").expect("but not from itself");
    second("web").expect("other slots are not affected");
    lab.service(
        "late",
        &words("--network shop --replicas 0"),
        &["sh", "-c", "peer udp web 80 1; sleep 1000"],
    );
    add(n1, "--from late --to web --partition --one-way");
    weft(&lab, "service update --replicas 2 late").ok();
    let answers = n1.eventually("both tasks have tried", 30, |host| {
        host.cli("service logs --raw late")
            .text()
            .and_then(|it| if it.lines().count() < 2 { Err(it) } else { Ok(it) })
    });
    assert!(answers.lines().all(|line| line.starts_with("none")), "{answers}");
    weft(&lab, "cluster update --allow-faults=false").ok();
    has_nothing_left(n1, &web);

    // The kernel ends a fault without the daemon, and a restart does not revive it.
    weft(&lab, "cluster update --allow-faults").ok();
    let target = others[1].address("shop").expect("an address");
    add(n1, "--from web --to clients-shop --partition --one-way --for 8s");
    n2.kill9();
    web.ping(&target).expect_err("the partition outlasts the daemon");
    web.pings(&target);
    n2.start();
    n2.wait_until_ready();
    web.ping(&target).expect("the fault has ended");
    n1.eventually("the fault is not listed", 30, |host| host.cli("fault ls -q").is(""));
}

#[test]
#[ignore = "soak: waits for the renewal of a fault"]
fn partition_of_nodes_is_renewed_and_removed_from_the_side_that_is_cut_off() {
    let lab = Lab::new("faults-nodes", 3);
    // The next leader's clock is beyond the end of each fault.
    lab.hosts().skip(1).for_each(|host| host.clock("+200"));
    lab.hosts().for_each(Host::start);
    lab.hosts().for_each(Host::wait_until_ready);
    lab.found(3, 0);
    weft(&lab, "cluster update --allow-faults").ok();
    weft(&lab, "network create -d overlay plain").ok();
    weft(&lab, "network create -d overlay -o encrypted sealed").ok();
    let networks = ["plain", "sealed"].map(|name| {
        let tasks = lab.clients(name);
        let addresses: Vec<_> =
            tasks.iter().map(|it| it.address(name).expect("an address")).collect();
        addresses.iter().for_each(|address| tasks.iter().for_each(|task| task.pings(address)));
        (tasks, addresses)
    });
    let (n1, n2) = (lab.host(1), lab.host(2));
    assert_eq!(lab.leader(1), Ok(1));

    let id = add(n2, "--from node=n3 --to node=n2 --delay 200ms");
    for (tasks, addresses) in &networks {
        assert!(round_trip(&tasks[2], &addresses[1]) >= 200.0);
    }
    n2.cli(&format!("fault rm {id}")).ok();

    let apart = "fault add --from node=n1,n2,n3 --to node=n1,n2,n3 --partition --for 2m";
    weft(&lab, apart).refused(1, &["majority", "--force"]);
    let added = n2.cli("fault add --from node=n1 --to node=n2,n3 --partition --for 2m");
    assert!(added.stderr.contains("n1 is the leader; the others will elect"), "{added}");
    added.prints(&["f2 is active on 3 nodes"]);
    for (tasks, addresses) in &networks {
        tasks[0].ping(&addresses[1]).expect_err("the tasks are cut off too");
        tasks[2].ping(&addresses[1]).expect("the majority is connected");
    }
    n1.sh(&format!("ping -c1 -W5 {}", n2.ip())).ok();
    n2.eventually("the others elect a leader", 60, |_| {
        lab.leader(2).and_then(|leader| if leader == 1 { Err("still n1".into()) } else { Ok(()) })
    });
    stays("the new leader keeps the fault", Duration::from_secs(2), || {
        n1.cli("fault ls -q").is("f2")
    });
    n1.eventually("errors blame the fault", 30, |host| {
        let top = host.cli("top");
        if top.stderr.contains("hint: weft fault rm f2") { Ok(()) } else { Err(top.to_string()) }
    });
    let removed = n1.cli("fault rm f2");
    assert_eq!((removed.ok().as_str(), removed.stderr.as_str()), ("f2", ""));
    lab.nodes_ready(3);

    // No manager has a leader while the command outlasts the first lease.
    let check = n1.weft_argv(&["fault", "ls", "--local", "-q"]).join(" ");
    let run = "fault run --force --from node=n1,n2,n3 --to node=n1,n2,n3 --partition -- sh -c";
    let script = format!("sleep 12; {check}");
    n2.weft(&[&words(run)[..], &[&script]].concat()).is("f3").expect("the fault was renewed");
    n1.eventually("the cluster has a leader again", 60, |_| lab.leader(1));
    lab.nodes_ready(3);

    let remove = n1.weft_argv(&["fault", "rm", "--all"]).join(" ");
    let run = format!("fault run --from node=n1 --to node=n2 --delay 1ms -- {remove}");
    n1.cli(&run).refused(125, &["did not last"]);

    let id = add(n1, "--from node=n1 --to node=n2 --loss 100%");
    n2.cli("fault rm --local").is(&id).expect("the ID");
    let listed = n1.eventually("the manager knows of it", 30, |host| {
        Some(host.cli("fault ls")).filter(|it| !it.stderr.is_empty()).ok_or("no warning".to_owned())
    });
    assert!(listed.stderr.contains("n2: removed there"), "{listed}");
    n1.cli("fault rm --all").ok();
    has_nothing_left(n1, &n1.container("clients-sealed"));

    lab.host(3).kill9();
    n1.eventually("a fault that one node cannot confirm is withdrawn", 60, |host| {
        let refused = host.cli("fault add --from node=n1 --to node=n3 --delay 1ms");
        if refused.stderr.contains("no answer from n3") { Ok(()) } else { Err(refused.to_string()) }
    });
    n1.cli("fault ls -q").is("").expect("nothing is left of it");
    lab.host(3).start();
}
