//! Security of encrypted networks: whatever happens to the hosts, no data of containers is sent
//! unencrypted, and packets that no member has sent are rejected.

pub mod capture;
mod forge;

use std::{collections::BTreeMap, fs, net::Ipv4Addr, time::Duration};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use weft_tests::{Host, Lab, eventually, soak, stays};

use capture::Capture;
use forge::Forged;

/// Timeout until the cluster has recovered from a failure, on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);
/// Duration of checks that something does not happen.
const WATCH: Duration = Duration::from_secs(3);
/// Rounds of all failures, in a normal run and in a soak.
const ROUNDS: (usize, usize) = (1, 20);
/// Port on which the tasks receive each other's packets.
const PORT: u16 = 81;
const VXLAN: u16 = 4789;
/// First UDP port of WireGuard, and the number of ports that receive garbage.
const WIREGUARD: u16 = 51_820;
const PORTS: u16 = 4;
/// Number of packets of each kind of forgery.
const FORGED: usize = 50;

fn pattern() -> Vec<u8> {
    rand::random::<[u8; 16]>().to_vec()
}

/// Creates a global service whose tasks send the pattern to each other.
fn send_pattern(lab: &Lab, name: &str, network: &str, pattern: &[u8]) {
    let hex: String = pattern.iter().map(|byte| format!("{byte:02x}")).collect();
    let command = ["canary", &hex, name, &PORT.to_string()];
    lab.service(name, &["--mode", "global", "--network", network], &command);
}

fn create_encrypted(lab: &Lab, name: &str, subnet: &str) {
    let create =
        ["network", "create", "-d", "overlay", "--subnet", subnet, "-o", "encrypted", name];
    lab.host(1).weft(&create).ok();
}

/// Returns what a task has received, with counters: `udp ADDRESS`, `tcp ADDRESS`, `again`
/// (duplicates), `foreign` (forged packets).
fn received(host: &Host, service: &str) -> Result<BTreeMap<String, u64>, String> {
    let containers = host.containers(service);
    let [container] = &containers[..] else {
        return Err(format!("{} containers on {}", containers.len(), host.name()));
    };
    let text = container.sh("cat /tmp/heard").text()?;
    let line = |line: &str| {
        let (what, count) = line.rsplit_once(' ')?;
        Some((what.to_owned(), count.parse().ok()?))
    };
    Ok(text.lines().filter_map(line).collect())
}

fn count(counters: &BTreeMap<String, u64>, what: &str) -> u64 {
    counters.get(what).copied().unwrap_or_default()
}

/// Waits until the task of each host has received new UDP and TCP data from all others.
#[track_caller]
fn all_receive_each_other(hosts: &[&Host], service: &str, after: &str) {
    let before: Vec<_> =
        hosts.iter().map(|host| received(host, service).unwrap_or_default()).collect();
    eventually(&format!("all tasks receive each other's data after {after}"), PATIENCE, || {
        for (host, before) in hosts.iter().zip(&before) {
            let now = received(host, service)?;
            for kind in ["udp ", "tcp "] {
                let is_new = |what: &&String| {
                    what.starts_with(kind) && count(&now, what) != count(before, what)
                };
                let sources = now.keys().filter(is_new).count();
                if sources + 1 < hosts.len() {
                    return Err(format!(
                        "{} receives {kind}from {sources} tasks: {now:?}",
                        host.name()
                    ));
                }
            }
        }
        Ok(())
    });
}

/// Returns the userspace WireGuard process of a host.
fn engine(host: &Host) -> Result<Pid, String> {
    let run_dir = host.run_dir().display().to_string();
    let is_engine = |pid: &i32| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let words: Vec<_> = line.split(|byte| *byte == 0).collect();
        words.get(1) == Some(&&b"wire"[..]) && words.contains(&run_dir.as_bytes())
    };
    let entries = fs::read_dir("/proc").expect("/proc").flatten();
    let mut pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let found =
        pids.find(is_engine).ok_or_else(|| format!("{} has no WireGuard process", host.name()))?;
    Ok(Pid::from_raw(found))
}

