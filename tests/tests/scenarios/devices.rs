//! Laptops with `wg-quick` on a network of the cluster.

use std::{
    fs,
    io::{BufRead as _, BufReader, ErrorKind, Write as _},
    net::{TcpStream, UdpSocket},
};

use weft_tests::{Host, Lab, Nat, Output, TIMEOUT, eventually, inside};

use crate::{
    publish::{weft, words},
    secrets::shell,
};

/// Adds a device to `shop`, starts it on host `n`, and returns its IPv4 address.
pub fn connect(lab: &Lab, n: usize, name: &str, flags: &str) -> String {
    shell(lab, 1, &format!("weft device add --network shop {flags} -o {name}.conf {name}")).ok();
    lab.host(n).wg_quick(&lab.dir().join(format!("{name}.conf")));
    shell(lab, 1, &format!("weft device inspect -f '{{{{index .Addresses 0}}}}' {name}")).ok()
}

fn peer(lab: &Lab, n: usize, arguments: &str) -> Output {
    lab.host(n).sh(&format!("{} {arguments}", lab.peer()))
}

#[track_caller]
pub fn reaches(lab: &Lab, n: usize, name: &str) -> String {
    eventually(&format!("n{n} reaches {name}"), TIMEOUT * 2, || {
        peer(lab, n, &format!("tcp {name} 80")).text()
    })
}

#[track_caller]
fn times_out(output: &Output) {
    assert!(output.stderr.contains("timed out"), "{output}");
}

fn lookup(host: &Host, name: &str) -> String {
    host.sh(&format!("getent ahostsv4 {name} | awk '{{print $1; exit}}'")).ok()
}

fn listener(host: &Host) -> Output {
    host.sh("ss -Hlunp sport = :51818")
}

pub struct Connection(BufReader<TcpStream>);

impl Connection {
    pub fn open(host: &Host, name: &str) -> Self {
        Self::to(host, &lookup(host, name), 80)
    }

    pub fn to(host: &Host, address: &str, port: u16) -> Self {
        let stream =
            inside(host.holder(), || TcpStream::connect((address, port))).expect("it is allowed");
        stream.set_read_timeout(Some(TIMEOUT * 2)).expect("a socket");
        let mut connection = Self(BufReader::new(stream));
        connection.line().expect("a greeting");
        connection
    }

    fn line(&mut self) -> Result<String, ErrorKind> {
        let mut line = String::new();
        self.0.read_line(&mut line).map(|_| line).map_err(|error| error.kind())
    }

    /// Exchanges packets of full size.
    #[track_caller]
    pub fn works(&mut self) {
        let line = "x".repeat(40_000) + "\n";
        self.0.get_mut().write_all(line.as_bytes()).expect("it is open");
        assert_eq!(self.line().map(|echo| echo.len()), Ok(line.len()));
    }
}

