//! Docker's network drivers of scope global, and its address management drivers.

mod driver;

use std::{fs, process::Stdio};

use serde_json::json;
use weft_tests::{Host, Lab, TIMEOUT, eventually};

use self::driver::{Driver, SCRIPT};
use crate::{
    docker_api::{CLIENTS, start_daemon},
    guests::prints,
};

/// Starts the creation of a service of `peer serve 80`.
fn create_service(lab: &Lab, flags: &str) {
    let first = "service create -d --stop-grace-period 100ms";
    lab.host(1).cli(&format!("{first} {flags} {} peer serve 80", lab.image())).ok();
}

#[track_caller]
fn runs(lab: &Lab, service: &str) {
    let list = format!("service ls -f name={service} --format {{{{.Replicas}}}}");
    prints("1/1", || lab.host(1).cli(&list));
}

/// Removes networks as soon as their last tasks have ended.
#[track_caller]
fn remove_networks(host: &Host, names: &[&str]) {
    for name in names {
        prints("", || host.cli(&format!("network rm {name}")));
    }
}

/// The last exercise of Docker's networking tutorials.
#[test]
#[ignore = "soak: a further case"]
fn installed_driver_connects_services_on_two_machines() {
    let lab = Lab::new("drivers-installed", 2);
    let socket = |host: &Host| format!("unix://{}/docker.sock", host.run_dir().display());
    lab.hosts().for_each(|it| start_daemon(it, &[&format!("--docker-socket={}", socket(it))]));
    lab.found(1, 1);
    let config = json!({
        "interface": {
            "types": ["docker.networkdriver/1.0", "docker.ipamdriver/1.0"],
            "socket": "mesh.sock",
        },
        "network": { "type": "host" },
        "linux": { "capabilities": ["CAP_NET_ADMIN"] },
        "args": { "name": "args", "value": ["/books"] },
        "mounts": [{
            "name": "books", "settable": ["source"], "source": "/nowhere", "destination": "/books",
            "type": "bind", "options": ["rbind"],
        }],
    });
    let registry = lab.registry(5000);
    let name = lab.push_python_plugin(&registry, "acme/mesh:2", SCRIPT, &config);
    let drivers = [1, 2].map(|n| Driver::new(&lab, n));
    for (host, driver) in lab.hosts().zip(&drivers) {
        let books = format!("books.source={}", driver.directory.display());
        host.cli(&format!("plugin install --grant-all-permissions {name} {books}")).ok();
    }
    let (one, two) = (lab.host(1), lab.host(2));
    let docker = |line: &str| {
        let config = lab.dir().display();
        one.sh(&format!("DOCKER_CONFIG={config} {CLIENTS}/docker -H {} {line}", socket(one)))
    };
    one.cli(&format!("network create -d {name} blue")).ok();
    docker(&format!("network create -d {name} --ipam-driver {name} green")).ok();
    let shown = docker("network inspect -f '{{.Scope}} {{.Driver}} {{.IPAM.Driver}}' green");
    assert_eq!(shown.ok(), format!("swarm {name} {name}"));
    one.cli(&format!("plugin disable {name}")).refused(1, &["network blue"]);

    create_service(&lab, "--name a --network blue --network green --constraint node.hostname==n1");
    create_service(&lab, "--name b --network blue --network green --constraint node.hostname==n2");
    runs(&lab, "a");
    runs(&lab, "b");
    for (host, from, to) in [(one, "a", "b.blue"), (two, "b", "a.green")] {
        host.container(from).eventually("the other service answers", 30, |it| it.tcp(to, 80));
    }
    assert!(docker("node inspect --pretty n2").ok().contains(&name));

    one.cli("service rm a b").ok();
    remove_networks(one, &["blue", "green"]);
    for (host, driver) in lab.hosts().zip(&drivers) {
        driver.holds("");
        prints("", || host.cli(&format!("plugin disable {name}")));
    }
}