#[track_caller]
fn signal_engine(host: &Host, signal: Signal) {
    let pid = eventually("the WireGuard process runs", PATIENCE, || engine(host));
    kill(pid, signal).expect("the process can be signalled");
}

fn tunnel(lab: &Lab, node: &str) -> Result<Value, String> {
    let said = lab.host(1).weft(&["node", "inspect", node]);
    let nodes: Value = serde_json::from_str(&said.text()?).map_err(|error| error.to_string())?;
    Ok(nodes[0]["Tunnel"].clone())
}

/// Returns the number of packets that a node's WireGuard process has dropped, from peers and from
/// others.
fn drops(lab: &Lab, node: &str) -> Result<u64, String> {
    let shown = tunnel(lab, node)?;
    let links = shown["Links"].as_array().ok_or_else(|| format!("no links: {shown}"))?;
    let all = links.iter().map(|link| &link["Drops"]).chain([&shown["Drops"]]);
    Ok(all
        .filter_map(Value::as_object)
        .flat_map(|map| map.values())
        .filter_map(Value::as_u64)
        .sum())
}

fn vni(lab: &Lab, network: &str) -> u32 {
    let format = "{{index .Options \"com.docker.network.driver.overlay.vxlanid_list\"}}";
    let said = lab.host(1).weft(&["network", "inspect", "-f", format, network]).ok();
    said.parse().expect("a number")
}

type Failure<'a> = (&'a str, Box<dyn Fn() + 'a>);

/// Returns the failures for a cluster of three hosts with the network `closed`.
fn failures(lab: &Lab) -> Vec<Failure<'_>> {
    let device = format!("wx{:06x}", vni(lab, "closed"));
    vec![
        ("a key rotation", Box::new(|| rotate(lab, "n2"))),
        (
            "a crash of the WireGuard process",
            Box::new(|| signal_engine(lab.host(2), Signal::SIGKILL)),
        ),
        ("a suspended WireGuard process", Box::new(|| suspend_engine(lab))),
        ("a crash of a daemon", Box::new(|| lab.host(2).restart())),
        (
            "a crash of all daemons and WireGuard processes",
            Box::new(|| {
                lab.hosts().for_each(Host::kill9);
                lab.hosts().for_each(|host| signal_engine(host, Signal::SIGKILL));
                lab.hosts().for_each(Host::start);
            }),
        ),
        (
            "flushed nftables rules",
            Box::new(|| lab.hosts().for_each(|host| drop(host.sh("nft flush ruleset").ok()))),
        ),
        (
            "a manually deleted device",
            Box::new(move || drop(lab.host(2).sh(&format!("ip link del {device}")).ok())),
        ),
        (
            "other networks that are created and removed",
            Box::new(|| create_and_remove_networks(lab)),
        ),
        (
            "a power failure of one host",
            Box::new(|| {
                lab.host(3).lose_power();
                lab.host(3).start();
            }),
        ),
        (
            "a power failure of all hosts",
            Box::new(|| {
                lab.hosts().for_each(Host::lose_power);
                lab.hosts().for_each(Host::start);
            }),
        ),
    ]
}

#[track_caller]
fn rotate(lab: &Lab, node: &str) {
    let generation = || tunnel(lab, node).map(|shown| shown["Generation"].as_u64());
    let before = generation().expect("the tunnel is shown");
    lab.host(1).weft(&["node", "update", "--rotate-key", node]).ok();
    eventually("the key rotation is complete", PATIENCE, || {
        let shown = tunnel(lab, node)?;
        if shown["Generation"].as_u64() > before && shown["Rotation"] == "idle" {
            Ok(())
        } else {
            Err(shown.to_string())
        }
    });
}

fn suspend_engine(lab: &Lab) {
    signal_engine(lab.host(1), Signal::SIGSTOP);
    // The test needs a suspension of this length, so this is not a wait for a condition.
    std::thread::sleep(WATCH);
    // The daemon may have started another process meanwhile.
    if let Ok(pid) = engine(lab.host(1)) {
        let _ = kill(pid, Signal::SIGCONT);
    }
}

