//! Published ports of services, with a client outside of the cluster.

mod bad_input;
pub mod client;
pub mod drain;
mod same_port;

use std::{
    collections::BTreeSet,
    io::{Read as _, Write as _},
    net::{Ipv6Addr, TcpListener, TcpStream},
};

use client::{Connection, Datagrams, tcp};
use weft_tests::{Lab, Output, TIMEOUT, eventually, inside};

use crate::encrypted_traffic::capture::Capture;

pub fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// Runs a command line on host 1.
pub fn weft(lab: &Lab, line: &str) -> Output {
    lab.host(1).cli(line)
}

#[track_caller]
pub fn connect(pid: u32, to: &str) -> Connection {
    eventually("the port answers", TIMEOUT, || tcp(pid, to))
}

#[track_caller]
fn refuses(pid: u32, to: &str) {
    eventually("the port refuses connections", TIMEOUT, || match tcp(pid, to) {
        Err(error) if error.contains("refused") => Ok(()),
        other => Err(format!("{to}: {:?}", other.map(|connection| connection.greeting))),
    });
}

/// Waits until exactly `count` tasks answer a series of connections, and returns their names.
#[track_caller]
pub fn tasks_behind(pid: u32, to: &str, count: usize) -> BTreeSet<String> {
    eventually("the expected number of tasks answers", TIMEOUT, || {
        let names = (0..12).map(|_| tcp(pid, to).map(|connection| connection.greeting.task));
        let names = names.collect::<Result<BTreeSet<_>, _>>()?;
        if names.len() == count { Ok(names) } else { Err(format!("{to}: {names:?}")) }
    })
}

/// Checks TCP and UDP on port 8080 of all hosts, in both families.
fn all_nodes_answer(lab: &Lab, tasks: usize) {
    let outside = lab.outside_pid();
    let datagrams = Datagrams::new(outside);
    for n in 1..=lab.hosts().count() {
        let v4 = (format!("10.99.0.{n}:8080"), "10.99.0.254");
        for (to, own) in [v4, (format!("[fd99::{n}]:8080"), "fd99::fe")] {
            tasks_behind(outside, &to, tasks);
            for _ in 0..tasks {
                let mut connection = tcp(outside, &to).expect("a task answers");
                assert_eq!(connection.greeting.client, own, "{to}");
                connection.echo(&"x".repeat(1 << 20)).expect("a megabyte comes back");
            }
            assert_eq!(eventually("UDP is answered", TIMEOUT, || datagrams.ask(&to)).client, own);
        }
    }
}

#[test]
fn every_node_answers_and_tasks_see_the_client() {
    let lab = Lab::new("publish", 3);
    for host in lab.hosts() {
        host.sh("sysctl -qw net.ipv4.conf.all.rp_filter=1").ok();
        host.start();
    }
    // Like a host with Docker, on which bridged frames pass through the IP hooks.
    let firewall = "add table ip filter; add chain ip filter FORWARD { type filter hook forward priority 0; policy drop; }";
    lab.host(2).run(&["nft", firewall]).ok();
    lab.host(2).sh("sysctl -eqw net.bridge.bridge-nf-call-iptables=1").ok();
    lab.found(1, 1);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &words("--network shop --replicas 2 -p 8080:80 -p 8080:80/udp"));
    lab.join(3, "worker");
    all_nodes_answer(&lab, 2);
    let ports = weft(&lab, "service ls --format {{.Ports}}").ok();
    assert_eq!(ports, "*:8080->80/tcp, *:8080->80/udp");

    // The nodes and the tasks are clients, too.
    let tasks = [1, 2].map(|n| lab.host(n).container("web"));
    let pids = tasks.iter().map(|task| task.pid().expect("a process") as u32);
    for pid in pids.chain(lab.hosts().map(|host| host.holder())) {
        lab.hosts().for_each(|host| drop(tasks_behind(pid, &format!("{}:8080", host.ip()), 2)));
    }
    // The ingress network does not get around a policy.
    let other = |network| tasks[1].address(network).expect("an address");
    tasks[0].eventually("the overlay connects", 30, |task| task.tcp(&other("shop"), 80));
    weft(&lab, "policy create --network shop --from web --to web --port 81 closed").ok();
    tasks[0].eventually("the tasks are apart", 30, |task| {
        task.tcp(&other("ingress"), 80).map_or(Ok(()), Err)
    });
    weft(&lab, "policy rm closed").ok();

    lab.host(3).sh("nft flush ruleset").ok();
    eventually("the rules are restored", TIMEOUT, || {
        lab.host(3).sh("nft list table inet weft").text()
    });
    lab.host(3).kill9();
    tasks_behind(lab.outside_pid(), "10.99.0.3:8080", 2);
    tasks_behind(lab.host(3).holder(), "127.0.0.1:8080", 2);
    tasks_behind(lab.host(3).holder(), "[::1]:8080", 2);
    lab.host(3).start();

    weft(&lab, "network rm ingress").refused(1, &["service web"]);
    weft(&lab, "service rm web").ok();
    refuses(lab.outside_pid(), "10.99.0.3:8080");
    refuses(lab.host(3).holder(), "127.0.0.1:8080");
    eventually("the network is unused", TIMEOUT, || weft(&lab, "network rm ingress").text());
}

