//! Leaving a cluster and removing networks deletes everything that Weft has created, and nothing
//! else.

use std::time::Duration;

use weft_tests::{Lab, eventually};

const PATIENCE: Duration = Duration::from_secs(20);

#[test]
#[ignore = "soak: a further case"]
fn removing_all_networks_restores_the_kernel_state() {
    let lab = Lab::cluster("remove", 1, 1);
    let theirs = "ip link add br-theirs type bridge; nft add table inet theirs; \
                  ip route add 192.0.2.0/24 via 10.99.0.254";
    for host in lab.hosts() {
        host.sh(theirs).ok();
    }
    let before: Vec<_> = lab.hosts().map(|host| host.snapshot()).collect();
    lab.network("shop", "10.20.0.0/24");
    lab.host(1).cli("network create -d overlay --ipv6 six").ok();
    lab.serve("web", &["--network", "shop", "--network", "six", "--replicas", "4"]);
    assert!(
        lab.hosts().zip(&before).all(|(host, before)| !before.changes(&host.snapshot()).is_empty())
    );
    lab.host(1).cli("service rm web").ok();
    eventually("the networks can be removed", PATIENCE, || {
        // Networks that an earlier attempt has removed are ignored.
        lab.host(1).cli("network rm --force shop six").text()
    });
    for (host, before) in lab.hosts().zip(&before) {
        eventually(&format!("the kernel state of {} is restored", host.name()), PATIENCE, || {
            let changes = before.changes(&host.snapshot());
            // The firewall for UDP port 4789 remains as long as the node is a member.
            let more: Vec<_> = changes.iter().filter(|c| !c.starts_with("nftables: ")).collect();
            let cgroups = host.container_cgroups();
            if more.is_empty() && cgroups.is_empty() {
                Ok(())
            } else {
                Err(format!("{more:#?} {cgroups:?}"))
            }
        });
        assert_eq!(host.sh(&format!("ls -A {}/containers", host.state_dir().display())).stdout, "");
    }
}