/// Creates and removes an encrypted and a plain network besides the captured one.
fn create_and_remove_networks(lab: &Lab) {
    create_encrypted(lab, "other", "10.22.0.0/24");
    lab.network("plain", "10.23.0.0/24");
    for network in ["other", "plain"] {
        let flags = ["--mode", "global", "--network", network];
        lab.service(&format!("on-{network}"), &flags, &["sleep", "1000000"]);
    }
    for network in ["other", "plain"] {
        lab.host(1).weft(&["service", "rm", &format!("on-{network}")]).ok();
        eventually("the network is unused", PATIENCE, || {
            lab.host(1).weft(&["network", "rm", network]).text().map(drop)
        });
    }
}

#[test]
#[ignore = "soak: waits for a dozen recoveries"]
fn all_traffic_stays_encrypted_during_failures() {
    let lab = Lab::cluster_with_real_timers("closed", 1, 2);
    let pattern = pattern();
    let capture = Capture::start(lab.outside_pid(), pattern.clone());
    let hosts: Vec<&Host> = lab.hosts().collect();
    create_encrypted(&lab, "closed", "10.21.0.0/24");
    // The capture includes the first packets, before any handshake.
    send_pattern(&lab, "encrypted-sender", "closed", &pattern);
    all_receive_each_other(&hosts, "encrypted-sender", "the start");
    capture.assert_no_match("from the start");
    let rounds = if soak() { ROUNDS.1 } else { ROUNDS.0 };
    for round in 0..rounds {
        for (name, failure) in failures(&lab) {
            failure();
            all_receive_each_other(&hosts, "encrypted-sender", name);
            capture.assert_no_match(&format!("{name}, round {round}"));
            eprintln!("{name}: {} frames", capture.captured().frames);
        }
    }
    // A removed node continues to send, but nobody sends to it.
    lab.host(3).freeze(true);
    lab.host(1).cli("node rm --force n3").ok();
    all_receive_each_other(&hosts[..2], "encrypted-sender", "the removal of a node");
    stays("no data is sent unencrypted", WATCH, || {
        capture.assert_no_match("the removal of a node");
        Ok(())
    });
    lab.host(3).freeze(false);
    // The node joins as a new one. The others do not know its key before its containers send.
    eventually("the node joins again", PATIENCE, || {
        // The node may already have noticed that it was removed.
        let _ = lab.host(3).cli("cluster leave --force");
        let join = ["cluster", "join", "--token", &lab.token("worker"), "10.99.0.1:2377"];
        lab.host(3).weft(&join).text()
    });
    all_receive_each_other(&hosts, "encrypted-sender", "the new join of a node");
    capture.assert_no_match("the new join of a node");
    let encrypted = capture.captured();
    assert!(
        !encrypted.wireguard.is_empty(),
        "no WireGuard packets were captured, of {} frames",
        encrypted.frames
    );
    drop(capture);

    // The capture detects the traffic of a plain network.
    let capture = Capture::start(lab.outside_pid(), pattern.clone());
    lab.network("open", "10.20.0.0/24");
    send_pattern(&lab, "plain-sender", "open", &pattern);
    eventually("the capture sees TCP, UDP and ICMP", PATIENCE, || {
        let captured = capture.captured();
        let kinds =
            [1, 6, 17].map(|protocol| captured.protocols.get(&protocol).copied().unwrap_or(0));
        if kinds.iter().all(|count| *count > 0) { Ok(()) } else { Err(format!("{kinds:?}")) }
    });
}

/// Returns the addresses of the tasks in a network, in the order of the hosts.
fn addresses(lab: &Lab, service: &str, network: &str) -> Vec<Ipv4Addr> {
    let address = |host: &Host| host.container(service).address(network).expect("an address");
    lab.hosts().map(|host| address(host).parse().expect("an IPv4 address")).collect()
}

/// Sends forged packets from the namespace of a process to the VXLAN port of all hosts.
fn forge(lab: &Lab, from: u32, network: &str, addresses: &[Ipv4Addr]) {
    let vni = vni(lab, network);
    let mut packets = Vec::new();
    for (n, host) in lab.hosts().enumerate() {
        let other = addresses[(n + 1) % addresses.len()];
        let forged = Forged { vni, from: other, to: addresses[n], port: PORT };
        let packet = forged.packet(b"forged");
        packets.extend(std::iter::repeat_n(((host.ip(), VXLAN), packet), FORGED));
    }
    forge::send(from, packets);
}

