//! Orders of certificates, and their limits.

use std::fs;

use weft_tests::{Lab, Pebble, TIMEOUT, eventually};

use super::{
    NINETY_DAYS, NODES, SHOP, answers, curl, deploy, deploy_until_ready, listed, prepare, web,
};
use crate::publish::weft;

/// Applies a verdict to the authority's requests for challenges.
fn block_validation(lab: &Lab, verdict: &str) {
    let chain = format!("type filter hook output priority 0; tcp dport 80 {verdict};");
    lab.outside(&format!("nft 'table inet ca {{ chain out {{ {chain} }}; }}'")).ok();
}

fn allow_validation(lab: &Lab) {
    lab.outside("nft delete table inet ca").ok();
}

#[test]
#[ignore = "soak: takes over half a minute"]
fn three_nodes_share_one_order_and_a_new_leader_continues() {
    let lab = Lab::cluster_with_real_timers("acme", 3, 0);
    let ca = prepare(&lab, NINETY_DAYS);
    let (routes, url) = (format!("'{SHOP}:80', '{SHOP}/b:80'"), format!("https://{SHOP}"));
    let early = deploy(&lab, &routes, "");
    assert!(!early.ok().contains("ready") && early.stderr.contains("is not ready"), "{early}");
    assert!(early.stderr.contains("you accept the terms"), "{early}");
    listed(&lab, "waiting: the name is not found in DNS");
    ca.point(SHOP, &[NODES[0], "fd99::fe"]);
    listed(&lab, "the name points to fd99::fe (no known address of a node)");
    assert_eq!(ca.orders(), 0);
    ca.point(SHOP, &NODES);
    deploy_until_ready(&lab, &routes, "");
    for node in NODES.into_iter().chain(["[fd99::2]"]) {
        answers(&lab, &ca.root(), node, &url, "shop");
    }
    assert_ne!(curl(&lab, &ca.root(), NODES[0], "https://unknown.example.test").code, 0);
    weft(&lab, "stack rm shop").ok();
    deploy_until_ready(&lab, &routes, "");
    assert_eq!(ca.orders(), 1);
    weft(&lab, &format!("cluster backup {}", ca.file("backup"))).prints(&["It is encrypted"]);

    block_validation(&lab, "drop");
    ca.point("api.example.test", &NODES);
    let leader = eventually("there is a leader", TIMEOUT, || lab.leader(1));
    weft(&lab, "route create -d api.example.test shop_web:80").ok();
    eventually("the authority validates", TIMEOUT, || {
        (ca.logged("http://api.example.test") > 0).then_some(()).ok_or("not yet".to_owned())
    });
    lab.host(leader).kill9();
    allow_validation(&lab);
    answers(&lab, &ca.root(), NODES[leader % 3], "https://api.example.test", "shop");
    assert_eq!((ca.orders(), ca.logged("accounts in memory")), (2, 1));
}

#[test]
#[ignore = "soak: waits for repeated orders"]
fn failures_and_advice_cannot_use_up_the_limits() {
    let lab = Lab::cluster("limits", 1, 0);
    let mut ca = prepare(&lab, NINETY_DAYS);
    ca.point(SHOP, &NODES[..1]);
    web(&lab, "web", "-p 8080:80");
    block_validation(&lab, "reject with tcp reset");
    let (create, retry) = (format!("route create -d {SHOP} web:80"), format!("route retry {SHOP}"));
    weft(&lab, &create).ok();
    listed(&lab, "connection refused; next order in");
    eventually("the limit is reached", TIMEOUT * 2, || {
        weft(&lab, &retry).refused(1, &["no certificate"]);
        (ca.orders() >= 4).then_some(()).ok_or("too few orders".to_owned())
    });
    allow_validation(&lab);
    weft(&lab, &format!("route rm {SHOP}")).ok();
    lab.host(1).restart();
    weft(&lab, &create).ok();
    weft(&lab, &retry).refused(1, &["the authority says"]);
    assert_eq!(ca.orders(), 4);

    fs::write(ca.file("advice.py"), include_str!("advice.py")).unwrap();
    ca.spawn(&format!("python3 advice.py {}", Pebble::DIRECTORY));
    weft(&lab, "cluster update --acme-directory https://10.99.0.254:14001/dir").ok();
    eventually("the renewals stop", TIMEOUT * 2, || {
        weft(&lab, "route ls").has("not renewed: the name has had too many orders")
    });
    assert_eq!(ca.logged("Issued certificate serial"), 4);
    answers(&lab, &ca.root(), NODES[0], &format!("https://{SHOP}"), "web");
}

#[test]
#[ignore = "soak: waits for a minute"]
fn a_leader_that_cannot_reach_the_name_orders_later() {
    let lab = Lab::cluster("hairpin", 1, 0);
    let ca = prepare(&lab, NINETY_DAYS);
    ca.point(SHOP, &NODES[..1]);
    let rule = "type filter hook output priority 0; ip daddr 10.99.0.1 tcp dport 80 drop;";
    lab.host(1).sh(&format!("nft 'table inet own {{ chain out {{ {rule} }}; }}'")).ok();
    deploy(&lab, &format!("'{SHOP}:80'"), "").ok();
    listed(&lab, "(node n1), where port 80 fails: timed out");
    eventually("the order succeeds", TIMEOUT * 4, || {
        std::thread::sleep(std::time::Duration::from_secs(1));
        weft(&lab, "route ls").has("until")
    });
    assert_eq!(ca.orders(), 1);
}

#[test]
fn host_keeps_the_certificate_of_a_secret_until_its_first_order_succeeds() {
    let lab = Lab::cluster("handover", 1, 0);
    let ca = prepare(&lab, NINETY_DAYS);
    for name in ["first", "second"] {
        ca.self_signed(name, &format!("DNS:{SHOP}"));
        let stem = ca.file(name);
        lab.outside(&format!("cat {stem}.pem {stem}.key >{stem}")).ok();
        weft(&lab, &format!("secret create {name} {stem}")).ok();
    }
    web(&lab, "site", "-p 8001:80");
    web(&lab, "old", "-p 8002:80");
    weft(&lab, &format!("route create -d --certificate first {SHOP}/old old:80")).ok();
    weft(&lab, &format!("route create -d --certificate second {SHOP} site:80"))
        .refused(1, &["a host has one certificate"]);
    weft(&lab, &format!("route create -d --replace {SHOP} site:80")).ok();
    let (first, url) = (ca.file("first.pem"), format!("https://{SHOP}"));
    answers(&lab, &first, NODES[0], &url, "site");

    weft(&lab, "service rm old").ok();
    weft(&lab, "secret rm first").ok();
    listed(&lab, "not found in DNS");
    answers(&lab, &first, NODES[0], &url, "site");
    ca.point(SHOP, &NODES[..1]);
    weft(&lab, &format!("route retry {SHOP}"));
    answers(&lab, &ca.root(), NODES[0], &url, "site");
}
