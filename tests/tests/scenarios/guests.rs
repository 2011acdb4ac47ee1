//! Virtual machines and the host as members of networks, and members with several networks.

use std::time::Duration;

use weft_tests::{Host, Lab, eventually};

use crate::attach::{ExternalNetns, text};

/// A cluster with the service `web` on both nodes in `shop`, and `db` in the internal `back`.
pub fn shop(name: &str) -> Lab {
    let lab = Lab::cluster(name, 1, 1);
    for flags in [
        "--subnet 10.20.0.0/24 --ipv6 --subnet fd20::/64 shop",
        "--subnet 10.21.0.0/24 --internal back",
    ] {
        lab.host(1).cli(&format!("network create -d overlay --attachable {flags}")).ok();
    }
    lab.serve("web", &["--network", "shop", "--mode", "global"]);
    lab.serve("db", &["--network", "back", "--constraint", "node.hostname==n2"]);
    lab
}

/// Waits until the output of a command contains `expected`.
#[track_caller]
pub fn prints(expected: &str, command: impl Fn() -> weft_tests::Output) {
    eventually(&format!("the output contains {expected:?}"), Duration::from_secs(60), || {
        let output = command();
        if output.text()?.contains(expected) { Ok(()) } else { Err(output.to_string()) }
    });
}

/// Connects an interface of a machine to a TAP device, until the lab ends.
fn plug(host: &Host, tap: &str, machine: &ExternalNetns<'_>, interface: &str) {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scenarios/guests/hypervisor.py");
    host.sh(&format!("python3 {script} {tap} {} {interface} >/dev/null 2>&1 &", machine.netns()))
        .ok();
    prints(interface, || machine.sh("ip link"));
}

/// Starts dhcpcd with its own files, and without hooks that would change this machine.
fn boot(machine: &ExternalNetns<'_>) {
    let script = "mount -t tmpfs none /run && mount -t tmpfs none /var/lib/dhcpcd && \
        dhcpcd -b -f /dev/null --nodev --nodelay --noipv4ll -C hostname -C ntp-common.conf \
        -C chrony.conf -C timesyncd.conf -C openntpd.conf \
        -o domain_name_servers,domain_name,classless_static_routes,interface_mtu >/dev/null 2>&1";
    machine.sh(script).ok();
}

#[test]
fn machine_is_configured_by_dhcp_on_two_networks() {
    let lab = shop("guest-tap");
    let host = lab.host(2);
    host.cli("attach --tap tap0 --network shop --name vm --ip 10.20.0.77 --ip6 fd20::77").ok();
    host.cli("attach --tap tap1 --network back --name vm").ok();
    host.cli("attach --bridge vmbr9 --network shop").ok();
    for (flags, error) in [
        ("--tap tap0 --network back", "already attached as vm"),
        ("--tap eth0 --network shop", "device eth0 already exists"),
        ("--tap tap%d --network shop", "invalid device name"),
        ("--tap tap2 --network nowhere", "no such network"),
    ] {
        host.cli(&format!("attach {flags}")).refused(1, &[error]);
    }
    let list = host.cli("attach ls --format {{.Name}},{{.Network}},{{.Type}},{{.Interface}}");
    assert_eq!(list.ok(), "vm,back,tap,tap1\nvm,shop,tap,tap0\nvmbr9,shop,bridge,vmbr9");

    let task = lab.host(1).container("web");
    let trace = lab.host(1).cli(&format!("trace {} 10.20.0.77:80", task.id()));
    trace.refused(1, &["vm at 10.20.0.77", "its machine may be off"]);

    let (vm, other) = (ExternalNetns::new(host, "vm"), ExternalNetns::new(host, "other"));
    plug(host, "tap0", &vm, "ens0");
    plug(host, "tap1", &vm, "ens1");
    plug(host, "vnet0", &other, "ens0");
    host.sh("ip link set vnet0 master vmbr9 up").ok();
    boot(&vm);
    boot(&other);
    prints("mtu 1450", || vm.sh("ip route show default dev ens0"));
    prints("fd20::77", || vm.sh("ip address show ens0 -tentative"));
    for target in ["-4 web", "-6 web", "-4 -s 3000 tasks.web", "db", "-4 vmbr9", "10.99.0.254"] {
        vm.pings(target);
    }
    assert_eq!(vm.sh("ip route show default dev ens1").ok(), "");
    prints("10.21.0.", || vm.sh("busybox nslookup -type=a db. 169.254.53.1"));
    prints("fd20::77", || vm.sh("busybox nc web 80 </dev/null"));
    other.pings("-4 web");
    assert_ne!(other.sh("busybox nslookup -type=a db. 169.254.53.1").code, 0);
    let task = lab.host(1).container("web");
    assert_eq!(task.lookup("vm").unwrap(), ["10.20.0.77"]);
    vm.sh(&format!("{} serve 80 >/dev/null 2>&1 &", lab.peer())).ok();
    for address in ["10.20.0.77", "fd20::77"] {
        task.eventually("the machine answers", 20, |task| task.tcp(address, 80));
    }

    host.kill9();
    task.tcp("10.20.0.77", 80).unwrap();
    host.start();
    vm.pings("db");
    prints("10.20.0.77", || vm.sh("busybox udhcpc -i ens0 -nq -t 1 -s /bin/true 2>&1"));

    host.cli("detach vm vmbr9").ok();
    assert_eq!(host.cli("attach ls -q").ok(), "");
    assert_eq!(host.sh("ip -o link | grep -E 'tap[0-9]|vmbr9'").stdout, "");
}

