//! Daemons that are stopped on purpose while their containers run on.

use std::{
    io::{self, Read as _, Write as _},
    net::TcpStream,
    time::Duration,
};

use weft_tests::{Host, Lab, TIMEOUT, eventually, inside, stays};

use crate::publish::{client::tcp, tasks_behind, weft, words};

/// Longer than the time after which a silent node is down.
const LONG: Duration = Duration::from_secs(9);

fn has_status(asked: &Host, node: &Host, wanted: &str) -> Result<(), String> {
    let line = format!("node ls -f name={} --format {{{{.Status}}}}", node.name());
    asked.cli(&line).is(wanted)
}

/// Does what the systemd unit does after the daemon's exit, when the host shuts down.
fn shut_down(host: &Host) {
    let state = host.state_dir().display().to_string();
    host.weft(&["system", "reset", "--force", "--keep-state", "--state-dir", &state]).ok();
}

#[test]
#[ignore = "soak: waits for nodes to be taken for down"]
fn tasks_of_a_stopped_leader_serve_until_they_end_or_the_host_shuts_down() {
    let lab = Lab::cluster_with_real_timers("stopped-leader", 3, 0);
    lab.serve("web", &words("--mode global -p 8080:80"));
    let leader = lab.leader(1).expect("a leader");
    let (host, other) = (lab.host(leader), lab.host(leader % 3 + 1));
    lab.serve("single", &["--constraint", &format!("node.hostname=={}", host.name())]);
    let single = host.container("single").pid().expect("a process");
    let (outside, to) = (lab.outside_pid(), format!("{}:8080", other.ip()));
    let tasks = tasks_behind(outside, &to, 3);

    host.stop();
    eventually("the node is shown as stopped", TIMEOUT, || has_status(other, host, "Stopped"));
    stays("the node stays stopped", LONG, || has_status(other, host, "Stopped"));
    assert_eq!(tasks_behind(outside, &to, 3), tasks);

    lab.outside(&format!("kill -9 {single}")).ok();
    eventually("the end of a task is reported", TIMEOUT, || {
        other.cli("service ps single --no-trunc --format {{.Error}}").has("non-zero exit (137)")
    });

    shut_down(host);
    for _ in 0..6 {
        tcp(outside, &to).expect("no connection goes to the host that was shut down");
    }
    eventually("the node is down", TIMEOUT, || has_status(other, host, "Down"));
}

#[test]
#[ignore = "soak: a further case"]
fn stopped_node_is_down_when_its_host_fails_or_the_grace_period_ends() {
    let lab = Lab::cluster_with_real_timers("stopped-workers", 1, 2);
    let (manager, failing, waiting) = (lab.host(1), lab.host(2), lab.host(3));
    lab.serve("web", &words("--mode global"));
    for host in [failing, waiting] {
        host.stop();
        has_status(manager, host, "Stopped").expect("the daemon has reported its stop");
    }
    failing.start();
    eventually("the node is back", TIMEOUT, || has_status(manager, failing, "Ready"));
    failing.stop();
    lab.cut(2);
    eventually("the failed host is down", TIMEOUT, || has_status(manager, failing, "Down"));
    has_status(manager, waiting, "Stopped").expect("the other host still answers");

    weft(&lab, "cluster update --daemon-grace-period 8s").ok();
    eventually("the grace period ends", TIMEOUT, || has_status(manager, waiting, "Down"));
    eventually("the stand-in exits", TIMEOUT, || {
        if waiting.run_dir().join("stop.sock").exists() {
            Err("it runs".to_owned())
        } else {
            Ok(())
        }
    });
}

#[test]
#[ignore = "soak: a further case"]
fn workers_notice_the_shutdown_of_the_only_manager() {
    let lab = Lab::cluster_with_real_timers("stopped-manager", 1, 1);
    lab.serve("web", &words("--mode global -p 8080:80"));
    let (outside, to) = (lab.outside_pid(), "10.99.0.2:8080");
    let tasks = tasks_behind(outside, to, 2);
    lab.host(1).stop();
    assert_eq!(tasks_behind(outside, to, 2), tasks);
    shut_down(lab.host(1));
    tasks_behind(outside, to, 1);
}

#[test]
fn shutdown_lets_a_request_finish() {
    let lab = Lab::cluster_with_real_timers("stopped-draining", 1, 1);
    let slow =
        ["nc", "-ll", "-p", "80", "-e", "sh", "-c", "echo begun; read line; sleep 3; echo done"];
    lab.service("web", &words("--init -p 8080:80 --constraint node.role==worker"), &slow);
    let mut client = eventually("a request has begun", TIMEOUT, || {
        inside(lab.outside_pid(), || {
            let mut client = TcpStream::connect("10.99.0.1:8080")?;
            client.set_read_timeout(Some(TIMEOUT))?;
            client.read_exact(&mut [0; 6]).map(|()| client)
        })
        .map_err(|error| error.to_string())
    });
    lab.host(2).stop();
    client.write_all(b"\n").unwrap();
    shut_down(lab.host(2));
    assert_eq!(io::read_to_string(client).unwrap(), "done\n");
}
