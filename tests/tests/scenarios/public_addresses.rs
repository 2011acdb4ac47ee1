//! Clusters of machines whose public addresses are on none of their interfaces.

use weft_tests::{ARCHITECTURE, Host, Lab, Output, Site, TIMEOUT, eventually};

use crate::{
    docker_api::CLIENTS,
    publish::{tasks_behind, weft, words},
};

/// The private address of the first machine of every site.
pub const FIRST: &str = "172.31.0.10";
const SECOND: &str = "172.31.0.11";

pub fn public(n: usize) -> String {
    format!("198.51.100.{n}")
}

/// Creates a site with these hosts at their private addresses, and gives each a public one.
pub fn cloud<'a>(lab: &'a Lab, hosts: &[(usize, &str)]) -> Site<'a> {
    let site = lab.site(hosts[0].0);
    for (n, private) in hosts {
        site.place(*n, private);
        site.map(private, &public(*n));
    }
    site
}

/// Joins host `n`; `rest` ends with the manager's address.
pub fn join(lab: &Lab, n: usize, role: &str, rest: &str) -> Output {
    lab.host(n).weft(&words(&format!("cluster join --token {} {rest}", lab.token(role))))
}

#[track_caller]
fn joins(lab: &Lab, n: usize, role: &str, rest: &str) {
    let joined = join(lab, n, role, rest);
    assert!(joined.code == 0 && joined.stderr.is_empty(), "{joined}");
}

#[track_caller]
fn is_ready_at(lab: &Lab, node: &str, address: &str) {
    eventually(&format!("{node} is ready at {address}"), TIMEOUT * 2, || {
        let format = "{{.Status.State}} {{.Status.Addr}} {{.Status.DataPathAddr}}";
        lab.host(1)
            .weft(&["node", "inspect", "-f", format, node])
            .is(&format!("ready {address} {address}"))
    });
}

/// Creates a plain and an encrypted network, and a task on both on every node.
fn serve_everywhere(lab: &Lab) {
    weft(lab, "network create -d overlay plain").ok();
    weft(lab, "network create -d overlay --opt encrypted secret").ok();
    lab.serve("web", &words("--mode global --network plain --network secret -p 8080:80"));
}

#[track_caller]
fn all_reach_all(lab: &Lab) {
    let tasks: Vec<_> = lab.hosts().map(|host| host.container("web")).collect();
    for (index, to) in tasks.iter().enumerate() {
        for network in ["plain", "secret"] {
            let address = to.address(network).expect("an address");
            tasks[..index].iter().for_each(|from| from.pings(&address));
        }
    }
}

fn nodes(lab: &Lab) -> usize {
    weft(lab, "node ls -q").ok().lines().count()
}

#[test]
#[ignore = "soak: takes minutes on four hosts"]
fn managers_and_workers_of_two_clouds_form_one_cluster() {
    let lab = Lab::new("clouds", 4);
    let _first = cloud(&lab, &[(1, FIRST), (2, SECOND)]);
    let second = cloud(&lab, &[(3, FIRST), (4, SECOND)]);
    lab.hosts().take(3).for_each(Host::start);
    let socket = format!("unix://{}/docker.sock", lab.host(4).run_dir().display());
    lab.host(4).start_with(&["--docker-socket", &socket]);
    lab.host(4).wait_until_ready();
    let created = weft(&lab, "cluster init --public-addr 198.51.100.1");
    assert!(created.ok().contains(" 198.51.100.1:2377") && created.stderr.contains(FIRST));
    joins(&lab, 2, "manager", "172.31.0.10:2377");
    joins(&lab, 3, "manager", "198.51.100.1:2377");
    let (own, token) =
        ("--advertise-addr 198.51.100.4 --data-path-addr 198.51.100.4", lab.token("worker"));
    let docker = format!("{CLIENTS}/docker -H {socket} swarm join {own} --token {token}");
    lab.host(4).sh(&format!("{docker} 198.51.100.1:2377")).ok();
    // Host 2 learns its public address from the hosts of the other cloud.
    (1..=4).for_each(|n| is_ready_at(&lab, &format!("n{n}"), &public(n)));
    assert_eq!(weft(&lab, "node inspect -f {{.Status.PrivateAddr}} n3").ok(), FIRST);
    serve_everywhere(&lab);
    all_reach_all(&lab);
    tasks_behind(lab.outside_pid(), "198.51.100.2:8080", 4);

    // Every manager calls the node, and the node's neighbour does so at its private address.
    let far = lab.host(4).container("web");
    for n in 1..=3 {
        lab.host(n).eventually("exec reaches the node", 30, |host| {
            host.weft(&["--node", "n4", "exec", far.id(), "true"]).text()
        });
    }
    let image = "10.99.0.254:5000/app:1";
    let archive = lab.random_image(image, ARCHITECTURE, 1).display().to_string();
    lab.host(4).weft(&["load", "-i", &archive]).ok();
    let create = words("service create --name copied --mode global --stop-signal KILL");
    lab.host(1).weft(&[&create[..], &[image, "sh", "-c", "hostname; sleep 1000"]].concat()).ok();
    eventually("the logs of all nodes arrive", TIMEOUT, || {
        let logs = weft(&lab, "service logs copied").text()?;
        if logs.lines().count() == 4 { Ok(()) } else { Err(logs) }
    });
    for n in [1, 4] {
        lab.host(n).eventually("doctor finds every path open", 30, |host| {
            let report = host.weft(&["doctor"]);
            let path = |line: &&str| line.contains("172.31.0.1") || line.contains("198.51.100.");
            let fails = |line: &str| line.starts_with("problem") || line.starts_with("warning");
            let found = report.stdout.to_lowercase();
            if found.lines().filter(path).any(fails) { Err(report.to_string()) } else { Ok(()) }
        });
    }

    lab.hosts().for_each(Host::kill9);
    lab.hosts().for_each(Host::start);
    lab.nodes_ready(4);
    eventually("the worker is promoted", TIMEOUT, || weft(&lab, "node promote n4").text());
    second.map(FIRST, "198.51.100.33");
    is_ready_at(&lab, "n3", "198.51.100.33");
    all_reach_all(&lab);
    lab.host(3).eventually("the moved manager follows the log", 30, |host| {
        host.weft(&["info", "--format", "{{json .Raft}}"]).has("198.51.100.33:2377")
    });
}

