//! Containers and networks of a single host without a cluster.

use std::time::Duration;

use weft_tests::{Host, Lab, Output, stays, weft_binary};

/// Runs `peer serve 80` in a named container.
fn serve(lab: &Lab, name: &str, flags: &[&str]) {
    let image = lab.image();
    let mut args = vec!["run", "-d", "--name", name];
    args.extend(flags);
    args.extend([image.as_str(), "peer", "serve", "80"]);
    lab.host(1).weft(&args).ok();
}

/// Runs a command in a new container and returns its output.
fn ask(lab: &Lab, flags: &[&str], command: &[&str]) -> Output {
    let image = lab.image();
    let mut args = vec!["run", "--rm"];
    args.extend(flags);
    args.push(&image);
    args.extend(command);
    lab.host(1).weft(&args)
}

fn status(host: &Host, name: &str) -> String {
    let filter = format!("name={name}");
    host.weft(&["ps", "-a", "--filter", &filter, "--format", "{{.Status}}"]).ok()
}

/// Returns network devices that Weft has created, and files of containers.
fn leftovers(host: &Host) -> String {
    let containers = host.state_dir().join("containers");
    host.sh(&format!(
        "ip -o link | grep -oE '(wv|br-)[0-9a-f]+' || true; ls -A {} 2>/dev/null || true",
        containers.display()
    ))
    .ok()
}

#[test]
fn containers_get_their_names_ports_and_addresses() {
    let lab = Lab::alone("run-names", 1);
    let host = lab.host(1);
    let id = host.cli("network create shop").ok();
    let device = format!("br-{}", &id[..12]);
    host.sh(&format!("ip link show {device}")).ok();
    serve(&lab, "web", &["--network", "shop", "--network-alias", "www", "-p", "8080:80"]);

    // Containers are reachable by name and alias, but not from the default bridge.
    for name in ["web", "www", "WEB.shop"] {
        ask(&lab, &["--network", "shop"], &["peer", "tcp", name, "80"]).ok();
    }
    assert_ne!(ask(&lab, &[], &["nslookup", "web", "127.0.0.11"]).code, 0);
    let resolv = ask(&lab, &[], &["cat", "/etc/resolv.conf"]).ok();
    assert!(!resolv.contains("127.0.0.11"), "{resolv}");

    // The published port is reachable by loopback, by the host's address, and from outside.
    let (own, peer) = (host.ip(), lab.peer());
    for address in ["127.0.0.1", own.as_str()] {
        host.run(&[&peer, "tcp", address, "8080"]).ok();
    }
    lab.outside(&format!("{peer} tcp {own} 8080")).ok();
    host.cli("port web").prints(&["80/tcp -> 0.0.0.0:8080"]);

    // A port that a container or another program uses prevents the start.
    let taken = ask(&lab, &["-p", "8080:80"], &["true"]);
    taken.refused(125, &["port is already allocated", "8080"]);
    let mut other = host.command(&[&peer, "serve", "8081"]).spawn().expect("peer");
    host.eventually("the program accepts connections", 5, |host| {
        host.run(&[&peer, "tcp", "127.0.0.1", "8081"]).text()
    });
    let image = lab.image();
    let busy = host.weft(&["run", "--name", "busy", "-p", "8081:80", &image, "true"]);
    busy.refused(125, &["Bind for 0.0.0.0:8081 failed: port is already allocated"]);
    assert_eq!(status(host, "busy"), "Created");
    other.kill().expect("child process");
    other.wait().expect("child process");
    host.cli("start busy").ok();

    // The address remains the same after a restart.
    let address = host.weft(&["inspect", "--format", NETWORK_ADDRESS, "web"]).ok();
    host.cli("stop -t 0 web").ok();
    assert!(status(host, "web").starts_with("Exited (137)"), "{}", status(host, "web"));
    host.cli("start web").ok();
    assert_eq!(host.weft(&["inspect", "--format", NETWORK_ADDRESS, "web"]).ok(), address);
    host.run(&[&peer, "tcp", "127.0.0.1", "8080"]).ok();

    // Objects in use cannot be removed. At the end, nothing is left.
    host.cli("network rm shop").refused(1, &["in use", "web"]);
    host.cli("rm web").refused(1, &["running"]);
    host.cli("rm -f web busy").ok();
    host.cli("network rm shop").ok();
    assert_eq!(leftovers(host), "");
    host.cli("network rm bridge").refused(1, &["pre-defined"]);
}

