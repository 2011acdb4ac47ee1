//! Names that containers can resolve, and queries that are forwarded.

mod meaning;
mod ports;

use weft_tests::{Container, Lab};

fn resolves_to(c: &Container<'_>, name: &str, want: &[String]) {
    c.eventually(&format!("{name} is {want:?}"), 10, |c| {
        let found = c.lookup(name)?;
        if found == want { Ok(()) } else { Err(format!("{found:?}")) }
    });
}

fn vip(lab: &Lab, service: &str, network: &str) -> String {
    let shown = &lab.host(1).weft(&["service", "inspect", service]).json()[0];
    let id = lab.host(1).weft(&["network", "inspect", "--format", "{{.Id}}", network]).ok();
    let ips = shown["Endpoint"]["VirtualIPs"].as_array().expect("VIPs").clone();
    let vip = ips.iter().find(|vip| vip["NetworkID"] == id.as_str()).expect("a VIP in the network");
    vip["Addr"].as_str().expect("an address").split('/').next().expect("the VIP is text").to_owned()
}

fn sorted(mut found: Vec<String>) -> Vec<String> {
    found.sort();
    found
}

#[test]
fn names_of_services_tasks_and_containers_resolve() {
    let lab = Lab::cluster("names", 1, 1);
    lab.network("shop", "10.20.0.0/24");
    lab.network("back", "10.21.0.0/24");
    lab.serve("web", &["--network", "shop,alias=www", "--replicas", "3"]);
    lab.serve("rr", &["--network", "shop", "--replicas", "2", "--endpoint-mode", "dnsrr"]);
    lab.serve("store", &["--network", "back"]);
    let clients = lab.clients("shop");
    let c = &clients[1];

    let web = vip(&lab, "web", "shop");
    let tasks: Vec<String> = (1..=2)
        .flat_map(|n| lab.host(n).containers("web"))
        .map(|task| task.address("shop").expect("address"))
        .collect();
    let tasks = sorted(tasks);
    assert_eq!(tasks.len(), 3);
    resolves_to(c, "web", std::slice::from_ref(&web));
    resolves_to(c, "WEB.", std::slice::from_ref(&web));
    resolves_to(c, "www", std::slice::from_ref(&web));
    resolves_to(c, "web.shop", std::slice::from_ref(&web));
    resolves_to(c, "tasks.web", &tasks);
    let robin = c.lookup("rr").expect("rr");
    assert_eq!(robin.len(), 2);
    assert_eq!(robin, c.lookup("tasks.rr").expect("tasks.rr"));
    for slot in 1..=3 {
        let found = c.lookup(&format!("web.{slot}")).expect("a slot");
        assert!(found.len() == 1 && tasks.contains(&found[0]), "{found:?}");
        resolves_to(c, &format!("{slot}.web"), &found);
    }
    // Container names and short IDs resolve.
    assert_eq!(lab.hosts().flat_map(|host| host.containers("web")).count(), 3);
    for host in lab.hosts() {
        for task in host.containers("web") {
            let own = task.address("shop").expect("address");
            resolves_to(c, &task.id()[..12], std::slice::from_ref(&own));
            let name = host.weft(&["inspect", "--format", "{{.Name}}", task.id()]).ok();
            resolves_to(c, name.trim_start_matches('/'), std::slice::from_ref(&own));
            // Reverse lookups work.
            let back = c.sh(&format!("nslookup {own} 127.0.0.11")).ok();
            assert!(back.contains(&task.id()[..12]) || back.contains("web"), "{back}");
        }
    }
    c.sh(&format!("nslookup {web} 127.0.0.11")).prints(&["web.shop"]);
    // A known name without IPv6 addresses has an empty reply, not an error.
    let six = c.sh("nslookup -type=aaaa web 127.0.0.11");
    assert!(!six.stdout.contains("NXDOMAIN"), "{six}");

    // Names of other networks do not exist here and are not forwarded.
    for name in ["tasks.store", "tasks.nobody", "tasks.nobody.shop", "9.web", "nobody.shop"] {
        c.eventually(&format!("{name} does not exist"), 5, |c| c.denied(name));
    }
    let zone = c.sh("nslookup 10.20.0.250 127.0.0.11");
    assert!(zone.stdout.contains("NXDOMAIN"), "{zone}");
}

