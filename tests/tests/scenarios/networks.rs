//! Overlay networks: addresses, IPv4 and IPv6, external access, and isolation.

use std::collections::BTreeSet;

use weft_tests::{Lab, eventually};

fn subnets(lab: &Lab, name: &str) -> Vec<String> {
    let shown = &lab.host(1).weft(&["network", "inspect", name]).json()[0];
    let config = shown["IPAM"]["Config"].as_array().expect("IPAM.Config").clone();
    config.iter().map(|one| one["Subnet"].as_str().expect("Subnet").to_owned()).collect()
}

#[test]
#[ignore = "soak: a further case"]
fn exhausted_network_is_reported() {
    let lab = Lab::cluster("full", 1, 1);
    lab.network("small", "10.20.0.0/29");
    // The six addresses are for the gateway, the VIP and four tasks. Nodes need none.
    lab.serve("web", &["--network", "small", "--replicas", "4"]);
    let host = lab.host(1);
    let more = host.cli("service scale --detach web=5");
    more.ok();
    host.eventually("the error names the exhausted network", 10, |host| {
        let list = host.cli("service ps web --no-trunc --format {{.Error}}").text()?;
        let told = list.lines().any(|l| l.contains("small") && l.contains('4') && l.contains('1'));
        if told { Ok(()) } else { Err(list) }
    });
    host.cli("service scale web=4").ok();
    // There is no address for the VIP of another service, so it is rejected completely.
    let image = lab.image();
    let refused = host.cli(&format!("service create --name late --network small {image} sleep 9"));
    refused.refused(1, &["small"]);
    assert!(refused.stderr.contains("hint: "), "{refused}");
    assert!(!host.cli("service ls --format {{.Name}}").ok().contains("late"));
    // Without a VIP (`dnsrr`), there are addresses for five tasks.
    host.cli("service rm web").ok();
    lab.serve("robin", &["--network", "small", "--replicas", "5", "--endpoint-mode", "dnsrr"]);
    let found: BTreeSet<String> = lab
        .hosts()
        .flat_map(|host| host.containers("robin"))
        .map(|task| task.address("small").expect("address"))
        .collect();
    assert_eq!(found.len(), 5, "{found:?}");
    assert!(!found.contains("10.20.0.1"), "a task has the gateway's address: {found:?}");
}

#[test]
#[ignore = "soak: a further case"]
fn subnets_from_the_pool_do_not_overlap_and_options_apply() {
    let lab = Lab::started("subnets", 2);
    // The address pool contains a route of one node and the DNS server of another.
    lab.host(1).sh("ip route add 10.50.0.0/24 via 10.99.0.254");
    lab.host(2).resolvers("nameserver 10.50.2.3\n");
    let init = "cluster init --advertise-addr 10.99.0.1 --default-addr-pool 10.50.0.0/22";
    lab.host(1).cli(init).ok();
    lab.join(2, "worker");
    lab.nodes_ready(2);
    let host = lab.host(1);
    let create = |name: &str| host.weft(&["network", "create", "-d", "overlay", name]);
    let mut found = BTreeSet::new();
    // Two of the four subnets are used by the route and the DNS server.
    eventually("the routes of the nodes are known", std::time::Duration::from_secs(10), || {
        let said = create("probe").text()?;
        let cut = subnets(&lab, "probe");
        host.cli("network rm probe").text()?;
        if cut == ["10.50.0.0/24"] { Err(format!("{said} {cut:?}")) } else { Ok(()) }
    });
    for name in ["a", "b"] {
        create(name).ok();
        found.extend(subnets(&lab, name));
    }
    let want = ["10.50.1.0/24", "10.50.3.0/24"].map(str::to_owned);
    assert_eq!(found, BTreeSet::from(want));
    create("c").refused(1, &["pool"]);
    for taken in ["10.50.1.128/25", "10.50.0.0/16", "10.99.0.0/25"] {
        host.weft(&["network", "create", "-d", "overlay", "--subnet", taken, "d"])
            .refused(1, &["overlap"]);
    }
    let full = "network create -d overlay --subnet 10.60.0.0/16 --gateway 10.60.0.9 \
        --ip-range 10.60.5.0/24 --aux-address printer=10.60.5.1 --label team=red --attachable \
        -o com.docker.network.driver.mtu=1300 full";
    host.cli(full).ok();
    let shown = &host.cli("network inspect full").json()[0];
    let config = &shown["IPAM"]["Config"][0];
    assert_eq!(config["Gateway"], "10.60.0.9");
    assert_eq!(config["IPRange"], "10.60.5.0/24");
    assert_eq!(shown["Labels"]["team"], "red");
    assert_eq!(shown["Attachable"], true);
    lab.service(
        "one",
        &["--network", "full", "--constraint", "node.hostname==n1"],
        &["sleep", "1000000"],
    );
    let one = host.container("one");
    let address = one.address("full").expect("address");
    assert!(address.starts_with("10.60.5.") && address != "10.60.5.1", "{address}");
    assert_eq!(one.sh("ip route | grep default").ok().split(' ').nth(2), Some("10.60.0.9"));
    assert_eq!(one.sh("cat /sys/class/net/eth0/mtu").ok(), "1300");
    let used = host.cli("network rm full");
    used.refused(1, &["one"]);
}

