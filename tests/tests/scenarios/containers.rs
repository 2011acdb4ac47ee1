//! Container commands `exec`, `logs`, `ps`, `inspect`, `stop` and `kill`, and the isolation of
//! containers.

use weft_tests::Lab;

#[test]
fn exec_returns_the_whole_output_and_the_exit_code() {
    let lab = Lab::cluster("exec", 1, 0);
    lab.network("shop", "10.20.0.0/24");
    lab.service("web", &["--network", "shop"], &["sleep", "1000000"]);
    let web = lab.host(1).container("web");
    for round in 0..60 {
        assert_eq!(web.sh("echo said").ok(), "said", "round {round}");
    }
    // The output is larger than the pipe buffer and stays in order.
    let long = web.sh("seq 1 100000").ok();
    assert_eq!(long.lines().count(), 100_000);
    assert_eq!(long.lines().last(), Some("100000"));
    let both = web.sh("echo out; echo err >&2; exit 42");
    assert_eq!((both.code, both.stdout.as_str(), both.stderr.as_str()), (42, "out\n", "err\n"));
    assert_eq!(web.exec(&["/nothing/here"]).code, 127);
    assert_eq!(web.exec(&["/etc"]).code, 126);
    assert_eq!(lab.host(1).cli("exec nobody true").code, 125);
    assert_eq!(
        lab.host(1).sh(&format!("echo typed | {} exec -i {} cat", weft(), web.id())).ok(),
        "typed"
    );
}

fn weft() -> String {
    weft_tests::weft_binary().display().to_string()
}

#[test]
fn task_containers_support_logs_ps_inspect_stop_and_kill() {
    let lab = Lab::cluster("containers", 1, 0);
    let host = lab.host(1);
    lab.network("shop", "10.20.0.0/24");
    let script = "echo to out; echo to err >&2; env; trap 'echo asked; exit 3' TERM; \
                  while :; do sleep 0.1; done";
    lab.service(
        "web",
        &[
            "--network",
            "shop",
            "--env",
            "COLOUR=blue",
            "--hostname",
            "front",
            "--restart-condition",
            "none",
            "--label",
            "tier=one",
        ],
        &["sh", "-c", script],
    );
    let web = host.container("web");
    let logs = host.weft(&["logs", web.id()]);
    assert!(logs.stdout.contains("to out\n") && logs.stdout.contains("COLOUR=blue\n"), "{logs}");
    assert_eq!(logs.stderr, "to err\n");
    let last = host.weft(&["logs", "--tail", "1", web.id()]);
    assert_eq!((last.stdout.clone() + &last.stderr).lines().count(), 1, "{last}");
    assert_eq!(web.exec(&["hostname"]).ok(), "front");
    assert!(web.sh("cat /etc/hosts").ok().contains("front"));
    let shown = &host.weft(&["inspect", web.id()]).json()[0];
    assert_eq!(shown["State"]["Running"], true);
    assert_eq!(shown["Config"]["Hostname"], "front");
    let address = web.sh("ip -4 -o addr show eth0").ok();
    let told = shown["NetworkSettings"]["Networks"]["shop"]["IPAddress"].as_str().expect("address");
    assert!(address.contains(&format!("{told}/24")), "{address}");
    let pid = shown["State"]["Pid"].as_u64().expect("pid");
    assert!(host.sh(&format!("readlink /proc/{pid}/ns/net")).ok().starts_with("net:["));
    host.weft(&["ps", "--format", "{{.ID}} {{.Names}} {{.Status}}"]).prints(&["web.1", "Up"]);
    assert_eq!(host.cli("ps -q --filter network=none-such").ok(), "");

    // A container that handles SIGTERM is shown with its own exit code.
    host.weft(&["stop", web.id()]).ok();
    host.eventually("the container exits with its own code", 5, |host| {
        host.weft(&["ps", "-a", "--format", "{{.Names}} {{.Status}}"]).has("Exited (3)")
    });
    assert!(host.weft(&["logs", web.id()]).stdout.contains("asked\n"));
    lab.service(
        "other",
        &["--network", "shop", "--restart-condition", "none"],
        &["sleep", "1000000"],
    );
    let other = host.container("other");
    host.weft(&["kill", other.id()]).ok();
    host.eventually("the container is killed", 5, |host| {
        host.weft(&["ps", "-a", "--format", "{{.Names}} {{.Status}}"]).has("Exited (137)")
    });
    host.cli("service logs web").prints(&["to out"]);
}

