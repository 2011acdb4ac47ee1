//! Exercises for learning container networking on one host: the default network, links,
//! user-defined networks, `none` and `host`, macvlan, published ports, shared namespaces, aliases,
//! an existing bridge, direct links, and isolated containers.

use std::{collections::BTreeSet, time::Duration};

use weft_tests::{Container, Host, Lab, Output};

/// Timeout in seconds until a change is visible, on a busy machine.
const SOON: u64 = 10;

/// Runs `weft run -d --name NAME FLAGS IMAGE COMMAND`, which must succeed.
#[track_caller]
fn run<'a>(lab: &'a Lab, name: &str, flags: &[&str], command: &[&str]) -> Container<'a> {
    let image = lab.image();
    let mut args = vec!["run", "-d", "--name", name, "--stop-timeout", "1"];
    args.extend(flags);
    args.push(&image);
    args.extend(command);
    lab.host(1).weft(&args).ok();
    lab.host(1).container_named(name)
}

/// Starts a web server that returns its name at `/`.
#[track_caller]
fn web<'a>(lab: &'a Lab, name: &str, flags: &[&str]) -> Container<'a> {
    let script = format!("echo {name} >/www/index.html; exec httpd -f -p 80 -h /www");
    run(lab, name, flags, &["sh", "-c", &script])
}

/// Starts a container for running clients.
#[track_caller]
fn client<'a>(lab: &'a Lab, name: &str, flags: &[&str]) -> Container<'a> {
    run(lab, name, flags, &["sleep", "1000000"])
}

fn get(url: &str) -> String {
    // The option `-T` of a static busybox's wget crashes on some machines.
    format!("timeout 3 wget -qO- {url}")
}

/// Sends an HTTP request to `host:port` from a host that only has a shell.
fn fetch(from: &Host, host_port: &str) -> Output {
    let (host, port) = host_port.rsplit_once(':').expect("HOST:PORT");
    let script = format!(
        "exec 3<>/dev/tcp/{host}/{port} && printf 'GET / HTTP/1.0\\r\\n\\r\\n' >&3 && \
         timeout 2 cat <&3 | tail -n 1"
    );
    from.run(&["timeout", "3", "bash", "-c", &script])
}

/// Repeats an HTTP request until the response is the expected one.
#[track_caller]
fn expect_answer(host: &Host, what: &str, wanted: &str, mut ask: impl FnMut() -> Output) {
    host.eventually(what, SOON, |_| {
        let said = ask();
        if said.stdout.trim() == wanted { Ok(()) } else { Err(said.to_string()) }
    });
}

#[test]
#[ignore = "soak: a further case"]
fn containers_on_the_default_network_reach_each_other() {
    let lab = Lab::alone("default-net", 2);
    let host = lab.host(1);
    let first = web(&lab, "web1", &["-p", "8080:80"]);
    let second = web(&lab, "web2", &["--add-host", "up:host-gateway"]);
    let (one, two) =
        (first.address("bridge").expect("address"), second.address("bridge").expect("address"));
    assert_ne!(one, two);
    // Connections by address, between the containers and from the host.
    first.pings(&two);
    second.pings(&one);
    expect_answer(host, "web2 responds by address", "web2", || {
        first.sh(&get(&format!("http://{two}/")))
    });
    expect_answer(host, "web1 responds to the host", "web1", || fetch(host, &format!("{one}:80")));
    // Connections by the published port: to the host's address, to loopback, and from another
    // machine.
    let published = format!("{}:8080", host.ip());
    for place in [published.as_str(), "127.0.0.1:8080"] {
        expect_answer(host, place, "web1", || fetch(host, place));
    }
    expect_answer(host, "web1 responds to another machine", "web1", || {
        fetch(lab.host(2), &published)
    });
    let url = format!("http://{published}/");
    // Connections from another container and from the container itself, with hairpin NAT.
    expect_answer(host, "web1 responds to another container", "web1", || second.sh(&get(&url)));
    expect_answer(host, "web1 responds to itself", "web1", || first.sh(&get(&url)));
    // web2 has no published port, so another machine cannot reach it even with a route.
    lab.host(2).sh(&format!("ip route add {two} via {}", host.ip())).ok();
    assert_ne!(fetch(lab.host(2), &format!("{two}:80")).stdout.trim(), "web2");
    // The default network has no names except those of `--add-host`.
    second.pings("up");
    assert_ne!(first.exec(&["ping", "-c1", "-W1", "web2"]).code, 0);
    let shown = &host.cli("network inspect bridge").json()[0];
    assert_eq!(shown["Containers"].as_object().map(serde_json::Map::len), Some(2));
    assert!(host.sh("ip link show weft0").ok().contains("weft0"));
    host.cli("port web1").prints(&["80/tcp -> 0.0.0.0:8080"]);
    host.cli("rm -f web1 web2").ok();
    let left = host.cli("ps -aq").ok();
    assert_eq!(left, "");
    assert_eq!(fetch(host, "127.0.0.1:8080").stdout, "");
}