#[test]
fn broad_vpn_routes_do_not_prevent_networks() {
    let lab = Lab::new("vpn", 1);
    let host = lab.host(1);
    // Routes to halves and a quarter of all addresses, and to all private networks.
    let v4 = "0.0.0.0/1 128.0.0.0/1 64.0.0.0/2 10.0.0.0/8 172.16.0.0/12 192.168.0.0/16";
    let v6 = "::/1 8000::/1 2000::/3 fc00::/7";
    host.sh(&format!("for net in {v4}; do ip route add $net via 10.99.0.254 || exit 1; done")).ok();
    host.sh(&format!("for net in {v6}; do ip route add $net via fd99::fe || exit 1; done")).ok();
    host.start();
    assert_eq!(subnets(&lab, "bridge"), ["172.17.0.0/16"]);
    host.cli("network create --ipv6 shop").ok();
    host.cli("network create --subnet 10.60.0.0/24 own").ok();
    host.cli("cluster init --advertise-addr 10.99.0.1").ok();
    host.cli("network create -d overlay --ipv6 far").ok();
    host.cli("network create -d overlay --subnet 10.61.0.0/24 given").ok();
    for driver in ["bridge", "overlay"] {
        let over = ["network", "create", "-d", driver, "--subnet", "10.99.0.0/16", "over"];
        host.weft(&over).refused(1, &["10.99.0.0/24", "route"]);
    }
}

#[test]
fn static_address_may_be_outside_the_ip_range() {
    let lab = Lab::cluster("static", 1, 0);
    for (name, net, kind) in [("own", "10.60", "-dbridge"), ("shared", "10.61", "-doverlay")] {
        let (subnet, range) = (format!("{net}.0.0/16"), format!("{net}.5.0/24"));
        let create = ["network", "create", kind, "--subnet", &subnet, "--ip-range", &range];
        let attachable = if name == "shared" { &["--attachable", name][..] } else { &[name] };
        lab.host(1).weft(&[&create, attachable].concat()).ok();
        let address = |asked: &[&str]| {
            let flags = ["--rm", "--network", name];
            lab.try_run(&[&flags, asked].concat(), &["hostname", "-i"]).ok()
        };
        let asked = format!("{net}.9.9");
        assert_eq!(address(&["--ip", &asked]), asked);
        let chosen = address(&[]);
        assert!(chosen.starts_with(&format!("{net}.5.")), "{chosen}");
    }
}

#[test]
fn daemon_starts_without_a_subnet_for_the_default_bridge() {
    let lab = Lab::new("nobridge", 1);
    let host = lab.host(1);
    host.sh("for n in $(seq 17 31); do ip route add 172.$n.0.0/16 via 10.99.0.254 || exit 1; done; \
             ip route add 192.168.0.0/17 via 10.99.0.254 && ip route add 192.168.128.0/17 via 10.99.0.254")
        .ok();
    host.start();
    host.cli("network create --subnet 10.60.0.0/24 own").ok();
    let refused = lab.try_run(&["--rm"], &["true"]);
    refused.refused(125, &["default address pool", "--bip"]);
    lab.try_run(&["--rm", "--network", "own"], &["true"]).ok();
    // The bridge is created as soon as a subnet is free.
    host.sh("ip route del 172.20.0.0/16").ok();
    lab.try_run(&["--rm"], &["true"]).ok();
    assert_eq!(subnets(&lab, "bridge"), ["172.20.0.0/16"]);
}