#[test]
fn tasks_wait_for_their_driver_and_use_its_network_across_nodes() {
    let lab = Lab::cluster_with_real_timers("drivers-global", 1, 1);
    let (one, two) = (lab.host(1), lab.host(2));
    let first = Driver::on_socket(&lab, 1);
    one.cli("network create -d mesh -o refuse=1 red").refused(1, &["refused on request", "n1"]);
    one.cli("network create -d mesh --scope local red").refused(1, &["scope global"]);
    one.cli("network create -d mash --scope swarm red").refused(1, &["mash", "plugin"]);
    one.cli("network create -d mesh --attachable --ipv6 blue").ok();
    assert_eq!(
        one.cli("network ls -f driver=mesh --format {{.Name}},{{.Scope}}").ok(),
        "blue,cluster"
    );
    first.holds("allocation");

    create_service(
        &lab,
        "--name a --network blue --constraint node.hostname==n1 --host node:host-gateway",
    );
    create_service(&lab, "--name b --network blue --constraint node.hostname==n2 -p 8080:80");
    prints("missing plugin on 1 node: mesh", || one.cli("service ps --no-trunc b"));
    let second = Driver::on_socket(&lab, 2);
    runs(&lab, "a");
    runs(&lab, "b");
    let plugins = "{{range .Description.Engine.Plugins}}{{.Type}}={{.Name}},{{end}}";
    one.weft(&["node", "inspect", "-f", plugins, "n2"]).prints(&["IPAM=mesh,", "Network=mesh,"]);
    second.holds("endpoint join network");
    second.is_called(&["DiscoverNew", r#""BindAddress": "10.99.0.2", "Self": true"#]);

    let (a, b) = (one.container("a"), two.container("b"));
    a.eventually("b answers at its virtual address", 30, |a| a.tcp("b", 80));
    b.eventually("a answers at its virtual address", 30, |b| b.tcp("a", 80));
    assert_ne!(a.lookup("b"), a.lookup("tasks.b"));
    prints("1 packets received", || a.sh("ping -6 -c1 -W1 tasks.b"));
    assert!(a.sh("ip route").ok().contains("224.0.0.0/4 dev eth0"));
    // The driver gives no gateway.
    a.pings("node");
    a.pings("10.99.0.254");
    prints("", || lab.outside(&format!("{} tcp 10.99.0.1 8080", lab.peer())));

    let guest = lab.run("guest", &["--network", "blue", "-p", "8081:80"], &["peer", "serve", "80"]);
    guest.pings("tasks.b");
    b.pings("guest");
    prints("guest", || lab.outside(&format!("{} tcp 10.99.0.1 8081", lab.peer())));
    prints("guest", || one.sh(&format!("{} tcp 127.0.0.1 8081", lab.peer())));
    let way_out = a.sh("ip -4 -o address show gw0 | grep -o '169[0-9.]*' | head -n 1").ok();
    assert!(way_out.starts_with("169.254.") && guest.ping(&way_out).is_err(), "{way_out}");
    one.cli("attach --tap tap0 --network blue").refused(1, &["only tasks and containers"]);

    // The link-local address is tentative for up to two seconds.
    prints("", || a.sh("! ip -o address | grep tentative"));
    let before = a.sh("ip -o address; ip route").ok();
    one.kill9();
    one.start();
    lab.nodes_ready(2);
    a.pings("10.99.0.254");
    a.pings("tasks.b");
    assert_eq!(a.sh("ip -o address; ip route").ok(), before);
    first.holds("allocation endpoint endpoint join join network");

    one.cli("service rm b").ok();
    second.holds("");
    two.cli("cluster leave").ok();
    one.cli("node rm --force n2").ok();
    first.is_called(&["DiscoverDelete", "10.99.0.2"]);
    one.cli("rm -f guest").ok();
    one.cli("service rm a").ok();
    remove_networks(one, &["blue"]);
    first.holds("");
    one.eventually("the way out is removed", 30, |host| {
        host.sh("! ip route | grep 169.254.96").text()
    });
}

#[test]
#[ignore = "soak: crashes the daemon at each of many steps"]
fn calls_stay_balanced_when_daemon_or_driver_fail() {
    let lab = Lab::cluster("drivers-faults", 1, 0);
    let (host, driver) = (lab.host(1), Driver::on_socket(&lab, 1));
    host.cli("network create -d mesh --attachable -o gateway=1 --subnet 10.31.0.0/24 blue").ok();
    host.cli("network create -d mesh --attachable -o closed=1 shut").ok();
    let closed = lab.try_run(&["--rm", "--network", "shut"], &["ip", "route"]).ok();
    assert!(closed.contains("eth0") && !closed.contains("default"), "{closed}");
    remove_networks(host, &["shut"]);

    for method in ["CreateNetwork", "CreateEndpoint", "Join"] {
        driver.write("calls", "");
        driver.write("hang", method);
        create_service(&lab, "--name web --network blue");
        driver.is_called(&[&format!("{method} {{")]);
        host.kill9();
        driver.write("hang", "");
        host.start();
        runs(&lab, "web");
        driver.holds("allocation connectivity endpoint join network");
        assert!(host.container("web").sh("ip route").ok().contains("default via 10.31.0.1"));
        host.cli("service rm web").ok();
        driver.holds("allocation");
    }

    // Removals succeed without the driver, which is told when it is back.
    let guest = lab.run("guest", &["--network", "blue", "-p", "8081:80"], &["sleep", "1000"]);
    lab.outside("ip route add 10.31.0.0/24 via 10.99.0.1").ok();
    guest.pings("10.99.0.254");
    driver.is_called(&["ProgramExternalConnectivity", r#""HostPort": 8081"#]);
    driver.set_away(true);
    host.cli("rm -f guest").ok();
    remove_networks(host, &["blue"]);
    host.restart();
    driver.holds("allocation connectivity endpoint join network");
    driver.set_away(false);
    driver.holds("");
}

#[test]
#[ignore = "soak: a further case"]
fn driver_that_hangs_holds_up_only_its_users() {
    let lab = Lab::cluster("drivers-hang", 1, 0);
    let (host, driver) = (lab.host(1), Driver::on_socket(&lab, 1));
    host.cli("network create -d mesh blue").ok();
    host.cli("network create -d overlay --ipam-driver mesh green").ok();
    let others_work = |name: &str| {
        host.cli(&format!("network create -d overlay {name}")).ok();
        lab.serve(name, &["--network", name]);
        lab.try_run(&["--rm"], &["true"]).ok();
    };
    for (method, network) in [("Join", "blue"), ("RequestAddress", "green")] {
        driver.write("calls", "");
        driver.write("hang", method);
        create_service(&lab, &format!("--name user-{network} --network {network}"));
        driver.is_called(&[&format!("{method} {{")]);
        others_work(&format!("beside-{network}"));
        driver.write("hang", "");
        runs(&lab, &format!("user-{network}"));
    }

    // Another network takes the subnet while the driver allocates it.
    driver.write("calls", "");
    driver.write("hang", "AllocateNetwork");
    let argv = host.weft_argv(&["network", "create", "-d", "mesh", "slow"]);
    let argv: Vec<_> = argv.iter().map(String::as_str).collect();
    let mut slow = host.command(&argv).stdout(Stdio::null()).spawn().expect("weft can be started");
    driver.is_called(&["AllocateNetwork"]);
    host.cli("network create -d overlay quick").ok();
    driver.write("hang", "");
    assert!(slow.wait().expect("weft ends").success());
    driver.is_called(&["FreeNetwork"]);
    assert_eq!(driver.read("held").matches("allocation").count(), 2);
}

#[test]
fn driver_assigns_the_addresses_of_a_local_network() {
    let lab = Lab::alone("drivers-ipam-local", 1);
    let (host, driver) = (lab.host(1), Driver::on_socket(&lab, 1));
    host.cli("network create --ipam-driver mash blue").refused(1, &["--ipam-driver", "mash"]);
    host.cli("network create --ipam-driver mesh --ipam-opt zone=a --ipv6 blue").ok();
    driver.is_called(&["RequestPool", r#""AddressSpace": "node""#, r#""zone": "a""#]);
    let shown = host.cli("network inspect blue").json();
    let ipam = &shown[0]["IPAM"];
    assert_eq!(ipam["Driver"], "mesh");
    assert_eq!(ipam["Config"][0]["Subnet"], "10.77.0.0/24");
    assert_eq!(ipam["Config"][0]["Gateway"], "10.77.0.254");
    driver.holds("address address pool pool");

    let one = lab.run("one", &["--network", "blue"], &["sleep", "1000"]);
    assert_eq!(one.address("blue").as_deref(), Ok("10.77.0.253"));
    let two = lab.run("two", &["--network", "blue", "--ip", "10.77.0.9"], &["sleep", "1000"]);
    two.pings("one");
    two.pings("10.99.0.254");
    assert_eq!(one.lookup("two"), Ok(vec!["10.77.0.9".to_owned()]));
    lab.try_run(&["--network", "blue", "--ip", "10.77.0.9"], &["true"]).refused(125, &["taken"]);
    lab.try_run(&["--network", "blue", "--name", "one"], &["true"]).refused(125, &["one"]);
    host.cli("rm -f two").ok();
    driver.holds("address address address address pool pool");

    // A release that the daemon has not recorded is repeated after its start. The removal of a
    // network waits for all records.
    host.cli("network create --ipam-driver mesh green").ok();
    host.cli("network rm green").ok();

    // A driver without a memory asks for a replay.
    let before = driver.read("held");
    host.stop();
    driver.kill();
    driver.write("replay", "");
    driver.start();
    host.start();
    eventually("the driver has its addresses again", TIMEOUT, || {
        let held = driver.read("held");
        if held == before { Ok(()) } else { Err(held) }
    });
    host.cli("rm -f one").ok();
    host.cli("network rm blue").ok();
    driver.holds("");
}

#[test]
fn driver_may_do_what_docker_tolerates() {
    let lab = Lab::cluster("drivers-tolerated", 1, 0);
    let (host, driver) = (lab.host(1), Driver::on_socket(&lab, 1));
    driver.write("lower", "");
    let addresses = "--ipam-driver mesh --ipam-opt placeholder=1";
    host.cli(&format!("network create -d mesh -o tun=1 --attachable {addresses} blue")).ok();
    lab.try_run(&["--rm", "--network", "blue"], &["ip", "route"])
        .prints(&["src 10.77.0.253", "224.0.0.0/4 dev eth0"]);
    driver.is_called(&["RequestPool", r#""AddressSpace": "all""#]);
    driver.is_called(&["CreateEndpoint", r#"exposedports": []"#, r#"portmap": []"#]);
    remove_networks(host, &["blue"]);
    driver.holds("");
}

#[test]
#[ignore = "soak: tries each kind of driver"]
fn driver_chooses_name_and_mac_address_of_an_interface_or_provides_none() {
    const MAC: &str = "ee:00:00:00:00:07";
    let lab = Lab::cluster("drivers-interface", 1, 0);
    let (host, driver) = (lab.host(1), Driver::on_socket(&lab, 1));
    let create = "network create -d mesh --attachable";
    host.cli(&format!("{create} -o prefix=ethwe -o mac={MAC} blue")).ok();
    host.cli(&format!("{create} -o prefix=ethwe green")).ok();
    let guest = lab.run("guest", &["--network", "blue", "--network", "green"], &["sleep", "1000"]);
    assert!(guest.sh("ip link show ethwe0").ok().contains(MAC));
    assert!(guest.sh("ip link show ethwe1").ok().contains("02:42:"));
    let shown = || host.cli("inspect -f {{.NetworkSettings.Networks.blue.MacAddress}} guest");
    assert_eq!(shown().ok(), MAC);
    host.restart();
    lab.nodes_ready(1);
    prints(MAC, shown);
    host.cli("network disconnect blue guest").ok();
    guest.sh("! ip link show ethwe0 && ip link show ethwe1").ok();

    let connected = host.cli("network connect --mac-address 02:00:00:00:00:09 blue guest");
    assert!(connected.stderr.contains(&format!("has assigned {MAC}")), "{connected}");
    let flags = ["--rm", "--network", "green", "--mac-address", "02:00:00:00:00:09"];
    let ran = lab.try_run(&flags, &["true"]);
    assert!(ran.code == 0 && ran.stderr.contains("--mac-address is ignored"), "{ran}");
    host.cli("rm -f guest").ok();

    host.cli(&format!("{create} -o inside=1 -o gateway=1 --subnet 10.31.0.0/24 red")).ok();
    lab.try_run(&["--rm", "--network", "red"], &["ip", "route"])
        .prints(&["default via 10.31.0.1 dev own0"]);
    remove_networks(host, &["blue", "green", "red"]);
    driver.holds("");
}

#[test]
fn driver_that_requires_mac_addresses_gets_those_of_the_containers() {
    let lab = Lab::cluster("drivers-ipam-mac", 1, 0);
    let (host, driver) = (lab.host(1), Driver::on_socket(&lab, 1));
    driver.write("macs", "");
    host.cli("network create -d overlay --ipam-driver mesh green")
        .refused(1, &["requires MAC addresses"]);
    host.cli("network create --ipam-driver mesh blue").ok();
    let mac_of = |flags: &[&str]| {
        let flags = [&["--rm", "--network", "blue"], flags].concat();
        let mac = lab.try_run(&flags, &["cat", "/sys/class/net/eth0/address"]).ok();
        driver.is_called(&["RequestAddress", &format!(r#"endpoint.macaddress": "{mac}""#)]);
        mac
    };
    assert_ne!(mac_of(&[]), "");
    assert_eq!(mac_of(&["--mac-address", "02:00:00:00:00:09"]), "02:00:00:00:00:09");
    remove_networks(host, &["blue"]);
    driver.holds("");
}

#[test]
#[ignore = "soak: a further case"]
fn driver_assigns_the_addresses_of_a_stack() {
    let lab = Lab::cluster("drivers-ipam-stack", 1, 1);
    let (host, driver) = (lab.host(1), Driver::on_socket(&lab, 1));
    let (file, image) = (lab.dir().join("stack.yml"), lab.image());
    let service = |node: &str, networks: &str| {
        format!(
            "{{image: '{image}', command: peer serve 80, stop_grace_period: 100ms, \
             networks: [{networks}], deploy: {{placement: {{constraints: [node.hostname=={node}]}}}}}}"
        )
    };
    let (web, db) = (service("n1", "front, back"), service("n2", "back"));
    let text = format!(
        "services:\n  web: {web}\n  db: {db}\nnetworks:\n  front: {{driver: mesh}}\n  back:\n    \
         attachable: true\n    ipam: {{driver: mesh, config: [{{subnet: 10.32.0.0/29}}]}}\n"
    );
    fs::write(&file, text).expect("the lab's directory can be written");
    let deploy = format!("stack deploy -c {} shop", file.display());
    host.cli(&format!("{deploy} --plan")).ok();
    driver.holds("");
    for _ in 0..2 {
        host.cli(&deploy).ok();
    }
    runs(&lab, "shop_web");
    runs(&lab, "shop_db");
    driver.is_called(&["RequestPool", r#""AddressSpace": "all""#]);
    // The gateway, two virtual addresses and two tasks.
    driver.holds("address address address address address allocation endpoint join network pool");
    let web = host.container("shop_web");
    web.eventually("db answers", 30, |web| web.tcp("db", 80));
    for name in ["db", "tasks.db"] {
        let address = web.lookup(name).expect("the name exists").concat();
        assert!(driver.read("held").contains(&format!("address {address}\n")), "{address}");
    }

    lab.run("guest", &["--network", "shop_back"], &["sleep", "1000"]).pings("tasks.db");
    host.cli("service scale -d shop_db=2").ok();
    prints("no free address", || host.cli("service ps --no-trunc shop_db"));
    host.cli("rm -f guest").ok();
    prints("2/2", || host.cli("service ls"));
    host.cli("stack rm shop").ok();
    driver.holds("");

    let segment = "-d macvlan --scope swarm -o parent=eth0 --subnet 10.33.0.0/24";
    host.cli(&format!("network create {segment} --ipam-driver mesh --attachable lan")).ok();
    lab.try_run(&["--rm", "--network", "lan"], &["ip", "address"]).prints(&["10.33.0.253/24"]);
}
