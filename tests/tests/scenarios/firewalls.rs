//! Weft behind the firewalls that hosts have, and published ports with respect to them.

use weft_tests::{Container, Host, Lab, TIMEOUT, eventually};

use crate::publish::words;

const SERVE: &[&str] = &["peer", "serve", "80"];
/// The outside, in both families. Its server listens on port 7000.
const OUTSIDE: [&str; 2] = ["10.99.0.254", "fd99::fe"];
const DUAL_STACK: &str = "network create --ipv6 --subnet 10.30.0.0/24 --subnet fd30::/64 both";

#[track_caller]
fn answers(lab: &Lab, protocol: &str, address: &str, port: u16) {
    eventually(&format!("{address} answers on {port}/{protocol}"), TIMEOUT, || {
        let count = if protocol == "udp" { "1" } else { "" };
        let ask = format!("{} {protocol} {address} {port} {count}", lab.peer());
        lab.outside(&format!("{ask} | grep -v ^none")).text()
    });
}

fn is_closed(lab: &Lab, address: &str, port: u16) -> bool {
    lab.outside(&format!("{} tcp {address} {port}", lab.peer())).code != 0
}

#[track_caller]
fn gets_out(container: &Container<'_>) {
    for address in OUTSIDE {
        eventually(&format!("a container reaches {address}"), TIMEOUT, || {
            container.tcp(address, 7000)
        });
    }
}

/// Waits for a finding about firewalls that contains `text`, and returns its fix.
#[track_caller]
fn doctor_says(host: &Host, text: &str) -> String {
    eventually(&format!("doctor says: {text}"), TIMEOUT, || {
        let said =
            host.weft(&["doctor", "--format", "{{.Severity}} {{.Check}}: {{.Text}}|{{.Fix}}"]);
        let line = said.stdout.lines().find(|line| line.contains(text));
        let fix = line.and_then(|line| line.split_once('|')).map(|(_, fix)| fix.to_owned());
        fix.ok_or_else(|| said.to_string())
    })
}

#[track_caller]
fn reset(host: &Host) {
    host.stop();
    let state = host.state_dir().display().to_string();
    host.weft(&["system", "reset", "--force", "--state-dir", &state]).ok();
}

#[test]
#[ignore = "soak: a further case"]
fn containers_pass_final_refusals_and_nothing_else_does() {
    let lab = Lab::new("firewall-endings", 2);
    let (host, neighbour, _server) = (lab.host(1), lab.host(2), lab.outside_server(7000));
    // The host is a router before Weft starts, and host 2 has a subnet behind it.
    host.sh("sysctl -qw net.ipv4.ip_forward=1; ip route add 10.77.0.0/24 via 10.99.0.2; \
         sysctl -qw net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.eth0.send_redirects=0")
        .ok();
    neighbour.sh("ip addr add 10.77.0.1/24 dev lo").ok();
    lab.outside("ip route add 10.77.0.0/24 via 10.99.0.1; ip addr add 10.99.0.253/24 dev br0").ok();
    host.start();
    host.cli(DUAL_STACK).ok();
    let web = lab.run("web", &["--network", "both", "-p", "8080:80"], SERVE);
    let routes = || lab.outside("ping -c1 -W0.3 10.77.0.1").text();
    eventually("the host routes without a firewall", TIMEOUT, routes);
    web.pings("10.99.0.253");

    let both = |tool: &str, rules: &str| {
        let forbidden = format!("iptables-{tool} -I FORWARD -d 10.99.0.253 -j DROP");
        format!("for t in iptables-{tool} ip6tables-{tool}; do {rules}; done; {forbidden}")
    };
    let clear = |tool: &str| {
        format!(
            "for t in iptables-{tool} ip6tables-{tool}; do $t -P FORWARD ACCEPT; $t -F; $t -X; done"
        )
    };
    let inner = "$t -N in; $t -A in -p tcp --dport 25 -j DROP; $t -A in -j LOG; $t -A in -j DROP; \
                 $t -A FORWARD -j in";
    let plain = |policy: &str, last: &str| {
        format!(
            "nft 'table inet own {{ chain no {{ meta l4proto tcp reject with tcp reset; reject; }}; \
             chain f {{ type filter hook forward priority 10; policy {policy}; \
             ip daddr 10.99.0.253 drop; {last}; }}; }}'"
        )
    };
    let delete = || "nft delete table inet own".to_owned();
    for (rules, undo) in [
        (both("nft", "$t -A FORWARD -j REJECT"), clear("nft")),
        (both("nft", inner), clear("nft")),
        (plain("drop", "counter"), delete()),
        (plain("accept", "jump no"), delete()),
        (both("legacy", inner), clear("legacy")),
        (both("legacy", "$t -P FORWARD DROP"), String::new()),
    ] {
        host.sh(&rules).ok();
        gets_out(&web);
        answers(&lab, "tcp", "10.99.0.1", 8080);
        answers(&lab, "tcp", "fd99::1", 8080);
        doctor_says(host, "ok firewall: test packets from containers on br-");
        assert!(routes().is_err(), "foreign packets pass: {rules}");
        assert!(web.exec(&["ping", "-c1", "-W1", "10.99.0.253"]).code != 0, "{rules}");
        host.sh(&undo).ok();
    }
    host.sh(&format!("{}; {}", both("nft", inner), plain("accept", "drop"))).ok();
    gets_out(&web);
    reset(host);
    let left = host.sh("nft list ruleset; iptables-legacy -S; ip6tables-legacy -S").ok();
    assert!(left.contains("table inet own") && !left.contains("weft"), "{left}");
}