#[test]
#[ignore = "soak: a further case"]
fn links_and_names_on_a_user_defined_network() {
    let lab = Lab::alone("links", 1);
    let host = lab.host(1);
    let db = client(&lab, "db", &[]);
    let app = client(&lab, "app", &["--link", "db:database"]);
    // A link adds the name and the alias to the hosts file, only on one side.
    let hosts = app.exec(&["cat", "/etc/hosts"]).ok();
    let address = db.address("bridge").expect("address");
    let line = hosts.lines().find(|line| line.contains("database")).unwrap_or_default();
    assert!(line.starts_with(&address) && line.contains("db"), "{hosts}");
    app.pings("database");
    app.pings("db");
    assert_ne!(db.exec(&["ping", "-c1", "-W1", "app"]).code, 0);
    // A container with a link cannot start without the target.
    host.cli("rm -f db").ok();
    let refused = host.weft(&["run", "-d", "--link", "db", &lab.image(), "sleep", "1"]);
    refused.refused(125, &["db"]);

    host.cli("network create --subnet 192.168.54.0/24 --gateway 192.168.54.1 dnsnet").ok();
    let one = client(&lab, "one", &["--network", "dnsnet"]);
    let two = client(&lab, "two", &["--network", "dnsnet"]);
    one.pings("two");
    two.pings("one");
    assert!(one.address("dnsnet").expect("address").starts_with("192.168.54."));
    let hosts = one.exec(&["cat", "/etc/hosts"]).ok();
    assert!(!hosts.contains("two"), "{hosts}");
    // The host is the gateway. The default network is isolated.
    one.pings("192.168.54.1");
    let third = client(&lab, "third", &[]);
    let elsewhere = third.address("bridge").expect("address");
    assert_ne!(one.exec(&["ping", "-c1", "-W1", &elsewhere]).code, 0);
    host.cli("network rm dnsnet").refused(1, &["dnsnet", "one"]);
}

#[test]
fn link_follows_the_address_of_its_target() {
    let lab = Lab::alone("link-follows", 1);
    let host = lab.host(1);
    let db = client(&lab, "db", &[]);
    let app = client(&lab, "app", &["--link", "db:database"]);
    app.pings("database");
    host.cli("restart -t 0 db").ok();
    let db_address = db.address("bridge").expect("address");
    app.eventually("the hosts file has the target's address", SOON, |app| {
        let hosts = app.exec(&["cat", "/etc/hosts"]).text()?;
        let line = hosts.lines().find(|line| line.contains("database")).unwrap_or_default();
        if line.starts_with(&db_address) { Ok(()) } else { Err(hosts) }
    });
    app.pings("database");
}

#[test]
fn network_modes_none_and_host_take_effect() {
    let lab = Lab::alone("none-host", 2);
    let host = lab.host(1);
    let alone = client(&lab, "alone", &["--network", "none"]);
    let links = alone.sh("ls /sys/class/net").ok();
    assert_eq!(links, "lo");
    let first = web(&lab, "first", &["--network", "host"]);
    let place = format!("{}:80", host.ip());
    expect_answer(host, "the container responds on the host's port", "first", || {
        fetch(lab.host(2), &place)
    });
    assert_eq!(
        first.sh("readlink /proc/self/ns/net").ok(),
        host.sh("readlink /proc/self/ns/net").ok()
    );
    // The port is in use, which the output and the state of the second container show.
    web(&lab, "second", &["--network", "host"]);
    host.eventually("the second container has failed", SOON, |host| {
        let list = host.weft(&["ps", "-a", "--format", "{{.Names}} {{.Status}}"]).text()?;
        let failed = list.lines().any(|line| line.starts_with("second Exited (1)"));
        if failed { Ok(()) } else { Err(list) }
    });
    let logs = host.cli("logs second");
    assert!(logs.stderr.to_lowercase().contains("address already in use"), "{logs}");
}

