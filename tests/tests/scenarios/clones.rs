//! A host with a copy of a node's disk never acts as that node while the original is there.

use std::time::Duration;

use weft_tests::{Host, Lab, TIMEOUT, eventually, stays};

/// Longer than the pauses between two requests for a session.
const WATCHED: Duration = Duration::from_secs(8);

fn copy_disk(original: &Host, clone: &Host) {
    original.stop();
    let (from, to) = (original.state_dir(), clone.state_dir());
    original.sh(&format!("cp -a {} {}", from.display(), to.display())).ok();
    original.start();
    original.eventually("the original is connected", 30, |host| {
        let report = host.cli("doctor").stdout;
        if report.contains("with manager") { Ok(()) } else { Err(report) }
    });
}

fn join(lab: &Lab, host: &Host) {
    host.weft(&["cluster", "join", "--token", &lab.token("worker"), "10.99.0.1:2377"]).ok();
}

#[test]
#[ignore = "soak: a further case"]
fn refused_clone_takes_neither_the_links_nor_the_place_nor_the_volume_of_its_original() {
    let lab = Lab::cluster_with_real_timers("clone", 1, 1);
    let (manager, original) = (lab.host(1), lab.host(2));
    let clone = &lab.more_hosts(3, 1)[0];
    manager.cli("network create -d overlay --opt encrypted shop").ok();
    let on_shop = |constraint| vec!["--network", "shop", "--constraint", constraint];
    lab.serve("client", &on_shop("node.role==manager"));
    lab.serve(
        "db",
        &[on_shop("node.role==worker"), vec!["--mount", "src=data,dst=/data"]].concat(),
    );
    copy_disk(original, clone);
    manager.cli("exec db touch /data/newer").ok();
    clone.start();
    clone.eventually("the clone is refused", 30, |host| host.cli("info").has("has a copy"));
    let tunnel = "ss -Huln sport ge :51820 and sport le :51900";
    assert_ne!(original.sh(tunnel).ok(), "");
    assert_eq!(clone.sh(tunnel).ok(), "");
    manager.container("client").pings("db");

    original.stop();
    stays("the node keeps its address", WATCHED, || {
        manager.cli("node inspect -f {{.Status.Addr}} n2").has(&original.ip())
    });
    original.start();

    clone.cli("cluster leave --force").ok();
    join(&lab, clone);
    original.cli("cluster leave").ok();
    join(&lab, original);
    eventually("the service has its data", TIMEOUT, || {
        manager.cli("exec db ls /data").has("newer")
    });
}

#[test]
fn clone_that_leaves_at_once_does_not_demote_its_original() {
    let lab = Lab::cluster_with_real_timers("clone-leaves", 3, 0);
    let clone = &lab.more_hosts(4, 1)[0];
    copy_disk(lab.host(2), clone);
    clone.start();
    clone.cli("cluster leave --force").ok();
    assert_eq!(lab.host(1).cli("node inspect -f {{.Spec.Role}} n2").ok(), "manager");
}

#[test]
#[ignore = "soak: a further case"]
fn clone_of_the_only_manager_gets_no_workers_while_the_original_restarts() {
    let lab = Lab::cluster_with_real_timers("clone-only", 1, 1);
    let (original, worker) = (lab.host(1), lab.host(2));
    let clone = &lab.more_hosts(3, 1)[0];
    copy_disk(original, clone);
    clone.start();
    clone.eventually("the clone knows that it is one", 30, |host| {
        host.sh(&format!("cat {}", host.log().display())).has("has a copy")
    });
    original.stop();
    stays("the clone keeps the original's address", WATCHED, || {
        clone.cli("node inspect -f {{.Status.Addr}} self").has(&original.ip())
    });
    original.start();
    worker.eventually("the worker is back", 30, |host| {
        let report = host.cli("doctor").stdout;
        if report.contains("with manager 10.99.0.1:") { Ok(()) } else { Err(report) }
    });
}