/// Template for the address on the only network.
const NETWORK_ADDRESS: &str = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";

#[test]
fn exit_codes_restarts_and_health() {
    let lab = Lab::alone("run-ends", 1);
    let host = lab.host(1);
    let image = lab.image();
    assert_eq!(ask(&lab, &[], &["sh", "-c", "echo out; echo err >&2; exit 7"]).code, 7);
    let said = ask(&lab, &[], &["sh", "-c", "echo out; echo err >&2"]);
    assert_eq!((said.stdout.as_str(), said.stderr.as_str()), ("out\n", "err\n"));
    ask(&lab, &[], &["no-such-command"]).refused(127, &["no-such-command"]);
    ask(&lab, &[], &["/etc"]).refused(126, &["/etc"]);
    assert_eq!(host.cli("ps -aq").ok(), "", "containers with --rm remain");

    let run = |name: &str, restart: &str, script: &str| {
        let args = ["run", "-d", "--name", name, "--restart", restart, &image, "sh", "-c", script];
        host.weft(&args).ok();
    };
    run("thrice", "on-failure:3", "echo run; exit 3");
    assert_eq!(host.cli("wait thrice").ok(), "3");
    assert_eq!(host.cli("logs thrice").ok().lines().count(), 4);
    run("again", "always", "echo run; sleep 0.2");
    host.eventually("the container is restarted", 10, |host| {
        let runs = host.cli("logs again").text()?.lines().count();
        if runs >= 2 { Ok(()) } else { Err(format!("{runs} runs")) }
    });
    host.cli("kill again").ok();
    stays("a killed container is not restarted", Duration::from_secs(1), || {
        let now = status(host, "again");
        if now.starts_with("Exited") { Ok(()) } else { Err(now) }
    });

    // Health checks.
    let check = ["--health-cmd", "test -e /tmp/well", "--health-interval", "200ms"];
    let mut args = vec!["run", "-d", "--name", "sick", "--health-retries", "2"];
    args.extend(check);
    args.extend([image.as_str(), "sleep", "1000000"]);
    host.weft(&args).ok();
    let health = |host: &Host, wanted: &str| {
        let now = status(host, "sick");
        if now.contains(wanted) { Ok(()) } else { Err(now) }
    };
    host.eventually("the container is unhealthy", 10, |host| health(host, "(unhealthy)"));
    host.cli("exec sick touch /tmp/well").ok();
    host.eventually("the container is healthy", 10, |host| health(host, "(healthy)"));
    host.cli("system prune -f").ok();
    let names = host.cli("ps -a --format {{.Names}}").ok();
    assert_eq!(names, "sick");
}

#[test]
fn running_container_joins_and_leaves_networks() {
    let lab = Lab::alone("run-connect", 1);
    let host = lab.host(1);
    for network in ["front", "back"] {
        host.weft(&["network", "create", network]).ok();
    }
    serve(&lab, "db", &["--network", "back"]);
    serve(&lab, "app", &["--network", "front", "-p", "8080:80"]);
    let peer = lab.peer();
    let app = |args: &[&str]| {
        let mut all = vec!["exec", "app"];
        all.extend(args);
        host.weft(&all)
    };
    assert_ne!(app(&["peer", "tcp", "db", "80"]).code, 0);
    host.cli("network connect --alias data back app").ok();
    app(&["peer", "tcp", "db", "80"]).ok();
    ask(&lab, &["--network", "back"], &["peer", "tcp", "data", "80"]).ok();
    assert_eq!(app(&["sh", "-c", "ip -o -4 addr | grep -c eth"]).ok(), "2");

    // The published port moves to the remaining network.
    host.cli("network disconnect front app").ok();
    host.eventually("the published port works on the other network", 5, |host| {
        host.run(&[&peer, "tcp", "127.0.0.1", "8080"]).text()?;
        host.run(&[&peer, "tcp", &host.ip(), "8080"]).text()
    });
    host.cli("network disconnect back app").ok();
    assert_eq!(app(&["sh", "-c", "ip -o link | grep -c eth; true"]).ok(), "0");

    // Other network modes.
    host.cli("network connect front app").ok();
    let joined = ask(&lab, &["--network", "container:db"], &["peer", "tcp", "127.0.0.1", "80"]);
    joined.ok();
    let image = lab.image();
    let bad = host.weft(&["run", "--network", "container:nobody", &image, "true"]);
    bad.refused(125, &["nobody"]);
    assert_eq!(ask(&lab, &["--network", "none"], &["sh", "-c", "ip -o link | wc -l"]).ok(), "1");
    let own = ask(&lab, &["--network", "host"], &["ip", "-o", "-4", "addr"]).ok();
    assert!(own.contains(&host.ip()), "{own}");

    // Links work on the default bridge, which has no names, and on other networks.
    serve(&lab, "old", &[]);
    ask(&lab, &["--link", "old:legacy"], &["peer", "tcp", "legacy", "80"]).ok();
    ask(&lab, &["--link", "db:only", "--network", "back"], &["peer", "tcp", "only", "80"]).ok();
}

