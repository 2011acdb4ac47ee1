//! A release succeeds or fails as a whole.

use std::{
    fs,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use serde_json::{Value, json};
use weft_tests::{Lab, Output, TIMEOUT, eventually};

use crate::{
    docker_api::{CLIENTS, ScriptLab},
    secrets::shell,
};

/// A service that runs `script` before it serves.
fn service(lab: &Lab, version: u32, script: &str) -> Value {
    let update = json!({ "monitor": "1s", "failure_action": "rollback" });
    json!({
        "image": lab.image(), "stop_grace_period": "0s", "environment": { "VERSION": version },
        "command": ["sh", "-c", format!("{script}; exec httpd -f -h /etc")],
        "deploy": { "update_config": update, "restart_policy": { "delay": "100ms" } },
    })
}

fn write(lab: &Lab, file: &Value) {
    fs::write(lab.dir().join("compose.yml"), file.to_string()).expect("the lab is writable");
}

fn deploy(lab: &Lab, file: &Value) -> Output {
    write(lab, file);
    shell(lab, 1, "weft stack deploy -q --prune -c compose.yml s")
}

fn comes_to(lab: &Lab, task: &str, expected: &str) {
    let script = format!("weft exec s_{task}.1 sh -c 'echo $VERSION $(cat /run/secrets/*)'");
    eventually(task, TIMEOUT, || shell(lab, 1, &script).is(expected));
}

#[test]
fn the_others_return_with_a_failed_service_unless_they_write_data() {
    let lab = Lab::cluster("whole", 1, 0);
    let file = |version, script| {
        let [mut web, mut worker, mut db] =
            [script, "true", "true"].map(|script| service(&lab, version, script));
        db["volumes"] = json!(["data:/data"]);
        (db["secrets"], web["secrets"]) = (json!(["shared"]), json!(["shared"]));
        worker["secrets"] = json!(["own"]);
        worker["deploy"]["update_config"] = json!({ "monitor": "100ms" });
        let content = json!({ "content": format!("key{version}") });
        json!({
            "services": { "web": web, "worker": worker, "db": db }, "volumes": { "data": {} },
            "secrets": { "shared": content, "own": content },
        })
    };
    deploy(&lab, &file(1, "true")).ok();
    let words = ["s_db writes data", "weft stack rollback s", "a typo"];
    deploy(&lab, &file(2, "sleep 0.7; echo a typo; exit 1")).refused(1, &words);
    comes_to(&lab, "worker", "1 key1");
    comes_to(&lab, "web", "1 key2");
    comes_to(&lab, "db", "2 key2");
    let weft = |line: &str| lab.host(1).cli(line);
    weft("top").prints(&["release 2 is half applied"]);
    weft("service rollback s_web").refused(1, &["rolled back already"]);
    weft("stack rollback s").ok();
    comes_to(&lab, "db", "1 key2");
    weft("top").prints(&["All nodes and services are healthy"]);

    shell(&lab, 1, "printf new | weft secret update s_own -").ok();
    let releases = || weft("stack history -q s").ok().lines().count();
    let before = releases();
    weft("service update -d --accept web s_db").refused(1, &["that service is named s_web"]);
    weft("service update -q --env-add A=1 s_worker").ok();
    assert_eq!(releases(), before + 1, "a change by hand is a release");
    weft("service update -q --env-add A=1 s_web").ok();
    weft("stack rollback -q s").ok();
    let variable = |task| shell(&lab, 1, &format!("weft exec s_{task}.1 sh -c 'echo $A'")).ok();
    assert_eq!([variable("web"), variable("worker")], ["", "1"]);
    weft("stack rm s").warns(&["secret s_own stays"]);
    deploy(&lab, &file(1, "true")).refused(1, &["would overwrite secret s_own"]);
    assert!(releases() > before, "the history outlasts the stack");
}

#[test]
fn a_route_stays_until_a_renamed_service_is_ready() {
    let lab = Lab::cluster("renamed", 1, 0);
    let file = |name: &str, script| {
        let mut web = service(&lab, 1, script);
        web["x-weft-routes"] = json!([{ "name": "shop.test", "port": 80, "tls": false }]);
        web["x-weft-max-error-ratio"] = json!(0.05);
        json!({ "services": { name: web, "worker": service(&lab, name.len() as u32, "true") } })
    };
    let visit =
        || lab.host(1).sh("busybox wget -qO- --header 'Host: shop.test' http://10.99.0.1/passwd");
    deploy(&lab, &file("web", "true")).ok();
    eventually("the site is up", TIMEOUT, || visit().text());
    let is_done = AtomicBool::new(false);
    let (renamed, crashed) = thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                visit().ok();
                // Paces the visitor; it waits for nothing.
                thread::sleep(Duration::from_millis(100));
            }
        });
        let both = (deploy(&lab, &file("site", "sleep 2")), deploy(&lab, &file("front", "exit 1")));
        is_done.store(true, Ordering::Relaxed);
        both
    });
    renamed.ok();
    crashed.refused(1, &["s_front"]);
    visit().ok();
    let names = lab.host(1).cli("service ls --format {{.Name}}").ok();
    assert!(names.contains("s_site") && !names.contains("s_web"), "{names}");
    comes_to(&lab, "worker", "4");

    let errors = "exec nc -ll -p 80 -e printf 'HTTP/1.0 500 X\\r\\n\\r\\n'";
    deploy(&lab, &file("broken", errors)).refused(1, &["stays with s_site", "gets 500"]);
    eventually("the site is back", TIMEOUT, || visit().text());
    comes_to(&lab, "worker", "4");
    let history = lab.host(1).cli("stack history --format {{.State}} s").ok();
    assert!(history.lines().skip(2).all(|state| state == "failed"), "{history}");
}

