//! Cluster-wide macvlan networks: containers have addresses on the segment of the hosts and are
//! reachable from all machines there.

use std::{
    collections::BTreeSet,
    net::Ipv4Addr,
    process::{Child, Stdio},
    time::{Duration, Instant},
};

use weft_tests::{Container, Host, Lab};

/// How long a container waits for a network that may still come.
const NETWORK_DEADLINE: Duration = Duration::from_secs(10);

/// Command for a network on the segment of the lab, with a part of its addresses for the cluster.
const CREATE_LAN: &str = "network create -d macvlan --scope cluster --attachable \
    --subnet 10.99.0.0/24 --gateway 10.99.0.254 --ip-range 10.99.0.128/26 -o parent=eth0 lan";

/// Starts `weft run -d` for a container on the network.
fn start_run(host: &Host, image: &str, name: &str) -> Child {
    let args = ["run", "-d", "--name", name, "--network", "lan", image, "sleep", "1000000"];
    let argv = host.weft_argv(&args);
    let mut command = host.command(&argv.iter().map(String::as_str).collect::<Vec<_>>());
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("weft can be started")
}

/// Returns the address of a container, which must be in the range of the cluster.
fn assigned_address(member: &Container<'_>) -> String {
    let address = member.address("lan").expect("address");
    let parsed: Ipv4Addr = address.parse().expect("an IPv4 address");
    let [a, b, c, d] = parsed.octets();
    assert!([a, b, c] == [10, 99, 0] && (128..192).contains(&d), "{address}");
    address
}

