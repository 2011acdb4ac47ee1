//! Renewal of certificates while the cluster runs, and after all of them have expired.

use std::time::Duration;

use weft_tests::{Lab, eventually, stays};

const PATIENCE: Duration = Duration::from_secs(60);

/// Creates three managers and a worker with certificates for one hour. Each host has its own clock.
fn cluster(name: &str) -> Lab {
    let lab = Lab::new(name, 4);
    for host in lab.hosts() {
        host.clock("+0");
        host.start();
    }
    let ip = lab.host(1).ip();
    let init = ["cluster", "init", "--advertise-addr", &ip, "--cert-expiry", "1h"];
    lab.host(1).weft(&init).ok();
    for n in [2, 3] {
        lab.join(n, "manager");
    }
    lab.join(4, "worker");
    lab.nodes_ready(4);
    lab
}

/// Returns the expiry time of the certificate of host `n`.
fn expiry(lab: &Lab, n: usize) -> String {
    let info = lab.host(n).cli("info --format json").json();
    info["Cluster"]["CertificateExpiresAt"].as_str().expect("the node has a certificate").to_owned()
}

/// Waits until all nodes have newer certificates than `before` and are ready, and returns the new
/// expiry times.
#[track_caller]
fn wait_renewed(lab: &Lab, when: &str, before: &[String]) -> Vec<String> {
    let now = eventually(&format!("{when}: all certificates are renewed"), PATIENCE, || {
        let now: Vec<String> = (1..=4).map(|n| expiry(lab, n)).collect();
        let all = now.iter().zip(before).all(|(now, before)| now > before);
        if all { Ok(now) } else { Err(format!("{now:?}, previously {before:?}")) }
    });
    eventually(&format!("{when}: all nodes are ready"), PATIENCE, || {
        let list = lab.host(1).cli("node ls --format {{.Status}}").text()?;
        if list.matches("Ready").count() == 4 { Ok(()) } else { Err(list) }
    });
    now
}

fn container_ids(lab: &Lab) -> Vec<String> {
    lab.hosts().flat_map(|host| host.containers("web")).map(|c| c.id().to_owned()).collect()
}

#[test]
#[ignore = "soak: waits for the recovery of each node"]
fn cluster_recovers_after_all_certificates_have_expired() {
    let lab = cluster("all-off");
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &["--network", "shop", "--replicas", "4"]);
    let before = container_ids(&lab);
    let certificates: Vec<String> = (1..=4).map(|n| expiry(&lab, n)).collect();
    for host in lab.hosts() {
        host.stop();
    }
    for host in lab.hosts() {
        host.clock("+1d");
        host.start();
    }
    wait_renewed(&lab, "a day later", &certificates);
    lab.host(2).cli("network create -d overlay later").ok();
    stays("healthy tasks continue to run", Duration::from_secs(5), || {
        let now = container_ids(&lab);
        if now == before { Ok(()) } else { Err(format!("{now:?}, previously {before:?}")) }
    });
    lab.host(3).cli("service scale web=5").ok();
}

#[test]
fn certificates_are_renewed_before_and_after_they_expire() {
    let lab = cluster("renewal");
    let mut certificates: Vec<String> = (1..=4).map(|n| expiry(&lab, n)).collect();
    // The first offset is in the last fifth of the lifetime, the second far after its end, as after
    // a suspension.
    for offset in ["+55m", "+12h"] {
        for host in lab.hosts() {
            host.clock(offset);
        }
        certificates = wait_renewed(&lab, offset, &certificates);
        let name = format!("net{}", &offset[1..]);
        lab.host(3).weft(&["network", "create", "-d", "overlay", &name]).ok();
    }

    // A manager whose clock alone is wrong blames the clock, not the other managers.
    let wrong = lab.host(2);
    wrong.kill9();
    wrong.clock("+3d");
    wrong.start();
    for args in [&["node", "ls"][..], &["info"]] {
        eventually("the clock is named", PATIENCE, || {
            let said = wrong.weft(args).to_string();
            if said.contains("compare the clocks") { Ok(()) } else { Err(said) }
        });
    }
}

#[test]
#[ignore = "soak: a further case"]
fn cluster_works_after_the_clock_of_its_leader_was_a_year_ahead() {
    let lab = Lab::new("was-ahead", 1);
    let host = lab.host(1);
    host.clock("+365d");
    host.start();
    host.weft(&["cluster", "init", "--advertise-addr", &host.ip()]).ok();
    lab.serve("web", &["--replicas", "2"]);
    let future = expiry(&lab, 1);
    host.clock("+0");
    eventually("doctor names the gap", PATIENCE, || {
        let said = host.cli("doctor").stdout;
        if said.contains("clock went back by 36") { Ok(()) } else { Err(said) }
    });
    eventually("the certificate is valid", PATIENCE, || {
        let now = expiry(&lab, 1);
        if now < future { Ok(()) } else { Err(now) }
    });
    host.cli("service update --force --update-delay 1s --update-monitor 1s web").ok();
    let worker = &lab.more_hosts(2, 1)[0];
    worker.start();
    worker.weft(&["cluster", "join", "--token", &lab.token("worker"), "10.99.0.1:2377"]).ok();
}