#[test]
fn macvlan_network_connects_containers_to_the_lan() {
    let lab = Lab::alone("macvlan", 2);
    let host = lab.host(1);
    host.cli(
        "network create -d macvlan --subnet 10.99.0.0/24 --gateway 10.99.0.254 \
         --ip-range 10.99.0.128/28 -o parent=eth0 lan",
    )
    .ok();
    let one = web(&lab, "one", &["--network", "lan"]);
    let two = client(&lab, "two", &["--network", "lan"]);
    let (at_one, at_two) =
        (one.address("lan").expect("address"), two.address("lan").expect("address"));
    let mac = |c: &Container<'_>| c.sh("cat /sys/class/net/eth0/address").ok();
    assert_ne!(mac(&one), mac(&two));
    one.eventually("the other container responds to ARP", SOON, |one| {
        let said = one.exec(&["arping", "-c", "1", "-w", "2", "-I", "eth0", &at_two]);
        if said.stdout.to_lowercase().contains(&mac(&two)) { Ok(()) } else { Err(said.to_string()) }
    });
    two.pings(&at_one);
    // Another machine on the same segment and the containers reach each other.
    let other = lab.host(2);
    expect_answer(other, "the container responds to another machine", "one", || {
        fetch(other, &format!("{at_one}:80"))
    });
    one.pings(&lab.host(2).ip());
}

#[test]
fn published_port_is_reachable_from_the_host_network() {
    let lab = Lab::alone("monitor", 1);
    let host = lab.host(1);
    host.cli("network create front").ok();
    web(&lab, "web", &["--network", "front", "-p", "8080:80"]);
    let monitor = client(&lab, "monitor", &["--network", "host"]);
    for name in ["127.0.0.1", "localhost", &host.ip()] {
        let url = format!("http://{name}:8080/");
        expect_answer(host, &url, "web", || monitor.sh(&get(&url)));
    }
}

#[test]
#[ignore = "soak: a further case"]
fn containers_share_a_network_namespace() {
    let lab = Lab::alone("shared", 1);
    let host = lab.host(1);
    let owner = web(&lab, "owner", &["-p", "8080:80"]);
    let joiner = client(&lab, "joiner", &["--network", "container:owner"]);
    let inside = "readlink /proc/self/ns/net";
    assert_eq!(owner.sh(inside).ok(), joiner.sh(inside).ok());
    expect_answer(host, "the owner responds on loopback", "owner", || {
        joiner.sh(&get("http://127.0.0.1/"))
    });
    assert_eq!(owner.exec(&["hostname"]).ok(), joiner.exec(&["hostname"]).ok());
    // After the owner stops, the other container keeps the namespace, without the server.
    host.cli("stop -t 0 owner").ok();
    assert_ne!(joiner.sh(&get("http://127.0.0.1/")).code, 0);
    joiner.exec(&["true"]).ok();
    // The namespace of a stopped container cannot be joined.
    let image = lab.image();
    let late =
        ["run", "-d", "--name", "late", "--network", "container:owner", &image, "sleep", "9"];
    host.weft(&late).refused(125, &["owner", "is not running"]);
    // The owner starts in a new namespace, which the other container uses after a restart.
    host.cli("start owner").ok();
    host.cli("restart -t 0 joiner").ok();
    let (owner, joiner) = (host.container_named("owner"), host.container_named("joiner"));
    assert_eq!(owner.sh(inside).ok(), joiner.sh(inside).ok());
    expect_answer(host, "the restarted owner responds on loopback", "owner", || {
        joiner.sh(&get("http://127.0.0.1/"))
    });
}

