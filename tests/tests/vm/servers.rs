//! The two commands of the README and an upgrade, against empty Debian machines with systemd.

use std::{fs, time::Duration};

use weft_tests::{Laptop, eventually};

use crate::lab::Lab;

const NODES: [&str; 3] = ["a", "b", "c"];
const ADDRESSES: [&str; 3] = ["198.19.1.1", "198.19.1.2", "198.19.1.3"];
const PATIENCE: Duration = Duration::from_secs(300);

/// Boots the machines, and connects their router to the network of the laptop and the authority.
fn machines(outside: &weft_tests::Lab, laptop: &Laptop) -> Lab {
    // The only program named weft must be the uploaded one.
    let keys = "vm: debian-13, bare: true, program: /bin/false, packages: [openssh-server, sudo]";
    let nodes = || NODES.into_iter().zip(ADDRESSES);
    let lines =
        nodes().map(|(name, address)| format!("  {name}: {{address: {address}, {keys}}}\n"));
    let lab = Lab::new().up(&format!("nodes:\n{}", String::from_iter(lines)));
    let router = fs::read_to_string(lab.path("labs/lab/site1.pid")).expect("the lab has a router");
    let link = format!(
        "set -e; ip link add vms type veth peer name outside netns {router}
        ip addr add 192.0.2.1/30 dev vms; ip link set vms up; ip route add 198.19.1.0/24 via 192.0.2.2
        echo 1 >/proc/sys/net/ipv4/ip_forward
        nsenter -t {router} -n sh -ec 'ip addr add 192.0.2.2/30 dev outside; ip link set outside up
            ip route add 10.99.0.0/24 via 192.0.2.1; ip route replace default via 192.0.2.1'"
    );
    outside.outside(&link).ok();
    let key = laptop.sh(": >known_hosts; cat user.pub").ok();
    for (name, address) in nodes() {
        let prepare = format!(
            "systemctl is-system-running --wait >/dev/null || true
            useradd -m -p '*' me; echo 'me ALL=(root) NOPASSWD: ALL' >/etc/sudoers.d/me
            for home in /root /home/me; do mkdir -p $home/.ssh; echo '{key}' >$home/.ssh/authorized_keys; done
            rm -f /etc/resolv.conf; echo nameserver 10.99.0.254 >/etc/resolv.conf
            systemctl start ssh; cat /etc/ssh/ssh_host_ed25519_key.pub"
        );
        let host_key = lab.sh(name, &prepare).ok();
        laptop
            .sh(&format!(
                "echo '{name} {host_key}' >>known_hosts; echo {address} {name} >>/etc/hosts"
            ))
            .ok();
    }
    lab
}

/// `WEFT_DIST` names a program of `make dist` to use in place of the debug build.
#[test]
#[ignore = "soak: emulates machines"]
fn two_commands_end_in_https() {
    let outside = weft_tests::Lab::new("two-commands", 0);
    let laptop = outside.servers();
    if let Some(program) = std::env::var_os("WEFT_DIST") {
        laptop.runs(&crate::lab::root().join(program));
    }
    let ca = laptop.prepare_shop(&outside, &ADDRESSES);
    let lab = machines(&outside, &laptop);

    laptop.sh("weft cluster up root@a root@b me@c").prints(&["Debian 13", "All links work."]);
    laptop.choose_authority(&ca);
    laptop.deploy_shop();
    eprintln!("the two commands have ended in HTTPS");

    laptop
        .sh("echo '[ $1 = --version ] && echo weft 9.0.0' >bad; cp bin/weft next; echo >>next")
        .ok();
    laptop.sh("weft cluster upgrade --from bad me@c").refused(1, &["former program again"]);
    laptop.sh("weft cluster upgrade --from next me@c").prints(&["ready after"]);
    lab.run(&["stop", "c"]).ok();
    lab.run(&["start", "c"]).ok();
    let curl = format!(
        "curl -fsS -m 20 --resolve shop.example.com:443:{} https://shop.example.com",
        ADDRESSES[2]
    );
    eventually("the node serves after a reboot", PATIENCE, || laptop.sh(&curl).is("open"));
}
