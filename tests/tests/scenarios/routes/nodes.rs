//! Which nodes serve routes, and how they share their ports.

use std::net::TcpListener;

use weft_tests::{Host, Lab, TIMEOUT, eventually, inside};

use super::{NINETY_DAYS, NODES, SHOP, answers, prepare, web};
use crate::{
    public_addresses::{FIRST, join},
    publish::weft,
};

/// Returns the process that listens on port 80; empty if there is none.
pub(super) fn edge_pid(host: &Host) -> String {
    host.sh(r"ss -Hltnp sport = :80 | sed 's/.*pid=\([0-9]*\).*/\1/'").ok()
}

#[test]
fn edge_shares_port_443_with_the_cluster_and_reaches_closed_nodes() {
    let lab = Lab::new("route-office", 2);
    let (manager, office, site) = (lab.host(1), lab.host(2), lab.site(2));
    site.place(2, FIRST);
    let rules = "type filter hook output priority 0; ip daddr 10.99.0.0/24 tcp dport != 443 drop; \
                 oifname eth0 meta l4proto udp drop;";
    office.sh(&format!("nft 'table inet site {{ chain out {{ {rules} }}; }}'")).ok();
    manager.start_with(&["--extra-port", "443"]);
    manager.wait_until_ready();
    office.start();
    lab.found(1, 0);
    let ca = prepare(&lab, NINETY_DAYS);
    ca.point(SHOP, &NODES[..1]);
    let (url, root) = (format!("https://{SHOP}"), ca.root());
    web(&lab, "web", "--replicas 1");
    weft(&lab, &format!("route create {SHOP} web:80")).ok();
    answers(&lab, &root, NODES[0], &url, "web");

    join(&lab, 2, "worker", "10.99.0.1:443").ok();
    eventually("the node is closed", TIMEOUT * 2, || {
        weft(&lab, "node inspect -f {{.Status.NoPlainOverlays}} n2").is("true")
    });
    weft(&lab, "service update --constraint-add node.hostname==n2 web").ok();
    office.container("web");
    answers(&lab, &root, NODES[0], &url, "web 10.99.0.254");
    assert_eq!(edge_pid(office), "");
    assert_eq!(office.sh(&format!("grep 'started the edge' {}", office.log().display())).code, 1);

    weft(&lab, &format!("route rm {SHOP}")).ok();
    eventually("the daemon has its port again", TIMEOUT, || {
        manager.sh("ss -Hltnp sport = :443").has(&format!("pid={},", manager.pid()))
    });
}

#[test]
#[ignore = "soak: restarts the edge and its managers"]
fn edge_waits_for_its_port_passes_the_firewall_and_returns_without_managers() {
    let lab = Lab::new("route-nodes", 2);
    let worker = lab.host(2);
    worker.firewalld("nftables");
    lab.host(1).ufw();
    lab.host(1).firewall("ufw allow from 10.99.0.0/24").ok();
    lab.hosts().for_each(Host::start);
    lab.found(1, 1);
    let ca = prepare(&lab, NINETY_DAYS);
    ca.point(SHOP, &NODES[..1]);
    let (url, root) = (format!("https://{SHOP}"), ca.root());
    let rival = inside(worker.holder(), || TcpListener::bind("0.0.0.0:80")).unwrap();
    web(&lab, "web", "--constraint node.hostname==n2");
    let created = weft(&lab, &format!("route create {SHOP} web:80"));
    assert!(created.stderr.contains("open in the firewall of n1 (ufw)\n"), "{created}");
    eventually("the list names the node", TIMEOUT, || {
        let warnings = weft(&lab, "route ls").stderr;
        warnings.contains("routes are not served on n2").then_some(()).ok_or(warnings)
    });
    assert!(worker.cli("doctor").stdout.contains("port 80/tcp is in use"));
    drop(rival);
    answers(&lab, &root, NODES[1], &url, "web");
    worker.sh(&format!("kill -9 {}", edge_pid(worker))).ok();
    answers(&lab, &root, NODES[1], &url, "web");

    weft(&lab, "node update --label-add weft.edge=false n1").ok();
    eventually("the edge stops", TIMEOUT, || lab.host(1).sh("ss -Hltn sport = :80").is(""));
    lab.host(1).kill9();
    worker.kill9();
    worker.sh(&format!("kill -9 {}", edge_pid(worker))).ok();
    worker.start();
    answers(&lab, &root, NODES[1], &url, "web");
    worker.cli("cluster leave --force").ok();
    eventually("the edge stops", TIMEOUT, || worker.sh("ss -Hltn sport = :80").is(""));
}
