//! Hosts and network namespaces that belong to a user namespace, as unprivileged LXC guests do.

use weft_tests::{Lab, TIMEOUT, eventually};

use crate::publish::{connect, weft, words};

/// The map of IDs that LXC and Proxmox use.
const LXC: &str = "0 100000 65536";

#[test]
fn unprivileged_host_runs_tasks_of_a_cluster() {
    let lab = Lab::cluster("userns-cluster", 1, 0);
    let guest = lab.unprivileged_host(2, LXC);
    guest.start();
    guest.weft(&["cluster", "join", "--token", &lab.token("worker"), "10.99.0.1:2377"]).ok();
    lab.nodes_ready(2);
    lab.network("front", "10.20.0.0/24");
    weft(&lab, "network create -d overlay -o encrypted vault").ok();
    let networks = "--network front --network vault";
    lab.serve("far", &words(&format!("--constraint node.hostname==n1 {networks}")));
    let options = format!("--constraint node.hostname==n2 {networks} -p 8080:80 -u 7");
    lab.serve("near", &words(&options));

    let near = guest.container("near");
    eventually("a name leads to the other node", TIMEOUT, || near.tcp("far", 80));
    for network in ["front", "vault"] {
        let address = near.address(network).expect("an address");
        lab.host(1).container("far").pings(&address);
    }
    for node in ["10.99.0.1:8080", "10.99.0.2:8080"] {
        connect(lab.outside_pid(), node).echo("hello").expect("the task answers");
    }
    guest.restart();
    eventually("names resolve after a restart", TIMEOUT, || near.lookup("far"));
    eventually("doctor names the user namespace", TIMEOUT, || {
        guest.weft(&["doctor"]).has("unprivileged LXC guest")
    });
}

#[test]
#[ignore = "soak: a further case"]
fn unprivileged_host_has_images_devices_and_limits() {
    let lab = Lab::new("userns-alone", 1);
    let (builder, guest) = (lab.host(1), lab.unprivileged_host(2, LXC));
    builder.start();
    guest.start();
    let load = |name: &str, script: &str| {
        let archive = lab.dir().join(name).display().to_string();
        builder.weft(&["run", "--name", name, &lab.image(), "sh", "-ec", script]).ok();
        builder.weft(&["commit", name, name]).ok();
        builder.weft(&["save", "-o", &archive, name]).ok();
        builder.sh(&format!("chmod 644 {archive}")).ok();
        guest.weft(&["load", "-i", &archive])
    };
    // The guest can neither create this device nor give a file to the second owner.
    let script =
        "mkdir -p gone/deep; echo old >gone/deep/old; chown -R 33:34 gone; mknod zero c 1 5";
    load("base", script).ok();
    let large = load("large", "chown 70000 www");
    large.refused(1, &["70000", "user namespace"]);

    let run = |options: &str, script: &str| {
        guest.weft(&[&words(&format!("run {options}"))[..], &["sh", "-ec", script]].concat())
    };
    let first = run("--name c base", "stat -c %u:%g gone; rm -r gone etc/passwd; mkdir gone");
    assert_eq!((first.ok().as_str(), first.stderr.as_str()), ("33:34", ""));
    assert_eq!(guest.cli("diff c").ok().matches("D /").count(), 2);
    guest.cli("commit c changed").ok();
    assert_eq!(run("changed", "ls gone; test ! -e etc/passwd; touch etc/new").ok(), "");
    for (options, script, output) in [
        ("-t", "tty", "/dev/pts/0"),
        ("--init -u 7:8 --group-add 9", "id -G", "8 9"),
        ("--device /dev/zero:/dev/other", "head -c 3 /dev/other | wc -c", "3"),
        ("-v data:/gone --read-only --tmpfs /tmp", "touch /tmp/a; cat /gone/deep/old", "old"),
        ("--privileged", "mount -t tmpfs none /tmp; echo mounted", "mounted"),
        ("--network host", "cat /sys/class/net/eth0/mtu", "1500"),
        ("--sysctl net.ipv4.ip_default_ttl=9", "cat /proc/sys/net/ipv4/ip_default_ttl", "9"),
        ("--oom-score-adj 5 --ulimit nofile=99", "cat /proc/1/oom_score_adj; ulimit -n", "5\n99"),
        ("--pids-limit 40", "cd /sys/fs/cgroup; cat pids.max 2>&- || cat pids/pids.max", "40"),
    ] {
        assert_eq!(run(&format!("--rm {options} base"), script).ok().trim(), output, "{options}");
    }
    for options in ["-u 70000", "--oom-score-adj -1000"] {
        run(&format!("--rm {options} base"), "true").refused(125, &["user namespace"]);
    }
    guest.cli("run -d --name web -p 8080:80 base peer serve 80").ok();
    connect(lab.outside_pid(), "10.99.0.2:8080").echo("hello").expect("the container answers");
}

#[test]
fn host_with_only_the_id_of_root_runs_containers() {
    let lab = Lab::new("userns-root", 0);
    let guest = lab.unprivileged_host(1, "0 0 1");
    guest.start();
    guest.cli("network create own").ok();
    let line = format!("run --rm -t --name me --network own {} ping -c 1 me", lab.image());
    guest.cli(&line).ok();
}

#[test]
fn attached_namespace_of_an_unprivileged_guest_resolves_names() {
    let lab = Lab::cluster("userns-attach", 1, 0);
    weft(&lab, "network create -d overlay --attachable front").ok();
    lab.serve("web", &["--network", "front"]);
    let guest = lab.unprivileged_host(2, LXC);
    guest.sh("ip link del eth0").ok();
    weft(&lab, &format!("attach --network front --netns /proc/{}/ns/net", guest.holder())).ok();
    eventually("the name resolves", TIMEOUT, || {
        guest.sh("busybox nslookup -type=a web. 127.0.0.11").text()
    });
}