#[test]
fn containers_are_on_the_segment_of_the_hosts() {
    let lab = Lab::cluster("segment", 1, 1);
    let (host, image) = (lab.host(1), lab.image());
    let before: Vec<_> = lab.hosts().map(Host::snapshot).collect();
    host.cli(CREATE_LAN).ok();
    let shown = &host.cli("network inspect lan").json()[0];
    assert_eq!(shown["Driver"], "macvlan");
    assert_eq!(shown["Scope"], "cluster");
    assert_eq!(shown["Options"].as_object().map(serde_json::Map::len), Some(1), "{shown}");

    let each = ["--replicas", "2", "--replicas-max-per-node", "1", "--network", "lan"];
    lab.serve("web", &each);
    let (one, two) = (lab.host(1).container("web"), lab.host(2).container("web"));
    let (first, second) = (assigned_address(&one), assigned_address(&two));
    assert_ne!(first, second);
    let pid = one.pid().expect("the container runs");
    host.sh(&format!("nsenter -t {pid} -n ip -d link show eth0")).prints(&["macvlan mode bridge"]);
    assert_eq!(one.sh("ip route | grep default").ok().split(' ').nth(2), Some("10.99.0.254"));
    one.pings(&second);
    two.pings(&first);
    // Names of tasks, and the name of the service, which has a virtual address.
    for task in ["tasks.web", "web.1", "web.2", "web"] {
        one.pings(task);
        two.pings(task);
    }
    let web = one.lookup("web").expect("a virtual address");
    assert!(!web.contains(&first) && !web.contains(&second), "{web:?}");
    let answered: BTreeSet<String> =
        (0..16).map(|_| one.tcp("web", 80).expect("the service responds")).collect();
    assert_eq!(answered.len(), 2, "{answered:?}");
    // Machines outside of the cluster can reach the containers.
    for address in [&first, &second] {
        lab.outside(&format!("busybox ping -c1 -W2 {address}")).ok();
    }
    let overlay = "ls /sys/class/net | grep -E '^w[bx]'";
    assert_eq!(host.sh(overlay).stdout, "", "devices of an overlay network exist");

    // Containers that start on both nodes at once have different addresses.
    let names = |host: &Host| ["a", "b", "c"].map(|letter| format!("{letter}-{}", host.name()));
    let made: Vec<Child> = lab
        .hosts()
        .flat_map(|host| names(host).map(|name| start_run(host, &image, &name)))
        .collect();
    for child in made {
        let output = child.wait_with_output().expect("weft run returns");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
    let mut all = BTreeSet::from([first.clone(), second.clone(), web[0].clone()]);
    for host in lab.hosts() {
        for name in names(host) {
            let address = assigned_address(&host.container_named(&name));
            assert!(all.insert(address.clone()), "{address} was assigned twice");
        }
    }
    lab.host(2).container_named("a-n2").pings("a-n1");
    one.pings("a-n2");

    host.cli("network rm lan").refused(1, &["in use", "web"]);
    for host in lab.hosts() {
        let [a, b, c] = names(host);
        host.weft(&["rm", "-f", &a, &b, &c]).ok();
    }
    host.cli("service rm web").ok();
    host.eventually("the network can be removed", 30, |host| host.cli("network rm lan").text());
    for (host, before) in lab.hosts().zip(&before) {
        host.eventually("the kernel state is restored", 20, |host| {
            let changes = before.changes(&host.snapshot());
            if changes.is_empty() { Ok(()) } else { Err(format!("{changes:#?}")) }
        });
    }
}

#[test]
#[ignore = "soak: a further case"]
fn invalid_options_and_missing_devices_are_reported() {
    let lab = Lab::cluster("segment-no", 1, 1);
    let (host, image) = (lab.host(1), lab.image());
    let create = |more: &[&str]| {
        let first: &[&str] = &["network", "create", "--scope", "cluster", "-d"];
        host.weft(&[first, more].concat())
    };
    for driver in ["bridge", "ovs"] {
        create(&[driver, "x"]).refused(1, &["--driver", "overlay, macvlan or ipvlan"]);
    }
    create(&["macvlan", "--subnet", "10.99.0.0/24", "x"]).refused(1, &["parent", "hint: "]);
    create(&["ipvlan", "-o", "parent=eth0", "x"]).refused(1, &["--subnet", "hint: "]);
    assert!(!host.cli("network ls --format {{.Name}}").ok().contains('x'));

    // A device of another program has the first identifier that the cluster assigns.
    host.sh("ip link add leftover type vxlan id 65536 dstport 4789 dev eth0").ok();
    lab.network("shop", "10.20.0.0/24");
    let blocked = ["service", "create", "-d", "--name", "blocked", "--network", "shop"];
    host.weft(&[&blocked[..], &["--constraint", "node.hostname==n1", &image, "true"]].concat())
        .ok();

    // No node has the device.
    let typo = ["macvlan", "--attachable", "--subnet", "10.96.0.0/24", "-o", "parent=eth9", "typo"];
    let made = create(&typo);
    assert!(made.code == 0 && made.stderr.contains("this host has no device eth9"), "{made}");
    let began = Instant::now();
    lab.try_run(&["--rm", "--network", "typo"], &["true"]).refused(125, &["no device eth9"]);
    assert!(began.elapsed() < NETWORK_DEADLINE, "{:?}", began.elapsed());

    // Only one of the nodes has the device.
    host.sh("ip link add eth7 type veth peer name eth8 && ip link set eth7 up").ok();
    create(&["macvlan", "--subnet", "10.97.0.0/24", "-o", "parent=eth7", "dmz"]).ok();
    host.cli(&format!(
        "service create -d --name far --network dmz --constraint node.hostname==n2 \
         {image} sleep 1000000"
    ))
    .ok();
    host.eventually("the error names the missing device", 40, |host| {
        let format = "{{.Node}} {{.Error}}";
        let list = host.weft(&["service", "ps", "far", "--no-trunc", "--format", format]);
        let list = list.text()?;
        let told = |line: &str| line.contains("n2 ") && line.contains("dmz: no device eth7");
        if list.lines().any(told) { Ok(()) } else { Err(list) }
    });
    host.eventually("the cut-off error names the device in the way", 40, |host| {
        host.cli("service ps blocked").has("device leftover")
    });
    let near = ["--network", "dmz", "--constraint", "node.hostname==n1"];
    lab.service("near", &near, &["sleep", "1000000"]);
    let address = host.container("near").address("dmz").expect("address");
    assert!(address.starts_with("10.97.0."), "{address}");
}
