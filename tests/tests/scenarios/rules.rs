//! Flows, the rules of services, and captures.

mod default_network;
mod model;
mod tables;
mod without_daemon;

use std::{
    fs,
    io::{ErrorKind, Read as _, Write as _},
    net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    thread,
    time::Duration,
};

use weft_dns::codec::{name, record};
use weft_tests::{Container, Lab, TIMEOUT, eventually, inside};

use crate::publish::{weft, words};

/// Returns a cluster whose gateway has all addresses of 198.18.0.0/15 and 2001:db8::/32, and a name
/// server that logs to the file `names`.
fn cluster(name: &str) -> (Lab, impl Sized) {
    let lab = Lab::new(name, 2);
    lab.outside("ip route add local 198.18.0.0/15 dev lo; ip route add local 2001:db8::/32 dev lo; ip address add 169.254.7.7 dev lo").ok();
    let servers = (
        lab.name_server("198.18.0.1", &lab.dir().join("names")),
        [80, 81].map(|port| lab.outside_server(port)),
    );
    for host in lab.hosts() {
        host.resolvers("nameserver 10.99.0.254\n");
        host.start();
    }
    lab.hosts().for_each(|host| host.wait_until_ready());
    lab.found(1, 1);
    weft(&lab, "network create -d overlay --ipv6 net").ok();
    (lab, servers)
}

fn pid(container: &Container<'_>) -> u32 {
    container.pid().expect("it runs") as u32
}

/// Asks the resolver of the calling thread's namespace.
fn resolve(host: &str, ipv6: bool) -> Option<IpAddr> {
    let (socket, mut reply) = (UdpSocket::bind("127.0.0.1:0").expect("a socket"), [0; 512]);
    socket.set_read_timeout(Some(TIMEOUT)).expect("a valid timeout");
    let query = [
        &[0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0][..],
        &name::encode(host)?,
        &[0, if ipv6 { 28 } else { 1 }, 0, 1],
    ]
    .concat();
    socket.send_to(&query, "127.0.0.11:53").expect("the resolver is local");
    let length = socket.recv(&mut reply).expect("the resolver answers");
    record::addresses(&reply[..length]).pop()
}

fn flows(lab: &Lab, flags: &str) -> String {
    weft(lab, &format!("flows --format {{{{.From}}}}>{{{{.To}}}}:{{{{.Port}}}}={{{{.Attempts}}}},{{{{.Verdict}}}} {flags}")).ok()
}

#[test]
#[ignore = "soak: sends traffic through several failures"]
fn all_connections_are_counted_across_a_crash_and_an_update() {
    let (lab, _servers) = cluster("flows");
    lab.serve("db", &words("--network net --constraint node.hostname==n1"));
    lab.serve("web", &words("--network net --constraint node.hostname==n2"));
    let web = lab.host(2).container("web");
    let (pid, db) = (
        pid(&web),
        web.eventually("db has a task", 30, |it| it.ping("db").and(it.lookup("db"))).remove(0),
    );
    let knock = || {
        inside(pid, || {
            (0..5_000).for_each(|_| drop(TcpStream::connect((&*db, 9)).expect_err("closed")))
        })
    };
    knock();
    assert_eq!(flows(&lab, "web"), "web>db:9/tcp=5000,open");
    knock();
    lab.host(2).kill9();
    knock();
    assert!(weft(&lab, "flows").stderr.contains("node n2 does not answer"));
    lab.host(2).start();
    knock();
    lab.host(2).wait_until_ready();
    for to in ["db", "10.99.0.254", "10.99.0.254"] {
        web.udp(to, 80).expect("it is open");
    }
    web.tcp("pay.alias.example", 80).expect("it is open");
    web.tcp("10.99.0.1", 9).expect_err("it is closed");
    inside(pid, || resolve("198-18-0-9.example", false));
    weft(&lab, "service update --force db").ok();
    lab.host(2).restart();
    let expected = "web>db:9/tcp=20000,open web>db:80/udp=1,open web>host:9/tcp=1,open web>10.99.0.254:80/udp=2,open \
                    web>pay.alias.example:80/tcp=1,open web>198-18-0-9.example:dns=1,open";
    eventually("all are counted", TIMEOUT, || {
        Some(flows(&lab, "")).filter(|it| *it != expected.replace(' ', "\n")).map_or(Ok(()), Err)
    });
    weft(&lab, "service update --audit --accept web:9 db").ok();
    assert_eq!(flows(&lab, "--denied"), "web>db:80/udp=1,would deny");
    web.udp("db", 80).expect("audit denies nothing");
    weft(&lab, "flows wbe").refused(1, &["no such stack"]);
}