#[test]
fn doctor_finds_the_chain_that_drops_its_packet_and_the_fix_works() {
    let lab = Lab::alone("firewall-doctor", 1);
    let (host, _server) = (lab.host(1), lab.outside_server(7000));
    assert!(!host.weft(&["doctor"]).stdout.contains("firewall:"), "no packet could be sent");
    host.cli(DUAL_STACK).ok();
    let web = lab.run("web", &["--network", "both"], SERVE);
    host.sh("nft 'table inet kind { chain f { type filter hook forward priority 5; }; }'").ok();
    for (rules, chain) in [
        (
            "iptables -A FORWARD -m conntrack --ctstate NEW -j REJECT",
            "ip filter FORWARD (iptables)",
        ),
        ("ip6tables-legacy -A FORWARD ! -i lo -j DROP", "ip6 filter FORWARD (ip6tables-legacy)"),
        (
            "nft 'table ip early { chain f { type filter hook forward priority -50; drop; }; }'",
            "ip early f (nftables)",
        ),
    ] {
        host.sh(rules).ok();
        let problem = "problem firewall: another firewall drops forwarded packets";
        host.sh(&doctor_says(host, &format!("{problem}: chain {chain}"))).ok();
        gets_out(&web);
        doctor_says(host, "ok firewall: ");
    }
    assert!(!host.sh("nft list tables").ok().contains("doctor"));
}

/// Serves a port on two hosts, and returns a check of everything that a firewall may break.
fn service_on_both_hosts(lab: &Lab) -> impl Fn() {
    let overlay = "network create -d overlay --ipv6 --subnet 10.20.0.0/24 --subnet fd20::/64 shop";
    lab.host(1).cli(overlay).ok();
    lab.serve("web", &words("--network shop -p 8080:80 --constraint node.hostname==n2"));
    let clients = lab.clients("shop");
    move || {
        clients.iter().for_each(gets_out);
        eventually("a name leads to the other host", TIMEOUT, || clients[0].tcp("web", 80));
        eventually("an external name resolves", TIMEOUT, || clients[0].lookup("example.com"));
        for address in ["10.99.0.1", "fd99::1", "10.99.0.2"] {
            answers(lab, "tcp", address, 8080);
        }
    }
}

