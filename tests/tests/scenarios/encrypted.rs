//! Encrypted networks: same functions as plain ones, and connections that survive crashes and key
//! rotations.

use std::{
    io::{BufRead as _, BufReader},
    process::{Child, Stdio},
    thread::JoinHandle,
    time::{Duration, Instant},
};

use weft_tests::{Container, Host, Lab, eventually, stays};
use weft_wireguard::{Client, Config, Identity};

/// Maximum restart time of a killed WireGuard process.
const RESTART: Duration = Duration::from_secs(1);
/// Maximum time until other nodes delete the key of a removed node.
const KEY_REMOVAL: Duration = Duration::from_secs(5);
/// Timeout of other operations, on a busy machine.
const PATIENCE: Duration = Duration::from_secs(20);
/// Round trips that a connection must complete after a restart.
const PROGRESS: u64 = 25;

/// Creates a cluster of `count` hosts with an encrypted network and a server on each host.
fn lab(name: &str, count: usize) -> Lab {
    let lab = Lab::cluster(name, 1, count - 1);
    network_and_servers(&lab, count);
    lab
}

fn network_and_servers(lab: &Lab, count: usize) {
    let create = ["network", "create", "-d", "overlay", "-o", "encrypted", "--attachable"];
    lab.host(1).weft(&[&create[..], &["--subnet", "10.20.0.0/24", "shop"]].concat()).ok();
    for n in 1..=count {
        let place = format!("node.hostname==n{n}");
        lab.serve(&format!("on{n}"), &["--network", "shop", "--constraint", &place]);
    }
}

fn on(lab: &Lab, n: usize) -> Container<'_> {
    lab.host(n).container(&format!("on{n}"))
}

/// Checks that all servers reach each other by name with ping, TCP and UDP.
fn all_reach_all(lab: &Lab, count: usize) {
    for from in 1..=count {
        for to in (1..=count).filter(|to| *to != from) {
            let (from, name) = (on(lab, from), format!("on{to}"));
            from.pings(&name);
            from.eventually("the server responds over TCP", 10, |c| c.tcp(&name, 80));
            from.eventually("the server responds over UDP", 10, |c| c.udp(&name, 80));
        }
    }
}

/// Returns the only userspace WireGuard process of a host.
fn engine(host: &Host) -> Result<u32, String> {
    let script = format!("pgrep -f '[w]ire --run-dir {}$'", host.run_dir().display());
    let found = host.sh(&script).text()?;
    found.parse().map_err(|error| format!("{error}: {found:?}"))
}

fn config(host: &Host) -> Result<Config, String> {
    let asked = Client::connect(&host.run_dir()).and_then(|mut client| client.get());
    asked.map_err(|error| error.to_string())
}

fn kill_engine(host: &Host) -> u32 {
    let pid = engine(host).expect("the WireGuard process runs");
    host.sh(&format!("kill -9 {pid}")).ok();
    pid
}

struct ExternalNetns(Child);

impl ExternalNetns {
    fn new(host: &Host) -> Self {
        let mut child = host
            .command(&["unshare", "--net", "sh", "-c", "echo ready && exec sleep infinity"])
            .stdout(Stdio::piped())
            .spawn()
            .expect("unshare (util-linux) runs");
        let mut line = String::new();
        let out = child.stdout.take().expect("stdout is piped");
        BufReader::new(out).read_line(&mut line).expect("the process prints a line");
        assert_eq!(line.trim(), "ready");
        Self(child)
    }
}

impl Drop for ExternalNetns {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A TCP connection that was started without the daemon, so that it only depends on the network.
struct Flow {
    child: Child,
    lines: Box<dyn Iterator<Item = String>>,
}

impl Flow {
    fn start(lab: &Lab, host: &Host, from: &Container<'_>, target: &str) -> Self {
        let (pid, peer) = (from.pid().expect("pid").to_string(), lab.peer());
        let mut child = host
            .command(&["nsenter", "-t", &pid, "-n", &peer, "flow", target, "80"])
            .stdout(Stdio::piped())
            .spawn()
            .expect("nsenter (util-linux) runs");
        let out = BufReader::new(child.stdout.take().expect("stdout is piped"));
        let mut lines = Box::new(out.lines().map_while(Result::ok));
        assert!(lines.next().is_some(), "the connection was not established");
        Self { child, lines }
    }

    /// Waits until the connection has completed more round trips, in addition to those already in
    /// progress.
    fn expect_progress(&mut self, what: &str) {
        let last: u64 = self.next(what);
        while self.next(what) < last + PROGRESS {}
    }

