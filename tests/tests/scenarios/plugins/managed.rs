//! Plugins that are installed from a registry.

use serde_json::{Value, json};
use weft_tests::{Host, Lab, Output, Registry};

use super::{
    private_directories,
    volumes::{DRIVER, has_mounts},
};
use crate::{
    docker_api::{CLIENTS, start_daemon},
    guests::prints,
    secrets::shell,
};

fn start(host: &Host) {
    start_daemon(
        host,
        &[&format!("--docker-socket=unix://{}/docker.sock", host.run_dir().display())],
    );
}

/// Runs a script with `weft`, `docker`, and `reader` for the read-only socket.
fn run(lab: &Lab, script: &str) -> Output {
    let run = lab.host(1).run_dir();
    let client = |socket| {
        format!("DOCKER_CONFIG=$PWD {CLIENTS}/docker -H unix://{}/{socket}.sock", run.display())
    };
    let (docker, reader) = (client("docker"), client("read"));
    shell(
        lab,
        1,
        &format!("docker() {{ {docker} \"$@\"; }}; reader() {{ {reader} \"$@\"; }}; {script}"),
    )
}

/// Pushes the volume driver, with its volumes in the lab's directory `data`.
fn push(lab: &Lab, registry: &Registry, tag: &str, more: &Value) -> String {
    let variable =
        |name: &str, value: Value| json!({ "name": name, "value": value, "settable": ["value"] });
    let mut config = json!({
        "description": format!("version {tag}"),
        "interface": { "types": ["docker.volumedriver/1.0"], "socket": "toy.sock" },
        "env": [
            { "name": "DATA", "value": "/data" },
            { "name": "MOUNTS", "value": "/mnt/volumes" },
            variable("SCOPE", "local".into()),
            variable("FAIL", Value::Null),
            variable("KEY", Value::Null),
        ],
        "mounts": [{
            "name": "data", "settable": ["source"], "source": lab.dir().join("data"),
            "destination": "/data", "type": "bind", "options": ["rbind"],
        }],
        "propagatedMount": "/mnt/volumes",
        "linux": { "capabilities": ["CAP_SYS_ADMIN"] },
    });
    config.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
    lab.push_python_plugin(registry, &format!("acme/toy:{tag}"), DRIVER, &config)
}

fn lab(name: &str) -> (Lab, Registry) {
    let lab = Lab::new(name, 1);
    private_directories(lab.host(1));
    std::fs::create_dir(lab.dir().join("data")).expect("the lab's directory can be written");
    start(lab.host(1));
    let registry = lab.registry(5000);
    (lab, registry)
}

#[test]
fn plugin_is_installed_configured_upgraded_and_removed() {
    let (lab, registry) = lab("plugin-install");
    let sh = |script: &str| run(&lab, script);
    let name = push(&lab, &registry, "1", &json!({}));
    let (install, grant) = (format!("weft plugin install {name}"), "--grant-all-permissions");
    sh(&format!("echo n | {install}")).refused(1, &[" - capabilities: [CAP_SYS_ADMIN]", grant]);
    sh(&format!("{install}0 {grant}")).refused(1, &["acme/toy:10"]);
    sh(&format!("{install} {grant} DATA=/")).refused(1, &["DATA", "not settable"]);
    sh(&format!("weft pull {name}")).refused(1, &["weft plugin install"]);
    assert_eq!(sh("weft plugin ls -q").ok(), "");

    sh(&format!("echo y | {install} --alias toy FAIL=1"))
        .refused(1, &["exited with code 1", "failed on request", "stays disabled"]);
    sh(&format!("{install} {grant} --alias toy")).refused(1, &["toy:latest already exists"]);
    sh("weft volume create -d toy one").refused(1, &["disabled", "weft plugin enable toy"]);
    sh("weft plugin set toy FAIL= KEY=hunter2 SCOPE=global; weft plugin enable toy").ok();
    let list = "weft plugin ls -f capability=volumedriver --format '{{.Name}} {{.Description}} {{.Enabled}}'";
    assert_eq!(sh(list).ok(), "toy:latest version 1 true");
    sh("weft plugin set toy KEY=").refused(1, &["weft plugin disable toy"]);
    sh("weft plugin rm toy").refused(1, &["it is enabled"]);
    assert_eq!(sh("weft ps -aq; weft images -q").ok(), "");

    sh("weft volume create -d toy:latest one; weft run --rm -v one:/v $IMAGE touch /v/file").ok();
    assert_eq!(
        sh("ls data/one; weft volume ls --format '{{.Driver}} {{.Scope}}'").ok(),
        "file\ntoy:latest global"
    );
    for verb in ["disable", "rm"] {
        sh(&format!("weft plugin {verb} toy")).refused(1, &["in use by volume one"]);
    }
    let next = push(&lab, &registry, "2", &json!({}));
    let upgrade = format!("weft plugin upgrade {grant} --skip-remote-check toy {next}");
    sh(&upgrade).refused(1, &["weft plugin disable toy"]);
    sh(&format!("weft plugin disable -f toy; {upgrade}; weft plugin enable toy")).ok();
    assert_eq!(sh(list).ok(), "toy:latest version 2 true");
    assert!(sh("weft plugin inspect -f '{{.Settings.Env}}' toy").ok().contains("KEY=hunter2"));
    sh("weft run --rm -v one:/v $IMAGE rm /v/file; weft volume rm one").ok();
    sh("weft plugin disable toy; weft plugin rm toy").ok();
    let events = "weft events --since 1h --until 0s -f type=plugin --format '{{.Action}}'";
    assert_eq!(
        sh(&format!("echo $({events})")).ok(),
        "pull set enable disable upgrade enable disable remove"
    );
    lab.host(1).has_nothing_left("the removal of the plugin");
    let files =
        format!("find {}/plugins -type f ! -name names.json", lab.host(1).state_dir().display());
    assert_eq!(sh(&files).ok(), "");
}