#[test]
fn dual_stack_and_ipv6_only_networks() {
    let lab = Lab::cluster("families", 1, 1);
    let host = lab.host(1);
    host.cli("network create -d overlay --ipv6 --subnet 10.20.0.0/24 both").ok();
    let cut = subnets(&lab, "both");
    assert!(cut.iter().any(|s| s.starts_with("fd")) && cut.len() == 2, "{cut:?}");
    host.cli("network create -d overlay --ipv6 --subnet fd55:1::/64 six").ok();
    assert_eq!(subnets(&lab, "six"), ["fd55:1::/64"]);
    for network in ["both", "six"] {
        lab.serve(&format!("web-{network}"), &["--network", network, "--replicas", "2"]);
        let clients = lab.clients(network);
        for c in &clients {
            let name = format!("web-{network}");
            let tasks = format!("tasks.{name}");
            c.eventually("the name has two IPv6 addresses", 10, |c| {
                let found = c.lookup_type(&tasks, "aaaa")?;
                if found.len() == 2 { Ok(()) } else { Err(format!("{found:?}")) }
            });
            for address in c.lookup_type(&tasks, "aaaa").expect("addresses") {
                c.eventually("the task responds to ping", 5, |c| {
                    c.exec(&["ping", "-6", "-c1", "-W1", &address]).text()
                });
                c.tcp(&address, 80).expect("tcp");
            }
            let vip = c.lookup_type(&name, "aaaa").expect("the VIP");
            assert_eq!(vip.len(), 1);
            let said = c.tcp(&vip[0], 80).expect("tcp by the VIP");
            assert!(said.contains(" fd"), "{said}");
            c.udp(&vip[0], 80).expect("udp by the VIP");
            if network == "six" {
                assert!(
                    c.lookup(&name).is_err(),
                    "the name has an IPv4 address in an IPv6 network"
                );
                assert_eq!(c.sh("ip -4 -o addr show eth0").ok(), "");
                c.ping(&name).expect("ping by name");
            }
        }
    }
}

#[test]
fn containers_have_external_access_and_networks_are_isolated() {
    let lab = Lab::cluster("egress", 1, 1);
    let host = lab.host(1);
    lab.network("shop", "10.20.0.0/24");
    lab.network("back", "10.21.0.0/24");
    host.cli("network create -d overlay --internal --subnet 10.22.0.0/24 closed").ok();
    lab.serve("web", &["--network", "shop", "--mode", "global"]);
    lab.serve("store", &["--network", "back", "--mode", "global"]);
    lab.serve("shut", &["--network", "closed", "--mode", "global"]);
    let _outside = lab.outside_server(8080);
    for host in lab.hosts() {
        let (web, shut) = (host.container("web"), host.container("shut"));
        // External servers see the address of the host.
        let said =
            web.eventually("an external server responds", 10, |c| c.tcp("10.99.0.254", 8080));
        assert!(said.ends_with(&host.ip()), "{said}");
        web.pings("10.99.0.254");
        let gateway = web.sh("ip route | grep default").ok();
        assert_eq!(gateway.split(' ').nth(2), Some("10.20.0.1"));
        shut.eventually("the service responds on the internal network", 10, |c| c.tcp("shut", 80));
        assert!(shut.tcp("10.99.0.254", 8080).is_err(), "an internal network has external access");
        assert!(shut.ping("10.99.0.254").is_err());
    }
    // The gateway has the same address and MAC on each host, so that containers can move.
    let mac = |n: usize| {
        let web = lab.host(n).container("web");
        web.ping("10.20.0.1").expect("the gateway responds");
        web.sh("ip neigh show 10.20.0.1").ok().split_whitespace().nth(4).map(str::to_owned)
    };
    assert!(mac(1).is_some());
    assert_eq!(mac(1), mac(2));

    let store = lab.host(1).container("store").address("back").expect("address");
    let far = lab.host(2).container("store").address("back").expect("address");
    let web = lab.host(1).container("web");
    let check_isolation = |when: &str| {
        for target in [&store, &far] {
            assert!(web.ping(target).is_err(), "{when}: a container of another network responds");
            assert!(web.tcp(target, 80).is_err(), "{when}");
        }
        // The gateway of the other network, which is an address of this host, is not reachable
        // either.
        assert!(web.tcp("10.21.0.1", 2377).is_err(), "{when}");
    };
    check_isolation("with nftables rules");
    // Containers are not reachable from the LAN, even with a route to the host.
    let own = web.address("shop").expect("address");
    lab.outside(
        "ip route replace 10.20.0.0/24 via 10.99.0.1; ip route replace 10.21.0.0/24 via 10.99.0.1",
    )
    .ok();
    let peer = lab.peer();
    assert_ne!(
        lab.outside(&format!("{peer} tcp {own} 80")).code,
        0,
        "the container is reachable from the LAN"
    );
    assert_ne!(
        lab.outside(&format!("busybox ping -c1 -W1 {own}")).code,
        0,
        "the container is reachable from the LAN"
    );
    // Networks are also isolated without nftables rules.
    lab.host(1).sh("nft flush ruleset").ok();
    check_isolation("without nftables rules");
    lab.host(1).eventually("the nftables rules are restored", 3, |host| {
        host.sh("nft list tables").has(" weft")
    });
    web.eventually("an external server responds again", 5, |c| c.tcp("10.99.0.254", 8080));
    assert_ne!(
        lab.outside(&format!("{peer} tcp {own} 80")).code,
        0,
        "the container is reachable from the LAN"
    );
}

