//! `weft doctor` on healthy clusters and with deliberate faults, each of which must be reported on
//! the affected node.

use std::{process::Child, time::Duration};

use serde_json::Value;
use weft_tests::{Host, Lab, eventually};

/// Timeout until a fault is reported, on a busy machine.
const PATIENCE: Duration = Duration::from_secs(40);
/// Fault of a path that drops packets of the normal size.
const PACKET_SIZE_FAULT: &str = "packets of 1500 bytes do not reach node n2 (10.99.0.2)";

/// Returns the faults in the output of `weft doctor --format json`, one per line, and the exit
/// code.
fn faults(host: &Host) -> (Vec<String>, i32) {
    let said = host.cli("doctor --format json");
    let faults = said.stdout.lines().filter_map(|line| {
        let value: Value = serde_json::from_str(line).unwrap_or_else(|_| panic!("{said}"));
        let text = |key: &str| value[key].as_str().unwrap_or_default().to_owned();
        (text("Severity") != "ok").then(|| {
            assert!(!text("Why").is_empty() && !text("Fix").is_empty(), "{line}");
            format!("{} {}: {}", text("Severity"), text("Check"), text("Text"))
        })
    });
    let faults: Vec<String> = faults.collect();
    assert!(said.stdout.lines().count() > faults.len(), "no check succeeded: {said}");
    (faults, said.code)
}

/// Returns the command that fixes the fault of a check.
#[track_caller]
fn fix_of(host: &Host, check: &str) -> String {
    let format = "{{.Severity}}|{{.Check}}|{{.Fix}}";
    let said = host.weft(&["doctor", "--format", format]).stdout;
    let start = format!("problem|{check}|");
    let fix = said.lines().find_map(|line| line.strip_prefix(&start));
    fix.unwrap_or_else(|| panic!("{check}: {said}")).to_owned()
}

#[track_caller]
fn reports(host: &Host, fault: &str) {
    eventually(&format!("{} reports: {fault}", host.name()), PATIENCE, || {
        let (faults, code) = faults(host);
        let found = faults.iter().any(|line| line.contains(fault));
        let problem = faults.iter().any(|line| line.starts_with("problem "));
        assert_eq!(code, i32::from(problem), "{faults:?}");
        if found { Ok(()) } else { Err(format!("{faults:#?}")) }
    });
}

/// Waits until the doctor reports no faults.
#[track_caller]
fn has_no_faults(host: &Host) {
    eventually(&format!("{} has no faults", host.name()), PATIENCE, || match faults(host) {
        (faults, 0) if faults.is_empty() => Ok(()),
        (faults, code) => Err(format!("{code}: {faults:#?}")),
    });
}

/// Creates three managers with DNS servers and an encrypted network.
fn lab(name: &str) -> Lab {
    let lab = Lab::cluster(name, 3, 0);
    lab.hosts().for_each(|host| host.resolvers("nameserver 10.99.0.254\n"));
    let create = ["network", "create", "-d", "overlay", "-o", "encrypted", "--subnet"];
    lab.host(1).weft(&[&create[..], &["10.20.0.0/24", "shop"]].concat()).ok();
    lab
}

