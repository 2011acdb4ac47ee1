//! The README, the tutorial and routine work, on empty Debian machines with systemd.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    thread,
    time::Duration,
};

use weft_tests::{Laptop, eventually, inside};

use crate::lab::{Lab, cloud_image};

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const ADDRESSES: [&str; 3] = ["198.19.1.1", "198.19.1.2", "198.19.1.3"];
const PATIENCE: Duration = Duration::from_secs(300);
/// Hands eth0 from systemd-networkd to NetworkManager.
const NETWORK_MANAGER: &str =
    "eval $(grep -E '^(Address|Gateway)=' /etc/systemd/network/eth0.network)
    systemctl mask --now systemd-networkd.socket systemd-networkd
    nmcli connection add type ethernet ifname eth0 con-name lan ipv4.method manual \
        ipv4.addresses $Address ipv4.gateway $Gateway ipv6.method link-local
    nmcli connection up lan";

/// Boots three machines with Debian 13, of which n2 has NetworkManager.
fn machines(outside: &weft_tests::Lab, laptop: &Laptop) -> Lab {
    let keys = "vm: debian-13, packages: [ca-certificates, openssh-server, sudo, network-manager], \
        files: {/etc/NetworkManager/conf.d/lab.conf: no-dhcp.conf}";
    let lab = boot(outside, laptop, [keys; 3]);
    for name in NODES {
        lab.sh(name, "rm -f /etc/resolv.conf; echo nameserver 10.99.0.254 >/etc/resolv.conf").ok();
        lab.sh(
            name,
            if name == "n2" { NETWORK_MANAGER } else { "systemctl disable --now NetworkManager" },
        )
        .ok();
    }
    lab
}