#[test]
#[ignore = "soak: a further case"]
fn forged_packets_of_unknown_senders_are_rejected() {
    let lab = Lab::cluster("forged", 1, 1);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop", "--mode", "global"]);
    let task = lab.host(1).container("web");
    task.pings("web");
    let own = task.address("shop").expect("address");
    // A VXLAN device with the same identifier on the switch, which is not a member.
    let vni = lab
        .host(1)
        .sh("ip -d -o link show type vxlan | sed -n 's/.* vxlan id \\([0-9]*\\).*/\\1/p'")
        .ok();
    let mac = task.sh("cat /sys/class/net/eth0/address").ok();
    lab.outside(&format!(
        "ip link add wx type vxlan id {vni} dstport 4789 local 10.99.0.254 nolearning && \
         ip addr add 10.20.0.200/24 dev wx && ip link set wx up && \
         bridge fdb append {mac} dev wx dst 10.99.0.1 && \
         ip neigh replace {own} lladdr {mac} dev wx nud permanent"
    ))
    .ok();
    // Received echo requests are counted, because replies could not return in any case.
    let received = |c: &weft_tests::Container<'_>| {
        let text = c.sh("awk '/^Icmp:/ { if (column) print $column; else while ($column != \"InEchos\") column++ }' /proc/net/snmp").ok();
        text.parse::<u64>().expect("a counter")
    };
    task.pings(&own);
    let before = received(&task);
    assert!(before > 0, "the counter does not work");
    assert_ne!(lab.outside(&format!("busybox ping -c 20 -i 0.1 -W 1 {own}")).code, 0);
    let after = received(&task);
    assert_eq!(after, before, "forged packets were received");
    let counter = lab.outside("ip -s link show wx | awk '/TX:/ { getline; print $2 }'").ok();
    assert!(counter.parse::<u64>().expect("a counter") >= 20, "no forged packets were sent");
}

#[test]
fn network_names_take_precedence_over_id_prefixes() {
    let lab = Lab::cluster("beginning", 1, 0);
    let host = lab.host(1);
    let own = host.cli("network create shop").ok().to_owned();
    // The name of a cluster-wide network is a prefix of a local network's ID.
    let name = &own[..2];
    let create = ["network", "create", "-d", "overlay", "--attachable", name];
    let shared = host.weft(&create).ok().to_owned();
    let id = |word: &str| host.weft(&["network", "inspect", "-f", "{{.Id}}", word]).ok().to_owned();
    assert_eq!(id(name), shared);
    assert_eq!(id(&own[..12]), own);
    assert_eq!(host.weft(&["inspect", "-f", "{{.Scope}}", name]).ok(), "cluster");

    let image = lab.image();
    let run = ["run", "-d", "--name", "c", "--network", name, &image, "sleep", "1000000"];
    host.weft(&run).ok();
    let on = || {
        let names = "{{range $name, $_ := .NetworkSettings.Networks}}{{$name}} {{end}}";
        host.weft(&["inspect", "-f", names, "c"]).ok().trim().to_owned()
    };
    assert_eq!(on(), name);
    host.weft(&["network", "connect", &own[..12], "c"]).ok();
    host.weft(&["network", "disconnect", name, "c"]).ok();
    assert_eq!(on(), "shop");
    host.weft(&["network", "connect", name, "c"]).ok();
    host.cli("rm -f c").ok();
    host.eventually("the network can be removed", 10, |host| {
        host.weft(&["network", "rm", name]).text().map(drop)
    });
    assert_eq!(id("shop"), own);
}
