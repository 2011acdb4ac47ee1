//! Broken paths between live nodes, and between the managers and their workers.
#![allow(clippy::unwrap_used)]

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::TcpStream,
    time::Duration,
};

use weft_tests::{Lab, TIMEOUT, eventually, inside, requests, stays};

use crate::publish::words;

const UDP: &str = "meta l4proto udp";

/// Runs `web` on both workers.
fn shop(name: &str, options: &str) -> Lab {
    let lab = Lab::cluster(name, 1, 2);
    lab.host(1).cli(&format!("network create -d overlay {options} shop")).ok();
    lab.serve("web", &words("--mode global --network shop -p 8080:80 --constraint node.role==worker --hostname {{.Node.Hostname}}"));
    lab
}

#[track_caller]
fn shows(lab: &Lab, n: usize, command: &str, part: &str) {
    eventually(&format!("{command} shows {part}"), TIMEOUT * 2, || {
        let output = lab.host(n).cli(command);
        if output.stdout.contains(part) { Ok(()) } else { Err(output.to_string()) }
    });
}

/// Waits until exactly these nodes answer at the VIP and the published port of n2.
#[track_caller]
fn served_by(lab: &Lab, nodes: &[&str]) {
    let client = lab.host(2).container("web");
    let vip = format!("{}:80", client.lookup("web").unwrap()[0]);
    for (pid, to) in [(client.pid().unwrap() as u32, &*vip), (lab.outside_pid(), "10.99.0.2:8080")]
    {
        eventually(&format!("{nodes:?} answer at {to}"), TIMEOUT * 2, || {
            let mut names =
                Vec::from_iter(requests(pid, to, 8)?.iter().map(|it| it[..2].to_owned()));
            names.sort();
            names.dedup();
            if names == nodes { Ok(()) } else { Err(format!("{names:?}")) }
        });
    }
}

#[test]
#[ignore = "soak: a further case"]
fn node_leaves_out_the_tasks_that_it_cannot_reach_also_without_managers() {
    let lab = shop("paths-plain", "--attachable");
    served_by(&lab, &["n2", "n3"]);
    lab.lose(&[(2, 3, UDP)]);
    served_by(&lab, &["n2"]);
    for command in ["top", "doctor"] {
        shows(&lab, 1, command, "VXLAN packets from n2 to n3 are lost");
    }
    shows(
        &lab,
        1,
        "node links n2 --format {{.Peer}}:{{.Loss}}:{{.Why}}",
        "n3:100%:UDP packets to this peer",
    );
    let tasks = [2, 3].map(|n| lab.host(n).container("web"));
    let order = tasks.each_ref().map(|it| it.address("shop").unwrap()).join("\n");
    for _ in 0..8 {
        tasks[0].sh("nslookup -type=a tasks.web. | grep -o '10\\.[0-9.]*$'").is(&order).unwrap();
    }
    lab.lose(&[]);
    served_by(&lab, &["n2", "n3"]);
    shows(&lab, 1, "top", "are healthy");
    lab.host(1).kill9();
    lab.lose(&[(3, 2, "")]);
    served_by(&lab, &["n2"]);
}

#[test]
fn connection_survives_a_detour_a_restart_and_the_return() {
    let lab = shop("paths-detour", "-o encrypted");
    served_by(&lab, &["n2", "n3"]);
    let [client, server] = [2, 3].map(|n| lab.host(n).container("web"));
    let to = (server.address("shop").unwrap(), 80);
    let stream = inside(client.pid().unwrap() as u32, || TcpStream::connect(to)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut lines = BufReader::new(&stream).lines().skip(1);
    let mut takes = |path: &str| {
        shows(&lab, 2, "node links --format {{.Peer}}:{{.Path}}", &format!("n3:{path}"));
        writeln!(&stream, "{path}").unwrap();
        assert_eq!(lines.next().unwrap().unwrap(), path);
        served_by(&lab, &["n2", "n3"]);
    };
    lab.lose(&[(2, 3, ""), (3, 2, "")]);
    takes("relay n1");
    shows(&lab, 1, "top", "note: the path between n2 and n3 is broken");
    lab.host(2).restart();
    takes("relay n1");
    lab.lose(&[]);
    takes("direct");
}

#[test]
#[ignore = "soak: waits for nodes to be taken for down"]
fn manager_that_is_cut_off_stops_neither_tasks_nor_routes() {
    let lab = shop("paths-manager", "--attachable");
    lab.host(1).cli("route create -d --no-tls a.test web:80").ok();
    let has_edge = || lab.host(2).sh("ss -Htln sport 80").has("LISTEN");
    eventually("n2 serves routes", TIMEOUT, has_edge);
    let tasks = || lab.host(1).cli("service ps -q -f desired-state=running web");
    let before = tasks().ok();
    lab.lose(&[(1, 2, ""), (1, 3, ""), (2, 1, ""), (3, 1, "")]);
    stays("the tasks stay", Duration::from_secs(12), || tasks().is(&before));
    let closed = (1, 2, "tcp dport 2377");
    lab.lose(&[closed, (3, 1, "")]);
    lab.nodes_ready(2);
    served_by(&lab, &["n2"]);
    lab.lose(&[closed]);
    lab.nodes_ready(3);
    assert_eq!(tasks().ok(), before);
    shows(&lab, 1, "node inspect n2", "\"Closed\": true");
    stays("n2 serves routes", Duration::from_secs(3), has_edge);
}

#[test]
#[ignore = "soak: takes over half a minute"]
fn dead_link_of_an_ecmp_group_is_avoided_and_reported() {
    let lab = shop("paths-ecmp", "--attachable");
    served_by(&lab, &["n2", "n3"]);
    let quarter = "udp sport & 3 == 0";
    lab.lose(&[(2, 3, quarter), (3, 2, quarter)]);
    shows(&lab, 1, "top", "the path between n2 and n3 loses many packets");
    shows(&lab, 1, "node links n2", "many packets are lost");
    served_by(&lab, &["n2"]);
    lab.lose(&[]);
    served_by(&lab, &["n2", "n3"]);
}

#[test]
#[ignore = "soak: takes over half a minute"]
fn lossy_encrypted_link_takes_a_clean_relay_and_returns() {
    let lab = shop("paths-lossy", "-o encrypted");
    served_by(&lab, &["n2", "n3"]);
    let quarter = "numgen random mod 4 0";
    lab.lose(&[(2, 3, quarter), (3, 2, quarter)]);
    shows(&lab, 1, "top", "loses many packets: encrypted networks take a detour");
    shows(
        &lab,
        2,
        "node links --format {{.Peer}}:{{.Path}}:{{.Why}}",
        "n3:relay n1:a shorter path loses",
    );
    // The probes inside the network must be clean for this.
    served_by(&lab, &["n2", "n3"]);
    lab.lose(&[]);
    shows(&lab, 2, "node links --format {{.Peer}}:{{.Path}}:{{.Why}}.", "n3:direct:.");
}

#[test]
#[ignore = "soak: a further case"]
fn new_task_is_not_sent_to_a_node_whose_daemon_has_stopped() {
    let lab = shop("paths-stranger", "--attachable");
    served_by(&lab, &["n2", "n3"]);
    lab.host(3).stop();
    served_by(&lab, &["n2", "n3"]);
    lab.serve("late", &words("--network shop --constraint node.hostname==n2"));
    let late = lab.host(2).container("late");
    requests(late.pid().unwrap() as u32, &format!("{}:80", late.lookup("web").unwrap()[0]), 8)
        .unwrap();
    lab.host(3).start();
    served_by(&lab, &["n2", "n3"]);
}