#[test]
#[ignore = "soak: takes over half a minute"]
fn task_containers_on_other_nodes_are_accessible() {
    let lab = Lab::cluster("across", 1, 2);
    let manager = lab.host(1);
    lab.network("shop", "10.20.0.0/24");
    let one_each = ["--network", "shop", "--replicas", "3", "--replicas-max-per-node", "1"];
    lab.service("web", &one_each, &["sh", "-c", "echo started; exec sleep 1000000"]);
    for (task, peer) in [("web.1", "web.2"), ("web.2", "web.3"), ("web.3", "web.1")] {
        manager.weft(&["exec", task, "ping", "-c1", "-W5", peer]).ok();
        let both = manager.weft(&["exec", task, "sh", "-c", "echo out; echo err >&2; exit 42"]);
        assert_eq!((both.code, &both.stdout[..], &both.stderr[..]), (42, "out\n", "err\n"));
        assert_eq!(manager.weft(&["exec", task, "/nothing/here"]).code, 127);
        let cat = format!("echo typed | {} exec -i {task} cat", weft());
        assert_eq!(manager.sh(&cat).ok(), "typed");
        manager.weft(&["exec", "-t", task, "sh", "-c", "test -t 1"]).ok();
        manager.weft(&["exec", "-d", task, "touch", "/tmp/detached"]).ok();
        manager.eventually("the detached command has run", 10, |host| {
            host.weft(&["exec", task, "ls", "/tmp/detached"]).text()
        });
        assert_eq!(manager.weft(&["logs", task]).stdout, "started\n");
        manager.weft(&["port", task]).ok();
        let shown = &manager.weft(&["inspect", task]).json()[0];
        assert_eq!(shown["State"]["Running"], true, "{shown}");
    }

    // The whole output arrives from local and remote containers, even if the reader pauses for
    // longer than the timeout of idle connections.
    let script =
        "for i in 1 2 3; do (weft exec web.$i seq 1 1500000 | (sleep 7; md5sum)) & done; wait";
    let sums = manager.sh(&script.replace("weft ", &format!("{} ", weft()))).ok();
    let whole = manager.sh("seq 1 1500000 | md5sum").ok();
    assert_eq!(sums.lines().collect::<Vec<_>>(), [&whole[..]; 3]);

    // A worker names the node where the command works.
    let placed = manager.weft(&["service", "ps", "web", "--format", "{{.Name}} {{.Node}}"]).ok();
    let elsewhere =
        placed.lines().find_map(|line| line.strip_suffix(" n3")).expect("a task runs on n3");
    let hint = format!(
        "hint: on node n3, or on a manager (10.99.0.1:2377): weft exec {elsewhere} echo 'a b'"
    );
    let worker = lab.host(2);
    let said = worker.weft(&["exec", elsewhere, "echo", "a b"]);
    said.refused(125, &[&format!("task {elsewhere} runs on node n3"), &hint]);
    for command in ["logs", "stop", "kill", "port", "inspect"] {
        worker.weft(&[command, elsewhere]).refused(1, &["runs on node n3", "hint: on node n3"]);
    }
    assert_eq!(worker.cli("exec nobody.1 true").code, 125);
    worker.weft(&["restart", elsewhere]).refused(1, &["is a task of service web"]);

    // A task that is stopped from another node is replaced like any other.
    let running =
        || manager.weft(&["inspect", "-f", "{{.Id}} {{.State.Running}}", elsewhere]).text();
    let before = running().expect("the task runs");
    assert_eq!(manager.weft(&["stop", "-t", "1", elsewhere]).ok(), elsewhere);
    manager.eventually("the task is replaced", 30, |_| match running()? {
        other if other != before && other.ends_with(" true") => Ok(()),
        same => Err(same),
    });

    // Local containers take precedence over tasks with the same name.
    let image = lab.image();
    manager.weft(&["run", "-d", "--name", elsewhere, &image, "sleep", "1000000"]).ok();
    assert_eq!(manager.weft(&["logs", elsewhere]).stdout, "");

    // A client certificate allows the same from anywhere, as well as access to local containers of
    // the manager.
    let dir = lab.dir().join("certs");
    std::fs::create_dir(&dir).expect("the directory can be created");
    let dir = dir.display().to_string();
    manager.weft(&["cluster", "client-cert", "robot", "--dir", &dir]).ok();
    let [ca, cert, key] = ["ca.crt", "robot.crt", "robot.key"].map(|name| format!("{dir}/{name}"));
    let tcp = [
        "-H",
        "tcp://10.99.0.1:2377",
        "--tls-ca",
        &ca,
        "--tls-cert",
        &cert,
        "--tls-key",
        &key,
        "exec",
    ];
    let own = manager.weft(&["run", "-d", &image, "sleep", "1000000"]).ok();
    for task in ["web.1", "web.2", "web.3"] {
        assert_eq!(worker.weft(&[&tcp[..], &[task, "echo", "hello"]].concat()).ok(), "hello");
    }
    assert_eq!(worker.weft(&[&tcp[..], &[&own, "echo", "hello"]].concat()).ok(), "hello");
}

