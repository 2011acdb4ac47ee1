//! Connections of services on several hosts over an overlay network, by name.

use std::collections::BTreeSet;

use weft_tests::Lab;

#[test]
fn services_on_two_hosts_reach_each_other_by_name() {
    let lab = Lab::cluster("first-two", 1, 1);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("left", &["--network", "shop", "--constraint", "node.hostname==n1"]);
    lab.serve("right", &["--network", "shop", "--constraint", "node.hostname==n2"]);
    let (left, right) = (lab.host(1).container("left"), lab.host(2).container("right"));
    left.pings("right");
    right.pings("left");
    // Connections to the addresses of tasks, and with TCP and UDP in both directions.
    left.pings("tasks.right");
    right.pings("left.1");
    for (from, to, back) in [(&left, "right", &left), (&right, "left", &right)] {
        let own = back.address("shop").expect("address");
        let said = from.eventually("the server responds over TCP", 5, |c| c.tcp(to, 80));
        assert!(said.ends_with(&own), "{said}: the client has the address {own}");
        let said = from.eventually("the server responds over UDP", 5, |c| c.udp(to, 80));
        assert!(said.ends_with(&own), "{said}: the client has the address {own}");
    }
    // Packets of the maximum size pass unchanged in both directions.
    for (server, client, name) in [(&right, &left, "right"), (&left, &right, "left")] {
        let make = "dd if=/dev/urandom of=/www/file bs=1M count=8 2>/dev/null; \
                    httpd -p 8080 -h /www; md5sum </www/file";
        let sum = server.sh(make).ok();
        let got = client.sh(&format!("wget -qO- http://{name}:8080/file | md5sum"));
        assert_eq!(got.ok(), sum);
    }
}

#[test]
#[ignore = "soak: takes over half a minute"]
fn replicas_on_three_hosts_reach_each_other_by_name() {
    let lab = Lab::cluster("first-three", 1, 2);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop", "--replicas", "6"]);
    let clients = lab.clients("shop");
    let places = lab.host(1).cli("service ps web --format {{.Node}}").ok();
    let mut places: Vec<&str> = places.lines().collect();
    places.sort_unstable();
    assert_eq!(places, ["n1", "n1", "n2", "n2", "n3", "n3"], "replicas are not spread evenly");
    for client in &clients {
        client.eventually("the name has the addresses of all tasks", 5, |c| {
            let found = c.lookup("tasks.web")?;
            if found.len() == 6 { Ok(()) } else { Err(format!("{found:?}")) }
        });
        for address in client.lookup("tasks.web").expect("tasks") {
            client.pings(&address);
        }
        client.pings("web");
        let answers: BTreeSet<String> = (0..64)
            .map(|_| client.tcp("web", 80).expect("a connection to the service"))
            .map(|said| said.split(' ').next().unwrap_or_default().to_owned())
            .collect();
        assert_eq!(answers.len(), 6, "not every task responds: {answers:?}");
    }
    // A broadcast reaches every task exactly once.
    let shouted = clients[1].exec(&["peer", "shout", "10.20.0.255", "80"]).ok();
    let heard: BTreeSet<&str> = shouted.lines().collect();
    assert_eq!((heard.len(), shouted.lines().count()), (6, 6), "{shouted}");
    let list =
        lab.host(1).weft(&["service", "ls", "--format", "{{.Name}} {{.Mode}} {{.Replicas}}"]);
    let list = list.ok();
    assert!(list.lines().any(|line| line == "web replicated 6/6"), "{list}");
    assert!(list.lines().any(|line| line == "clients-shop global 3/3"), "{list}");
}

#[test]
#[ignore = "soak: a further case"]
fn users_rule_on_the_bridge_sees_all_bytes_of_busy_containers() {
    const FILE: u64 = 32 << 20;
    const ROUNDS: u64 = 5;
    let lab = Lab::cluster("busy", 1, 0);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("left", &["--network", "shop"]);
    lab.serve("right", &["--network", "shop"]);
    let host = lab.host(1);
    let (left, right) = (host.container("left"), host.container("right"));
    right.sh(&format!("truncate -s {FILE} /www/file; httpd -p 8080 -h /www")).ok();
    left.pings("tasks.right");
    let chain = "chain c { type filter hook forward priority 0; tcp sport 8080 counter; }";
    host.sh(&format!("nft 'table bridge own {{ {chain}; }}'")).ok();
    // The pauses spread the load over several seconds.
    let download = "wget -qO /dev/null http://tasks.right:8080/file && sleep 1";
    left.sh(&format!("for _ in $(seq {ROUNDS}); do {download} || exit; done")).ok();
    let seen = host.sh("nft list table bridge own | sed -n 's/.* bytes //p'").ok();
    assert!(seen.parse::<u64>().expect("a counter") >= ROUNDS * FILE, "the rule saw {seen} bytes");
}