#[test]
#[ignore = "soak: a further case"]
fn ports_of_encrypted_services_are_encrypted_between_nodes() {
    const SECRET: &str = "a line that only client and task may see";
    let lab = Lab::cluster("publish-encrypted", 1, 1);
    weft(&lab, "network create -d overlay --ingress --subnet 10.77.0.0/24 own").ok();
    weft(&lab, "network create -d overlay -o encrypted --internal vault").ok();
    let on_n2 = "--constraint node.hostname==n2";
    lab.serve("safe", &words(&format!("{on_n2} --network vault -p 8080:80 -p 8080:80/udp")));
    lab.serve("open", &words(&format!("{on_n2} -p 8081:80")));
    all_nodes_answer(&lab, 1);
    // An ingress network without IPv6 serves such clients through the proxy.
    let seen = connect(lab.outside_pid(), "[fd99::1]:8081").greeting.client;
    assert!(lab.host(1).sh("ip -4 -o addr").ok().contains(&format!(" {seen}/")), "{seen}");

    // The client is on host 1, so the switch sees only what passes between the nodes.
    let capture = Capture::start(lab.outside_pid(), SECRET.into());
    connect(lab.host(1).holder(), "10.99.0.1:8080").echo(SECRET).expect("an echo");
    eventually("encrypted packets are captured", TIMEOUT, || {
        let count = capture.captured().wireguard.len();
        if count >= 6 { Ok(()) } else { Err(format!("{count} packets")) }
    });
    capture.assert_no_match("a request to the encrypted service");
    connect(lab.host(1).holder(), "10.99.0.1:8081").echo(SECRET).expect("an echo");
    eventually("the capture sees the plain service", TIMEOUT, || {
        if capture.captured().matches > 0 { Ok(()) } else { Err("no match".to_owned()) }
    });
}

#[test]
#[ignore = "soak: a further case"]
fn addresses_modes_and_options_of_ports_take_effect() {
    let lab = Lab::cluster("publish-options", 1, 2);
    let outside = lab.outside_pid();
    let flags = "--replicas 2 --constraint node.hostname!=n3 -p 80 -p 7000-7001:79-80 \
                 -p 127.0.0.1:7002:80 -p 10.99.0.3:7003:80 -p published=7004,target=80,mode=host \
                 -p published=7005,target=80,local=true -p published=7006,target=80,affinity=client";
    lab.serve("web", &words(flags));
    let service = weft(&lab, "service inspect web").json();
    assert_eq!(service[0]["Endpoint"]["Ports"][0]["PublishedPort"], 30_000);
    for to in ["10.99.0.3:30000", "10.99.0.3:7001", "10.99.0.3:7003"] {
        tasks_behind(outside, to, 2);
    }
    tasks_behind(lab.host(3).holder(), "127.0.0.1:7002", 2);
    for to in ["10.99.0.3:7002", "10.99.0.1:7003", "10.99.0.3:7004", "[fd99::3]:7005"] {
        refuses(outside, to);
    }
    for (n, port) in [(1, 7004), (2, 7004), (1, 7005), (2, 7005)] {
        let names = tasks_behind(outside, &format!("[fd99::{n}]:{port}"), 1);
        assert!(names.iter().all(|name| lab.host(n).container("web").id().starts_with(name)));
    }
    assert_eq!(
        weft(&lab, "service ps web --format {{.Ports}}").ok(),
        "*:7004->80/tcp\n*:7004->80/tcp"
    );
    assert_eq!(weft(&lab, "ps --format {{.Ports}}").ok(), "0.0.0.0:7004->80/tcp");
    let sticky = |n| tasks_behind(outside, &format!("10.99.0.{n}:7006"), 1);
    assert_eq!(sticky(1), sticky(3));

    weft(&lab, "service scale -d web=3").ok();
    shows(&lab, "web", "host-mode port 7004/tcp already in use on 2 nodes");
    let change =
        "--replicas 2 --update-order start-first --publish-rm 7001:80 --publish-add 7010:80";
    weft(&lab, &format!("service update {change} web")).ok();
    refuses(outside, "10.99.0.3:7001");
    tasks_behind(outside, "10.99.0.3:7010", 2);
    tasks_behind(outside, "10.99.0.3:30000", 2);
}

