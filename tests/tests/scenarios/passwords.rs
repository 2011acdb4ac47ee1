//! The values of variables stay off the disks of workers and out of read-only views.

use std::{fs, time::Duration};

use weft_tests::{Host, Lab, eventually};

use crate::{
    docker_api::{CLIENTS, start_daemon},
    secrets::shell,
};

/// Loads an image with a path that is longer than the headers in which an error travels.
const LONG_PATH: &str = r#"
    tar -cf layer.tar --transform "s,^,$(printf '%020000d' 0)," ca.crt
    digest=sha256:$(sha256sum layer.tar | head -c 64)
    printf '{"os": "linux", "rootfs": {"type": "layers", "diff_ids": ["%s"]}}' $digest >config
    echo '[{"Config": "config", "Layers": ["layer.tar"]}]' >manifest.json
    tar -c config layer.tar manifest.json | weft load"#;

#[track_caller]
fn assert_not_on_disk(host: &Host) {
    let state = host.state_dir();
    assert!(state.join("assignments").exists());
    let found = host.sh(&format!("grep -rla -D skip hunter2 {} || true", state.display())).ok();
    assert_eq!(found, "");
}

/// Creates a service whose task the worker has saved but not started, and stops both daemons.
fn interrupt_start(lab: &Lab, name: &str) {
    let worker = lab.host(2);
    worker.kill9();
    worker.start_dying_at("container.create.checked");
    let flags = "--constraint node.role==worker --stop-signal KILL -e PASSWORD=hunter2";
    shell(lab, 1, &format!("weft service create -d --name {name} {flags} $IMAGE sleep 1000")).ok();
    eventually("the worker dies", Duration::from_secs(60), || {
        if worker.has_died() { Ok(()) } else { Err("it runs".to_owned()) }
    });
    lab.host(1).kill9();
    assert_not_on_disk(worker);
}

#[test]
fn variables_of_tasks_outlive_the_daemon_without_reaching_a_disk() {
    let lab = Lab::cluster("passwords-disk", 1, 1);
    let (manager, worker) = (lab.host(1), lab.host(2));
    let has_password = |service: &str| {
        let task = worker.container(service);
        task.eventually("the task answers", 60, |task| task.sh("true").text());
        assert_eq!(task.sh("echo $PASSWORD").ok(), "hunter2");
    };
    interrupt_start(&lab, "restarted");
    worker.start();
    has_password("restarted");
    manager.start();
    shell(&lab, 1, "weft service rm restarted").ok();

    interrupt_start(&lab, "rebooted");
    worker.lose_power();
    worker.start();
    manager.start();
    has_password("rebooted");
    assert_not_on_disk(worker);
}

#[test]
#[ignore = "soak: a further case"]
fn read_only_callers_get_no_values_and_the_real_cause() {
    let lab = Lab::new("passwords-read", 1);
    let host = lab.host(1);
    start_daemon(host, &[]);
    let sh = |script: &str| shell(&lab, 1, script);
    sh(&format!("weft cluster init --advertise-addr {}", host.ip())).ok();
    sh("weft run -d --name c --stop-signal KILL -e PASSWORD=hunter2 $IMAGE sleep 1000; \
        weft commit -c 'ENV KEY=hunter2' c snap; weft cluster client-cert viewer --role read")
    .ok();
    let socket = host.run_dir().join("read.sock");
    let reader =
        |line: &str| sh(&format!("{CLIENTS}/docker -H unix://{} {line}", socket.display())).ok();
    assert!(reader("image inspect snap").contains("PASSWORD"));
    for line in ["image inspect snap", "history --no-trunc snap", "inspect c"] {
        assert!(!reader(line).contains("hunter2"), "{line}");
    }
    let tls = "--tls-ca ca.crt --tls-cert viewer.crt --tls-key viewer.key";
    let viewer = |line: &str| sh(&format!("weft -H tcp://{}:2377 {tls} {line}", host.ip()));
    viewer("exec c true").refused(125, &["read-only"]);
    viewer("stop c").refused(1, &["read-only"]);
    viewer("stop nobody").refused(1, &["no such container"]);

    sh("echo '{{hunter2}}' | weft secret create --template-driver golang key -")
        .refused(1, &["syntax error in line 1"]);
    sh(LONG_PATH).refused(1, &["too long"]);
    sh("head -c 200000 /dev/zero | tr '\\0' x | sed s/^/A=/ >env; weft run --rm --env-file env $IMAGE true")
        .refused(126, &["at most 128 KiB"]);

    fs::write(lab.dir().join("label"), "k=\u{1b}[31mred\nforged").expect("a file can be written");
    let node =
        sh("weft node update --label-add \"$(cat label)\" n1; weft node inspect --pretty n1");
    assert!(node.ok().contains(r"k=\u{1b}[31mred\nforged"), "{node}");
}