/// A process that is killed when it is dropped.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "soak: waits for several recoveries"]
fn faults_of_a_cluster_are_reported_and_fixed() {
    let lab = lab("doctor");
    let _names = lab.name_server("192.0.2.1", &lab.dir().join("names"));
    let clients = lab.clients("shop");
    let addresses: Vec<String> = clients
        .iter()
        .map(|client| client.address("shop").expect("the container has an address"))
        .collect();
    for client in &clients {
        addresses.iter().for_each(|address| client.pings(address));
    }
    lab.hosts().for_each(has_no_faults);
    let text = lab.host(1).weft(&["doctor"]);
    assert!(text.stdout.contains("ok       quorum: 3 of 3 managers"), "{text}");
    assert!(!text.stdout.contains('\u{1b}'), "colours without a terminal: {text}");

    // The firewall of another tool drops forwarded packets. The printed fix is run unchanged.
    let other = "nft 'add table inet other; add chain inet other forward { type filter hook forward \
                 priority 0; }; add rule inet other forward ct state new drop'";
    lab.host(1).sh(other).ok();
    reports(
        lab.host(1),
        "problem firewall: another firewall drops forwarded packets: chain inet other forward",
    );
    has_no_faults(lab.host(2));
    lab.host(1).sh(&fix_of(lab.host(1), "firewall")).ok();
    has_no_faults(lab.host(1));
    lab.host(1).sh("nft delete table inet other").ok();

    // The path between two nodes has a smaller MTU than their devices.
    lab.outside("ip link set v2 mtu 1400").ok();
    lab.host(2).sh("ip link set eth0 mtu 1400").ok();
    reports(lab.host(1), PACKET_SIZE_FAULT);
    lab.outside("ip link set v2 mtu 1500").ok();
    lab.host(2).sh("ip link set eth0 mtu 1500").ok();
    lab.hosts().for_each(has_no_faults);

    // The UDP ports of WireGuard are blocked between two nodes with a common network, and
    // there is no detour, so the handshake fails.
    (1..=3).for_each(|n| drop(lab.host(1).cli(&format!("node update --relay=false n{n}")).ok()));
    let block = "nft 'add table netdev wall; add chain netdev wall in { type filter hook ingress device \
                 eth0 priority 0; }; add rule netdev wall in ip saddr 10.99.0.3 udp dport 51819-51999 drop'";
    lab.host(2).sh(block).ok();
    lab.host(2).restart();
    lab.host(2)
        .sh(&format!("kill -9 $(pgrep -f '[w]ire --run-dir {}$')", lab.host(2).run_dir().display()))
        .ok();
    eventually("the failed handshake is reported", PATIENCE, || {
        let _ = clients[1].ping(&addresses[2]);
        let (faults, _) = faults(lab.host(2));
        let link = faults.iter().any(|line| line.contains("links: ") && line.contains("node n3"));
        if link { Ok(()) } else { Err(format!("{faults:#?}")) }
    });
    lab.host(2).sh("nft delete table netdev wall").ok();

    // A stopped manager is reported by the others, and its own doctor reports the cause.
    lab.host(3).stop();
    reports(lab.host(1), "warning quorum: the quorum is lost if one more manager fails");
    reports(lab.host(1), "problem nodes: node n3 is ");
    reports(lab.host(2), "problem managers: manager 10.99.0.3:2377 does not respond");
    reports(lab.host(3), "problem daemon: the daemon is not running on this node");
    // A stopped daemon does not repair the host's settings, such as IP forwarding.
    lab.host(3).sh("sysctl -qw net.ipv4.ip_forward=0").ok();
    lab.host(3).sh(&fix_of(lab.host(3), "forwarding")).ok();
    let (found, _) = faults(lab.host(3));
    assert!(!found.iter().any(|line| line.contains("forwarding: ")), "{found:?}");
    // The nftables rules are flushed.
    lab.host(3).sh("nft flush ruleset").ok();
    reports(lab.host(3), "problem nftables: table inet weft is missing");
    // Another process uses the port of the managers.
    let listen =
        "import socket, time\ns = socket.create_server(('0.0.0.0', 2377))\ntime.sleep(600)";
    let listener = lab.host(3).command(&["python3", "-c", listen]).spawn().expect("python runs");
    let listener = KillOnDrop(listener);
    reports(lab.host(3), "problem ports: 2377/tcp is in use by process ");
    drop(listener);
    lab.host(3).start();
    lab.nodes_ready(3);

    // A disconnected node is reported on both sides.
    lab.cut(3);
    reports(lab.host(3), "problem underlay: node n1 (10.99.0.1) is unreachable");
    reports(lab.host(3), "problem quorum: the quorum is lost: 1 of 3 managers respond");
    reports(lab.host(3), "problem session: no session with a manager");
    reports(lab.host(1), "problem nodes: node n3 is down");
    lab.heal();
}