fn shows(lab: &Lab, service: &str, error: &str) {
    eventually("a task shows the error", TIMEOUT, || {
        weft(lab, &format!("service ps --no-trunc {service}")).has(error)
    });
}

#[test]
#[ignore = "soak: a further case"]
fn port_of_another_program_is_named_and_left_alone() {
    let lab = Lab::cluster("publish-taken", 1, 0);
    let bind = |address| inside(lab.host(1).holder(), || TcpListener::bind(address)).expect("free");
    let (program, _second) = (bind("0.0.0.0:8080"), bind("0.0.0.0:8081"));
    lab.serve("web", &words("-p 8080:80 -p 8082:80"));
    shows(&lab, "web", "port 8080/tcp is in use");
    assert!(weft(&lab, "doctor").stdout.contains("port 8080/tcp is in use"));
    let image = lab.image();
    weft(
        &lab,
        &format!(
            "service create -d --name h -p published=8081,target=80,mode=host {image} sleep 99"
        ),
    )
    .ok();
    shows(&lab, "h", "port 8081/tcp is in use");
    weft(&lab, "service rm h").ok();
    weft(&lab, &format!("run --rm -p 8082:80 {image} true")).refused(125, &["8082"]);

    let _client = inside(lab.outside_pid(), || TcpStream::connect("10.99.0.1:8080"));
    program.set_nonblocking(true).expect("a socket");
    eventually("the program keeps its port", TIMEOUT, || {
        program.accept().map_err(|it| it.to_string())
    });
    drop(program);
    connect(lab.outside_pid(), "10.99.0.1:8080");
    eventually("the port is no longer named", TIMEOUT, || {
        let shown = ["service ps --no-trunc web", "service inspect web"];
        let shown = shown.map(|line| weft(&lab, line).ok()).concat();
        if shown.contains("is in use") { Err(shown) } else { Ok(()) }
    });
}

#[test]
fn proxy_protocol_header_names_the_client() {
    let lab = Lab::cluster("publish-header", 1, 0);
    let flags = words("-p published=8080,target=80,proxy-protocol=v2");
    lab.service("echo", &flags, &words("nc -ll -p 80 -e cat"));
    let v6 = |last| Ipv6Addr::new(0xfd99, 0, 0, 0, 0, 0, 0, last).octets().to_vec();
    let table: [(&str, Vec<u8>); 2] = [
        ("10.99.0.1:8080", vec![0x11, 0, 12, 10, 99, 0, 254, 10, 99, 0, 1]),
        ("[fd99::1]:8080", [vec![0x21, 0, 36], v6(0xfe), v6(1)].concat()),
    ];
    for (to, addresses) in table {
        let exchange = || -> std::io::Result<(Vec<u8>, Vec<u8>)> {
            let mut stream = inside(lab.outside_pid(), || TcpStream::connect(to))?;
            stream.set_read_timeout(Some(TIMEOUT))?;
            stream.write_all(b"!")?;
            let mut expected = b"\r\n\r\n\0\r\nQUIT\n\x21".to_vec();
            expected.extend(&addresses);
            expected.extend(stream.local_addr()?.port().to_be_bytes());
            expected.extend(8080_u16.to_be_bytes());
            expected.push(b'!');
            let mut received = vec![0; expected.len()];
            stream.read_exact(&mut received)?;
            Ok((received, expected))
        };
        let (received, expected) =
            eventually("the task echoes", TIMEOUT, || exchange().map_err(|it| it.to_string()));
        assert_eq!(received, expected, "{to}");
    }
}