    fn next(&mut self, what: &str) -> u64 {
        let line =
            self.lines.next().unwrap_or_else(|| panic!("the connection was interrupted {what}"));
        line.parse().expect("a number")
    }
}

impl Drop for Flow {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn containers_and_an_external_namespace_reach_each_other_by_name() {
    let lab = lab("enc-three", 3);
    all_reach_all(&lab, 3);
    let (one, three) = (on(&lab, 1), on(&lab, 3));
    // Packets of the maximum size pass unchanged in both directions.
    for (server, client, name) in [(&one, &three, "on1"), (&three, &one, "on3")] {
        let make = "dd if=/dev/urandom of=/www/file bs=1M count=8 2>/dev/null; \
                    httpd -p 8080 -h /www; md5sum </www/file";
        let sum = server.sh(make).ok();
        let got = client.sh(&format!("wget -qO- http://{name}:8080/file | md5sum"));
        assert_eq!(got.ok(), sum);
    }
    // An external namespace on host 2.
    let (host, guest) = (lab.host(2), ExternalNetns::new(lab.host(2)));
    let netns = format!("/proc/{}/ns/net", guest.0.id());
    host.weft(&["attach", "--netns", &netns, "--network", "shop", "--name", "guest"]).ok();
    three.pings("guest");
    let enter = format!("--net={netns}");
    let remote = three.address("shop").expect("address");
    eventually("the external namespace reaches a container", PATIENCE, || {
        host.run(&["nsenter", &enter, "ping", "-c1", "-W1", &remote]).text()
    });
    // No device could send unencrypted packets.
    for host in lab.hosts() {
        assert_eq!(host.sh("ip -o link show type vxlan").ok(), "", "{}", host.name());
        assert!(engine(host).is_ok());
    }
}

#[test]
#[ignore = "soak: sends traffic through several failures"]
fn connections_survive_crashes_of_daemon_and_wireguard_process() {
    let lab = lab("enc-kill", 2);
    all_reach_all(&lab, 2);
    let target = on(&lab, 2).address("shop").expect("address");
    let local = on(&lab, 1);
    let mut flow = Flow::start(&lab, lab.host(1), &local, &target);
    for n in [1, 2] {
        let host = lab.host(n);
        let (before, was) = (host.snapshot(), engine(host).expect("the WireGuard process runs"));
        host.kill9();
        assert_eq!(
            before.changes(&host.snapshot()),
            Vec::<String>::new(),
            "after the crash of n{n}"
        );
        flow.expect_progress("without a daemon");
        host.start();
        stays("the kernel state does not change", Duration::from_secs(2), || {
            let (changes, now) = (before.changes(&host.snapshot()), engine(host)?);
            let same = changes.is_empty() && now == was;
            if same {
                Ok(())
            } else {
                Err(format!("{changes:#?}, WireGuard process {was} is now {now}"))
            }
        });
        flow.expect_progress("with a new daemon");
        // Only the WireGuard process crashes.
        let killed = Instant::now();
        let was = kill_engine(host);
        eventually("a new WireGuard process has the same configuration", RESTART, || {
            let now = engine(host)?;
            let config = config(host)?;
            let does = now != was && config.nodes.len() == 1 && config.networks.len() == 1;
            if does { Ok(()) } else { Err(format!("{now}: {config:?}")) }
        });
        eprintln!("WireGuard process of n{n} restarted after {:?}", killed.elapsed());
        flow.expect_progress("with a new WireGuard process");
        // The daemon and the WireGuard process crash.
        host.kill9();
        kill_engine(host);
        host.start();
        eventually("the daemon starts a WireGuard process", PATIENCE, || engine(host));
        flow.expect_progress("with a new daemon and a new WireGuard process");
        assert_eq!(before.changes(&host.snapshot()), Vec::<String>::new(), "n{n}");
    }
    all_reach_all(&lab, 2);
}

#[test]
#[ignore = "soak: a further case"]
fn tasks_are_reachable_after_a_power_failure() {
    let lab = lab("enc-power", 2);
    all_reach_all(&lab, 2);
    let keys =
        |host: &Host| host.sh(&format!("sha256sum {}/wireguard/*", host.state_dir().display()));
    for n in [2, 1] {
        let (host, known) = (lab.host(n), keys(lab.host(n)).ok());
        host.lose_power();
        host.start();
        lab.nodes_ready(2);
        eventually("all tasks run", PATIENCE, || {
            let count = (1..=2).map(|n| lab.host(n).containers(&format!("on{n}")).len());
            if count.sum::<usize>() == 2 { Ok(()) } else { Err("not yet".to_owned()) }
        });
        all_reach_all(&lab, 2);
        assert_eq!(keys(host).ok(), known, "the key has changed");
    }
}

#[test]
#[ignore = "soak: a further case"]
fn wireguard_process_ends_with_the_last_encrypted_network() {
    let lab = Lab::cluster_with_real_timers("enc-remove", 1, 1);
    let before: Vec<_> = lab.hosts().map(Host::snapshot).collect();
    for round in 0..2 {
        let network = "network create -d overlay -o encrypted shop";
        lab.host(1).cli(network).ok();
        lab.serve("web", &["--network", "shop", "--mode", "global"]);
        let (web, remote) = (lab.host(1).container("web"), lab.host(2).container("web"));
        web.pings(&remote.address("shop").expect("address"));
        // In the second round, the WireGuard process is killed before the network is removed.
        if round == 1 {
            lab.host(2).kill9();
            kill_engine(lab.host(2));
            lab.host(2).start();
        }
        lab.host(1).cli("service rm web").ok();
        eventually("the network can be removed", PATIENCE, || {
            lab.host(1).cli("network rm --force shop").text()
        });
        for (host, before) in lab.hosts().zip(&before) {
            eventually(
                &format!("the kernel state of {} is restored", host.name()),
                PATIENCE,
                || {
                    let changes = before.changes(&host.snapshot());
                    // The firewall remains as long as the node is a member.
                    let more: Vec<_> =
                        changes.iter().filter(|line| !line.starts_with("nftables: ")).collect();
                    let (engine, groups) = (engine(host), host.container_cgroups());
                    let ports = host.sh("ss -H -lun | grep -E ':518[2-5][0-9] ' || true").text()?;
                    if more.is_empty() && engine.is_err() && groups.is_empty() && ports.is_empty() {
                        Ok(())
                    } else {
                        Err(format!("{more:#?} {engine:?} {groups:?} {ports}"))
                    }
                },
            );
        }
    }
    // Keys exist as long as the node is a member.
    let keys = |host: &Host| host.sh(&format!("ls -A {}/wireguard", host.state_dir().display()));
    assert_eq!(keys(lab.host(2)).ok(), "1\nmachine");
    lab.host(2).cli("cluster leave").ok();
    keys(lab.host(2)).text().expect_err("the keys are deleted");
}

#[test]
#[ignore = "soak: a further case"]
fn keys_of_removed_nodes_are_deleted() {
    let lab = lab("enc-node-rm", 3);
    all_reach_all(&lab, 3);
    let known_nodes =
        |host: &Host| config(host).map(|config| config.nodes.into_keys().collect::<Vec<_>>());
    assert_eq!(known_nodes(lab.host(1)).expect("the configuration is available"), [2, 3]);
    // A node that disappears without leaving.
    lab.host(3).kill9();
    eventually("the node is reported as down", PATIENCE, || {
        let list = lab.host(1).weft(&["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]);
        list.has("n3 Down")
    });
    lab.host(1).cli("node rm --force n3").ok();
    for (host, left) in [(lab.host(1), 2), (lab.host(2), 1)] {
        eventually("the key of the removed node is deleted", KEY_REMOVAL, || {
            let known = known_nodes(host)?;
            if known == [left] { Ok(()) } else { Err(format!("{known:?}")) }
        });
    }
    // A node that leaves.
    lab.host(2).cli("cluster leave").ok();
    assert!(engine(lab.host(2)).is_err(), "a WireGuard process remains after leaving");
    assert!(lab.host(2).container_cgroups().is_empty());
    lab.host(1).cli("node rm --force n2").ok();
    eventually("the key of the removed node is deleted", KEY_REMOVAL, || {
        let known = known_nodes(lab.host(1)).unwrap_or_default();
        if known.is_empty() { Ok(()) } else { Err(format!("{known:?}")) }
    });
}

/// Sends numbered packets every 20 ms in the background, and returns those without a reply.
fn send_datagrams(
    lab: &Lab,
    host: &Host,
    from: &Container<'_>,
    target: &str,
) -> JoinHandle<Vec<String>> {
    const COUNT: &str = "500";
    let (pid, peer) = (from.pid().expect("pid").to_string(), lab.peer());
    let mut child = host
        .command(&["nsenter", "-t", &pid, "-n", &peer, "udp", target, "80", COUNT])
        .stdout(Stdio::piped())
        .spawn()
        .expect("nsenter (util-linux) runs");
    let out = BufReader::new(child.stdout.take().expect("stdout is piped"));
    std::thread::spawn(move || {
        let lines: Vec<String> = out.lines().map_while(Result::ok).collect();
        let _ = child.wait();
        assert_eq!(lines.len().to_string(), COUNT);
        lines.into_iter().filter(|line| line.starts_with("none")).collect()
    })
}

/// Waits until a host has only a new key, and the other host knows only that one.
#[track_caller]
fn wait_rotated(host: &Host, other: &Host, was: &Identity) {
    eventually("the old key is deleted on both nodes", PATIENCE, || {
        let own = config(host)?.identities;
        let theirs = config(other)?.nodes;
        let files =
            host.sh(&format!("ls {}/wireguard/[0-9]*", host.state_dir().display())).text()?;
        let node = theirs.values().next().ok_or("the configuration has no node")?;
        let (mine, shown) = (&own[0], &node.identities[0]);
        let done = own.len() == 1
            && node.identities.len() == 1
            && files.lines().count() == 1
            && mine.private_key == shown.public_key
            && mine.private_key != was.private_key
            && mine.address == shown.address
            && mine.address != was.address;
        if done { Ok(()) } else { Err(format!("{own:?} {theirs:?} {files}")) }
    });
}

#[test]
#[ignore = "soak: sends traffic through several failures"]
fn key_rotation_under_load_loses_no_packets() {
    let lab = lab("enc-rotate", 2);
    all_reach_all(&lab, 2);
    let (local, remote) = (on(&lab, 1), on(&lab, 2));
    let target = remote.address("shop").expect("address");
    let back = local.address("shop").expect("address");
    let mut flow = Flow::start(&lab, lab.host(1), &local, &target);
    for (round, name) in [(1, "n1"), (2, "n2"), (3, "n1")] {
        let unanswered = [
            send_datagrams(&lab, lab.host(1), &local, &target),
            send_datagrams(&lab, lab.host(2), &remote, &back),
        ];
        let host = if name == "n1" { lab.host(1) } else { lab.host(2) };
        let other = if name == "n1" { lab.host(2) } else { lab.host(1) };
        let was = config(host).expect("the configuration is available").identities;
        lab.host(1).weft(&["node", "update", "--rotate-key", name]).ok();
        wait_rotated(host, other, &was[0]);
        for unanswered in unanswered {
            assert_eq!(
                unanswered.join().expect("the sender ends"),
                Vec::<String>::new(),
                "rotation {round}"
            );
        }
        flow.expect_progress("with a new key");
    }
}

/// Milliseconds between the start of a rotation, which takes a tenth of a second, and a crash.
const MOMENTS: [u64; 6] = [0, 15, 30, 50, 70, 100];

#[test]
#[ignore = "soak: crashes the daemons many times"]
fn key_rotation_survives_daemon_crashes() {
    let lab = lab("enc-rotate-kill", 2);
    all_reach_all(&lab, 2);
    let (local, remote) = (on(&lab, 1), on(&lab, 2));
    let target = remote.address("shop").expect("address");
    let mut flow = Flow::start(&lab, lab.host(1), &local, &target);
    for (round, moment) in MOMENTS.into_iter().enumerate() {
        let unanswered = send_datagrams(&lab, lab.host(1), &local, &target);
        // The rotation and the crash alternate between the worker and the only manager.
        let (name, host, other) = match round % 2 {
            0 => ("n2", lab.host(2), lab.host(1)),
            _ => ("n1", lab.host(1), lab.host(2)),
        };
        let was = config(host).expect("the configuration is available").identities;
        lab.host(1).weft(&["node", "update", "--rotate-key", name]).ok();
        // The test needs a crash at this moment, so this is not a wait for a condition.
        std::thread::sleep(Duration::from_millis(moment));
        host.restart();
        wait_rotated(host, other, &was[0]);
        assert_eq!(
            unanswered.join().expect("the sender ends"),
            Vec::<String>::new(),
            "after {moment} ms"
        );
        flow.expect_progress("with a new key");
    }
}

/// Seconds until the router removes an idle connection, slightly more than the 25 s of WireGuard's
/// keepalive.
const NAT_TIMEOUT: u64 = 28;
/// Duration of the silence: longer than the timeout, counted from the last packet of WireGuard
/// itself, which can follow 10 s after the others.
const SILENCE: Duration = Duration::from_secs(45);
/// Address of host 2 behind the router.
const INSIDE: &str = "192.168.77.2";

/// Moves host 2 behind a router with masquerading that accepts only replies from outside.
fn behind_a_router(lab: &Lab) {
    lab.outside(&format!(
        "set -e
         ip link set v2 nomaster; ip addr add 192.168.77.1/24 dev v2
         sysctl -qw net.ipv4.ip_forward=1
         nft add table ip router
         nft 'add chain ip router out {{ type nat hook postrouting priority 100; }}'
         nft 'add chain ip router through {{ type filter hook forward priority 0; policy drop; }}'
         nft add rule ip router out ip saddr {INSIDE} oifname br0 masquerade
         nft add rule ip router through iifname v2 accept
         nft add rule ip router through ct state established accept
         sysctl -qw net.netfilter.nf_conntrack_udp_timeout={NAT_TIMEOUT}
         sysctl -qw net.netfilter.nf_conntrack_udp_timeout_stream={NAT_TIMEOUT}"
    ))
    .ok();
    let place = format!(
        "ip addr flush dev eth0; ip addr add {INSIDE}/24 dev eth0
         ip route add default via 192.168.77.1"
    );
    lab.host(2).sh(&place).ok();
}

#[test]
#[ignore = "soak: waits for the timers of NAT and WireGuard"]
fn node_behind_nat_is_reachable_after_a_long_silence() {
    let lab = Lab::new("enc-nat", 2);
    behind_a_router(&lab);
    lab.hosts().for_each(Host::start);
    lab.host(1).weft(&["cluster", "init", "--advertise-addr", &lab.host(1).ip()]).ok();
    lab.join(2, "worker");
    lab.nodes_ready(2);
    network_and_servers(&lab, 2);
    all_reach_all(&lab, 2);
    // Only the node behind NAT sends keepalives.
    for (n, wanted) in [(1, None), (2, Some(25))] {
        eventually("only the node behind NAT sends keepalives", PATIENCE, || {
            let nodes = config(lab.host(n))?.nodes;
            let says: Vec<_> = nodes.values().map(|node| node.keepalive).collect();
            if says == [wanted] { Ok(()) } else { Err(format!("n{n}: {says:?}")) }
        });
    }
    let (local, remote) = (on(&lab, 1), on(&lab, 2).address("shop").expect("address"));
    stays("the router keeps the connection", SILENCE, || {
        let known = lab.outside("cat /proc/net/nf_conntrack").text()?;
        let way = |line: &str| line.contains(" udp ") && line.contains(&format!("src={INSIDE} "));
        if known.lines().any(way) { Ok(()) } else { Err(known) }
    });
    // The first packet from outside arrives.
    local.ping(&remote).expect("the first packet arrives");
}

#[test]
fn kernel_wireguard_cannot_be_selected_without_support() {
    let lab = Lab::new("enc-kernel", 1);
    let host = lab.host(1);
    let mut daemon =
        host.spawn_daemon(&host.state_dir(), &host.run_dir(), &["--wireguard", "kernel"]);
    let ended = eventually("the daemon exits or responds", PATIENCE, || match daemon.try_wait() {
        Ok(Some(status)) => Ok(Some(status)),
        other => {
            host.weft(&["info"]).text().map(|_| None).map_err(|said| format!("{other:?} {said}"))
        }
    });
    let log = std::fs::read_to_string(host.log()).expect("the log");
    match ended {
        Some(status) => {
            assert!(!status.success());
            assert!(log.contains("error: daemon: cannot use --wireguard kernel"), "{log}");
            assert!(log.contains("hint: start it with --wireguard userspace"), "{log}");
        }
        // The kernel supports WireGuard.
        None => {
            let _ = daemon.kill();
            let _ = daemon.wait();
        }
    }
    host.start_with(&["--wireguard", "userspace"]);
    eventually("the daemon runs with userspace WireGuard", PATIENCE, || {
        host.weft(&["info"]).text()
    });
}

#[test]
#[ignore = "soak: a further case"]
fn frames_of_the_host_itself_do_not_count_as_spoofed() {
    let lab = lab("enc-quiet", 2);
    all_reach_all(&lab, 2);
    // The link is up, so it carries the first frames of these devices.
    lab.host(1).cli("network create -d overlay -o encrypted --ipv6 new").ok();
    lab.clients("new");
    lab.host(1).sh("busybox ping -c1 -W1 10.20.0.77 || true").ok();
    all_reach_all(&lab, 2);
    for host in lab.hosts() {
        let findings = host.weft(&["doctor"]).stdout;
        assert!(findings.contains("1 encrypted links work"), "{findings}");
    }
}
