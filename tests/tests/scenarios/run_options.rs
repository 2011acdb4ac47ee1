//! Options of containers: resources, shared namespaces and volumes, devices, logs, daemon defaults.

use std::{fs, os::unix::net::UnixDatagram};

use weft_tests::{Lab, eventually};

use crate::run_commands::{TIMEOUT, run, sleeper};

#[test]
fn limits_are_set_and_updated() {
    let lab = Lab::alone("limits", 1);
    let host = lab.host(1);
    let web = sleeper(
        &lab,
        "web",
        "-m 32m --memory-reservation 16m -c 512 --cpu-quota 50000 --pids-limit 40 --oom-score-adj 300",
    );
    // The file of cgroup version 1 or 2.
    let read = |files: &str| {
        web.sh(&format!("cd /sys/fs/cgroup; cat {files} 2>/dev/null | cut -d' ' -f1"))
            .ok()
            .trim()
            .to_owned()
    };
    assert_eq!(read("memory/memory.limit_in_bytes memory.max"), "33554432");
    // Recent kernels ignore a reservation in version 1.
    web.sh("cd /sys/fs/cgroup; test -d memory || grep -x 16777216 memory.low").ok();
    assert!(["512", "50"].contains(&&*read("cpu/cpu.shares cpu.weight")));
    assert_eq!(read("cpu/cpu.cfs_quota_us cpu.max"), "50000");
    assert_eq!(read("/proc/1/oom_score_adj"), "300");

    host.cli("update -m 8m web").refused(1, &["--memory-reservation"]);
    host.cli(
        "update -m 128m --memory-swap -1 --cpuset-cpus 0 --pids-limit -1 --restart always web",
    )
    .ok();
    let is_updated = || {
        assert_eq!(read("memory/memory.limit_in_bytes memory.max"), "134217728");
        assert_eq!(read("pids/pids.max pids.max"), "max");
        assert!(web.sh("cat /proc/1/status").ok().contains("Cpus_allowed_list:\t0\n"));
    };
    is_updated();
    host.restart();
    host.cli("restart -t 0 web").ok();
    is_updated();
    let config = &host.cli("inspect web").json()[0]["HostConfig"];
    assert_eq!(config["RestartPolicy"]["Name"], "always");
    assert_eq!(config["CpuShares"], 512);
    assert_eq!(config["MemorySwap"], -1);
    host.cli("rm -f web").ok();
    host.has_nothing_left("rm");
}

#[test]
#[ignore = "soak: a further case"]
fn namespaces_and_mounts_are_shared() {
    let lab = Lab::alone("shared", 1);
    let host = lab.host(1);
    let owner = sleeper(&lab, "owner", "--ipc shareable -v /data");
    let show = "readlink /proc/self/ns/pid; readlink /proc/self/ns/ipc";
    owner.sh("echo memory >/dev/shm/a; echo volume >/data/a").ok();
    let joined = "--rm --pid container:owner --ipc container:owner --volumes-from owner:ro";
    assert_eq!(run(&lab, joined, show).ok(), owner.sh(show).ok());
    assert_eq!(
        run(&lab, joined, "cat /dev/shm/a /data/a; ! touch /data/b").ok().trim(),
        "memory\nvolume"
    );
    owner.sh("test -f /data/a").ok();
    assert_eq!(run(&lab, "--rm --pid host --ipc host", show).ok(), host.sh(show).ok());
    run(&lab, "--pid container:owner", "sleep 77777 & sleep 0.2").ok();
    eventually("processes end with their container", TIMEOUT, || {
        owner.sh("! ps | grep '[s]leep 77777'").text()
    });
    host.cli("kill owner").ok();
    run(&lab, joined, "true").refused(125, &["not running"]);

    let dir = lab.dir().join("mounts").display().to_string();
    host.sh(&format!("mkdir {dir} && mount -t tmpfs --make-shared none {dir} && mkdir {dir}/disk"))
        .ok();
    let watcher = sleeper(
        &lab,
        "watcher",
        &format!("-v {dir}:/slave:ro,rslave -v {dir}:/private --tmpfs /t:exec,uid=7"),
    );
    host.sh(&format!("mount -t tmpfs none {dir}/disk && touch {dir}/disk/new")).ok();
    watcher.sh("test -e /slave/disk/new && test ! -e /private/disk/new").ok();
    assert_eq!(watcher.sh("cp /bin/busybox /t && /t/busybox stat -c %u /t").ok().trim(), "7");
}