#[test]
#[ignore = "soak: a further case"]
fn blocked_vxlan_port_is_reported_on_both_nodes_and_fixed() {
    let lab = Lab::cluster("doctor-ports", 1, 1);
    let _names = lab.name_server("192.0.2.1", &lab.dir().join("names"));
    lab.hosts().for_each(|host| host.resolvers("nameserver 10.99.0.254\n"));
    lab.network("shop", "10.20.0.0/24");
    let _clients = lab.clients("shop");
    lab.hosts().for_each(has_no_faults);
    let (manager, worker) = (lab.host(1), lab.host(2));
    let to_worker =
        "problem underlay: packets from this node do not reach UDP port 4789 of node n2";
    let at_worker = "problem underlay: packets from node n1 (10.99.0.1) do not reach UDP port 4789 of this node";

    // The firewall of the worker blocks the port. Each of the two nodes prints the fix.
    for end in [manager, worker] {
        let wall = "nft 'add table inet wall; add chain inet wall in { type filter hook input priority 0; }; \
                    add rule inet wall in udp dport 4789 drop'";
        worker.sh(wall).ok();
        reports(manager, to_worker);
        reports(worker, at_worker);
        let fix = fix_of(end, "underlay");
        worker.sh(fix.strip_prefix("on n2: ").unwrap_or(&fix)).ok();
        lab.hosts().for_each(has_no_faults);
        worker.sh("nft delete table inet wall").ok();
    }

    // A firewall between the nodes blocks one direction.
    lab.outside(
        "nft 'add table bridge wall; add chain bridge wall f { type filter hook forward priority 0; }; \
         add rule bridge wall f iifname v2 udp dport 4789 drop'",
    )
    .ok();
    reports(
        worker,
        "problem underlay: packets from this node do not reach UDP port 4789 of node n1",
    );
    let (found, _) = faults(worker);
    assert!(!found.iter().any(|line| line.contains("of this node")), "{found:?}");
    lab.outside("nft delete table bridge wall").ok();
    lab.hosts().for_each(has_no_faults);
}

#[test]
fn wrong_clock_and_failed_task_are_reported_on_their_node() {
    let lab = Lab::new("doctor-clock", 2);
    let _names = lab.name_server("192.0.2.1", &lab.dir().join("names"));
    lab.hosts().for_each(|host| host.resolvers("nameserver 10.99.0.254\n"));
    lab.host(1).start();
    lab.host(2).clock("+90s");
    lab.host(2).start();
    lab.host(1).weft(&["cluster", "init", "--advertise-addr", &lab.host(1).ip()]).ok();
    lab.join(2, "worker");
    lab.nodes_ready(2);
    reports(
        lab.host(2),
        "problem clock: this node's clock is 90 s ahead of that of manager 10.99.0.1:2377",
    );
    has_no_faults(lab.host(1));

    lab.network("shop", "10.20.0.0/24");
    let image = lab.image();
    let fails =
        ["--network", "shop", "--constraint", "node.hostname==n1", "--restart-condition", "none"];
    let create =
        [&["service", "create", "-d", "--name", "bad"][..], &fails, &[&image, "false"]].concat();
    lab.host(1).weft(&create).ok();
    reports(lab.host(1), "problem tasks: service bad: bad.1 failed: task: non-zero exit (1)");
    let (elsewhere, _) = faults(lab.host(2));
    assert!(!elsewhere.iter().any(|line| line.contains("tasks:")), "{elsewhere:?}");
}

#[test]
#[ignore = "soak: a further case"]
fn host_without_a_daemon_is_checked() {
    let lab = Lab::new("doctor-alone", 1);
    let _names = lab.name_server("192.0.2.1", &lab.dir().join("names"));
    let host = lab.host(1);
    let (found, code) = faults(host);
    assert_eq!(code, 1);
    assert!(found.iter().any(|line| line.starts_with("problem daemon: ")), "{found:?}");
    let old = host.sh(&format!("setarch --uname-2.6 {} doctor", host.weft_argv(&[])[0]));
    assert!(old.stdout.contains("warning  kernel: Linux 2.6."), "{old}");
    host.resolvers("nameserver 10.99.0.254\n");
    host.start();
    has_no_faults(host);
    // An interface in a bridge of the user differs from the wanted one after every repair.
    let pid = lab.run("box", &[], &["sleep", "1000"]).pid().expect("the container runs");
    let inside = format!("nsenter -t {pid} -n ip link");
    host.sh(&format!("{inside} add br9 type bridge; {inside} set eth0 master br9")).ok();
    reports(host, "warning data-plane: another program keeps undoing a change");
    host.cli("rm -f box").ok();
    host.resolvers("nameserver 10.99.0.253\n");
    reports(host, "warning resolvers: no DNS server answers: 10.99.0.253");
    host.resolvers("");
    reports(host, "warning resolvers: /etc/resolv.conf of this host has no DNS server");
    host.sh(&format!("chmod 755 {}", host.state_dir().display())).ok();
    reports(host, "problem directories: state directory");
}