#[test]
fn dockers_client_makes_whole_releases_and_ends_no_route() {
    let scripts = ScriptLab::new("docker-releases", 1, &[]);
    let lab = &scripts.lab;
    let archive = lab.image_archive("app:1");
    let sh = |script: &str| {
        let socket = lab.host(1).run_dir().join("docker.sock");
        let docker =
            format!("docker() {{ {CLIENTS}/docker -H unix://{} \"$@\"; }}", socket.display());
        shell(lab, 1, &format!("{docker}; {script}"))
    };
    sh(&format!(
        "weft cluster init --advertise-addr 10.99.0.1; weft load -i {}",
        archive.display()
    ))
    .ok();
    let deploy = |front: &str, version| {
        let mut one = service(lab, version, "true");
        one["image"] = json!("app:1");
        write(lab, &json!({ "version": "3.9", "services": { front: one, "worker": one } }));
        sh("docker stack deploy --prune -c compose.yml s").ok();
        comes_to(lab, front, &version.to_string());
        comes_to(lab, "worker", &version.to_string());
    };
    let visit = || sh("busybox wget -qO- --header 'Host: shop.test' http://10.99.0.1/passwd");
    deploy("web", 1);
    sh("weft route create -d --no-tls --allow 10.99.0.0/24 shop.test s_web:80").ok();
    eventually("the site is up", TIMEOUT, || visit().text());
    deploy("web", 2);
    assert_eq!(sh("weft stack history -q s | xargs").ok(), "1 2 3");
    sh("weft stack rollback -q s").ok();
    comes_to(lab, "web", "1");
    comes_to(lab, "worker", "1");

    sh("weft service update -q --accept s_web s_worker").ok();
    deploy("front", 3);
    visit().ok();
    sh("weft service ls").prints(&["s_web", "s_front"]);
    sh("docker service rm s_web s_worker").ok();
    sh("weft route ls").prints(&["shop.test", "s_web:80 (allow) (removed)"]);
    sh("weft top || true").prints(&["has no service: s_web was removed"]);
    let answer = visit();
    assert!(answer.stderr.contains("503"), "{answer}");
    sh("weft route create -d --replace --no-tls shop.test s_front:80")
        .refused(1, &["would open access"]);
    deploy("web", 4);
    eventually("the route returns to its service", TIMEOUT, || visit().text());
    sh("weft service inspect s_worker").prints(&["s_web"]);

    sh("docker stack rm s; weft route rm shop.test").ok();
    assert_eq!(sh("weft route ls -q").ok(), "");
}