#[test]
fn two_containers_share_an_alias() {
    let lab = Lab::alone("alias", 1);
    let host = lab.host(1);
    host.cli("network create shop").ok();
    for name in ["a", "b"] {
        web(&lab, name, &["--network", "shop", "--network-alias", "netalias"]);
    }
    let client = client(&lab, "asker", &["--network", "shop"]);
    let found = client.eventually("both containers have the alias", SOON, |client| {
        let found = client.lookup("netalias")?;
        if found.len() == 2 { Ok(found) } else { Err(format!("{found:?}")) }
    });
    let addresses =
        ["a", "b"].map(|name| host.container_named(name).address("shop").expect("address"));
    assert_eq!(found.iter().collect::<BTreeSet<_>>(), addresses.iter().collect());
    // Pings alternate between the addresses. Thirty of them reach both with near certainty.
    let reached: BTreeSet<String> = (0..30)
        .map(|_| client.exec(&["ping", "-c1", "-W2", "netalias"]).ok())
        .filter_map(|said| said.split(['(', ')']).nth(1).map(str::to_owned))
        .collect();
    assert_eq!(reached.len(), 2, "{reached:?}");
}

#[test]
fn existing_bridge_can_be_the_default_network() {
    let lab = Lab::new("own-bridge", 1);
    let host = lab.host(1);
    host.sh("ip link add bridge0 type bridge && ip addr add 192.168.5.1/24 dev bridge0 && ip link set bridge0 up")
        .ok();
    host.start_with(&["--bridge", "bridge0"]);
    host.wait_until_ready();
    let one = web(&lab, "one", &["-p", "8080:80"]);
    let two = client(&lab, "two", &[]);
    assert!(one.address("bridge").expect("address").starts_with("192.168.5."));
    expect_answer(host, "the container responds by address", "one", || {
        two.sh(&get(&format!("http://{}/", one.address("bridge").expect("address"))))
    });
    two.pings("192.168.5.1");
    expect_answer(host, "the published port responds", "one", || {
        fetch(host, &format!("{}:8080", host.ip()))
    });
    assert_ne!(host.sh("ip link show weft0").code, 0);
    host.cli("rm -f one two").ok();
    // The administrator's bridge is unchanged.
    let left = host.sh("ip -o -4 addr show bridge0; ip -o link show master bridge0").ok();
    assert!(left.contains("192.168.5.1/24") && left.lines().count() == 1, "{left}");
}

#[test]
fn direct_link_connects_two_containers() {
    let lab = Lab::alone("p2p", 1);
    let host = lab.host(1);
    let one = client(&lab, "one", &["--network", "none"]);
    let two = client(&lab, "two", &["--network", "none"]);
    host.cli("p2p --subnet 10.1.1.0/30 one two").prints(&["10.1.1.1/30", "10.1.1.2/30"]);
    one.pings("10.1.1.2");
    two.pings("10.1.1.1");
    let hops = one.exec(&["ping", "-c1", "-t1", "10.1.1.2"]);
    assert_eq!(hops.code, 0, "the link has more than one hop: {hops}");
    host.cli("rm -f two").ok();
    one.eventually("the link is removed with the other container", SOON, |one| {
        one.sh("ls /sys/class/net").is("lo")
    });
}

#[test]
#[ignore = "soak: a further case"]
fn direct_link_survives_a_daemon_crash_and_a_container_restart() {
    let lab = Lab::alone("p2p-crash", 1);
    let host = lab.host(1);
    let one = client(&lab, "one", &["--network", "none"]);
    let two = client(&lab, "two", &["--network", "none"]);
    host.cli("p2p --subnet 10.1.1.0/30 one two").ok();
    two.pings("10.1.1.1");
    let link = "ip -o link show | grep -v ' lo: '";
    let before = one.sh(link).ok();
    host.kill9();
    host.start();
    one.pings("10.1.1.2");
    assert_eq!(one.sh(link).ok(), before, "the link was created again");
    host.cli("restart two").ok();
    one.pings("10.1.1.2");
    two.pings("10.1.1.1");
    host.cli("rm -f one two").ok();
}

