//! A live route gets another service, or another kind of certificate.

use std::fs;

use serde_json::{Value, json};
use weft_tests::{Lab, Output, TIMEOUT, eventually};

use super::{NINETY_DAYS, NODES, SHOP, answers, curl, prepare, web, weft};

/// Deploys one service with the route and a published port. nginx listens on `port`.
fn release(lab: &Lab, name: &str, port: u16, flags: &str) -> Output {
    let service = json!({
        "image": lab.image(),
        "command": format!("sh /web {name}"),
        "environment": { "PORT": port },
        "ports": ["7000:80"],
        "x-weft-routes": [{ "name": SHOP, "port": 80, "tls": false }],
        "x-weft-max-error-ratio": 0.05,
        "deploy": { "update_config": { "monitor": "100ms" } },
    });
    let file = lab.dir().join("shop.yml");
    let services = Value::from_iter([(name, service)]);
    fs::write(&file, json!({ "services": services }).to_string()).expect("the lab is writable");
    weft(lab, &format!("stack deploy -q {flags} -c {} shop", file.display()))
}

#[test]
#[ignore = "soak: takes over half a minute"]
fn bad_release_under_a_new_name_fails_and_is_rolled_back() {
    let lab = Lab::cluster("route-heir", 1, 0);
    let ca = prepare(&lab, NINETY_DAYS);
    ca.point(SHOP, &NODES[..1]);
    let serves = |name: &str| {
        for url in [format!("http://{SHOP}"), format!("http://{SHOP}:7000")] {
            answers(&lab, &ca.root(), NODES[0], &url, name);
        }
    };
    release(&lab, "old", 80, "").ok();
    serves("old");
    release(&lab, "new", 81, "--prune").refused(1, &["answered with 5xx"]);
    weft(&lab, "stack history shop").prints(&["failed"]);
    weft(&lab, "stack rollback -q shop").warns(&["port 7000 leaves shop_new"]);
    serves("old");

    weft(&lab, "service rm shop_new").ok();
    release(&lab, "good", 80, "--prune").ok();
    serves("good");
    weft(&lab, "stack rollback shop 1").refused(1, &["weft service rm shop_good"]);
}

#[test]
#[ignore = "soak: a further case"]
fn own_certificate_serves_until_the_first_order_has_succeeded() {
    let lab = Lab::cluster("own-to-acme", 1, 0);
    let ca = prepare(&lab, NINETY_DAYS);
    ca.self_signed("own", &format!("DNS:{SHOP}"));
    let [own, key, pair] = ["own.pem", "own.key", "pair"].map(|name| ca.file(name));
    lab.outside(&format!("cat {own} {key} >{pair}")).ok();
    weft(&lab, &format!("secret create tls {pair}")).ok();
    web(&lab, "web", "-p 8080:80");
    weft(&lab, &format!("route create -d --certificate tls {SHOP} web:80")).ok();
    let url = format!("https://{SHOP}");
    answers(&lab, &own, NODES[0], &url, "web");

    // The name is not in DNS, so nothing is ordered. The command returns after the edge has the change.
    weft(&lab, &format!("route create --replace {SHOP} web:80")).warns(&["not found in DNS"]);
    curl(&lab, &own, NODES[0], &url).prints(&["web"]);
    ca.point(SHOP, &NODES[..1]);
    eventually("the order succeeds", TIMEOUT, || weft(&lab, &format!("route retry {SHOP}")).text());
    answers(&lab, &ca.root(), NODES[0], &url, "web");
}