#[test]
fn docker_installs_a_plugin_that_gets_what_its_config_asks_for() {
    let (lab, registry) = lab("plugin-config");
    let sh = |script: &str| run(&lab, script);
    let wide = json!({
        "mounts": [
            { "source": lab.dir().join("data"), "destination": "./data", "type": "bind" },
            { "source": "proc", "destination": "/proc", "type": "proc" },
            { "source": "proc", "destination": "host/proc", "type": "proc" },
            { "source": "sysfs", "destination": "/host/sys", "type": "sysfs", "options": ["ro"] },
        ],
        "propagatedMount": "mnt/volumes",
        "network": { "type": "host" },
        "pidhost": true,
        "ipchost": true,
        "workdir": "/data",
        "args": { "name": "args", "settable": ["value"], "value": [] },
        "linux": {
            "capabilities": ["CAP_SYS_ADMIN"],
            "devices": [{ "name": "disk", "path": "/dev/null", "settable": ["path"] }],
        },
    });
    let (wide, narrow) =
        (push(&lab, &registry, "1", &wide), push(&lab, &registry, "2", &json!({})));
    let settings = "KEY=hunter2 'args=-a -b' disk=/dev/kmsg";
    sh(&format!("echo y | docker plugin install --alias toy {wide} {settings}"))
        .prints(&["host pid namespace: [true]"]);
    sh(&format!("docker plugin install --grant-all-permissions --disable {narrow}")).ok();
    assert_eq!(sh("docker plugin ls -f enabled=false --format '{{.Name}}'").ok(), narrow);
    let hidden = sh("reader plugin inspect toy").ok();
    assert!(hidden.contains("KEY") && !hidden.contains("hunter2"), "{hidden}");
    assert!(sh("reader plugin disable toy").stderr.contains("read-only"));

    let pid = sh("docker volume create -d toy one >/dev/null; docker volume inspect -f '{{.Status.pid}}' one").ok();
    let process = format!("/proc/{}", pid.parse::<f64>().unwrap());
    for namespace in ["net", "pid", "ipc"] {
        sh(&format!("test {process}/ns/{namespace} -ef /proc/self/ns/{namespace}")).ok();
    }
    sh(&format!("grep -qzx KEY=hunter2 {process}/environ; grep -qzxe -b {process}/cmdline")).ok();
    sh(&format!("test -c {process}/root/dev/kmsg; test {process}/cwd -ef data")).ok();
    let kinds = format!("stat -f -c %T {process}/root/host/proc {process}/root/host/sys");
    assert_eq!(sh(&kinds).ok(), "proc\nsysfs");
    sh(&format!("grep -q ' /host/sys ro,' {process}/mountinfo")).ok();
    sh(&format!("docker plugin enable {narrow}; docker plugin rm -f toy; docker volume rm -f one"))
        .ok();
    // In a namespace of its own, the plugin's process is the second.
    let pid = format!(
        "docker volume inspect -f '{{{{.Status.pid}}}}' $(docker volume create -d {narrow})"
    );
    assert!(sh(&pid).ok().parse::<u32>().unwrap() < 10);
}

#[test]
#[ignore = "soak: a further case"]
fn plugin_outlives_the_daemon_and_returns_after_its_death_and_a_reboot() {
    let (lab, registry) = lab("plugin-life");
    let (host, data) = (lab.host(1), lab.dir().join("data"));
    let sh = |script: &str| run(&lab, script);
    let name = push(&lab, &registry, "1", &json!({ "pidhost": true }));
    sh(&format!("weft plugin install --grant-all-permissions --alias toy {name}")).ok();
    let flags = ["--restart", "always", "--mount", "src=one,dst=/v,volume-driver=toy"];
    lab.run("user", &flags, &["sh", "-c", "echo run >>/v/runs; sleep 1000"]);
    let pid = || sh("weft volume inspect -f '{{.Status.pid}}' one");
    let first = pid().ok();
    host.kill9();
    start(host);
    prints(&first, pid);
    sh("weft plugin disable toy").refused(1, &["in use by volume one"]);

    sh(&format!("kill -9 {first}")).ok();
    // The new process finds the mount of the old one.
    sh("weft run --rm -v one:/v $IMAGE test -f /v/runs").ok();
    assert_ne!(pid().ok(), first);
    has_mounts(&data, 2, 1);

    host.lose_power();
    sh(&format!("umount -l {}/plugins/installed/*/propagated-mount", host.state_dir().display()))
        .ok();
    start(host);
    prints("run\nrun", || sh("cat data/one/runs"));
    let log = std::fs::read_to_string(host.log()).unwrap();
    assert!(!log.contains("failed to start"), "{log}");
    has_mounts(&data, 3, 1);

    let state = host.state_dir();
    host.stop();
    sh(&format!("weft system reset --force --state-dir {}", state.display())).ok();
    host.has_nothing_left("a reset");
    assert!(!state.exists() && data.join("one/runs").exists());
}