/// Boots machines with these keys, and connects their router to the network of the laptop and the authority.
fn boot(outside: &weft_tests::Lab, laptop: &Laptop, keys: [&str; 3]) -> Lab {
    let nodes = || NODES.into_iter().zip(ADDRESSES);
    // The only program named weft must be the uploaded one.
    let lines = nodes().zip(keys).map(|((name, address), keys)| {
        format!("  {name}: {{address: {address}, bare: true, program: /bin/false, {keys}}}\n")
    });
    let lab = Lab::new();
    lab.write("no-dhcp.conf", "[main]\nno-auto-default=*\ndns=none\n");
    let lab = lab.up(&format!("nodes:\n{}", String::from_iter(lines)));
    let router = fs::read_to_string(lab.path("labs/lab/site1.pid")).expect("the lab has a router");
    let link = format!(
        "set -e; ip link add vms type veth peer name outside netns {router}
        ip addr add 192.0.2.1/30 dev vms; ip link set vms up; ip route add 198.19.1.0/24 via 192.0.2.2
        echo 1 >/proc/sys/net/ipv4/ip_forward
        nsenter -t {router} -n sh -ec 'ip addr add 192.0.2.2/30 dev outside; ip link set outside up
            ip route add 10.99.0.0/24 via 192.0.2.1; ip route replace default via 192.0.2.1'"
    );
    outside.outside(&link).ok();
    let key =
        laptop.sh(": >known_hosts; sed -i /^HostName/d /etc/ssh/ssh_config; cat user.pub").ok();
    for (name, address) in nodes() {
        let prepare = format!(
            "systemctl is-system-running --wait >/dev/null || true
            useradd -m -p '*' me; echo 'me ALL=(root) NOPASSWD: ALL' >/etc/sudoers.d/me
            for home in /root /home/me; do mkdir -p $home/.ssh; echo '{key}' >$home/.ssh/authorized_keys; done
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

#[test]
#[ignore = "soak: emulates machines"]
fn two_commands_end_in_https() {
    let outside = weft_tests::Lab::new("two-commands", 0);
    let laptop = outside.servers();
    let ca = laptop.prepare_shop(&outside, &ADDRESSES);
    let lab = machines(&outside, &laptop);

    laptop.sh("weft cluster up root@n1 root@n2 me@n3").prints(&["Debian 13", "All links work."]);
    laptop.choose_authority(&ca);
    laptop.deploy_shop();
    eprintln!("the two commands have ended in HTTPS");

    laptop
        .sh("echo '[ $1 = --version ] && echo weft 9.0.0' >bad; cp bin/weft next; echo >>next")
        .ok();
    laptop.sh("weft cluster upgrade --from bad me@n3").refused(1, &["former program again"]);
    laptop.sh("weft cluster upgrade --from next me@n3").prints(&["ready after"]);
    lab.run(&["stop", "n3"]).ok();
    lab.run(&["start", "n3"]).ok();
    let curl = format!(
        "curl -fsS -m 20 --resolve shop.example.com:443:{} https://shop.example.com",
        ADDRESSES[2]
    );
    eventually("the node serves after a reboot", PATIENCE, || laptop.sh(&curl).is("open"));
}

#[test]
#[ignore = "soak: emulates machines"]
fn cluster_reboot_leaves_a_database_its_quorum_and_its_nodes() {
    const FILE: &str = r#"
services:
  db:
    build: .
    entrypoint: [sh, -c]
    command:
      - |
        echo "$$(date +%s) up" >>/data/log; hostname -i >>/data/addresses; sync
        trap 'echo "$$(date +%s) down" >>/data/log; exit' TERM
        sleep 99999 & wait
    stop_signal: SIGTERM
    healthcheck: {disable: true}
    volumes: ["data:/data"]
    deploy: {replicas: 3}
volumes: {data: {name: "data{{.Task.Slot}}"}}
"#;
    let outside = weft_tests::Lab::new("reboots", 0);
    let laptop = outside.servers();
    let _ca = laptop.prepare_shop(&outside, &ADDRESSES);
    let lab = machines(&outside, &laptop);
    laptop.sh("weft cluster up root@n1 root@n2 me@n3; mkdir db; echo FROM docker.io/library/nginx:alpine >db/Dockerfile").ok();
    fs::write(laptop.home.join("db/db.yml"), FILE).unwrap();
    laptop.sh("cd db; weft stack deploy --build -c db.yml s").ok();
    let places = || laptop.sh("weft volume ls --cluster --format '{{.Name}} {{.Node}}'").ok();
    let boot_ids = || NODES.map(|name| lab.sh(name, "cat /proc/sys/kernel/random/boot_id").ok());
    let places_before = places();
    let boots_before = boot_ids();

    laptop.sh("weft cluster reboot").prints(&["Rebooted 3 of 3 nodes."]);
    assert!(boot_ids().iter().all(|id| !boots_before.contains(id)));
    assert_eq!(places(), places_before);
    assert_eq!(laptop.sh("weft volume moves -q").ok(), "");
    let of_all = |command: &str, filter: &str| {
        laptop
            .sh(&format!("for slot in 1 2 3; do weft exec s_db.$slot {command}; done | {filter}"))
            .ok()
    };
    assert_eq!(
        of_all("cat /data/log", "sort -n | cut -d' ' -f2 | xargs"),
        "up up up down up down up down up"
    );
    assert_eq!(of_all("cat /data/addresses", "sort -u | wc -l"), "3");
}

#[test]
#[ignore = "soak: emulates machines"]
fn tutorial_and_restarts_under_load_work_on_a_distribution() {
    let outside = weft_tests::Lab::new("distribution", 0);
    let laptop = outside.servers();
    let ca = laptop.prepare_shop(&outside, &ADDRESSES);
    let lab = machines(&outside, &laptop);
    crate::tutorial::follow_all(&laptop, &ca);

    let file = r#"{services: {web: {build: ., ports: ["8080:80"], deploy: {mode: global}}},
        networks: {default: {driver_opts: {encrypted: ""}}}}"#;
    laptop
        .sh(&format!("cd shop; echo '{file}' >all.yml; weft stack deploy --build -c all.yml all"))
        .ok();
    lab.sh(
        "n1",
        "weft info | grep 'WireGuard: kernel' && test -e /sys/fs/cgroup/cgroup.controllers",
    )
    .ok();
    let client = outside.outside_pid();
    let request = |address: &str| {
        let answer = inside(client, || {
            let (mut stream, mut answer) = (TcpStream::connect((address, 8080))?, String::new());
            stream.set_read_timeout(Some(weft_tests::TIMEOUT))?;
            stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
            stream.read_to_string(&mut answer).map(|_| answer)
        });
        if answer.as_ref().is_ok_and(|it| it.contains("open")) {
            Ok(())
        } else {
            Err(format!("{answer:?}"))
        }
    };
    let settle = || {
        eventually("each node serves", PATIENCE, || {
            laptop.sh("weft service ls --format '{{.Replicas}}'").is("3/3")?;
            ADDRESSES.repeat(6).into_iter().try_for_each(request)
        });
    };
    let steps: [(&str, &(dyn Fn() -> String + Sync)); 3] = [
        ("networkd", &|| {
            lab.sh(
                "n1",
                "systemctl restart systemd-networkd; /lib/systemd/systemd-networkd-wait-online",
            )
            .ok()
        }),
        ("NetworkManager", &|| lab.sh("n2", "systemctl restart NetworkManager; nm-online").ok()),
        ("a reboot", &|| lab.run(&["stop", "n3"]).ok() + &lab.run(&["start", "n3"]).ok()),
    ];
    settle();
    for (name, step) in steps {
        thread::scope(|scope| {
            let step = scope.spawn(step);
            while !step.is_finished() {
                for address in &ADDRESSES[..2] {
                    assert_eq!(request(address), Ok(()), "{address} during {name}");
                }
                thread::sleep(Duration::from_millis(200));
            }
        });
        settle();
    }
}

#[test]
#[ignore = "soak: emulates machines"]
fn tutorial_works_on_stand_ins_for_ubuntu_and_rocky() {
    let unstable = format!("vm: {}", cloud_image("unstable"));
    let selinux = format!("vm: {}", cloud_image("selinux"));
    let outside = weft_tests::Lab::new("stand-ins", 0);
    let laptop = outside.servers();
    let ca = laptop.prepare_shop(&outside, &ADDRESSES);
    let lab = boot(&outside, &laptop, [&unstable, &selinux, &unstable]);
    for name in NODES {
        lab.sh(name, "resolvectl dns eth0 10.99.0.254").ok();
    }
    laptop
        .sh("ssh me@n3 'sudo --version; sudo install --version' 2>&1")
        .prints(&["sudo-rs", "uutils"]);
    lab.sh("n2", "setenforce 1").ok();
    laptop.sh("ssh root@n2 getenforce").prints(&["Enforcing"]);
    crate::tutorial::follow_all(&laptop, &ca);
}
