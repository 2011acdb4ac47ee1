//! Releases of a stack: canaries, the history, one-off commands and logs.

mod whole;

use std::{fs, process::Stdio};

use weft_tests::{Lab, Output, TIMEOUT, eventually};

fn deploy(lab: &Lab, version: u32, flags: &str) -> Output {
    let (file, image) = (lab.dir().join("s.yml"), lab.image());
    let text = format!(
        "services:
  web:
    image: {image}
    init: true
    command: sh -c 'echo release $$(cat /version); exec httpd -f -h /'
    configs: [version]
    secrets: [key]
    deploy: {{replicas: 2, update_config: {{monitor: 100ms}}}}
configs: {{version: {{content: '{version}'}}}}
secrets: {{key: {{content: k{version}}}}}
"
    );
    fs::write(&file, text).expect("the directory is writable");
    lab.host(1).cli(&format!("stack deploy -c {} {flags} s", file.display()))
}

#[test]
fn canaries_rollbacks_and_their_logs() {
    let lab = Lab::cluster("releases", 1, 1);
    let weft = |line: &str| lab.host(1).cli(line);
    let versions =
        || [1, 2].map(|slot| weft(&format!("exec s_web.{slot} cat /version")).ok()).concat();
    weft("cluster update --task-history-limit 1").ok();
    deploy(&lab, 1, "").ok();
    weft("stack rollback s").refused(1, &["no earlier release"]);
    deploy(&lab, 2, "").ok();
    for (version, expected) in [(3, "32"), (4, "42")] {
        let paused = deploy(&lab, version, "--pause-after 1");
        assert!(paused.code == 0 && paused.stderr.contains("paused after 1 of 2"), "{paused}");
        assert_eq!(versions(), expected);
    }
    weft("top").prints(&["healthy", "paused on request"]);
    weft("service rollback s_web").ok();
    assert_eq!(versions(), "22");

    weft(&format!("config update s_version {}/s.yml", lab.dir().display())).ok();
    let undoing = deploy(&lab, 5, "--pause-after 1");
    assert!(undoing.stderr.contains("config s_version: the file undoes a change"), "{undoing}");
    weft("service update s_web").ok();
    assert_eq!(versions(), "55");
    for (release, expected) in [("2", "22"), ("", "11")] {
        weft(&format!("stack rollback s {release}")).ok();
        assert_eq!(versions(), expected);
    }
    assert_eq!(weft("exec s_web cat /run/secrets/key").ok(), "k5");
    let history = weft("stack history --format {{.Release}}{{.State}}{{.Restores}} s").ok();
    // The fifth and sixth are the changes by hand.
    assert_eq!(
        history.replace('\n', " "),
        "1replaced 2replaced 3failed 4failed 5replaced 6replaced 7replaced 8replaced2 9current1"
    );

    let logs = weft("stack logs --raw -t s").ok();
    let (times, lines): (Vec<_>, Vec<_>) =
        logs.lines().filter_map(|it| it.split_once(" release ")).unzip();
    assert_eq!(String::from_iter(lines.into_iter().filter(|it| it.len() == 1)), "1122342552211");
    assert_eq!(
        weft(&format!("service logs --raw --since {0} --until {0} s_web", times[4])).ok(),
        "release 3"
    );
    weft("stack rm s").ok();
    weft("stack history s").prints(&["removed"]);
}

#[test]
#[ignore = "soak: takes over half a minute"]
fn one_off_command_counts_as_its_service_and_ends_with_its_client() {
    let lab = Lab::cluster("one-off", 1, 1);
    let host = lab.host(1);
    host.cli("node update --availability drain n1").ok();
    deploy(&lab, 1, "").ok();
    host.cli("policy create --network s_default --from service=s_web --to service=s_web own").ok();
    let run = host.weft_argv(&["service", "run"]).join(" ");
    let script = "cat; echo $A; wget -qO- web/version; exit 7";
    let output = host.sh(&format!("echo in | {run} -i -e A={{{{b}}}} s_web -- sh -c '{script}'"));
    assert_eq!((output.code, &*output.stdout), (7, "in\n{{b}}\n1"), "{output}");
    assert_eq!(host.cli("service run s_web -- nothing").code, 127);
    host.cli("service run -u nobody s_web -- true").refused(126, &["nobody"]);
    let services = || host.cli("service ls --format {{.Name}}");
    assert_eq!(services().ok(), "s_web");

    let pid = lab.dir().join("pid").display().to_string();
    let mut client =
        host.command(&["sh", "-c", &format!("echo $$ >{pid}; exec {run} -i s_web -- sleep 1000")]);
    let mut client = client.stdin(Stdio::piped()).spawn().unwrap();
    // The container is listed as soon as it is created, which is before its client has attached.
    let state = || lab.host(2).cli("ps --format {{.State}} --filter name=run");
    eventually("the command runs", TIMEOUT, || state().is("running"));
    host.sh(&format!("kill -9 $(cat {pid})")).ok();
    client.wait().unwrap();
    eventually("the command is stopped", TIMEOUT, || state().is(""));
    eventually("its job is removed", TIMEOUT * 2, || services().is("s_web"));
}