#[test]
fn containers_survive_a_daemon_crash_and_restart_after_a_power_failure() {
    let lab = Lab::alone("run-kill9", 1);
    let host = lab.host(1);
    serve(&lab, "web", &["-p", "8080:80", "--restart", "unless-stopped"]);
    serve(&lab, "once", &[]);
    serve(&lab, "off", &["--restart", "unless-stopped"]);
    serve(&lab, "always", &["--restart", "always"]);
    host.cli("stop -t 0 off always").ok();
    let peer = lab.peer();
    let pid = host.cli("inspect --format {{.State.Pid}} web").ok();
    host.kill9();
    for address in ["127.0.0.1".to_owned(), host.ip()] {
        host.run(&[&peer, "tcp", &address, "8080"]).ok();
    }
    host.start();
    assert_eq!(host.cli("inspect --format {{.State.Pid}} web").ok(), pid);
    host.run(&[&peer, "tcp", "127.0.0.1", "8080"]).ok();
    assert!(status(host, "off").starts_with("Exited"));
    host.eventually("a container with restart policy `always` runs", 10, |host| {
        let now = status(host, "always");
        if now.starts_with("Up") { Ok(()) } else { Err(now) }
    });

    // All processes are killed at once, as in a power failure.
    let holders = host.cli("inspect --format {{.State.Pid}} web once always");
    let pids: Vec<String> = holders.ok().lines().map(ToOwned::to_owned).collect();
    host.kill9();
    for pid in &pids {
        // The parent of the first process keeps the container.
        host.sh(&format!("kill -9 $(cut -d' ' -f4 /proc/{pid}/stat)")).ok();
    }
    host.start();
    host.eventually("containers with a restart policy run", 10, |host| {
        for name in ["web", "always"] {
            let now = status(host, name);
            if !now.starts_with("Up") {
                return Err(format!("{name}: {now}"));
            }
        }
        host.run(&[&peer, "tcp", "127.0.0.1", "8080"]).text()
    });
    assert!(status(host, "once").starts_with("Exited (255)"), "{}", status(host, "once"));
    assert!(status(host, "off").starts_with("Exited (137)"), "{}", status(host, "off"));
    host.cli("start once").ok();
    host.cli("rm -f web once off always").ok();
    assert_eq!(leftovers(host), "");
}

/// Runs the lifecycle of a container until the daemon crashes.
fn lifecycle(host: &Host, image: &str) {
    let steps: [&[&str]; 7] = [
        &["network", "create", "shop"],
        &[
            "create",
            "--name",
            "web",
            "--network",
            "shop",
            "-p",
            "8080:80",
            image,
            "sleep",
            "1000000",
        ],
        &["start", "web"],
        &["restart", "-t", "0", "web"],
        &["stop", "-t", "0", "web"],
        &["rm", "web"],
        &["run", "--rm", "--name", "short", image, "true"],
    ];
    for step in steps {
        if host.has_died() {
            return;
        }
        host.weft(step);
    }
}