const CDI: &str = "
cdiVersion: 0.7.0
kind: example.com/gpu
devices:
- name: 0
  containerEdits: {deviceNodes: [{path: /dev/gpu0, hostPath: /dev/zero}], additionalGids: [44]}
- name: '1'
  containerEdits: {deviceNodes: [{path: /dev/gpu1, hostPath: /dev/zero}]}
containerEdits:
  env: [DRIVER=1]
  mounts: [{hostPath: DIR/gpu.yaml, containerPath: /opt/driver, options: [ro, bind]}]
  hooks: [{hookName: createContainer, path: /bin/sh, args: [sh, -c, 'cat >DIR/hook']}]
";
const SECCOMP: &str = r#"{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [
  {"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO", "errnoRet": 28},
  {"name": "kill", "action": "SCMP_ACT_ERRNO", "args": [{"index": 1, "value": 10, "op": "SCMP_CMP_GT"}]}
]}"#;

#[test]
fn devices_and_profiles_come_from_files() {
    let lab = Lab::new("cdi", 1);
    let dir = lab.dir().display().to_string();
    fs::write(lab.dir().join("gpu.yaml"), CDI.replace("DIR", &dir)).unwrap();
    lab.host(1).start_with(&["--cdi-spec-dir", &dir]);
    lab.host(1).wait_until_ready();
    let show = "test -s /opt/driver && echo /dev/gpu* $DRIVER $(id -G | grep -c 44)";
    assert_eq!(run(&lab, "--gpus all", show).ok().trim(), "/dev/gpu0 /dev/gpu1 1 1");
    assert_eq!(run(&lab, "--device example.com/gpu=1", show).ok().trim(), "/dev/gpu1 1 0");
    assert!(fs::read_to_string(lab.dir().join("hook")).unwrap().contains("bundle"));
    run(&lab, "--gpus 3", "true").refused(125, &["--gpus", "nvidia-ctk"]);

    let flags = format!("--security-opt seccomp={dir}/profile");
    fs::write(lab.dir().join("profile"), format!("\u{feff}{SECCOMP}")).unwrap();
    run(&lab, &flags, "mkdir /a 2>&1 | grep 'No space' && kill -0 1 && kill -10 1 && ! kill -12 1")
        .ok();
    fs::write(lab.dir().join("profile"), SECCOMP.replace("_GT", "_XX")).unwrap();
    run(&lab, &flags, "true").refused(125, &["SCMP_CMP_XX"]);
    run(&lab, "--security-opt systempaths=unconfined", "! grep ' /proc/sys ' /proc/mounts").ok();
}

