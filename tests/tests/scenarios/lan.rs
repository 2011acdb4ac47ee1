//! To its members, a network is a LAN: own routes, floating addresses, routers and broadcasts.
#![allow(clippy::unwrap_used)]

use std::{fs, net::UdpSocket, time::Duration};

use weft_tests::{Container, Lab, TIMEOUT, eventually, inside, stays};

use crate::publish::words;

const KEEPALIVED: &str = "vrrp_instance one {
  interface eth0
  virtual_router_id 7
  version 3
  advert_int 0.2
  virtual_ipaddress {
    10.7.0.200/24
  }
}
";

fn run<'a>(lab: &'a Lab, n: usize, name: &str, flags: &str) -> Container<'a> {
    lab.host(n)
        .cli(&format!("run -d --name {name} -h {name} {flags} {} peer serve 80", lab.image()))
        .ok();
    lab.host(n).container_named(name)
}

#[track_caller]
fn answers(from: &Container<'_>, address: &str, start: &str) {
    eventually(&format!("{start} answers at {address}"), TIMEOUT, || {
        from.tcp(address, 80).and_then(|it| if it.starts_with(start) { Ok(()) } else { Err(it) })
    });
}

#[test]
#[ignore = "soak: a further case"]
fn own_changes_stay_but_open_nothing_without_the_option() {
    let lab = Lab::alone("lan-admin", 1);
    let host = lab.host(1);
    host.cli("network create --subnet 10.7.0.0/24 strict").ok();
    host.cli("network create --subnet 10.8.0.0/24 -o routers open").ok();
    let admin = run(&lab, 1, "admin", "--network strict --cap-add net_admin");
    let other = run(&lab, 1, "other", "--network strict");
    admin.sh("ip addr add 10.7.0.200/24 dev eth0 && ip link set eth0 mtu 1300 && ip route del default").ok();
    let state = || admin.sh("ip -4 addr show eth0; ip route show dev eth0").ok();
    let before = state();
    host.restart();
    for name in ["admin", "other"] {
        host.cli(&format!("network connect open {name}")).ok();
    }
    admin.sh("ip addr add 10.8.0.200/24 dev eth1").ok();
    answers(&other, "10.8.0.200", "admin");
    assert_eq!(state(), before);
    assert!(other.tcp("10.7.0.200", 80).is_err());
    admin.sh("ping -c1 -W5 10.8.0.1 && ! ping -c1 -W1 -I 10.8.0.200 10.8.0.1").ok();

    host.sh(&format!("nsenter -t {} -n ip route del default", other.pid().unwrap())).ok();
    eventually("other containers are repaired", TIMEOUT * 2, || {
        other.sh("ip route").has("default")
    });
}

#[test]
#[ignore = "soak: needs keepalived"]
fn keepalived_moves_an_address_between_hosts() {
    let lab = Lab::cluster("lan-float", 1, 1);
    fs::write(lab.add_program("/usr/sbin/keepalived", "keepalived").join("vrrp.conf"), KEEPALIVED)
        .unwrap();
    for encrypted in [false, true] {
        lab.host(1).cli(&format!("network create -d overlay --attachable --subnet 10.7.0.0/24 -o routers -o encrypted={encrypted} lan")).ok();
        let client = run(&lab, 1, "client", "--network lan");
        let holders = [(1, "near"), (2, "far")]
            .map(|(n, name)| run(&lab, n, name, "--network lan --cap-add NET_ADMIN"));
        let start = "keepalived -P -f /vrrp.conf -p /tmp/main -r /tmp/vrrp";
        holders[0].sh(start).ok();
        answers(&client, "10.7.0.200", "near");
        let mac = holders[1].sh("cat /sys/class/net/eth0/address").ok();
        holders[1].sh(start).ok();
        holders[0].sh("kill $(cat /tmp/main)").ok();
        // The client sends nothing, so only the announcement can tell it.
        eventually("the client learns of the move", TIMEOUT, || {
            client.sh("grep 10.7.0.200 /proc/net/arp").has(&mac)
        });
        answers(&client, "10.7.0.200", "far");
        lab.host(1).cli("rm -f client near").ok();
        lab.host(2).cli("rm -f far").ok();
        eventually("the network is free", TIMEOUT, || lab.host(1).cli("network rm lan").text());
    }
}