#[test]
fn a_renamed_service_hands_its_port_over_and_keeps_its_route() {
    let lab = Lab::cluster("renamed-port", 1, 0);
    let file = |name: &str, script| {
        let mut web = service(&lab, 1, script);
        web["x-weft-routes"] = json!([{ "name": "shop.test", "port": 80, "tls": false }]);
        web["ports"] = json!(["8080:80"]);
        json!({ "services": { name: web } })
    };
    let visit =
        || lab.host(1).sh("busybox wget -qO- --header 'Host: shop.test' http://10.99.0.1/passwd");
    deploy(&lab, &file("web", "true")).ok();
    deploy(&lab, &file("front", "exit 1")).refused(1, &["s_front"]);
    eventually("the former service serves", TIMEOUT, || visit().text());
    lab.host(1).cli("stack rollback -q s").ok();
    eventually("the port returns", TIMEOUT, || {
        lab.host(1).sh("busybox wget -qO- http://10.99.0.1:8080/passwd").text()
    });
}

/// A shop whose first page answers 500 unless the database accepts its password, and it `works`.
fn shop(lab: &Lab, front: &str, password: &str, works: bool) -> Value {
    let page = format!(
        "if {works} && test \"$$(timeout 2 wget -qO- db/pw)\" = \"$$(cat /run/secrets/pw)\"; \
         then echo; echo sold; else printf 'HTTP/1.0 500 X\\r\\n\\r\\n'; fi"
    );
    let mut web = service(lab, 1, "true");
    web["environment"]["PAGE"] = json!(page);
    let start = "mkdir -p /www/cgi-bin; printf '#!/bin/sh\\n%s' \"$$PAGE\" >/www/cgi-bin/index.cgi; \
                 chmod +x /www/cgi-bin/index.cgi; exec httpd -f -h /www";
    web["command"] = json!(["sh", "-c", start]);
    web["x-weft-routes"] = json!([{ "name": "shop.test", "port": 80, "tls": false }]);
    web["x-weft-max-error-ratio"] = json!(0.05);
    web["deploy"]["update_config"]["order"] = json!("start-first");
    web["secrets"] = json!(["pw"]);
    let mut db = service(lab, 1, "cat /run/secrets/pw >/etc/pw");
    db["x-weft-accept"] = json!([front]);
    db["volumes"] = json!(["data:/data"]);
    db["secrets"] = json!(["pw"]);
    json!({ "services": { front: web, "db": db }, "volumes": { "data": {} }, "secrets": { "pw": { "content": password } } })
}

fn sells(lab: &Lab) -> Output {
    lab.host(1).sh("busybox wget -qO- --header 'Host: shop.test' http://10.99.0.1/")
}

#[test]
fn a_renamed_service_keeps_its_database_while_it_serves() {
    let lab = Lab::cluster("renamed-access", 1, 0);
    deploy(&lab, &shop(&lab, "web", "one", true)).ok();
    deploy(&lab, &shop(&lab, "front", "one", false)).refused(1, &["stays with s_web"]);
    eventually("the former service sells", TIMEOUT, || sells(&lab).is("sold"));
    deploy(&lab, &shop(&lab, "front", "one", true)).ok();
    lab.host(1).cli("service update -q --force s_db").ok();
    lab.host(1).cli("stack rollback -q s").ok();
    lab.host(1).cli("route ls").prints(&["s_web:80"]);
    assert_eq!(sells(&lab).ok(), "sold");
}