#[test]
#[ignore = "soak: a further case"]
fn log_drivers_and_reloaded_defaults_take_effect() {
    let lab = Lab::new("logs", 1);
    let (host, file) = (lab.host(1), lab.dir().join("own.toml"));
    host.sh("mount -t tmpfs none /run && mkdir -p /run/systemd/journal").ok();
    fs::write(&file, "log-opt = ['max-size=20k']").unwrap();
    host.start_with(&["--config", file.to_str().unwrap()]);
    host.wait_until_ready();
    for (name, files) in [("one", 1), ("five", 5)] {
        run(&lab, &format!("-d --name {name} --log-opt max-file={files}"), "seq 100000").ok();
        host.cli(&format!("wait {name}")).ok();
        let log = host.cli(&format!("logs {name}")).ok();
        assert!(
            log.trim().ends_with("100000")
                && (files / 2 * 15_000..files * 20_000).contains(&log.len()),
            "{name}: {}",
            log.len()
        );
    }
    assert_eq!(host.cli("logs --until 1h five").ok(), "");
    assert_eq!(run(&lab, "--name quiet --log-driver none", "echo seen").ok().trim(), "seen");
    host.cli("logs quiet").refused(1, &["does not support reading"]);

    run(&lab, "--name json --log-driver json-file", r#"printf 'é"\\\t\377\n'; printf end >&2"#)
        .ok();
    let text = fs::read_to_string(host.cli("inspect -f {{.LogPath}} json").ok()).unwrap();
    let entries = text.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    let entries: Vec<_> = entries.map(|it| [it["stream"].clone(), it["log"].clone()]).collect();
    assert_eq!(entries, [["stdout", "é\"\\\t\u{fffd}\n"], ["stderr", "end"]]);

    run(&lab, "--log-driver journald", "true").refused(125, &["journald is not available"]);
    let journal =
        UnixDatagram::bind(format!("/proc/{}/root/run/systemd/journal/socket", host.holder()))
            .unwrap();
    journal.set_read_timeout(Some(TIMEOUT)).unwrap();
    run(
        &lab,
        "--name web --log-driver journald --log-opt tag={{.Name}}",
        "echo out; printf err >&2",
    )
    .ok();
    for end in ["PRIORITY=6\nMESSAGE=out\n", "PRIORITY=3\nMESSAGE=err\n"] {
        let mut buffer = [0; 1024];
        let length = journal.recv(&mut buffer).unwrap();
        let entry = String::from_utf8_lossy(&buffer[..length]);
        assert!(entry.ends_with(end) && entry.contains("\nSYSLOG_IDENTIFIER=web\n"), "{entry}");
    }

    fs::write(&file, "default-ulimit = ['nofile=99']\nlabel = ['zone=a']").unwrap();
    host.sh(&format!("kill -HUP {}", host.pid())).ok();
    eventually("the settings are reloaded", TIMEOUT, || {
        let labels = host.cli("info --format {{.Labels}}").text()?;
        labels.contains("zone=a").then_some(()).ok_or(labels)
    });
    assert_eq!(run(&lab, "", "ulimit -n").ok().trim(), "99");
}

#[test]
fn read_only_tmpfs_cannot_be_written() {
    let lab = Lab::alone("tmpfs", 1);
    run(&lab, "--tmpfs /x", "touch /x/a").ok();
    for flag in ["--tmpfs /x:ro", "--mount type=tmpfs,target=/x,readonly"] {
        let output = run(&lab, flag, "touch /x/a");
        assert!(output.stderr.contains("Read-only file system"), "{output}");
    }
}

#[test]
fn port_is_published_from_an_overlay_network() {
    let lab = Lab::cluster("overlay-port", 1, 0);
    let host = lab.host(1);
    host.cli("network create -d overlay --attachable shop").ok();
    run(&lab, "-d --network shop -p 8080:80", "peer serve 80").ok();
    let call = |address: &str| format!("{} tcp {address} 8080", lab.peer());
    let answer = eventually("the port answers", TIMEOUT, || lab.outside(&call(&host.ip())).text());
    assert!(answer.contains("10.99.0.254"), "{answer}");
    eventually("the proxy answers", TIMEOUT, || host.sh(&call("127.0.0.1")).text());
}

#[test]
fn only_disposable_containers_skip_disk_syncs() {
    let lab = Lab::alone("options-volatile", 1);
    for (name, flags) in [("kept", &[][..]), ("disposable", &["--rm"])] {
        let container = lab.run(name, flags, &["sleep", "1000"]);
        container.sh("echo first >/file").ok();
        lab.host(1).weft(&["restart", "-t", "0", name]).ok();
        assert_eq!(container.sh("cat /file").ok(), "first");
        let root = container.sh("grep ' / overlay' /proc/mounts").ok();
        assert_eq!(root.contains("volatile"), name == "disposable", "{root}");
    }
}

#[test]
fn host_and_none_are_listed_as_networks() {
    let lab = Lab::cluster("modes", 1, 0);
    let host = lab.host(1);
    lab.service("web", &["--network", "host"], &["sleep", "1000"]);
    sleeper(&lab, "open", "--network host");
    sleeper(&lab, "closed", "--network none");
    let task = host.container("web");
    for (name, network) in [(task.id(), "host"), ("open", "host"), ("closed", "none")] {
        let shown = &host.cli(&format!("inspect {name}")).json()[0];
        assert!(shown["NetworkSettings"]["Networks"][network].is_object(), "{shown}");
        assert_eq!(shown["HostConfig"]["NetworkMode"], network);
    }
}