#[test]
#[ignore = "soak: firewalld takes seconds for each command"]
fn cluster_works_behind_firewalld_with_default_settings() {
    let lab = Lab::new("firewalld", 2);
    let _outside =
        (lab.outside_server(7000), lab.name_server("192.0.2.1", &lab.dir().join("names")));
    let backends = || lab.hosts().zip(["nftables", "iptables"]);
    for (host, backend) in backends() {
        host.resolvers("nameserver 10.99.0.254\n");
        host.firewalld(backend);
        host.firewall("firewall-cmd --add-port=1234/tcp").ok();
        host.start();
    }
    let (first, second) = (lab.host(1), lab.host(2));
    let init = first.cli("cluster init --advertise-addr 10.99.0.1");
    assert!(init.stderr.contains("opened 2377/tcp, 4789/udp, 51820-"), "{init}");
    lab.join(2, "manager");
    let works = service_on_both_hosts(&lab);
    assert!(std::path::Path::new("/proc/sys/net/bridge").exists(), "br_netfilter is not loaded");
    second.sh(&doctor_says(second, "firewalld may drop IPv6 clients")).ok();
    works();
    doctor_says(first, "ok firewall: test packets");
    doctor_says(second, "input rules of firewalld say: 8080/tcp");
    for host in lab.hosts() {
        host.firewall("firewall-cmd --query-port=1234/tcp").ok();
        // ebtables-restore 1.8.9 can fail while any other program changes nftables.
        let reloads = std::iter::repeat_with(|| host.firewall("firewall-cmd --reload"));
        reloads
            .take(3)
            .find(|it| !it.stderr.contains("RULE_DELETE failed"))
            .expect("a reload")
            .ok();
    }
    works();
    lab.hosts().for_each(Host::restart_firewalld);
    works();

    // A bridge stays in the zone that the administrator chooses, and doctor names the way back.
    let bridges = first.firewall("firewall-cmd --zone=weft --list-interfaces").ok();
    let shop = bridges.split(' ').min().expect("the first overlay");
    first.firewall(&format!("firewall-cmd --zone=work --change-interface={shop}")).ok();
    first.firewall(&doctor_says(first, "problem firewall: another firewall drops")).ok();
    doctor_says(first, "ok firewall: test packets");

    let opened = "firewall-cmd --list-rich-rules | grep 2377";
    second.firewall(opened).ok();
    second.cli("cluster leave --force").ok();
    eventually("the ports close", TIMEOUT, || second.firewall(&format!("! {opened}")).text());
    for host in lab.hosts() {
        reset(host);
        let list = "firewall-cmd --get-active-zones; firewall-cmd --list-rich-rules; \
                    find /run/firewall/etc -type f; nft list ruleset | grep 'wb0\\|weft\"' || true";
        let left = host.firewall(list).ok();
        assert!(!["weft", "wb0", "2377"].iter().any(|it| left.contains(it)), "{left}");
    }

    first.start_with(&["--open-cluster-ports=false"]);
    first.wait_until_ready();
    let init = first.cli("cluster init --advertise-addr 10.99.0.1");
    assert!(init.stderr.contains("firewall-cmd --zone=public --add-port=2377/tcp"), "{init}");
    first.firewall(&format!("! {opened}")).ok();
}

#[test]
fn bus_without_firewalld_is_no_fault() {
    let lab = Lab::new("only-a-bus", 1);
    let host = lab.host(1);
    host.ufw();
    host.start();
    host.cli("cluster init --advertise-addr 10.99.0.1").ok();
    let said = host.cli("doctor");
    assert!(said.stdout.contains("firewall:") && !said.stdout.contains("D-Bus"), "{said}");
}

