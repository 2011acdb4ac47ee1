//! Managers that were demoted or removed still have their certificates.

use std::{
    io::{BufRead as _, BufReader},
    process::Stdio,
};

use weft_tests::{Lab, TIMEOUT, eventually};

use crate::publish::{weft, words};

#[test]
#[ignore = "soak: a further case"]
fn former_manager_has_no_access_to_a_worker() {
    let lab = Lab::cluster_with_real_timers("former-manager", 3, 1);
    let (demoted, removed, worker) = (lab.host(2), lab.host(3), lab.host(4));
    weft(&lab, &format!("--node n4 run -d --name c {} sleep 1000000", lab.image())).ok();
    let exec = words("--node n4 exec c true");
    removed.weft(&exec).ok();

    removed.kill9();
    eventually("the manager is removed", TIMEOUT, || weft(&lab, "node rm --force n3").text());
    // The manager must not learn of its removal.
    lab.cut_one_way(3, 1);
    lab.cut_one_way(3, 2);
    removed.start();
    let refused = removed.weft(&exec);
    assert!(refused.code != 0 && refused.stderr.contains("is not a manager"), "{refused}");

    let argv = demoted.weft_argv(&["--node", "n4", "exec", "c", "sh", "-c", "echo; sleep 1000000"]);
    let mut command = demoted.command(&argv.iter().map(String::as_str).collect::<Vec<_>>());
    command.stderr(Stdio::null());
    let mut open = command.stdout(Stdio::piped()).spawn().expect("weft starts");
    let mut output = BufReader::new(open.stdout.take().expect("a pipe"));
    output.read_line(&mut String::new()).expect("the command runs");
    weft(&lab, "node demote n2").ok();
    eventually("the open call ends", TIMEOUT, || {
        open.try_wait().expect("a child process").ok_or("it runs".to_owned())
    });

    worker.restart();
    eventually("a manager has access", TIMEOUT, || lab.host(1).weft(&exec).text());
    assert_ne!(removed.weft(&exec).code, 0);
}

#[test]
#[ignore = "soak: a further case"]
fn manager_that_was_removed_while_it_was_off_founds_no_second_cluster() {
    let lab = Lab::cluster_with_real_timers("removed-founder", 3, 0);
    let removed = lab.host(3);
    weft(&lab, &format!("cluster client-cert ci --dir {}", lab.dir().display())).ok();
    removed.kill9();
    eventually("the manager is down", TIMEOUT, || weft(&lab, "node ls").has("Down"));
    weft(&lab, "cluster client-cert --revoke ci").ok();
    weft(&lab, "node rm --force n3").ok();
    removed.start();
    removed.cli("cluster init --force-new-cluster").refused(1, &["the cluster is running"]);
    eventually("it blames no other manager", TIMEOUT, || {
        let said = removed.cli("node ls").stderr;
        said.contains("this node was removed").then_some(()).ok_or(said)
    });
}