#[test]
fn containers_have_resolver_files_and_a_free_port_53() {
    let lab = Lab::cluster("files", 1, 0);
    let host = lab.host(1);
    host.resolvers("nameserver 10.99.0.254\nsearch corp.example\noptions edns0\n");
    lab.network("shop", "10.20.0.0/24");
    lab.service("web", &["--network", "shop"], &["sleep", "1000000"]);
    let c = host.container("web");
    let resolv = c.sh("grep -v '^#' /etc/resolv.conf").ok();
    assert_eq!(resolv, "nameserver 127.0.0.11\nsearch corp.example\noptions edns0 ndots:0");
    let hosts = c.sh("cat /etc/hosts").ok();
    assert!(hosts.starts_with("127.0.0.1\tlocalhost"), "{hosts}");
    let address = c.address("shop").expect("address");
    assert!(hosts.lines().any(|line| line.starts_with(&address)), "{hosts}");
    assert_eq!(c.sh("cat /etc/hostname").ok(), c.id()[..12]);
    assert_eq!(c.sh("hostname").ok(), c.id()[..12]);
    // A server in the container can use port 53.
    c.sh("peer serve 53 >/dev/null 2>&1 & sleep 0.1; kill -0 $!").ok();
    // TCP works as well: a query with its length in front, as in RFC 1035 section 4.2.2.
    let query = "\\000\\025\\0\\1\\1\\0\\0\\1\\0\\0\\0\\0\\0\\0\\003web\\0\\0\\1\\0\\1";
    let script =
        format!("printf '{query}' > /tmp/q; (cat /tmp/q; sleep 1) | nc -w 2 127.0.0.11 53 | wc -c");
    let length: usize = c.sh(&script).ok().parse().expect("a number");
    // The reply has 2 bytes of length, 12 of header, 9 of question and 16 of answer.
    assert!(length >= 2 + 12 + 9 + 16, "the reply has {length} bytes");
}

#[test]
#[ignore = "soak: a further case"]
fn external_names_are_forwarded_to_the_hosts_dns_servers() {
    let lab = Lab::cluster("forward", 1, 0);
    let host = lab.host(1);
    // An external DNS server that resolves all names to 192.0.2.7 and logs the queries.
    let log = lab.dir().join("asked");
    let _server = lab.name_server("192.0.2.7", &log);
    host.resolvers("nameserver 10.99.0.254\n");
    lab.network("shop", "10.20.0.0/24");
    lab.network("back", "10.21.0.0/24");
    host.cli("network create -d overlay --internal --subnet 10.22.0.0/24 closed").ok();
    lab.service("web", &["--network", "shop"], &["sleep", "1000000"]);
    lab.service("store", &["--network", "back"], &["sleep", "1000000"]);
    lab.service("shut", &["--network", "closed"], &["sleep", "1000000"]);
    let (web, shut) = (host.container("web"), host.container("shut"));
    web.eventually("an external name resolves", 10, |c| {
        let found = c.lookup("www.example.org")?;
        if found == ["192.0.2.7"] { Ok(()) } else { Err(format!("{found:?}")) }
    });
    for name in ["tasks.www", "tasks.nobody.shop", "store"] {
        web.eventually(&format!("{name} does not exist"), 5, |c| c.denied(name));
    }
    web.sh("nslookup 10.20.0.77 127.0.0.11");
    // On an internal network, external names do not resolve.
    assert!(shut.lookup("www.example.org").is_err());
    let asked = std::fs::read_to_string(&log).expect("the log of the DNS server");
    assert!(asked.contains("www.example.org"), "{asked}");
    for secret in ["tasks", "shop", "store", "in-addr"] {
        assert!(!asked.contains(secret), "{secret} was forwarded: {asked}");
    }
    assert_eq!(
        asked.matches("www.example.org").count(),
        asked.lines().filter(|l| l.contains("www.example.org")).count()
    );
    // The second query is answered from the cache.
    let before = asked.lines().count();
    web.lookup("www.example.org").expect("the cached name resolves");
    let after = std::fs::read_to_string(&log).expect("the log of the DNS server").lines().count();
    assert_eq!(before, after, "a cached name was forwarded");
}