#[test]
fn leaving_the_cluster_removes_all_its_state() {
    let lab = Lab::started("leave", 2);
    let clean: Vec<_> = lab.hosts().map(weft_tests::Host::snapshot_without_cluster).collect();
    lab.host(1).cli("cluster init --advertise-addr 10.99.0.1").ok();
    lab.join(2, "worker");
    lab.nodes_ready(2);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop", "--replicas", "2"]);
    // The last manager can only leave by force. The failed attempt changes nothing.
    lab.host(1).cli("cluster leave").refused(1, &["manager"]);
    assert!(lab.host(1).cli("service ls").ok().contains("web"));
    lab.host(2).cli("cluster leave").ok();
    wait_clean(&lab, 2, &clean[1]);
    eventually("the cluster reports the node as down", PATIENCE, || {
        let list =
            lab.host(1).weft(&["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]).text()?;
        if list.contains("n2 Down") || !list.contains("n2") { Ok(()) } else { Err(list) }
    });
    // After the removal, the node can join again as a new one.
    lab.host(1).cli("node rm n2").ok();
    lab.join(2, "worker");
    eventually("the node is ready", PATIENCE, || {
        lab.host(1).weft(&["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]).has("n2 Ready")
    });
    lab.host(1).cli("cluster leave --force").ok();
    wait_clean(&lab, 1, &clean[0]);
    lab.host(2).cli("cluster leave --force").ok();
    wait_clean(&lab, 2, &clean[1]);
    for host in lab.hosts() {
        host.stop();
    }
    // The host can create a new cluster.
    lab.host(1).start();
    lab.host(1).cli("cluster init --advertise-addr 10.99.0.1").ok();
}

fn wait_clean(lab: &Lab, n: usize, clean: &weft_tests::Snapshot) {
    let host = lab.host(n);
    eventually(&format!("the state of n{n} is restored"), PATIENCE, || {
        let info = host.weft(&["info"]).text()?;
        let changes = clean.changes(&host.snapshot());
        let cgroups = host.container_cgroups();
        let left = host.sh("ss -H -ltnup | grep -E ':(2377|4789) ' || true").ok();
        if info.contains("Cluster: inactive")
            && changes.is_empty()
            && cgroups.is_empty()
            && left.is_empty()
        {
            Ok(())
        } else {
            Err(format!("{changes:#?} {cgroups:?} {left} {info}"))
        }
    });
    let keys = format!("grep -rlE 'PRIVATE KEY' {} || true", host.state_dir().display());
    assert_eq!(host.sh(&keys).ok(), "", "keys remain after leaving");
}

/// Creates a cluster whose node 3 runs a container, is disconnected, and was removed without force
/// while it was down. Returns the container's address.
fn removed_while_cut_off(name: &str) -> (Lab, String) {
    let lab = Lab::cluster(name, 1, 2);
    lab.network("shop", "10.20.0.0/28");
    lab.serve("away", &["--network", "shop", "--constraint", "node.hostname==n3"]);
    let address =
        lab.host(3).container("away").address("shop").expect("the container has an address");
    lab.cut(3);
    eventually("n3 is down", PATIENCE, || {
        let list = lab.host(1).weft(&["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]);
        list.has("n3 Down")
    });
    let said = lab.host(1).cli("node rm n3");
    assert_eq!(said.ok(), "n3");
    assert!(said.stderr.contains("1 addresses stay reserved"), "{said}");
    assert!(said.stderr.contains("hint: "), "{said}");
    // The network is filled with tasks. None may get the address, which is still in use on the
    // disconnected node.
    let all = ["--network", "shop", "--constraint", "node.hostname==n2", "--replicas", "20", "-d"];
    let image = lab.image();
    let create = ["service", "create", "--name", "many"];
    lab.host(1).weft(&[&create[..], &all, &[&image, "sleep", "1000000"]].concat()).ok();
    eventually("the network is full", PATIENCE, || {
        let tasks =
            ["service", "ps", "many", "--no-trunc", "--format", "{{.CurrentState}} {{.Error}}"];
        let tasks = lab.host(1).weft(&tasks).text()?;
        let ready = tasks.contains("address") && tasks.matches("Running").count() >= 8;
        if ready { Ok(()) } else { Err(tasks) }
    });
    for container in lab.host(2).containers("many") {
        assert_ne!(container.address("shop").as_deref(), Ok(address.as_str()));
    }
    lab.host(3).container("away").sh(&format!("ip addr | grep -q {address}/")).ok();
    lab.host(1).cli("service rm away many").ok();
    let wait = "only the removed node's task uses the network";
    eventually(wait, PATIENCE, || {
        let said = lab.host(1).cli("network rm shop");
        let only = said.stderr.contains("task away.1") && !said.stderr.contains("many");
        if said.code == 1 && only { Ok(()) } else { Err(said.to_string()) }
    });
    (lab, address)
}

#[test]
#[ignore = "soak: waits for nodes to be taken for down"]
fn removed_node_stops_its_tasks_and_releases_their_addresses() {
    let (lab, _) = removed_while_cut_off("heard");
    lab.heal();
    eventually("the network is unused", PATIENCE, || lab.host(1).cli("network rm shop").text());
    assert!(lab.host(3).containers("away").is_empty(), "the container still runs");
    lab.host(3).weft(&["info"]).prints(&["is not a member"]);
    // The tasks do not start again with the daemon, and the node can leave and join.
    lab.host(3).restart();
    assert!(lab.host(3).containers("away").is_empty());
    lab.host(3).cli("cluster leave").ok();
    lab.join(3, "worker");
    lab.nodes_ready(3);
}

#[test]
#[ignore = "soak: waits until the addresses are released"]
fn forced_removal_releases_the_addresses_of_an_unreachable_node() {
    let (lab, _) = removed_while_cut_off("forced");
    lab.host(1).cli("node rm n3").refused(1, &["n3"]);
    lab.host(1).cli("node rm --force n3").ok();
    lab.host(1).cli("network rm shop").ok();
    lab.host(1).cli("node rm --force n3").refused(1, &["n3"]);
    // The node still stops its tasks when it is connected again.
    lab.heal();
    eventually("the container has ended", PATIENCE, || lab.host(3).cli("ps -q").is(""));
}

#[test]
fn node_that_joins_again_stays_no_edge_and_is_told_of_its_labels() {
    let lab = Lab::cluster("lost-labels", 1, 1);
    let manager = lab.host(1);
    let worker = lab.host(2);
    manager.cli("node update --label-add weft.edge=false --label-add disk=ssd n2").ok();
    worker.cli("cluster leave").ok();
    let join = format!("cluster join --token {} 10.99.0.1:2377", lab.token("worker"));
    worker.cli(&join).warns(&[r#"has lost the labels "disk=ssd";"#]);
    let labels = manager.weft(&["node", "inspect", "-f", "{{json .Spec.Labels}}", "n2"]).ok();
    assert_eq!(labels, r#"{"weft.edge":"false"}"#);

    assert_eq!(manager.cli("audit").stderr, "");
    worker.cli("cluster leave").ok();
    manager.cli("node rm --force n2").ok();
    manager.cli("audit --user nobody").warns(&["the calls at n2 are missing"]);
}