#[test]
#[ignore = "soak: a further case"]
fn errors_take_back_a_release_unless_the_old_one_has_them_too() {
    let lab = Lab::cluster("errors", 1, 1);
    let (host, dir) = (lab.host(1), lab.dir().display());
    let page = r#"[ ! -e /db/down ] || STATUS=503; printf "HTTP/1.0 $STATUS X\r\n\r\n$STATUS\n""#;
    lab.outside(&format!("mkdir -p {dir}/db/cgi-bin; cd {dir}/db/cgi-bin; printf '#!/bin/sh\n%s\n' '{page}' >index.cgi; chmod +x *")).ok();
    let flags = format!(
        "--init --replicas 4 -p 8080:80 -e STATUS=200 --max-error-ratio 0.05 --mount type=bind,src={dir}/db,dst=/db"
    );
    lab.service("web", &Vec::from_iter(flags.split(' ')), &["httpd", "-f", "-h", "/db"]);
    host.cli("route create -d --no-tls 10.99.0.2 web:80").ok();
    let requests = || lab.outside("curl -s --noproxy '*' --rate 50/s '10.99.0.2/?[1-25]'");
    eventually("the route serves", TIMEOUT, || requests().has("200"));
    let until = |state: &str| {
        eventually(state, TIMEOUT * 2, || {
            requests();
            host.cli("service inspect -f {{.UpdateStatus.State}} web").is(state)
        })
    };

    host.cli(
        "service update -d --env-add STATUS=500 --update-monitor 1h --rollback-monitor 1s web",
    )
    .ok();
    until("rollback_completed");
    assert_eq!(host.cli("service ps -q web").ok().lines().count(), 4 + 2, "one slot was touched");
    eprintln!("{}", host.cli("route logs --errors").ok());

    host.cli("service update -d --env-add STATUS=201 web").ok();
    eventually("the release serves", TIMEOUT, || requests().has("201"));
    lab.outside(&format!("touch {dir}/db/down")).ok();
    until("completed");
    host.cli("top").prints(&["problem: http://10.99.0.2 answered"]);
}

#[test]
#[ignore = "soak: a further case"]
fn migration_of_a_release_that_was_taken_back_ends_and_holds_up_nothing() {
    let lab = Lab::cluster("given-up", 1, 0);
    let sh = |script: &str| crate::secrets::shell(&lab, 1, script);
    let file = serde_json::json!({ "services": {
        "migrate": {
            "image": lab.image(),
            "command": "test ${RELEASE} = 1",
            "deploy": { "mode": "replicated-job", "restart_policy": { "delay": "100ms" } },
        },
        "dump": {
            "image": lab.image(),
            "command": "echo release-${RELEASE}",
            "depends_on": { "migrate": { "condition": "service_completed_successfully" } },
            "x-weft-schedule": "@yearly",
            "deploy": { "mode": "replicated-job" },
        },
        "web": {
            "image": lab.image(),
            "command": "sleep 100${RELEASE}",
            "stop_signal": "KILL",
            "depends_on": { "migrate": { "condition": "service_completed_successfully" } },
            "deploy": { "update_config": { "failure_action": "rollback", "monitor": "100ms" } },
        },
    } });
    std::fs::write(lab.dir().join("shop.yml"), file.to_string()).unwrap();
    sh("RELEASE=1 weft stack deploy -q -c shop.yml shop").ok();
    assert_eq!(sh("RELEASE=2 weft stack deploy -q -c shop.yml shop").code, 1);
    sh("weft service scale -q shop_web=0; weft service scale -q shop_web=1").ok();
    let states =
        sh("weft service ps --format '{{.DesiredState}} {{.CurrentState}}' shop_migrate").ok();
    assert!(states.matches("Failed").count() == 3 && !states.contains("Running"), "{states}");
    assert!(!states.contains("Ready"), "{states}");
    assert_eq!(sh("RELEASE=2 weft stack deploy -q -c shop.yml shop").code, 1);
    sh("weft service run -q shop_dump; weft service logs shop_dump").prints(&["release-1"]);
    sh("weft top").prints(&["shop_dump: rolled back: shop_migrate.1 failed"]);
    sh("RELEASE=1 weft stack deploy -q -c shop.yml shop").ok();
}
