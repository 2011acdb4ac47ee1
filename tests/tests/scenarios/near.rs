//! Services that prefer near tasks, and nodes that may be away for longer.

use std::collections::BTreeSet;

use weft_tests::{Lab, TIMEOUT, eventually};

use crate::publish::{client::tcp, connect, weft, words};

/// Waits until the tasks on exactly these hosts answer a series of connections.
#[track_caller]
fn served_by(pid: u32, to: &str, hosts: &str) {
    eventually(&format!("{hosts} serve {to}"), TIMEOUT, || {
        let names = (0..12).map(|_| tcp(pid, to).map(|connection| connection.greeting.task));
        let names = Vec::from_iter(names.collect::<Result<BTreeSet<_>, _>>()?).join(" ");
        if names == hosts { Ok(()) } else { Err(names) }
    });
}

#[test]
fn connections_stay_near_while_a_task_serves_there() {
    let lab = Lab::cluster("near", 1, 2);
    for line in ["zone=a n1", "zone=A n2"] {
        weft(&lab, &format!("node update --label-add {line}")).ok();
    }
    lab.network("shop", "10.20.0.0/24");
    let clients = lab.clients("shop");
    let flags = "--network shop --mode global --constraint node.labels.off!=1 \
                 --hostname {{.Node.Hostname}} --prefer-near node";
    lab.serve("web", &words(&format!("{flags} -p 8080:80")));
    lab.serve("rr", &words(&format!("{flags} --endpoint-mode dnsrr")));
    let vip = clients[0].eventually("web has a name", 10, |c| c.lookup("web")).remove(0);
    let ways = |n: usize| {
        let client = clients[n - 1].pid().expect("a process") as u32;
        [(client, format!("{vip}:80")), (lab.outside_pid(), format!("10.99.0.{n}:8080"))]
    };
    let reaches = |n: usize, hosts: &str| {
        ways(n).iter().for_each(|(pid, to)| served_by(*pid, to, hosts));
        clients[n - 1].eventually("the name leads to the same nodes", 30, |c| {
            let greetings = c.lookup("rr")?.into_iter().map(|task| c.tcp(&task, 80));
            let greetings = greetings.collect::<Result<BTreeSet<_>, _>>()?;
            let names = greetings.iter().filter_map(|line| line.split(' ').next());
            if names.eq(hosts.split(' ')) { Ok(()) } else { Err(format!("{greetings:?}")) }
        });
    };
    let prefer = |near: &str| {
        for service in ["web", "rr"] {
            weft(&lab, &format!("service update -d --prefer-near {near} {service}")).ok();
        }
    };
    reaches(1, "n1");
    reaches(3, "n3");
    assert_eq!(clients[0].lookup("tasks.rr").expect("addresses").len(), 3);
    for service in ["web", "rr"] {
        let trace = weft(&lab, &format!("trace {} {service}:80", clients[0].id()));
        trace.prints(&["prefers tasks on this node; ready there: 1"]);
    }

    // Connections to other nodes outlive the return of the near task.
    weft(&lab, "node update --label-add off=1 n1").ok();
    reaches(1, "n2 n3");
    let mut far = ways(1).map(|(pid, to)| connect(pid, &to));
    weft(&lab, "node update --label-rm off n1").ok();
    reaches(1, "n1");
    for connection in &mut far {
        connection.echo("line").expect("the connection is kept");
    }

    prefer("zone");
    weft(&lab, "service inspect --pretty web").prints(&["Prefer Near:\tnode.labels.zone"]);
    reaches(1, "n1 n2");
    reaches(3, "n1 n2 n3");
    weft(&lab, "node update --label-add zone=b n2").ok();
    reaches(2, "n2");
    weft(&lab, "service update --prefer-near zone=a web").refused(1, &["without a value"]);
    prefer("none");
    reaches(2, "n1 n2 n3");
}

#[test]
#[ignore = "soak: a further case"]
fn node_keeps_its_tasks_for_its_own_time() {
    let lab = Lab::cluster_with_real_timers("down-after", 1, 2);
    let status = |node: &str| weft(&lab, &format!("node inspect -f {{{{.Status.State}}}} {node}"));
    for bad in ["4s", "25h"] {
        weft(&lab, &format!("node update --down-after {bad} n2")).refused(1, &["5s to 24h"]);
    }
    weft(&lab, "node update --down-after 1h --label-add line=dsl n2").ok();
    weft(&lab, "node update --availability active n2").ok();
    weft(&lab, "node inspect --pretty n2").prints(&["Down after:\t\t1h0m0s", "line=dsl"]);
    lab.network("shop", "10.20.0.0/24");
    lab.serve("web", &words("--network shop --constraint node.labels.line==dsl"));
    let client = lab.clients("shop").remove(0);
    let vip = client.eventually("web has a name", 10, |c| c.lookup("web")).remove(0);
    let mut connection = connect(client.pid().expect("a process") as u32, &format!("{vip}:80"));
    let tasks = || weft(&lab, "service ps -q web").ok();
    let before = tasks();

    // The node with the default time leaves last, so it is the clock. A new leader counts anew.
    lab.cut(2);
    lab.cut(3);
    lab.host(1).restart();
    eventually("n3 is down", TIMEOUT, || status("n3").is("down"));
    assert_eq!(status("n2").ok(), "disconnected");
    assert_eq!(tasks(), before);
    let doctor = weft(&lab, "doctor").stdout;
    assert!(doctor.contains("replaced only after 1h0m0s"), "{doctor}");
    lab.heal();
    connection.echo("line").expect("the connection has waited for the node");

    eventually("n2 is back", TIMEOUT, || status("n2").is("ready"));
    lab.cut(2);
    eventually("n2 is silent", TIMEOUT, || status("n2").is("disconnected"));
    weft(&lab, "node update --down-after default n2").ok();
    eventually("n2 is down", TIMEOUT, || status("n2").is("down"));
    assert!(!weft(&lab, "node inspect n2").ok().contains("DownAfter"));
}
