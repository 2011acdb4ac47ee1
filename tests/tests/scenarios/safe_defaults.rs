//! With default settings, access gets no wider, and no secret is changed, shown or lost.

use std::process::Stdio;

use weft_tests::{Lab, TIMEOUT, eventually};

use crate::secrets::shell;

#[test]
fn secrets_keep_their_bytes_their_users_and_their_privacy() {
    let lab = Lab::cluster("safe-secrets", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    sh(r#"printf 'p\344ss' | weft secret create raw -; printf x | weft secret create mine -
        printf '\366 {{secret "raw"}}' | weft secret create --template-driver golang made -
        weft service create --name t -e PW=hunter2 --secret raw --secret made $IMAGE sleep 1000"#)
    .ok();
    assert_eq!(sh("weft exec t.1 od -An -tx1 /run/secrets/made | xargs").ok(), "f6 20 70 e4 73 73");

    sh("printf x | weft secret create spare -; weft run -d --name web --secret mine $IMAGE sleep 1000").ok();
    sh("weft secret rm mine").refused(1, &["in use by container web"]);
    sh("weft secret prune -f").prints(&["spare"]);
    sh("weft stop -t 0 Web").refused(1, &["no such container"]);
    sh("weft service rm T").refused(1, &["did you mean t?"]);
    sh("weft restart -t 0 web").ok();

    sh(r#"echo "services: {a: {image: '$IMAGE', command: sleep 1, environment: [PW=hunter2]}}" >s.yml"#).ok();
    assert!(!sh("weft stack deploy --plan -c s.yml s 2>&1").ok().contains("hunter2"));

    sh("weft rm -f web; weft service rm t; weft secret prune -f; mkdir out; weft cluster backup out/file").ok();
    assert_eq!(sh("ls out; grep -c -a 'PRIVATE KEY' out/file || true").ok(), "file\n0");
    let reminds = || sh("weft top || true").ok().contains("backups has not been saved");
    eventually("top asks for the key", TIMEOUT, || reminds().then_some(()).ok_or_else(String::new));
    sh("weft cluster backup-key -q >saved").ok();
    assert!(!reminds());
    let restore =
        "XDG_CONFIG_HOME=$PWD/other weft cluster restore --advertise-addr 10.99.0.1 out/file";
    sh(&format!("weft cluster leave --force; {restore} </dev/null")).refused(1, &["key"]);
    sh(&format!("{restore} <saved")).ok();
}

#[test]
fn what_would_go_wrong_unseen_is_refused() {
    let lab = Lab::cluster("safe-refusals", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    sh("weft cluster ca --rotate --external-ca protocol=cfssl,url=https://ca.test")
        .refused(125, &["--external-ca", "--ca-cert"]);
    sh("weft cluster update --trusted-proxy 192.0.2.7/24")
        .refused(1, &["192.0.2.0/24 for all of it"]);

    let file = |keys: &str| {
        let secrets = "secrets: {token: {file: token}, used: {file: token}}";
        format!(
            "printf x >token; echo \"{{name: p, services: {{a: {{image: '$IMAGE', command: sh, {keys}}}}}, {secrets}}}\" >compose.yml"
        )
    };
    sh("mkdir conf; echo x >conf/app.conf").ok();
    sh(&format!("{}; weft compose up --plan", file("volumes: ['./conf:/etc/app:rw']")))
        .refused(1, &["x-weft-content"]);
    let keys = "build: {context: ., secrets: [token]}, secrets: [used]";
    let plan = sh(&format!("{}; weft stack deploy --plan -c compose.yml p", file(keys))).ok();
    assert!(plan.contains("p_used") && !plan.contains("p_token"), "{plan}");
}

#[test]
fn internal_network_stays_internal_with_a_published_port() {
    let lab = Lab::cluster("safe-internal", 1, 0);
    let _server = lab.outside_server(8099);
    lab.host(1).cli("network create -d overlay --internal inner").ok();
    lab.serve("shut", &["--network", "inner", "-p", "8088:80"]);
    lab.serve("asked", &["--network", "inner", "-p", "8089:80", "--egress", "10.99.0.254:8099"]);
    let (shut, asked) = (lab.host(1).container("shut"), lab.host(1).container("asked"));
    eventually("a rule opens the way", TIMEOUT, || asked.tcp("10.99.0.254", 8099));
    eventually("visitors are served", TIMEOUT, || {
        weft_tests::requests(lab.outside_pid(), "10.99.0.1:8088", 1)
    });
    assert!(shut.tcp("10.99.0.254", 8099).is_err());
}

#[test]
fn rotations_and_a_lost_leader_end_remote_access() {
    let lab = Lab::cluster("safe-rotations", 3, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    sh("weft cluster join-token --ttl 1h manager; weft cluster join-token --ttl 1h worker").ok();
    sh("weft cluster join-token --rotate manager").ok();
    let tokens = |role| sh(&format!("weft cluster join-token --ls -q {role}")).ok().lines().count();
    assert_eq!((tokens("manager"), tokens("worker")), (1, 2));

    let dir = lab.dir().display();
    let remote = |host: usize| format!("--context to{host}");
    let log_in = |host: usize| {
        let files = format!("ca={dir}/ca.crt,cert={dir}/ci.crt,key={dir}/ci.key");
        let endpoint = format!("host=tcp://10.99.0.{host}:2377,{files}");
        sh(&format!(
            "weft cluster client-cert ci; weft context create to{host} --endpoint {endpoint}"
        ))
        .ok();
    };
    log_in(1);
    sh("weft run -d --name c $IMAGE sleep 1000").ok();
    sh("weft network create -d overlay --attachable net; weft service create -d --name db --network net $IMAGE sleep 1000; weft device add --network net --allow db laptop")
        .ok();
    let weft = weft_tests::weft_binary();
    let line = format!(
        "unset WEFT_HOST; exec {} {} exec c sh -c 'touch /open; sleep 1000'",
        weft.display(),
        remote(1)
    );
    let mut open = lab.host(1).command(&["sh", "-c", &line]).stderr(Stdio::null()).spawn().unwrap();
    eventually("the shell is open", TIMEOUT, || sh("weft exec c ls /open").text());
    sh("weft cluster ca --rotate 2>&1").prints(&["laptop"]);
    eventually("the shell ends", TIMEOUT, || open.try_wait().unwrap().ok_or_else(String::new));
    eventually("the device is gone", TIMEOUT, || sh("weft device ls -q").is(""));

    sh("rm ca.crt ci.crt ci.key").ok();
    log_in(2);
    let on_second =
        || lab.host(2).sh(&format!("unset WEFT_HOST; {} {} ps", weft.display(), remote(2)));
    eventually("the second manager obeys", TIMEOUT, || on_second().text());
    lab.cut(2);
    eventually("it refuses when it is cut off", TIMEOUT, || {
        let answer = on_second();
        answer.stderr.contains("quorum is lost").then_some(()).ok_or_else(|| answer.to_string())
    });
}
