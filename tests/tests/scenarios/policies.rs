//! Policies inside an overlay network.

use weft_tests::{Container, Lab};

use crate::{
    metrics,
    publish::{connect, weft, words},
};

/// Flags of `policy create`, exit code, and words of the error.
const BAD: &[(&str, i32, &[&str])] = &[
    ("--network none1 --from web --to db", 1, &["none1"]),
    ("--network shop --from wbe --to db", 1, &["wbe"]),
    ("--network ingress --from web --to db", 1, &["not on network"]),
    ("--network shop --from web --to db WEB-to-db", 1, &["exists"]),
    ("--network shop --from web --to db a/b", 1, &["policy name"]),
    ("--network shop --from web --to db --port 1-65535", 1, &["64"]),
    ("--network shop --from web --to db --port 0", 2, &["65535"]),
    ("--network shop --from label=a --to db", 2, &["service=NAME"]),
];

#[track_caller]
fn allowed(from: &Container<'_>, probe: impl Fn(&Container<'_>) -> Result<String, String>) {
    from.eventually("the connection is allowed", 30, probe);
}

#[track_caller]
fn denied(from: &Container<'_>, probe: impl Fn(&Container<'_>) -> Result<String, String>) {
    from.eventually("the connection is denied", 30, |from| probe(from).map_or(Ok(()), Err));
}

#[test]
fn first_policy_denies_everything_else() {
    let lab = Lab::new("policies", 2);
    lab.host(1).start();
    lab.host(2).start_with(&["--metrics-addr", metrics::ADDRESS]);
    lab.host(2).eventually("the daemon answers", 30, |host| host.weft(&["info"]).text());
    lab.found(1, 1);
    weft(&lab, "network create -d overlay --ipv6 shop").ok();
    lab.serve("web", &words("--network shop --constraint node.hostname==n1"));
    let flags = words("--network shop --constraint node.hostname==n2 -p 8080:80");
    lab.service("db", &flags, &["sh", "-c", "peer serve 81 & peer serve 80"]);
    let others = lab.clients("shop");
    let (web, db) = (lab.host(1).container("web"), lab.host(2).container("db"));
    let both =
        |name| ["a", "aaaa"].map(|kind| web.lookup_type(name, kind).expect("a VIP").remove(0));
    let (db_vips, web_vips) = (both("db"), both("web"));

    let create = "policy create --network shop --from service=web --to service=db --port 80/tcp";
    let plan = weft(&lab, &format!("{create} --dry-run")).ok();
    assert_eq!(plan, "allow web -> db: 80/tcp\ndeny  clients-shop -> db\ndeny  db -> db");
    others.iter().for_each(|other| allowed(other, |c| c.tcp("db", 80)));
    allowed(&web, |c| c.tcp("db", 81));
    assert_eq!(weft(&lab, create).ok(), "web-to-db");
    for ((to_db, to_web), other) in db_vips.iter().zip(&web_vips).zip(&others) {
        denied(other, |c| c.tcp(to_db, 80));
        allowed(&web, |c| c.tcp(to_db, 80));
        denied(&web, |c| c.udp(to_db, 80));
        // The protected service gets the replies to its own requests.
        allowed(&db, |c| c.tcp(to_web, 80).and(c.udp(to_web, 80)).and(c.ping(to_web)));
    }
    denied(&web, |c| c.tcp("db", 81));
    connect(lab.outside_pid(), "10.99.0.1:8080");
    let page = metrics::get(lab.host(2), "/metrics").expect("metrics");
    let drops = page.lines().find_map(|line| line.strip_prefix("weft_policy_drops_total{} "));
    assert!(drops.is_some_and(|count| count != "0"), "{page}");

    for (flags, code, expected) in BAD {
        weft(&lab, &format!("policy create {flags}")).refused(*code, expected);
    }
    weft(&lab, "policy create --network shop --from web --to db").ok();
    allowed(&web, |c| c.udp("db", 81));
    let list = weft(&lab, "policy ls --format {{.Name}}:{{.Ports}}").ok();
    assert_eq!(list, "web-to-db:80/tcp\nweb-to-db-2:all");
    weft(&lab, "policy rm web-to-db web-to-db-2").ok();
    allowed(&others[0], |c| c.tcp("db", 80));
    weft(&lab, "policy rm web-to-db").refused(1, &["no such policy"]);
}

#[test]
#[ignore = "soak: a further case"]
fn address_of_an_allowed_client_gives_no_access_while_the_server_is_out_of_touch() {
    let lab = Lab::cluster_with_real_timers("policies-reuse", 1, 1);
    weft(&lab, "network create -d overlay --attachable --subnet 10.20.0.0/29 shop").ok();
    let on = |n| format!("--network shop --endpoint-mode dnsrr --constraint node.hostname==n{n}");
    lab.serve("db", &words(&on(2)));
    lab.serve("web", &words(&on(1)));
    weft(&lab, "policy create --network shop --from web --to db").ok();
    let (web, db) = (lab.host(1).container("web"), lab.host(2).container("db"));
    let [old, server] = [&web, &db].map(|c| c.address("shop").expect("an address"));
    denied(&lab.run("other", &words("--network shop"), &["sleep", "1000"]), |c| c.tcp(&server, 80));
    allowed(&web, |c| c.tcp(&server, 80));
    lab.host(2).eventually("the node of the server knows the client", 30, |host| {
        host.sh(&format!("nft list set bridge weft trusted4 | grep {old}")).text()
    });

    lab.host(2).kill9();
    weft(&lab, "service rm web").ok();
    lab.host(1).eventually("the address is free again", 30, |host| {
        let line =
            format!("run -d --name heir --network shop --ip {old} {} sleep 1000", lab.image());
        host.cli(&line).text()
    });
    let heir = lab.host(1).container_named("heir");
    heir.tcp(&server, 80).expect_err("the policy denies it");
    heir.udp(&server, 80).expect_err("the policy denies it");
    lab.host(2).start();
}