#[test]
#[ignore = "soak: crashes the daemon at each of many steps"]
fn daemon_crash_at_any_point_leaves_a_consistent_state() {
    let lab = Lab::new("run-crash", 1);
    let host = lab.host(1);
    let image = lab.image();
    let list = lab.dir().join("points");
    host.start_listing(&list);
    lifecycle(host, &image);
    host.cli("network rm shop").ok();
    host.stop();
    let text = std::fs::read_to_string(&list).expect("the file with crash points exists");
    let mut points: Vec<&str> = text.lines().filter(|point| point.starts_with("local.")).collect();
    points.sort_unstable();
    points.dedup();
    assert!(points.len() >= 10, "{points:?}");
    for point in points {
        host.start_dying_at(point);
        lifecycle(host, &image);
        host.eventually(&format!("the daemon crashes at {point}"), 10, |host| {
            if host.has_died() { Ok(()) } else { Err("the daemon runs".to_owned()) }
        });
        host.start();
        // Existing objects work: they can be started, used and removed.
        let known = host.cli("ps -a --format {{.Names}}").ok();
        for name in known.lines() {
            if name == "web" {
                host.weft(&["start", name]).ok();
                host.weft(&["exec", name, "true"]).ok();
            }
            host.weft(&["rm", "-f", name]).ok();
        }
        if host.cli("network inspect shop").code == 0 {
            host.cli("network rm shop").ok();
        }
        assert_eq!(leftovers(host), "", "after {point}");
        host.stop();
    }
}

#[test]
#[ignore = "soak: a further case"]
fn containers_of_two_hosts_reach_each_other_on_an_overlay() {
    let lab = Lab::cluster("run-overlay", 1, 1);
    let (one, two) = (lab.host(1), lab.host(2));
    one.cli("network create -d overlay --attachable shop").ok();
    one.cli("network create -d overlay closed").ok();
    let image = lab.image();
    let run = |host: &Host, name: &str, network: &[&str]| {
        let mut args = vec!["run", "-d", "--name", name, "--stop-timeout", "1"];
        args.extend(network);
        args.extend([image.as_str(), "sleep", "1000000"]);
        host.weft(&args)
    };
    run(one, "left", &["--network", "shop"]).ok();
    run(two, "right", &["--network", "shop"]).ok();
    let (left, right) = (one.container_named("left"), two.container_named("right"));
    left.pings("right");
    right.pings("left");
    lab.service("web", &["--network", "shop"], &["peer", "serve", "80"]);
    for client in [&left, &right] {
        client.eventually("the service responds by name", 10, |client| client.tcp("web", 80));
    }

    // A container on the default bridge joins and leaves the network.
    run(two, "late", &[]).ok();
    two.cli("network connect shop late").ok();
    two.container_named("late").pings("left");
    two.cli("network disconnect shop late").ok();
    assert_ne!(two.container_named("late").exec(&["ping", "-c1", "-W1", "left"]).code, 0);

    // Other networks are only available to services.
    run(two, "stranger", &["--network", "closed"]).refused(125, &["closed", "attachable"]);
    assert_eq!(two.cli("ps -aq --filter name=stranger").ok(), "");

    // The addresses are released with the containers.
    one.cli("service rm web").ok();
    one.cli("rm -f left").ok();
    two.cli("rm -f right late").ok();
    one.eventually("the network can be removed", 30, |one| one.cli("network rm shop").text());
}

#[test]
fn output_and_exit_code_of_a_removed_container_are_complete() {
    let lab = Lab::alone("reader", 1);
    let (host, image, weft) = (lab.host(1), lab.image(), weft_binary().display().to_string());
    // The output exceeds a pipe, but not the buffers beyond which the container would wait. The
    // reader only continues after `--rm` has removed the container.
    let run = format!("{weft} run --rm {image} sh -c 'seq 1 30000; exit 7'");
    let reader = format!("read first; while [ -n \"$({weft} ps -aq)\" ]; do :; done; wc -l");
    let said =
        host.sh(&format!("timeout 60 sh -c \"{run}; echo ended \\$? >&2\" | {{ {reader}; }}"));
    assert!(said.stderr.contains("ended 7"), "{said}");
    assert_eq!(said.ok(), "29999");
}
