//! The scope of rules: all addresses of a node, and a task until it has stopped.

use weft_tests::{Lab, TIMEOUT, eventually};

use crate::public_addresses::{FIRST, join};

#[test]
fn a_prefix_opens_no_address_of_a_node() {
    let lab = Lab::new("node-addresses", 2);
    lab.host(1).sh("ip address add 10.99.0.101/24 dev eth0").ok();
    lab.hosts().for_each(|host| host.start());
    lab.found(1, 1);
    let _server = lab.outside_server(7000);
    lab.network("net", "10.20.0.0/24");
    lab.serve("app", &["--network=net", "--constraint=node.hostname==n2", "--egress=10.99.0.0/24"]);
    let app = lab.host(2).container("app");
    let reaches = |place: &str| app.sh(&format!("nc -w 1 {place} -e true")).text();
    eventually("the LAN is open", TIMEOUT, || reaches("10.99.0.254 7000"));
    assert!(reaches("10.99.0.101 2377").is_err());

    lab.host(1).cli("service update -q --egress-add host:2377 app").ok();
    eventually("the node is open", TIMEOUT, || reaches("10.99.0.101 2377"));
}

#[test]
#[ignore = "soak: a further case"]
fn beyond_a_nat_a_private_address_is_a_node_only_if_the_node_answers_there() {
    let lab = Lab::new("two-sides", 2);
    let home = lab.site(2);
    home.place(2, FIRST);
    lab.host(1).sh("ip address add 10.99.0.101/24 dev eth0").ok();
    // The address of a machine beside n1.
    lab.host(2).sh("ip address add 10.99.0.77/32 dev eth0").ok();
    lab.outside("ip address add 10.99.0.77/24 dev br0").ok();
    lab.hosts().for_each(|host| host.start());
    lab.found(1, 0);
    join(&lab, 2, "worker", "10.99.0.1:2377").ok();
    lab.nodes_ready(2);
    let _server = lab.outside_server(7000);
    lab.host(1).cli("network create -d overlay --opt encrypted net").ok();
    lab.serve("app", &["--network=net", "--mode=global", "--egress=10.99.0.0/24"]);
    let reaches = |host: usize, place: &str| {
        lab.host(host).container("app").sh(&format!("nc -w 1 {place} -e true")).text()
    };
    eventually("the neighbour is open", TIMEOUT, || reaches(1, "10.99.0.77 7000"));
    eventually("the outside is open", TIMEOUT, || reaches(2, "10.99.0.254 7000"));
    eventually("the node is closed", TIMEOUT, || match reaches(2, "10.99.0.101 2377") {
        Ok(_) => Err("it answers".to_owned()),
        Err(_) => Ok(()),
    });

    lab.host(1).cli("service update -q --egress-rm 10.99.0.0/24 --egress-add host app").ok();
    eventually("the node is open", TIMEOUT, || reaches(2, "10.99.0.101 2377"));
    assert!(reaches(1, "10.99.0.77 7000").is_err());
}

#[test]
#[ignore = "soak: a further case"]
fn a_rule_matches_from_the_start_of_its_client_until_it_has_stopped() {
    let lab = Lab::cluster("last-words", 1, 0);
    let host = lab.host(1);
    lab.network("net", "10.20.0.0/24");
    let create = |flags: &str, command: &str| {
        host.cli(&format!("service create -q --network net {flags} {} {command}", lab.image()))
    };
    create("--name db --accept app:80", "peer serve 80").warns(&["matches nothing"]);
    // As the first process of its container, sleep ignores the signal.
    create("--name app --stop-grace-period 10m", "sleep 9999").ok();
    let app = host.container("app");
    let db = host.container("db").address("net").unwrap();
    app.eventually("the rule matches", 30, |app| app.tcp(&db, 80));

    host.cli("service rm app").ok();
    // The node has applied the removal when it has applied a later change.
    create("--name other", "sleep 9999").ok();
    app.tcp(&db, 80).expect("a task that stops is still accepted");
    assert!(host.container("other").tcp(&db, 80).is_err());
}