#[test]
fn containers_are_isolated_and_cannot_read_keys_of_the_host() {
    let lab = Lab::cluster("confined", 1, 0);
    let host = lab.host(1);
    lab.network("shop", "10.20.0.0/24");
    // The image is the root directory of the host. Directories with keys are hidden.
    let flags = "service create --name host --network shop rootfs:/ sleep 1000000";
    host.cli(flags).ok();
    let c = host.container("host");
    for dir in [host.state_dir(), host.run_dir()] {
        let seen = c.sh(&format!("ls -A {} 2>/dev/null | wc -l", dir.display())).ok();
        assert_eq!(seen, "0", "{} is visible in the container", dir.display());
    }
    assert!(host.sh(&format!("ls -A {} | wc -l", host.state_dir().display())).ok() != "0");
    // Changes in the container do not affect the host.
    c.sh(&format!("echo mine > {}/probe", lab.dir().display())).ok();
    assert!(!lab.dir().join("probe").exists());
    c.sh("grep -E '^(CapEff|NoNewPrivs|Seccomp):' /proc/self/status")
        .prints(&["NoNewPrivs:\t0", "Seccomp:\t2"]);
    assert_ne!(c.sh("mount -t tmpfs none /mnt").code, 0);
    assert_ne!(c.sh("unshare -U true").code, 0);
    assert_eq!(c.sh("cat /proc/1/cmdline | tr '\\0' ' '").ok(), "sleep 1000000");
    // Unprivileged ports and ping are allowed, as in Docker.
    assert_eq!(c.sh("cat /proc/sys/net/ipv4/ip_unprivileged_port_start").ok(), "0");
    let range = c.sh("cat /proc/sys/net/ipv4/ping_group_range").ok();
    assert!(range.starts_with('0') && !range.ends_with("\t0"), "{range}");
    for kind in ["net", "mnt", "pid", "uts", "ipc"] {
        let link = format!("readlink /proc/self/ns/{kind}");
        assert_ne!(c.sh(&link).ok(), host.sh(&link).ok(), "{kind}");
    }
}