#[test]
fn no_rollback_parts_a_service_from_the_password_of_its_database() {
    let lab = Lab::cluster("rotated", 1, 0);
    deploy(&lab, &shop(&lab, "web", "one", true)).ok();
    eventually("the shop sells", TIMEOUT, || sells(&lab).is("sold"));
    deploy(&lab, &shop(&lab, "web", "two", false)).refused(1, &["rolled back"]);
    eventually("the former release sells", TIMEOUT, || sells(&lab).is("sold"));
    let mut next = shop(&lab, "web", "three", true);
    next["services"]["web"]["environment"]["VERSION"] = json!(3);
    deploy(&lab, &next).ok();
    lab.host(1).cli("service rollback -q s_web").warns(&["keeps the new content"]);
    comes_to(&lab, "web", "1 three");
}

#[test]
fn a_job_waits_for_its_database_and_scale_ships_nothing() {
    let lab = Lab::cluster("job-waits", 1, 0);
    let file = |version: u32| {
        let mut db = service(&lab, version, "sleep 1; echo $$VERSION >/etc/version");
        db["healthcheck"] = json!({ "test": "wget -qO- 127.0.0.1/version", "interval": "200ms", "start_period": "1m", "start_interval": "200ms" });
        let migrate = json!({
            "image": lab.image(), "depends_on": { "db": { "condition": "service_healthy" } },
            "command": ["sh", "-c", format!("wget -qO- db/version | grep -x {version}")],
        });
        let mut web = service(&lab, version, "true");
        web["depends_on"] = json!({ "migrate": { "condition": "service_completed_successfully" } });
        json!({ "name": "s", "services": { "db": db, "migrate": migrate, "web": web } })
    };
    for version in [1, 2] {
        write(&lab, &file(version));
        shell(&lab, 1, "weft compose up -q").ok();
    }
    write(&lab, &file(3));
    shell(&lab, 1, "weft compose scale web=2").ok();
    assert_eq!(shell(&lab, 1, "weft exec s_web.2 sh -c 'echo $VERSION'").ok(), "2");

    let releases = || lab.host(1).cli("stack history -q s").ok().lines().count();
    let before = releases();
    shell(&lab, 1, "weft compose down").ok();
    assert_eq!(releases(), before + 1, "the steps of a down are one release");

    // As a backup tool does through Docker's socket.
    let idle = json!({
        "image": lab.image(), "restart": "always", "command": ["sh", "-c", "trap 'exit 3' TERM; sleep 1000 & wait"],
    });
    write(&lab, &json!({ "name": "t", "services": { "idle": idle } }));
    shell(&lab, 1, "weft compose up -q; weft exec t_idle.1 touch /kept").ok();
    let id = || shell(&lab, 1, "weft ps -q -f name=t_idle").text();
    for script in ["weft start $id", "weft restart $id"] {
        let before = id().expect("the task runs");
        if script == "weft start $id" {
            shell(&lab, 1, &format!("weft stop {before}")).ok();
            let tasks = || lab.host(1).cli("service ps --format {{.CurrentState}} t_idle").ok();
            eventually("the managers know of the stop", TIMEOUT, || {
                tasks().contains("Failed").then_some(()).ok_or_else(tasks)
            });
            // A successor is created in the step that follows the report.
            shell(&lab, 1, "weft service create -q --name later $IMAGE sleep 1000").ok();
            assert_eq!(tasks().lines().count(), 1, "the task stays down");
        }
        shell(&lab, 1, &format!("id={before}; {script}")).ok();
        eventually(script, TIMEOUT, || {
            id().and_then(|now| (!now.is_empty() && now != before).then_some(()).ok_or(now))
        });
        eventually("the files stay", TIMEOUT, || {
            shell(&lab, 1, "weft exec t_idle.1 ls /kept").text()
        });
    }
}