#[test]
fn device_reaches_only_what_is_allowed_until_it_is_removed() {
    let lab = Lab::new("devices", 4);
    let (n1, laptop, home) = (lab.host(1), lab.host(3), lab.site_of(3, Nat::Symmetric));
    home.add(3);
    let _servers =
        (lab.name_server("10.99.0.254", &lab.dir().join("names")), lab.outside_server(80));
    n1.resolvers("nameserver 10.99.0.254\n");
    lab.hosts().take(2).for_each(Host::start);
    lab.found(1, 1);
    weft(&lab, "network create -d overlay -o encrypted --ipv6 --subnet 10.20.0.0/24 --subnet fd20::/64 shop").ok();
    for name in ["web", "db"] {
        lab.serve(name, &words("--network shop --constraint node.hostname==n2"));
    }
    weft(&lab, "policy create --network shop --from db --to web").ok();
    assert_eq!(listener(n1).ok(), "");

    n1.sh("ip addr add 10.99.0.77/24 dev eth0").ok();
    let own = connect(&lab, 3, "laptop", "--allow WEB:80,80/udp,db:81 --endpoint 10.99.0.77");
    let other = connect(&lab, 4, "phone", "--allow db --no-dns --expires never");
    let (web, db) = (lab.host(2).container("web"), lab.host(2).container("db"));
    let task = db.address("shop").expect("an address");
    for name in ["web", "web.shop", "tasks.web"] {
        reaches(&lab, 3, name);
    }
    assert!(reaches(&lab, 3, &lookup(laptop, "web")).ends_with(&own));
    assert!(reaches(&lab, 3, "$(getent ahostsv6 web | awk '{print $1; exit}')").contains("fd20:"));
    eventually("UDP is answered", TIMEOUT, || {
        peer(&lab, 3, &format!("udp {} 80 1", lookup(laptop, "web"))).has(&own)
    });
    eventually("fragments pass", TIMEOUT, || {
        laptop.sh("ping -4c1 -W1 -s4000 db; ping -6c1 -W1 -s4000 db").text()
    });
    assert_eq!(lookup(laptop, "www.example.com."), "10.99.0.254");
    reaches(&lab, 4, &task);
    lab.host(4).resolvers("nameserver 10.20.0.1\n");
    reaches(&lab, 4, "db");
    assert_eq!(lookup(lab.host(4), "www.example.com."), "");

    // The user sends more through the tunnel than the file says.
    laptop
        .sh("wg set laptop peer $(wg show laptop peers) allowed-ips 0.0.0.0/0,::/0
               ip route add 10.99.0.1 dev laptop; ip route add 10.99.0.254 dev laptop")
        .ok();
    let (in_task, in_phone) = (format!("{task} 80"), format!("{other} 80"));
    for target in
        ["db 80", &in_task, &in_phone, "10.20.0.1 2377", "10.99.0.1 2377", "10.99.0.254 80"]
    {
        times_out(&peer(&lab, 3, &format!("tcp {target}")));
    }
    assert!(db.tcp(&other, 80).is_err_and(|error| error.contains("timed out")));
    eventually("the denied packets are counted", TIMEOUT, || {
        shell(&lab, 1, "test $(weft device inspect -f {{.Status.DeniedPackets}} laptop) -ge 6")
            .text()
    });
    shell(
        &lab,
        1,
        "weft device inspect laptop | grep -cF $(awk '/^Private/ {print $3}' laptop.conf) || :",
    )
    .is("0")
    .unwrap();

    let mut connection = Connection::open(laptop, "web");
    let before = listener(n1).ok();
    n1.kill9();
    connection.works();
    n1.start();
    lab.nodes_ready(2);
    weft(&lab, "node update --rotate-key n1").ok();
    eventually("the key is replaced", TIMEOUT, || {
        weft(&lab, "node inspect -f {{.Tunnel.Generation}}/{{.Tunnel.Rotation}} n1").is("2/idle")
    });
    home.forget();
    connection.works();
    reaches(&lab, 3, "web");
    assert_eq!(listener(n1).ok().split_whitespace().last(), before.split_whitespace().last());

    weft(&lab, "device rm laptop").ok();
    assert_eq!(connection.line(), Err(ErrorKind::ConnectionReset));
    let open = format!("nsenter -t {} -n ss -Htn state established", web.pid().expect("a pid"));
    eventually("the server's end is closed", TIMEOUT, || lab.host(2).sh(&open).is(""));
    times_out(&peer(&lab, 3, &format!("tcp {} 80", web.address("shop").unwrap())));
    weft(&lab, "service update --force db").ok();
    reaches(&lab, 4, "tasks.db");

    // The phone moves to n2, and back while the daemon of n2 is away.
    let move_to = |node: &str| {
        let lines = weft(&lab, &format!("device update --gateway {node} phone")).ok();
        let (keys, values): (Vec<_>, Vec<_>) =
            lines.lines().map(|it| it.split_once(" = ").expect("a setting")).unzip();
        assert_eq!(keys, ["Address", "PublicKey", "Endpoint"]);
        let (address, key, endpoint) = (values[0].split(',').next().unwrap(), values[1], values[2]);
        let script = format!(
            "wg set phone peer $(wg show phone peers) remove
             wg set phone peer {key} endpoint {endpoint} allowed-ips 10.20.0.0/24,fd20::/64
             ip addr flush dev phone; for it in {}; do ip addr add $it dev phone; done
             for it in 10.20.0.0/24 fd20::/64; do ip route replace $it dev phone; done",
            values[0].replace(',', " ")
        );
        lab.host(4).sh(&script).ok();
        address.to_owned()
    };
    let settles = || {
        eventually("the old gateway confirms", TIMEOUT * 2, || {
            weft(&lab, "device ls -q").is("phone")
        });
        reaches(&lab, 4, "tasks.db");
    };
    weft(&lab, "device update --gateway n9 phone").refused(1, &["n9"]);
    assert_eq!(weft(&lab, "device update --gateway n1 phone").ok(), "");
    let held = move_to("n2");
    settles();
    lab.host(2).stop();
    assert_ne!(move_to("n1"), held);
    weft(&lab, "device ls --filter state=removing")
        .prints(&["phone-", held.trim_end_matches("/32")]);
    lab.host(2).start();
    settles();

    move_to("n2");
    settles();
    lab.host(2).stop();
    move_to("n1");
    weft(&lab, "device rm phone").refused(1, &["n2 has not confirmed the removal"]);
    lab.host(2).start();
    eventually("the old gateway confirms", TIMEOUT * 2, || weft(&lab, "device ls -q").is(""));
    eventually("the port is closed", TIMEOUT, || listener(n1).is(""));
    assert_eq!(fs::read_dir(n1.run_dir().join("routers")).unwrap().count(), 0);
}

#[test]
#[ignore = "soak: a further case"]
fn bad_devices_change_nothing_and_expiry_needs_no_daemon() {
    let lab = Lab::cluster("device-input", 1, 0);
    let (n1, sh) = (lab.host(1), |script: &str| shell(&lab, 1, script));
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop"]);
    let add = |rest: &str| sh(&format!("weft device add --network shop {rest}"));
    for (rest, code, word) in [
        ("a", 2, "--allow"),
        ("--allow db a", 1, "no service of this name"),
        ("--allow web:http a", 2, "--allow"),
        ("--allow web:1-999 a", 1, "from 1 to 256"),
        ("--allow web --expires 0 a", 2, "never"),
        ("--allow web --expires 3M a", 2, "months"),
        ("--allow web --endpoint 10.99.0.300 a", 1, "HOST:PORT"),
        ("--allow web --gateway n9 a", 1, "n9"),
        ("--allow web --endpoint https://example.com a", 1, "HOST:PORT"),
        ("--allow web --endpoint 'a\nMTU = 1' a", 1, "HOST:PORT"),
        ("--allow web web", 1, "exists"),
        ("--allow web a.b", 1, "dot"),
    ] {
        add(&format!("-o a.conf {rest}")).refused(code, &[word]);
    }
    let taken = inside(n1.holder(), || UdpSocket::bind("0.0.0.0:51818")).unwrap();
    add("--allow web -o a.conf a").refused(1, &["51818/udp", "in use"]);
    drop(taken);
    assert_eq!(sh("test ! -e a.conf; weft device ls -q").ok(), "");

    add("--allow web --qr -o a.conf --expires 6s a").prints(&["█"]);
    n1.stop();
    eventually("the port is closed", TIMEOUT * 2, || listener(n1).is(""));
    n1.start();
    lab.nodes_ready(1);
    assert_eq!(sh("weft device ls --format {{.Name}}={{.State}}").ok(), "a=expired");
    add("--allow web -o a.conf b").refused(1, &["a.conf", "exists"]);
    add("--allow web A").refused(1, &["exists"]);
    assert_eq!(sh("stat -c %a a.conf; weft attach ls -q").ok(), "600");
    sh("weft network rm shop").refused(1, &["device a"]);
    sh("weft device rm a").ok();
    eventually("the removal is an event", TIMEOUT, || {
        sh("weft events --since 1h --until 0s --filter type=device").has("device remove")
    });

    add("--allow web b").prints(&["[Interface]", "Endpoint = 10.99.0.1:51818"]);
    sh("weft cluster leave --force").ok();
    eventually("the port is closed", TIMEOUT, || listener(n1).is(""));
}

#[test]
#[ignore = "soak: waits for the timers of WireGuard, and for a gateway that is away"]
fn device_outlives_the_failures_of_its_gateway() {
    let lab = Lab::new("device-faults", 3);
    lab.hosts().take(2).for_each(Host::start);
    lab.found(1, 1);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &words("--network shop --constraint node.hostname==n1"));
    connect(&lab, 3, "laptop", "--allow web:80 --gateway n2");
    let (n2, laptop) = (lab.host(2), lab.host(3));
    reaches(&lab, 3, "web");
    let mut connection = Connection::open(laptop, "web");
    let handshake = || laptop.sh("wg show laptop latest-handshakes").ok();
    let first = handshake();
    eventually("the session is renewed", std::time::Duration::from_secs(200), || {
        connection.works();
        if handshake() == first { Err(first.clone()) } else { Ok(()) }
    });
    for signal in ["KILL", "STOP"] {
        n2.sh(&format!("kill -{signal} $(ss -Hlunp sport = :51818 | grep -oP 'pid=\\K\\d+')")).ok();
        reaches(&lab, 3, "web");
        connection.works();
    }
    n2.lose_power();
    n2.start();
    reaches(&lab, 3, "web");

    let mut connection = Connection::open(laptop, "web");
    n2.stop();
    assert_eq!(weft(&lab, "device ls --format {{.State}}").ok(), "unknown");
    weft(&lab, "device rm laptop").refused(1, &["n2 has not confirmed"]);
    n2.start();
    assert_eq!(connection.line(), Err(ErrorKind::ConnectionReset));
    eventually("the device is gone", TIMEOUT, || weft(&lab, "device ls -q").is(""));
}