#[test]
fn default_bridge_uses_the_configured_subnet() {
    let lab = Lab::new("bip", 1);
    let host = lab.host(1);
    host.start_with(&["--bip", "10.7.0.1/24", "--fixed-cidr", "10.7.0.128/28"]);
    host.wait_until_ready();
    let one = web(&lab, "one", &["-p", "8080:80"]);
    let address = one.address("bridge").expect("address");
    let last: u8 = address.rsplit('.').next().and_then(|n| n.parse().ok()).expect("IPv4");
    assert!(address.starts_with("10.7.0.") && (128..144).contains(&last), "{address}");
    assert!(host.sh("ip -o -4 addr show weft0").ok().contains("10.7.0.1/24"));
    one.pings("10.7.0.1");
    expect_answer(host, "the published port responds", "one", || {
        fetch(host, &format!("{}:8080", host.ip()))
    });
    // Without containers, the bridge gets a new subnet at the next start.
    host.cli("rm -f one").ok();
    host.stop();
    host.start_with(&["--bip", "10.8.0.1/24"]);
    host.wait_until_ready();
    let two = client(&lab, "two", &[]);
    assert!(two.address("bridge").expect("address").starts_with("10.8.0."));
    host.cli("rm -f two").ok();
}

#[test]
fn macvlan_network_works_in_vepa_mode() {
    let lab = Lab::alone("vepa", 2);
    let create =
        "network create -d macvlan --subnet 10.98.0.0/24 -o parent=eth0 -o macvlan_mode=vepa";
    let create: Vec<&str> = create.split(' ').chain(["lan"]).collect();
    lab.host(1).weft(&create).ok();
    let one = client(&lab, "one", &["--network", "lan", "--ip", "10.98.0.8"]);
    let two = client(&lab, "two", &["--network", "lan", "--ip", "10.98.0.9"]);
    let pid = one.pid().expect("the container runs");
    lab.host(1)
        .sh(&format!("nsenter -t {pid} -n ip -d link show eth0"))
        .prints(&["macvlan mode vepa"]);
    lab.host(2).sh("ip addr add 10.98.0.1/24 dev eth0").ok();
    for member in ["10.98.0.8", "10.98.0.9"] {
        lab.host(2).sh(&format!("busybox ping -c1 -W2 {member}")).ok();
    }
    // The switch of the lab does not return frames to the port that they came from.
    assert_ne!(two.exec(&["ping", "-c1", "-W1", "10.98.0.8"]).code, 0);
}

#[test]
#[ignore = "soak: a further case"]
fn only_linked_containers_communicate_with_icc_disabled() {
    let lab = Lab::new("icc", 1);
    let host = lab.host(1);
    host.start_with(&["--icc=false"]);
    host.wait_until_ready();
    let server = web(&lab, "web", &["--expose", "80", "-p", "8080:80"]);
    let unlinked = client(&lab, "stranger", &[]);
    let linked = client(&lab, "linked", &["--link", "web"]);
    let address = server.address("bridge").expect("address");
    expect_answer(host, "linked", "web", || linked.sh(&get("http://web/")));
    assert_ne!(unlinked.sh(&get(&format!("http://{address}/"))).code, 0);
    assert_ne!(unlinked.exec(&["ping", "-c1", "-W1", &address]).code, 0);
    // Only the exposed port is open, and only to the linked container.
    host.cli("exec -d web peer serve 81").ok();
    host.eventually("the server on the other port responds", SOON, |_| server.tcp("127.0.0.1", 81));
    assert!(linked.tcp(&address, 81).is_err());
    let back = linked.address("bridge").expect("address");
    host.cli("exec -d linked peer serve 82").ok();
    host.eventually("the server in the linked container responds", SOON, |_| {
        linked.tcp("127.0.0.1", 82)
    });
    assert!(server.tcp(&back, 82).is_err(), "the link works in both directions");
    // The host and published ports are not affected.
    expect_answer(host, "the container responds to the host", "web", || {
        fetch(host, &format!("{address}:80"))
    });
    expect_answer(host, "the published port responds", "web", || {
        fetch(host, &format!("{}:8080", host.ip()))
    });
    weft_tests::stays("the unlinked container is isolated", Duration::from_millis(300), || {
        match unlinked.tcp(&address, 80) {
            Ok(said) => Err(said),
            Err(_) => Ok(()),
        }
    });
}
