//! Routes behind haproxy, with the two configurations of the guide.

use std::fs;

use weft_tests::{Lab, TIMEOUT, eventually};

use super::{NINETY_DAYS, SHOP, prepare, web, weft};

const PAGE: &str = include_str!("../../../../docs/guides/load-balancers.md");
const BALANCER: &str = "10.99.0.254";

/// Starts haproxy with a configuration of the page. The certificate is in `site.pem`.
fn start(lab: &Lab, number: usize) {
    let block = PAGE.split("```haproxy\n").nth(number).and_then(|rest| rest.split("```").next());
    let config =
        block.expect("the page has it").replace("10.0.0.", "10.99.0.").replace("/etc/haproxy/", "");
    fs::write(lab.dir().join("haproxy.cfg"), config).expect("the lab is writable");
    lab.outside(&format!(
        "cd {}; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN=shop \
         -addext subjectAltName=DNS:{SHOP} -addext basicConstraints=CA:FALSE -keyout key -out site.pem; cat key >>site.pem
         usr=/usr/local/lib/weft-tests/balancer/usr; LD_LIBRARY_PATH=$(echo $usr/lib/*-gnu) $usr/sbin/haproxy -D -n 100 -f haproxy.cfg",
        lab.dir().display())).ok();
}

/// Waits until a request from a host gets an answer with this text or status.
#[track_caller]
fn gets(lab: &Lab, from: usize, via: &str, flags: &str, expected: &str) {
    let curl =
        format!("curl -sk -m 5 --noproxy '*' -w '%{{http_code}}' --connect-to ::{via}: {flags}");
    eventually(&curl, TIMEOUT, || lab.host(from).sh(&curl).has(expected));
}

#[test]
#[ignore = "soak: needs HAProxy"]
fn behind_a_tcp_balancer_a_visitor_cannot_choose_its_address() {
    let lab = Lab::cluster("tcp-balancer", 1, 1);
    let _ca = prepare(&lab, NINETY_DAYS);
    web(&lab, "web", "");
    start(&lab, 1);
    weft(&lab, &format!("secret create tls {}/site.pem", lab.dir().display())).ok();
    weft(&lab, &format!("route create -d --certificate tls --allow 10.99.0.1 {SHOP} web:80")).ok();
    // A cluster may have both settings.
    weft(&lab, &format!("cluster update --proxy-protocol {BALANCER} --trusted-proxy {BALANCER}"))
        .ok();

    let claim = &format!("-H 'X-Forwarded-For: 10.99.0.1' https://{SHOP}");
    gets(&lab, 1, BALANCER, claim, "web 10.99.0.1");
    gets(&lab, 2, BALANCER, claim, "403");
    gets(&lab, 2, "10.99.0.1", &format!("--haproxy-protocol http://{SHOP}"), "400");
    lab.outside(&format!("curl -sk --noproxy '*' --connect-to ::10.99.0.1: {claim}"))
        .prints(&["PROXY protocol"]);

    let health = "http://any.test/.well-known/weft/health";
    gets(&lab, 1, "10.99.0.2", health, "200");
    weft(&lab, "node drain n2").ok();
    gets(&lab, 1, "10.99.0.2", health, "503");
    gets(&lab, 1, BALANCER, &format!("{health} {health} {health}"), "200ok\n200ok\n200");
}

#[test]
#[ignore = "soak: a further case"]
fn node_that_reaches_no_task_fails_the_health_check() {
    let lab = Lab::cluster("edge-reach", 1, 1);
    let _ca = prepare(&lab, NINETY_DAYS);
    web(&lab, "web", "--constraint node.hostname==n1");
    // A wrong port is wrong at all nodes, and no reason to prefer one.
    weft(&lab, &format!("route create -d --no-tls {SHOP} web:81")).ok();
    gets(&lab, 1, "10.99.0.2", &format!("http://{SHOP}"), "502");
    let health = "http://any.test/.well-known/weft/health";
    let rule = "type filter hook input priority 0; udp dport 4789 drop;";
    lab.host(2).sh(&format!("nft 'table inet own {{ chain in {{ {rule} }}; }}'")).ok();
    gets(&lab, 1, "10.99.0.2", health, "no task can be reached\n503");
    lab.host(2).sh("nft delete table inet own").ok();
    gets(&lab, 1, "10.99.0.2", health, "200");
}

#[test]
#[ignore = "soak: needs HAProxy"]
fn behind_a_proxy_that_ends_tls_a_route_is_ready_and_has_a_password() {
    let lab = Lab::cluster("http-balancer", 1, 1);
    let ca = prepare(&lab, NINETY_DAYS);
    ca.point(SHOP, &[BALANCER]);
    web(&lab, "web", "");
    start(&lab, 2);
    fs::write(ca.file("logins"), "me:sesame\nyou:space \n").unwrap();
    weft(&lab, &format!("secret create logins {}", ca.file("logins"))).ok();
    weft(&lab, &format!("cluster update --trusted-proxy {BALANCER}")).ok();
    let create = format!(
        "route create --replace --no-tls --basic-auth logins --allow 10.99.0.7/24 {SHOP} web:80"
    );
    let said = weft(&lab, &create).stderr;
    assert!(said.contains("line 2 has a space") && said.contains("all of 10.99.0.0/24"), "{said}");
    eventually("the route is ready", TIMEOUT, || weft(&lab, &create).has("is ready"));

    gets(&lab, 2, BALANCER, &format!("-u me:sesame https://{SHOP}"), "web 10.99.0.2");
    gets(&lab, 2, BALANCER, &format!("https://{SHOP}"), "401");
    gets(&lab, 2, "10.99.0.1", &format!("-u me:sesame http://{SHOP}"), "needs HTTPS");
    lab.outside("curl -s --noproxy '*' http://10.99.0.1/").prints(&["ok"]);
}