#[test]
#[ignore = "soak: a further case"]
fn cluster_works_behind_ufw_after_the_printed_commands() {
    let lab = Lab::new("ufw", 2);
    let _outside =
        (lab.outside_server(7000), lab.name_server("192.0.2.1", &lab.dir().join("names")));
    for host in lab.hosts() {
        host.resolvers("nameserver 10.99.0.254\n");
        host.ufw();
        host.start();
    }
    let (first, second) = (lab.host(1), lab.host(2));
    let command = |said: &str| {
        let line = said.lines().find_map(|line| line.split_once("no rule allows: "));
        line.unwrap_or_else(|| panic!("no command in: {said}")).1.to_owned()
    };
    let init = first.cli("cluster init --advertise-addr 10.99.0.1");
    let fix = doctor_says(first, "ufw may keep other nodes from joining");
    assert_eq!(fix, command(&init.stderr));
    first.firewall(&fix).ok();
    let join =
        |role| second.weft(&["cluster", "join", "--token", &lab.token(role), "10.99.0.1:2377"]);
    let refused = join("manager");
    assert_eq!(refused.code, 1, "{refused}");
    let joined = join("worker");
    doctor_says(second, "ok address: this node is behind NAT or a firewall");
    second.firewall(&command(&refused.stderr)).ok();
    doctor_says(second, "do not reach UDP port 4789 of this node");
    second.firewall(&command(&joined.stderr)).ok();
    let works = service_on_both_hosts(&lab);
    works();
    lab.hosts().for_each(|host| drop(host.firewall("ufw reload").ok()));
    works();
    // A node that has described itself during the reload has seen only a part of the rules.
    eventually("both nodes name their firewall", TIMEOUT, || {
        let said = first.cli("service update -d --label-add reloaded=yes web");
        if said.stderr.contains("open on n1, n2") { Ok(()) } else { Err(said.to_string()) }
    });

    let image = lab.image();
    let stack = lab.dir().join("stack.yml");
    let text = format!(
        "services: {{db: {{image: '{image}', command: [sleep, '99'], ports: ['8083:80']}}}}"
    );
    std::fs::write(&stack, text).expect("the lab's directory can be written");
    for (line, open) in [
        (format!("create -p 8081:80 {image} true"), Some("8081/tcp is open on this host")),
        (format!("create -p 127.0.0.1:8081:80 {image} true"), None),
        (format!("service create -d -p 8082:80 {image} true"), Some("8082/tcp is open on n1, n2")),
        (format!("service create -d -p 127.0.0.1:8085:80 {image} true"), None),
        ("service update -d --publish-add 8084:81 web".to_owned(), Some("8084/tcp are open")),
        (format!("stack deploy -d -c {} s", stack.display()), Some("8083/tcp is open")),
    ] {
        let said = first.cli(&line);
        said.ok();
        assert_eq!(said.stderr.contains("firewall (ufw)"), open.is_some(), "{said}");
        assert!(said.stderr.contains(open.unwrap_or_default()), "{said}");
    }
}

#[test]
#[ignore = "soak: a further case"]
fn settings_of_published_ports_hold_for_containers_and_services() {
    let lab = Lab::new("publish-settings", 1);
    let host = lab.host(1);
    host.sh("ip addr add 10.99.0.101/24 dev eth0; ip addr add fd99::101/64 dev eth0 nodad").ok();
    let start = |setting| {
        host.start_with(&[setting]);
        host.wait_until_ready();
    };
    let publish = |name: &str, port: u16| {
        let flags = |port: u16| format!("-p {port}:80 -p {port}:80/udp");
        lab.run(name, &words(&flags(port)), SERVE);
        lab.serve(name, &words(&flags(port + 1)));
        let in_host_mode = format!("published={},target=80,mode=host", port + 2);
        lab.serve(&format!("{name}-host"), &["-p", &in_host_mode]);
    };
    start("--ip=10.99.0.101");
    lab.found(1, 0);
    publish("one", 8080);
    for port in 8080..8083 {
        answers(&lab, "tcp", "10.99.0.101", port);
        assert!(is_closed(&lab, "10.99.0.1", port) && is_closed(&lab, "fd99::1", port), "{port}");
    }

    assert!(host.weft(&["ps"]).ok().contains("10.99.0.101:8082->80"));

    host.stop();
    start("--publish-respects-host-firewall");
    publish("all", 8090);
    for address in ["10.99.0.1", "10.99.0.101", "fd99::1", "fd99::101"] {
        (8090..8092).for_each(|port| answers(&lab, "udp", address, port));
    }
    (8090..8093).for_each(|port| answers(&lab, "tcp", "10.99.0.1", port));
    host.sh("iptables -A INPUT -i eth0 -j REJECT").ok();
    assert!((8090..8093).all(|port| is_closed(&lab, "10.99.0.1", port)));
    let created = host.weft(&["create", "-p", "8099:80", &lab.image(), "true"]);
    assert!(created.code == 0 && !created.stderr.contains("is open"), "{created}");
}