#[test]
fn wireguard_container_routes_for_a_member_on_another_host() {
    let lab = Lab::cluster("lan-router", 1, 1);
    for name in ["wireguard-go", "wg"] {
        lab.add_program(&format!("/usr/bin/{name}"), name);
    }
    lab.host(1).cli("network create -d overlay --attachable --subnet 10.7.0.0/24 -o routers -o encrypted lan").ok();
    let rights = "--cap-add NET_ADMIN --device /dev/net/tun --sysctl net.ipv4.ip_forward=1";
    let office = run(&lab, 1, "office", &format!("{rights} -p 4500:4500/udp"));
    let vpn = run(&lab, 2, "vpn", &format!("{rights} --network lan --ip 10.7.0.50"));
    let up = "wireguard-go wg0 >/tmp/log 2>&1 && wg genkey >/tmp/key && wg set wg0 private-key /tmp/key listen-port 4500 && ip link set wg0 up && wg pubkey </tmp/key";
    let [office_key, vpn_key] = [&office, &vpn].map(|it| it.sh(up).ok());
    office.sh(&format!("wg set wg0 peer {vpn_key} allowed-ips 10.7.0.0/24 && ip addr add 192.0.2.1/32 dev wg0 && ip route add 10.7.0.0/24 dev wg0")).ok();
    vpn.sh(&format!("wg set wg0 peer {office_key} allowed-ips 192.0.2.1/32 endpoint 10.99.0.1:4500 && ip route add 192.0.2.1 dev wg0")).ok();
    let client = run(&lab, 1, "client", "--network lan --ip 10.7.0.60 --cap-add NET_ADMIN");
    client.sh("ip route replace default via 10.7.0.50").ok();
    answers(&client, "192.0.2.1", "office 10.7.0.60");
    stays("the route stays", Duration::from_secs(3), || client.sh("ip route").has("via 10.7.0.50"));
}

#[test]
#[ignore = "soak: a further case"]
fn published_tasks_hear_each_other_and_a_steady_sender() {
    let lab = Lab::cluster("lan-published", 1, 1);
    lab.network("lan", "10.7.0.0/24");
    lab.serve(
        "other",
        &words("--network lan -p 8081:80 --hostname other --constraint node.hostname==n1"),
    );
    let sender = inside(lab.host(1).holder(), || UdpSocket::bind("127.0.0.1:0")).unwrap();
    let copy = sender.try_clone().unwrap();
    std::thread::spawn(move || {
        loop {
            let _ = copy.send_to(b"?", "127.0.0.1:8080");
            std::thread::sleep(Duration::from_millis(5));
        }
    });
    lab.serve("web", &words("--replicas 2 --replicas-max-per-node 1 --network lan -p 8080:80/udp --hostname {{.Node.Hostname}}"));
    let [one, two] = [1, 2].map(|n| lab.host(n).container("web"));
    let listener = inside(two.pid().unwrap() as u32, || UdpSocket::bind("0.0.0.0:81")).unwrap();
    listener.join_multicast_v4(&[239, 1, 1, 1].into(), &[0; 4].into()).unwrap();
    listener.set_read_timeout(Some(TIMEOUT)).unwrap();
    one.pings(&two.address("lan").unwrap());
    for group in ["255.255.255.255", "239.1.1.1"] {
        one.sh(&format!("peer shout {group} 81")).ok();
        assert_eq!(
            listener.recv_from(&mut [0]).expect(group).1.ip().to_string(),
            one.address("lan").unwrap()
        );
    }
    let announced = two.sh("ip route get 192.0.2.1 | sed -n 's/.*src \\([0-9.]*\\).*/\\1/p'").ok();
    answers(&one, &announced, "n2");
    assert!(lab.host(1).container("other").tcp(&announced, 80).is_err());

    sender.set_read_timeout(Some(TIMEOUT)).unwrap();
    lab.host(1).cli("service scale web=0").ok();
    lab.host(1).cli("service update -d --replicas 1 --hostname back web").ok();
    let mut name = [0; 4];
    while name != *b"back" {
        sender.recv(&mut name).expect("an answer of the new task");
    }
}