#[test]
#[ignore = "soak: moves nodes to other addresses"]
fn twin_machines_need_no_option_and_follow_a_manager_to_its_new_address() {
    let lab = Lab::new("twins", 2);
    let sites = [1, 2].map(|n| cloud(&lab, &[(n, FIRST)]));
    for host in lab.hosts() {
        host.start_with(&["--node-name", "ip-172-31-0-10"]);
        host.wait_until_ready();
    }
    weft(&lab, "cluster init").ok();
    joins(&lab, 2, "worker", "198.51.100.1:2377");
    let worker = lab.host(2).cli("node inspect -f {{.ID}} self").ok();
    is_ready_at(&lab, "self", &public(1));
    is_ready_at(&lab, &worker, &public(2));
    serve_everywhere(&lab);
    all_reach_all(&lab);

    sites[0].map(FIRST, "198.51.100.11");
    is_ready_at(&lab, "self", "198.51.100.11");
    lab.host(2).eventually("the worker has found its manager", 60, |host| {
        host.cli("node inspect self").text()
    });
    is_ready_at(&lab, &worker, &public(2));
    eventually("both nodes run a task", TIMEOUT, || {
        weft(&lab, "service ls --format {{.Replicas}}").is("2/2")
    });
    all_reach_all(&lab);
}

#[test]
#[ignore = "soak: a further case"]
fn join_that_cannot_work_changes_nothing_and_homes_share_an_address() {
    let lab = Lab::new("homes", 3);
    let homes = [2, 3].map(|n| lab.site(n));
    homes[0].place(2, FIRST);
    homes[1].place(3, FIRST);
    lab.hosts().for_each(Host::start);
    weft(&lab, "cluster init --public-addr 224.0.0.1").refused(1, &["cannot reach it"]);
    weft(&lab, "cluster init --public-addr 198.51.100.1 --advertise-addr 198.51.100.9")
        .refused(1, &["neither is an address of this machine"]);
    weft(&lab, "cluster init --advertise-addr eth0").ok();

    join(&lab, 2, "manager", "10.99.0.1:2377").refused(1, &["cannot connect", "10.99.0.202:2377"]);
    join(&lab, 2, "worker", "--advertise-addr 198.51.100.2 10.99.0.1:2377")
        .refused(1, &["198.51.100.2:2377", "sees this host as 10.99.0.202"]);
    assert!(lab.host(2).weft(&["info"]).ok().contains("Cluster: inactive"));
    assert_eq!(nodes(&lab), 1);

    let joined = join(&lab, 2, "worker", "10.99.0.1:2377");
    assert!(
        joined.code == 0 && joined.stderr.contains("note: this node is behind NAT"),
        "{joined}"
    );
    join(&lab, 3, "worker", "10.99.0.1:2377").ok();
    lab.nodes_ready(3);
    weft(&lab, "network create -d overlay --opt encrypted secret").ok();
    lab.serve("web", &words("--mode global --network secret"));
    let manager = lab.host(1).container("web").address("secret").expect("an address");
    [2, 3].into_iter().for_each(|n| lab.host(n).container("web").pings(&manager));
}

#[test]
fn join_keeps_another_machine_that_had_its_address() {
    let lab = Lab::started("heir", 3);
    lab.found(1, 1);
    lab.host(2).cli("cluster leave").ok();
    lab.host(2).sh("ip addr flush dev eth0").ok();
    let take = "ip addr flush dev eth0; ip addr add 10.99.0.2/24 dev eth0";
    lab.host(3).sh(take).ok();
    lab.host(1).sh("ip neigh flush dev eth0").ok();
    joins(&lab, 3, "worker", "10.99.0.1:2377");
    is_ready_at(&lab, "n3", "10.99.0.2");
    assert_eq!(weft(&lab, "node inspect -f {{.Status.State}} n2").ok(), "down");
}

#[test]
fn join_that_fails_after_the_certificate_leaves_no_node_behind() {
    let lab = Lab::started("undone", 2);
    lab.found(1, 0);
    // The membership is written to this name first, and then renamed.
    let obstacle = lab.host(2).state_dir().join("member.json.new");
    std::fs::create_dir(&obstacle).expect("the directory can be created");
    for role in ["manager", "worker"] {
        join(&lab, 2, role, "10.99.0.1:2377").refused(1, &["state directory"]);
        assert!(lab.host(2).weft(&["info"]).ok().contains("Cluster: inactive"));
        assert_eq!(nodes(&lab), 1);
    }
    std::fs::remove_dir(obstacle).expect("the directory can be removed");
    joins(&lab, 2, "manager", "10.99.0.1:2377");
}