/// Returns the sum of a counter of [`received`] on all hosts.
fn received_on_all_hosts(lab: &Lab, service: &str, what: &str) -> Result<u64, String> {
    lab.hosts().map(|host| received(host, service).map(|counters| count(&counters, what))).sum()
}

#[test]
fn forged_and_replayed_packets_are_rejected() {
    let lab = Lab::cluster("forged-closed", 1, 1);
    let hosts: Vec<&Host> = lab.hosts().collect();
    let (open, closed) = (pattern(), pattern());
    let capture = Capture::start(lab.outside_pid(), closed.clone());
    lab.network("open", "10.20.0.0/24");
    create_encrypted(&lab, "closed", "10.21.0.0/24");
    send_pattern(&lab, "plain-sender", "open", &open);
    send_pattern(&lab, "encrypted-sender", "closed", &closed);
    for service in ["plain-sender", "encrypted-sender"] {
        all_receive_each_other(&hosts, service, "the start");
    }
    let (plain_addresses, encrypted_addresses) =
        (addresses(&lab, "plain-sender", "open"), addresses(&lab, "encrypted-sender", "closed"));
    let (member, outsider) = (lab.host(2).holder(), lab.outside_pid());

    // Plain networks only check the sender's address, so the forgery is accepted there.
    forge(&lab, member, "open", &plain_addresses);
    eventually("a forged frame is received on a plain network", PATIENCE, || {
        let frames = received_on_all_hosts(&lab, "plain-sender", "foreign")?;
        if frames > 0 { Ok(()) } else { Err("none".to_owned()) }
    });
    let forge_and_check = |when: &str| {
        for from in [member, outsider] {
            forge(&lab, from, "closed", &encrypted_addresses);
        }
        stays("no forged frame is received", WATCH, || {
            let frames = received_on_all_hosts(&lab, "encrypted-sender", "foreign")?;
            if frames == 0 { Ok(()) } else { Err(format!("{when}: {frames} forged frames")) }
        });
    };
    forge_and_check("with nftables rules");
    for host in &hosts {
        host.sh("nft flush ruleset").ok();
    }
    forge_and_check("after flushing the nftables rules");

    let send_and_check = |when: &str, packets: usize, what: Vec<(u16, Vec<u8>)>| {
        let before: u64 = ["n1", "n2"].map(|node| drops(&lab, node).expect("links")).iter().sum();
        let to = |host: &&Host| host.ip();
        let all = hosts.iter().map(to).flat_map(|ip| {
            what.iter().map(move |(port, packet)| ((ip.clone(), *port), packet.clone()))
        });
        forge::send(outsider, all.collect());
        eventually(&format!("{when}: dropped packets are counted"), PATIENCE, || {
            let now: u64 =
                ["n1", "n2"].map(|node| drops(&lab, node)).into_iter().sum::<Result<_, _>>()?;
            let expected = before + u64::try_from(packets).expect("the number is small");
            if now >= expected {
                Ok(())
            } else {
                Err(format!("{before} before, {now} now, expected {expected}"))
            }
        });
        for what in ["foreign", "again"] {
            assert_eq!(
                received_on_all_hosts(&lab, "encrypted-sender", what),
                Ok(0),
                "{when}: {what}"
            );
        }
        all_receive_each_other(&hosts, "encrypted-sender", when);
    };
    let garbage = (0..PORTS).flat_map(|port| {
        (0..FORGED).map(move |_| (WIREGUARD + port, rand::random::<[u8; 64]>().to_vec()))
    });
    // Each host listens on at least some of the ports.
    send_and_check("garbage", FORGED, garbage.collect());
    let replayed: Vec<_> = capture.captured().wireguard.into_iter().take(FORGED).collect();
    assert_eq!(replayed.len(), FORGED, "not enough WireGuard packets were captured");
    send_and_check("replayed data", FORGED, replayed);
    capture.assert_no_match("the forged packets");
}