#[test]
fn names_open_their_addresses_in_time_and_close_with_their_rules() {
    let (lab, _servers) = cluster("rules-names");
    lab.serve("web", &words("--network net --constraint node.hostname==n2"));
    let web = lab.host(2).container("web");
    let (pid, listener) =
        (pid(&web), inside(lab.outside_pid(), || TcpListener::bind("0.0.0.0:90")).unwrap());
    let mut pool =
        inside(pid, || TcpStream::connect((resolve("pool.example", false).unwrap(), 90))).unwrap();
    let mut server = listener.accept().unwrap().0;
    server.set_read_timeout(Some(TIMEOUT)).unwrap();
    weft(&lab, "service update --egress pool.example:90,*.alias.example:9 web").ok();
    web.eventually("the rules apply", 30, |it| it.denied("other.example"));
    let burst = |thread: u8| {
        for last in 1..=20 {
            let address = resolve(&format!("198-19-{thread}-{last}.alias.example"), false)
                .expect("it is allowed");
            let error = TcpStream::connect_timeout(&(address, 9).into(), TIMEOUT).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
        }
    };
    inside(pid, || {
        thread::scope(|scope| (0..50).for_each(|n| drop(scope.spawn(move || burst(n)))))
    });
    let seen = flows(&lab, "web");
    assert_eq!(
        (seen.matches(":9/tcp=1,allowed").count(), seen.matches(":9/tcp").count()),
        (1_000, 1_000),
        "{seen}"
    );
    assert_eq!(inside(pid, || resolve("secret.example", false)), None);
    assert!(!fs::read_to_string(lab.dir().join("names")).unwrap().contains("secret"));
    weft(&lab, "trace web pool.example:90").prints(&["egress rule pool.example:90"]);
    weft(&lab, "trace web pool.example:80").refused(1, &["--egress-add pool.example:80 web"]);

    lab.host(2).kill9();
    lab.host(2).sh("nft flush ruleset").ok();
    lab.host(2).start();
    lab.host(2).eventually("the addresses are back", 30, |it| {
        it.sh("nft list set inet weft resolved_ports4").has("198.18.0.1")
    });
    pool.write_all(b"a").unwrap();
    server.read_exact(&mut [0]).expect("the connection is older than the rules and the daemon");
    weft(&lab, "service update --egress-rm pool.example:90 web").ok();
    eventually("the connection ends", TIMEOUT, || {
        pool.write_all(b"b").err().ok_or("it is open".into())
    });
    for (flags, code, word) in [
        ("--egress-rm a.example", 1, "no such rule"),
        ("--accept-add a", 1, "--accept"),
        ("--egress http://a", 2, "URL"),
        ("--dns-add 198.18.0.9", 1, "198.18.0.9:53/udp"),
    ] {
        weft(&lab, &format!("service update {flags} web")).refused(code, &[word]);
    }
    weft(&lab, &format!("service create --network host --egress none {} true", lab.image()))
        .refused(1, &["cannot be filtered"]);
}

#[test]
#[ignore = "soak: sends traffic through several failures"]
fn no_packet_passes_at_the_start_with_full_sets_without_the_daemon_or_after_removal() {
    let (lab, _servers) = cluster("rules-closed");
    lab.outside("nft 'table inet t { counter c { }; chain p { type filter hook prerouting priority 0; ip daddr 198.18.0.0/15 counter name c; }; }'").ok();
    let flags = words(
        "--network net -p 8080:80 --constraint node.hostname==n2 --egress none --stop-grace-period 1h",
    );
    lab.service(
        "web",
        &flags,
        &["sh", "-c", "ping -i 0.05 198.18.0.1 & peer serve 80 & while :; do sleep 1; done"],
    );
    crate::publish::connect(lab.outside_pid(), "10.99.0.1:8080");
    let pid = pid(&lab.host(2).container("web"));
    let scan = || {
        inside(pid, || {
            let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
            (1..20_000).for_each(|port| {
                _ = socket.send_to(b"x", SocketAddr::from(([198, 18, 0, 2], port))).unwrap()
            });
        })
    };
    scan();
    // A busy node may need longer for its full sets than the managers wait for its answer.
    eventually("the node reports the overflow", TIMEOUT, || {
        let warnings = weft(&lab, "flows --denied").stderr;
        warnings.contains("more flows than it can record").then_some(()).ok_or(warnings)
    });
    lab.host(2).kill9();
    scan();
    lab.host(2).start();
    weft(&lab, "service rm web").ok();
    lab.host(2).eventually("the node knows of the removal", 30, |it| {
        it.sh("! nft list set inet weft balanced_everywhere4 | grep 8080").text()
    });
    scan();
    lab.outside("nft list counter inet t c").prints(&["packets 0 "]);
    lab.host(2).sh("ping -c 1 198.18.0.1").ok();
    lab.outside("nft list counter inet t c").prints(&["packets 1 "]);

    lab.host(1).stop();
    lab.host(1).start_with(&["--nftables=false"]);
    lab.host(1).wait_until_ready();
    weft(&lab, &format!("service create -d --name bare --network net --constraint node.hostname==n1 --egress none {} sleep 99", lab.image())).ok();
    eventually("the task is refused", Duration::from_secs(90), || {
        weft(&lab, "service ps --no-trunc bare").has("nftables = false")
    });
}

#[test]
#[ignore = "soak: needs tshark"]
fn tshark_reads_the_capture_of_all_tasks() {
    let (lab, _servers) = cluster("capture");
    lab.service(
        "web",
        &words("--network net --mode global"),
        &["sh", "-c", "ping -i 0.1 198.18.0.2 & ping -i 0.1 198.18.0.1"],
    );
    let (host, dir) = (lab.host(1), lab.dir().display());
    let capture =
        host.weft_argv(&words("capture --count 40 web icmp and dst host 198.18.0.1")).join(" ");
    let read = host.sh(&format!("WEFT_HOST={} {capture} | tshark -r - -T fields -e frame.interface_name -e ip.dst -e icmp.type", host.uri())).ok();
    assert!(
        read.lines().all(|it| it.starts_with("web.") && it.ends_with("\t198.18.0.1\t8")),
        "{read}"
    );
    assert_eq!(
        (read.lines().count(), std::collections::BTreeSet::from_iter(read.lines()).len()),
        (40, 2)
    );
    weft(&lab, &format!("capture -w {dir}/none web port http")).refused(1, &["no numeric port"]);
    assert!(!lab.dir().join("none").exists());
    weft(&lab, &format!("cluster client-cert guest --role read --dir {dir}")).ok();
    let guest = format!(
        "-H tcp://10.99.0.1:2377 --tls-ca {dir}/ca.crt --tls-cert {dir}/guest.crt --tls-key {dir}/guest.key"
    );
    weft(&lab, &format!("{guest} capture web")).refused(1, &["may not call"]);
}