const SLEEP: &[&str] = &["sleep", "1000000"];
const OUTSIDE: &str = "www.example.org";

/// Checks the address that a program in the container resolves with its resolv.conf.
fn program_resolves_to(c: &Container<'_>, address: &str) {
    c.eventually(&format!("{OUTSIDE} is {address}"), 10, |c| {
        let said = c.sh(&format!("ping -c1 -W1 {OUTSIDE} 2>&1")).stdout;
        if said.contains(&format!("({address})")) { Ok(()) } else { Err(said) }
    });
}

fn resolv_conf(c: &Container<'_>) -> String {
    c.sh("cat /etc/resolv.conf").ok()
}

#[test]
#[ignore = "soak: a further case"]
fn running_containers_follow_the_hosts_dns_servers() {
    let lab = Lab::alone("names-follow", 1);
    let host = lab.host(1);
    let log = lab.dir().join("asked");
    let _server = lab.name_server("192.0.2.7", &log);
    // No DNS server has this address.
    host.resolvers("nameserver 10.99.0.253\n");
    host.cli("network create shop").ok();
    let app = lab.run("app", &["--network", "shop"], SLEEP);
    let plain = lab.run("plain", &[], SLEEP);
    let joined = lab.run_joined("joined", "plain", SLEEP);
    let in_host = lab.run("in-host", &["--network", "host"], SLEEP);
    let edited = lab.run("edited", &[], SLEEP);
    edited.sh("echo '# by hand' >>/etc/resolv.conf").ok();

    host.resolvers("nameserver 10.99.0.254\n");
    for c in [&app, &plain, &joined, &in_host] {
        program_resolves_to(c, "192.0.2.7");
    }
    assert!(resolv_conf(&edited).contains("10.99.0.253"), "{}", resolv_conf(&edited));

    // While the daemon is down, another file is mounted over resolv.conf.
    host.kill9();
    let other = lab.dir().join("vpn");
    std::fs::write(&other, "nameserver 10.99.0.252\nsearch vpn.example\n")
        .expect("the file can be written");
    host.sh(&format!("mount --bind {} /etc/resolv.conf", other.display())).ok();
    host.start();
    for c in [&plain, &joined, &in_host] {
        c.eventually("resolv.conf has the new servers", 10, |c| {
            let text = resolv_conf(c);
            if text.contains("10.99.0.252") { Ok(()) } else { Err(text) }
        });
    }
    // A file without servers is ignored: it is being written, or the host is changing networks.
    std::fs::write(&other, "").expect("the file can be written");
    host.weft(&["run", "--rm", &lab.image(), "grep", "10.99.0.252", "/etc/resolv.conf"]).ok();
}

#[test]
#[ignore = "soak: a further case"]
fn containers_use_the_servers_behind_systemd_resolved() {
    let lab = Lab::new("names-resolved", 1);
    let host = lab.host(1);
    let log = lab.dir().join("asked");
    let _server = lab.name_server("192.0.2.7", &log);
    host.resolved("nameserver 10.99.0.253\n");
    host.start();
    host.cli("network create shop").ok();
    let app = lab.run("app", &["--network", "shop"], SLEEP);
    let plain = lab.run("plain", &[], SLEEP);
    host.resolved("nameserver 10.99.0.254\n");
    for c in [&app, &plain] {
        program_resolves_to(c, "192.0.2.7");
    }
    // A running stub can know more names than its upstream servers.
    let _stub = lab.name_server_on(host, "127.0.0.53:53", "192.0.2.53", &log);
    let fresh = lab.run("fresh", &["--network", "shop"], SLEEP);
    fresh.eventually("a name of the stub resolves", 10, |c| {
        let found = c.lookup("intern.example.org")?;
        if found == ["192.0.2.53"] { Ok(()) } else { Err(format!("{found:?}")) }
    });
}

#[test]
fn dns_server_on_the_hosts_loopback_is_used_on_the_default_bridge() {
    let lab = Lab::alone("names-loopback", 1);
    let host = lab.host(1);
    let log = lab.dir().join("asked");
    let _server = lab.name_server_on(host, "127.0.0.1:53", "192.0.2.7", &log);
    host.resolvers("nameserver 127.0.0.1\n");
    program_resolves_to(&lab.run("plain", &[], SLEEP), "192.0.2.7");
}
