//! Each kind of router in a lab behaves as its name says.

use std::{
    net::{SocketAddr, TcpListener, TcpStream, UdpSocket},
    thread,
    time::Duration,
};

use weft_tests::{Lab, Nat, TIMEOUT, enter, eventually, inside};

/// Time after which a packet counts as dropped.
const SILENCE: Duration = Duration::from_millis(700);
const SERVERS: [&str; 2] = ["10.99.0.1", "10.99.0.2"];

/// Returns what is true of a kind, in the words of [`observe`].
fn expected(nat: Nat) -> &'static str {
    match nat {
        Nat::Open => "http https own-address udp same-port cluster-udp cluster-tcp any-port",
        Nat::Firewall => "http https own-address udp same-port",
        Nat::OneToOne => "http https udp same-port cluster-udp cluster-tcp any-port",
        Nat::Forwarded => "http https udp same-port cluster-udp cluster-tcp",
        Nat::Home => "http https udp same-port",
        Nat::HomeUnfiltered => "http https udp same-port early-packet-takes-port",
        Nat::Symmetric => "http https udp port-for-each-peer",
        Nat::Double => "http https udp same-port two-routers",
        Nat::NoUdp => "http https",
        Nat::HttpsOnly => "https",
    }
}

fn udp(pid: u32, port: u16) -> UdpSocket {
    let socket = inside(pid, || UdpSocket::bind(("0.0.0.0", port))).expect("a free port");
    socket.set_read_timeout(Some(SILENCE)).expect("a timeout");
    socket
}

/// Sends a packet, and returns its source as the receiver sees it.
fn send(from: &UdpSocket, to: SocketAddr, receiver: &UdpSocket) -> Option<SocketAddr> {
    from.send_to(b"x", to).expect("a route");
    receiver.recv_from(&mut [0]).ok().map(|(_, source)| source)
}

fn at(ip: &str, port: u16) -> SocketAddr {
    SocketAddr::new(ip.parse().expect("an address"), port)
}

fn port(socket: &UdpSocket) -> u16 {
    socket.local_addr().expect("a bound socket").port()
}

/// Probes the router of a host from both sides.
fn observe(host: u32, own: &str, public: &str, servers: [u32; 2]) -> String {
    let mut found = Vec::new();
    let mut note = |word, is_true: bool| found.extend(is_true.then_some(word));
    enter(host);
    let secure = TcpStream::connect_timeout(&at(SERVERS[0], 443), TIMEOUT);
    note("http", TcpStream::connect_timeout(&at(SERVERS[0], 80), SILENCE).is_ok());
    note("https", secure.is_ok());
    note("own-address", own == public);

    let (node, peers) = (udp(host, 40000), servers.map(|pid| udp(pid, 0)));
    let to_peer =
        |from: &UdpSocket, n: usize| send(from, at(SERVERS[n], port(&peers[n])), &peers[n]);
    if let (Some(first), Some(second)) = (to_peer(&node, 0), to_peer(&node, 1)) {
        assert_eq!([first.ip().to_string(), second.ip().to_string()], [public, public]);
        note("udp", send(&peers[0], first, &node).is_some());
        let keeps_port = [first.port(), second.port()] == [40000; 2];
        note("same-port", keeps_port);
        // Two random ports are the same once in 64,000 times; three hardly ever.
        let other = udp(servers[0], 0);
        let third = send(&node, at(SERVERS[0], port(&other)), &other);
        note("port-for-each-peer", first != second || Some(first) != third);

        let late = udp(host, 40001);
        send(&peers[0], at(public, 40001), &late);
        let seen = to_peer(&late, 0).expect("the packet leaves");
        note("early-packet-takes-port", keeps_port && seen.port() != 40001);
        // The site's router and the switch each take one.
        node.set_ttl(2).expect("a TTL");
        assert_eq!(to_peer(&node, 0), None, "the switch is no hop");
        node.set_ttl(3).expect("a TTL");
        note("two-routers", to_peer(&node, 0).is_none());
    }

    let stranger = udp(servers[1], 0);
    note("cluster-udp", send(&stranger, at(public, 51820), &udp(host, 51820)).is_some());
    let _listener = TcpListener::bind("0.0.0.0:2377").expect("a free port");
    let called = inside(servers[1], || TcpStream::connect_timeout(&at(public, 2377), SILENCE));
    note("cluster-tcp", called.is_ok());
    note("any-port", send(&stranger, at(public, 9999), &udp(host, 9999)).is_some());
    found.join(" ")
}

#[test]
#[ignore = "soak: a further case"]
fn each_kind_behaves_as_named() {
    let lab = Lab::new("nat-kinds", 2 + Nat::ALL.len());
    let servers = [1, 2].map(|n| lab.host(n).holder());
    let listen = |port| inside(servers[0], || TcpListener::bind(("0.0.0.0", port)));
    let _web = [80, 443].map(|port: u16| listen(port).expect("a free port"));
    let sites = Vec::from_iter(Nat::ALL.into_iter().zip(3..).map(|(nat, n)| {
        let site = lab.site_of(n, nat);
        (nat, lab.host(n).holder(), site.address(n), site.add(n), site)
    }));
    thread::scope(|scope| {
        for (nat, host, own, public, _) in &sites {
            scope.spawn(move || {
                assert_eq!(observe(*host, own, public, servers), expected(*nat), "{}", nat.name());
            });
        }
    });
}

#[test]
fn routers_forget_their_mappings_and_sites_are_cut_off() {
    let lab = Lab::new("nat-forget", 2);
    let site = lab.site_of(1, Nat::Double);
    site.add(2);
    let (server, node) = (udp(lab.host(1).holder(), 7), udp(lab.host(2).holder(), 0));
    let call = || send(&node, at(SERVERS[0], 7), &server).ok_or_else(|| "silence".to_owned());
    let mapped = eventually("the server gets a packet", TIMEOUT, call);
    assert!(send(&server, mapped, &node).is_some());
    site.forget();
    assert_eq!(send(&server, mapped, &node), None);
    site.cut();
    assert!(call().is_err());
    lab.heal();
    eventually("the server gets a packet again", TIMEOUT, call);
}
