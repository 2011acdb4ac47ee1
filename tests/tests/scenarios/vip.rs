//! Virtual address of a service: load balancing, and changes of its backends.

use std::{
    collections::BTreeMap,
    io::{BufRead as _, BufReader},
    time::{Duration, Instant},
};

use weft_tests::{Container, Lab, eventually};

/// Maximum time until an ended task is removed from names and VIPs.
const REMOVE_AFTER: Duration = Duration::from_secs(1);
/// Additional time for starting a process in a container, on a busy machine.
const SLACK: Duration = Duration::from_millis(700);

fn responses(c: &Container<'_>, times: usize) -> BTreeMap<String, usize> {
    let mut found = BTreeMap::new();
    for _ in 0..times {
        let said = c.tcp("web", 80).expect("the service responds");
        *found.entry(said.split(' ').next().unwrap_or_default().to_owned()).or_default() += 1;
    }
    found
}

#[test]
fn vip_balances_connections_and_keeps_the_clients_address() {
    let lab = Lab::cluster("vip", 1, 1);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop", "--replicas", "4"]);
    let clients = lab.clients("shop");
    for client in &clients {
        let own = client.address("shop").expect("address");
        client.eventually("the service responds", 10, |c| c.tcp("web", 80));
        let answers = responses(client, 64);
        assert_eq!(answers.len(), 4, "{answers:?}");
        for (name, count) in &answers {
            assert!((8..=24).contains(count), "{name} got {count} of 64: {answers:?}");
        }
        let said = client.tcp("web", 80).expect("tcp");
        assert!(said.ends_with(&format!(" {own}")), "{said}: the client is {own}");
        let said = client.udp("web", 80).expect("udp");
        assert!(said.ends_with(&format!(" {own}")), "{said}: the client is {own}");
        client.ping("web").expect("ping");
    }
    // A task can connect to its own service, including itself.
    let task = &lab.host(1).containers("web")[0];
    for _ in 0..8 {
        task.tcp("web", 80).expect("a task reaches its own service");
    }
}

#[test]
#[ignore = "soak: a further case"]
fn ended_task_is_removed_from_the_vip_within_a_second() {
    let lab = Lab::cluster("vip-gone", 1, 1);
    lab.network("shop", "10.20.0.0/24");
    // The long delay prevents a replacement of the ended task during the test.
    let flags = ["--network", "shop", "--replicas", "2", "--restart-delay", "60s"];
    lab.serve("web", &flags);
    let clients = lab.clients("shop");
    let client = &clients[0];
    client.eventually("both tasks respond", 10, |c| {
        let found = responses(c, 8);
        if found.len() == 2 { Ok(()) } else { Err(format!("{found:?}")) }
    });
    // A UDP client keeps sending packets to one of the tasks.
    let mut flow = client.spawn(&["peer", "udp", "web", "80", "1000"]);
    let mut lines =
        BufReader::new(flow.stdout.take().expect("stdout is piped")).lines().map_while(Result::ok);
    let first = lines.next().expect("a task responds");
    let name = first.split(' ').next().expect("a name").to_owned();
    let (host, task) = lab
        .hosts()
        .flat_map(|host| host.containers("web").into_iter().map(move |task| (host, task)))
        .find(|(_, task)| task.id().starts_with(&name))
        .expect("the task that answered");
    host.weft(&["kill", task.id()]).ok();
    let killed = Instant::now();
    let other = lines.find(|line| !line.starts_with("none") && !line.starts_with(&name));
    let moved = killed.elapsed();
    assert!(other.is_some(), "no other task received the packets");
    // The client waits one second for each lost reply.
    assert!(
        moved < REMOVE_AFTER + Duration::from_secs(1) + SLACK,
        "the packets were lost for {moved:?}"
    );
    eventually("the ended task is removed from the name", REMOVE_AFTER + SLACK, || {
        let found = client.lookup("tasks.web")?;
        if found.len() == 1 { Ok(()) } else { Err(format!("{found:?}")) }
    });
    // The ended task receives no more connections.
    let answers = responses(client, 32);
    assert_eq!(answers.len(), 1, "{answers:?}");
    let _ = flow.kill();
    let _ = flow.wait();

    // Without backends, connections are refused immediately instead of timing out.
    lab.host(1).cli("service scale web=0").ok();
    client.eventually("the connection is refused immediately", 10, |c| {
        let start = Instant::now();
        let said = c.exec(&["peer", "tcp", "web", "80"]);
        let refused = said.stderr.contains("refused") && start.elapsed() < REMOVE_AFTER;
        if refused { Ok(()) } else { Err(said.to_string()) }
    });
}