#[test]
#[ignore = "soak: a further case"]
fn host_reaches_exposed_networks_also_after_a_reboot() {
    let lab = shop("guest-host");
    let host = lab.host(2);
    let shown = host.cli("network expose shop --ip 10.20.0.77 --ip6 fd20::77").json();
    host.cli("network expose back").ok();
    host.cli("network expose shop").refused(1, &["this host is already attached as n2"]);
    host.cli("attach --tap tap0 --network shop").ok();
    let _upstream = lab.name_server("10.99.0.254", &lab.dir().join("queries"));
    host.resolvers(&format!("nameserver {}\nnameserver 10.99.0.254\n", text(&shown, "DNSServer")));
    prints("10.99.0.254", || host.sh("getent ahostsv4 outside.example"));
    let (local, remote) = (host.container("web"), lab.host(1).container("web"));
    let vips = ["a", "aaaa"].map(|kind| remote.lookup_type("web", kind).unwrap().remove(0));
    let works = || {
        for (vip, own) in vips.iter().zip(["10.20.0.77", "fd20::77"]) {
            // Consecutive connections go to the local and to the remote task.
            let connect = format!("busybox nc -w 2 {vip} 80 </dev/null");
            prints(own, || host.sh(&format!("{connect} && {connect}")));
        }
        prints("10.21.0.", || host.sh("busybox nc -w 2 db.back 80 </dev/null"));
        remote.pings("n2");
    };
    works();
    for target in ["10.20.0.77", "fd20::77", "10.20.0.1", "10.99.0.2", "10.99.0.254"] {
        local.pings(target);
    }
    local.eventually("the new servers are in use", 20, |task| task.lookup("outside.example"));
    assert_eq!(local.lookup("db.back").unwrap(), ["10.99.0.254"]);

    host.lose_power();
    host.sh("ip link del tap0");
    host.start();
    works();
    prints("tap0", || host.sh("ip link"));

    host.cli("network unexpose shop").ok();
    host.cli("network unexpose shop").refused(1, &["not exposed", "hint:"]);
    host.cli("cluster leave").ok();
    let left = host.sh("(ip -o link; ip rule; ip -6 rule) | grep -E 'tap0|: we[0-9a-f]{12}|^940:'");
    assert_eq!(left.stdout, "");
}

#[test]
fn namespace_joins_and_leaves_several_networks() {
    let lab = shop("guest-netns");
    let host = lab.host(2);
    let external = ExternalNetns::new(host, "one");
    let first = external.attach("shop", "probe", &[]).json();
    assert_eq!(text(&external.attach("back", "probe", &[]).json(), "Interface"), "eth1");
    assert_eq!(external.links(), ["lo", "eth0", "eth1"]);
    external.pings("web");
    external.pings("db");
    host.weft(&["detach", &text(&first, "Id")]).ok();
    assert_eq!(external.links(), ["lo", "eth1"]);
    host.restart();
    external.pings("db");
    external.attach("shop", "probe", &[]).ok();
    external.pings("web");
    host.cli("detach probe").ok();
    assert_eq!(external.links(), ["lo"]);
    assert_eq!(external.sh("nft list tables").ok(), "");
}
