//! Each change of routes in a bad release, against each way back. Visitors must see what they saw before,
//! and restricted pages must stay closed.

use std::fs;

use serde_json::{Value, json};
use weft_tests::Lab;

use super::{NINETY_DAYS, NODES, SHOP, answers, curl, prepare, weft};

const SITE: &str = "";
const ADMIN: &str = "/admin";

/// The paths of [`SHOP`] that lead to `web` and to `next`.
type Paths = [&'static [&'static str]; 2];

/// The paths before and in the bad release.
const CHANGES: [(Paths, Paths); 4] = [
    ([&[SITE, ADMIN], &[]], [&[SITE], &[ADMIN]]),
    ([&[SITE, ADMIN], &[]], [&[ADMIN], &[SITE]]),
    ([&[SITE, ADMIN], &[]], [&[], &[SITE, ADMIN]]),
    ([&[SITE], &[]], [&[SITE], &[ADMIN]]),
];

fn service(lab: &Lab, name: &str, paths: &[&str]) -> Value {
    let route = |path: &&str| {
        let mut route = json!({ "name": format!("{SHOP}{path}"), "port": 80, "tls": false });
        if *path == ADMIN {
            route["allow"] = json!(["192.0.2.1"]);
        }
        route
    };
    json!({
        "image": lab.image(),
        "command": format!("sh /web {name}"),
        "ports": ["80"],
        "x-weft-routes": Vec::from_iter(paths.iter().map(route)),
        "deploy": { "update_config": { "monitor": "100ms" }, "rollback_config": { "monitor": "100ms" } },
    })
}

/// With a `failure_action`, `next` crashes.
fn deploy(lab: &Lab, paths: Paths, failure_action: Option<&str>) -> i32 {
    let mut next = service(lab, "next", paths[1]);
    if let Some(action) = failure_action {
        next["command"] = json!("false");
        next["deploy"]["update_config"] = json!({ "failure_action": action });
    }
    let services = json!({ "web": service(lab, "web", paths[0]), "next": next });
    let file = lab.dir().join("shop.yml");
    fs::write(&file, json!({ "services": services }).to_string()).expect("the lab is writable");
    // The first file of a case may lack a restricted route that the removed stack had.
    let flag = if failure_action.is_none() { "--open-access" } else { "" };
    weft(lab, &format!("stack deploy -q {flag} -c {} shop", file.display())).code
}

/// `command` is the way back of a paused release; without one, Weft rolls back.
fn play(name: &str, command: Option<&str>) {
    let lab = Lab::cluster(name, 1, 0);
    let ca = prepare(&lab, NINETY_DAYS);
    for (before, bad) in CHANGES {
        println!("{before:?} to {bad:?}");
        assert_eq!(deploy(&lab, before, None), 0);
        assert_eq!(deploy(&lab, bad, Some(command.map_or("rollback", |_| "pause"))), 1);
        if let Some(line) = command {
            weft(&lab, line).ok();
        }
        answers(&lab, &ca.root(), NODES[0], &format!("http://{SHOP}"), "web");
        let admin = format!("-w '%{{http_code}}' http://{SHOP}{ADMIN}");
        curl(&lab, &ca.root(), NODES[0], &admin).prints(&["403"]);
        weft(&lab, "stack rm shop").ok();
    }
}

#[test]
#[ignore = "soak: takes over half a minute"]
fn automatic_rollback_returns_moved_routes() {
    play("routes-back", None);
}

#[test]
#[ignore = "soak: repeats the table of the automatic rollback"]
fn rollback_of_one_service_returns_moved_routes() {
    play("routes-back-by-hand", Some("service rollback --keep-restrictions shop_next"));
}

#[test]
#[ignore = "soak: takes over half a minute"]
fn no_rollback_returns_to_a_certificate_that_has_expired() {
    let lab = Lab::cluster("expired-way-back", 1, 0);
    let ca = prepare(&lab, NINETY_DAYS);
    for name in ["old", "new"] {
        ca.self_signed(name, &format!("DNS:{SHOP}"));
    }
    let [old, new] = ["old", "new"].map(|name| ca.file(name));
    lab.outside(&format!(
        "openssl x509 -in {old}.pem -key {old}.key -days -1 | cat - {old}.key >{old}
         cat {new}.pem {new}.key >{new}"
    ))
    .ok();
    let deploy = |certificate: &str, command: &str| {
        let mut service = service(&lab, "web", &[]);
        service["command"] = json!(command);
        service["deploy"]["update_config"] =
            json!({ "failure_action": "rollback", "monitor": "1s" });
        service["x-weft-routes"] =
            json!([{ "name": SHOP, "port": 80, "certificate": certificate }]);
        let secrets = json!({ "old": { "file": old }, "new": { "file": new } });
        let file = ca.file("shop.yml");
        fs::write(&file, json!({ "services": { "web": service }, "secrets": secrets }).to_string())
            .expect("the lab is writable");
        weft(&lab, &format!("stack deploy -q -c {file} shop"))
    };
    for way_back in [None, Some("service rollback shop_web"), Some("stack rollback -q shop")] {
        deploy("old", "sh /web first").ok();
        let second = deploy("new", way_back.map_or("false", |_| "sh /web second"));
        match way_back {
            Some(line) => weft(&lab, line).warns(&["keeps its present certificate"]),
            None => drop(second.refused(1, &["rolled back"])),
        }
        answers(&lab, &format!("{new}.pem"), NODES[0], &format!("https://{SHOP}"), "first");
        weft(&lab, "stack rm shop").ok();
    }
}