#[test]
#[ignore = "soak: a further case"]
fn connections_survive_changes_of_other_backends() {
    let lab = Lab::cluster("vip-flows", 1, 1);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop", "--constraint", "node.hostname==n2"]);
    let client = &lab.clients("shop")[0];
    client.eventually("the service responds", 10, |c| c.tcp("web", 80));
    let mut flow = client.spawn(&["peer", "flow", "web", "80"]);
    let mut lines =
        BufReader::new(flow.stdout.take().expect("stdout is piped")).lines().map_while(Result::ok);
    assert!(lines.next().is_some(), "the connection was not established");
    lab.host(1).cli("service scale web=4").ok();
    client.eventually("all four tasks respond", 10, |c| {
        let found = responses(c, 16);
        if found.len() == 4 { Ok(()) } else { Err(format!("{found:?}")) }
    });
    lab.host(1).cli("service scale web=1").ok();
    client.eventually("only one task responds", 10, |c| {
        let found = responses(c, 8);
        if found.len() == 1 { Ok(()) } else { Err(format!("{found:?}")) }
    });
    assert_eq!(flow.try_wait().expect("child process"), None, "the connection was interrupted");
    assert!(lines.next().is_some(), "the connection ended");
    let _ = flow.kill();
    let _ = flow.wait();
}

/// Four services with two tasks on eight dual-stack networks have as many elements as 64 services
/// on one network, with far fewer containers.
#[test]
#[ignore = "soak: starts many tasks"]
fn containers_on_large_networks_get_only_the_vips_that_they_use() {
    let lab = Lab::cluster("vip-large", 1, 0);
    let host = lab.host(1);
    let names: Vec<String> = (0..8).map(|number| format!("net{number}")).collect();
    for (number, name) in names.iter().enumerate() {
        let subnets =
            [format!("--subnet=10.20.{number}.0/24"), format!("--subnet=fd20:{number}::/64")];
        host.weft(&[
            "network",
            "create",
            "-d",
            "overlay",
            "--ipv6",
            &subnets[0],
            &subnets[1],
            name,
        ])
        .ok();
    }
    let networks: Vec<&str> = names.iter().flat_map(|name| ["--network", name]).collect();
    for name in ["web", "a", "b", "c"] {
        lab.serve(name, &[&networks[..], &["--replicas", "2"]].concat());
    }
    lab.service("client", &networks, &["sleep", "1000000"]);
    let client = host.container("client");
    let loaded = || {
        let netns =
            host.weft(&["inspect", "-f", "{{.NetworkSettings.SandboxKey}}", client.id()]).ok();
        let sets = host.sh(&format!("nsenter --net={netns} sh -c 'nft list set inet weft vips4; nft list set inet weft vips6'")).ok();
        sets.matches("10.20.").count() + sets.matches("fd20:").count()
    };
    // Without packet queues, a container gets all 64 VIPs.
    let has_queues = host.sh(include_str!("../../packet-queues.sh")).text().is_ok();
    let assert_used = |count| assert_eq!(loaded(), if has_queues { count } else { 64 });
    assert_used(0);
    assert_eq!(responses(&client, 4).len(), 2);
    assert_used(1);
    host.restart();
    client.eventually("a new VIP is loaded", 20, |c| c.udp("a", 80));
    assert_used(2);
    host.cli("service scale web=3").ok();
    client.eventually("the new task responds", 10, |c| {
        let found = responses(c, 6);
        if found.len() == 3 { Ok(()) } else { Err(format!("{found:?}")) }
    });
}
