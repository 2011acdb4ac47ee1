//! The processes that outlive the daemon: their rights, crashes, stalls and upgrades.
#![allow(clippy::unwrap_used)]

use std::{
    fs,
    io::{self, Write as _},
    net::TcpStream,
    os::unix::fs::MetadataExt as _,
    path::Path,
    sync::mpsc,
    thread,
    time::Duration,
};

use weft_tests::{Host, Lab, TIMEOUT, eventually, inside, weft_binary};

use crate::{
    devices::{Connection, connect, reaches},
    publish::{drain::Load, weft, words},
};

/// Open connections through each helper of n1 to tasks on n2.
pub struct Traffic<'a> {
    lab: &'a Lab,
    connections: Vec<Connection>,
}

impl<'a> Traffic<'a> {
    pub fn start(lab: &'a Lab) -> Self {
        weft(lab, "network create -d overlay -o encrypted shop").ok();
        let flags = "--network shop --constraint node.hostname==n2";
        lab.serve("echo", &words(&format!("{flags} --replicas 4 -p 8060:80")));
        reaches_port(lab);
        let mut connections = vec![Connection::to(lab.host(3), "10.99.0.1", 8060)];
        lab.service("site", &words(flags), &words("busybox httpd -f -h /etc"));
        weft(lab, "route create -d --no-tls site.test site:80").ok();
        connect(lab, 3, "laptop", "--allow echo:80 --gateway n1");
        reaches(lab, 3, "echo");
        connections.push(Connection::open(lab.host(3), "echo"));
        let mut traffic = Self { lab, connections };
        traffic.works();
        traffic
    }

    #[track_caller]
    fn works(&mut self) {
        self.connections.iter_mut().for_each(Connection::works);
        let request = "curl -fsS -m 5 --noproxy '*' -H 'Host: site.test' 10.99.0.1/passwd";
        eventually("the route answers", TIMEOUT, || self.lab.outside(request).has("root"));
    }

    /// Restarts both daemons with `start`, and waits until no process runs the program `old`.
    pub fn upgrade(&mut self, old: &Path, start: impl Fn(&Host)) {
        let lab = self.lab;
        let load =
            Load::start([1, 1, 2, 2].map(|n| (lab.outside_pid(), format!("10.99.0.{n}:8060"))));
        for host in [lab.host(2), lab.host(1)] {
            host.stop();
            during_a_request(lab, host, || start(host));
            lab.nodes_ready(2);
            leaves_no_process_of(host, old);
            self.works();
            load.assert_no_failure(&format!("upgrade of {}", host.name()));
        }
    }

    pub fn remove(self) {
        weft(self.lab, "device rm laptop").ok();
        weft(self.lab, "service rm site").ok();
        weft(self.lab, "service rm echo").ok();
    }
}

/// Runs `change` between two lines of a request to the edge, which must answer it.
fn during_a_request(lab: &Lab, host: &Host, change: impl FnOnce()) {
    let address = (host.ip(), 80);
    let mut request = inside(lab.outside_pid(), || TcpStream::connect(address)).unwrap();
    request.write_all(b"GET /passwd HTTP/1.0\r\n").unwrap();
    let (changing, changed) = mpsc::channel::<()>();
    let client = thread::spawn(move || {
        // The edge waits ten seconds for headers, and a busy machine can need longer for the change.
        let _ = changed.recv_timeout(Duration::from_secs(8));
        request.write_all(b"Host: site.test\r\n\r\n").unwrap();
        io::read_to_string(request).unwrap()
    });
    change();
    drop(changing);
    let answer = client.join().unwrap();
    assert!(answer.contains("root"), "{} answered {answer:?}", host.name());
}

fn reaches_port(lab: &Lab) {
    let request = format!("{} tcp 10.99.0.1 8060", lab.peer());
    eventually("the port answers", TIMEOUT, || lab.outside(&request).text());
}

fn command_line(pid: &i32) -> String {
    fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default()
}

#[track_caller]
pub fn leaves_no_process_of(host: &Host, program: &Path) {
    let file = |path: &Path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
    eventually("no process runs the former program", TIMEOUT, || {
        let mut left = host.processes();
        left.retain(|pid| file(format!("/proc/{pid}/exe").as_ref()) == file(program));
        left.first().map(command_line).map_or(Ok(()), Err)
    });
}

/// Waits until the host has one such helper, which is not `former`.
#[track_caller]
fn helper(host: &Host, verb: &str, former: i32) -> i32 {
    eventually(&format!("a new {verb} runs"), TIMEOUT * 2, || {
        let mut found = host.processes();
        found.retain(|pid| command_line(pid).starts_with(&format!("weft\0{verb}\0")));
        match found[..] {
            [pid] if pid != former => Ok(pid),
            _ => Err(format!("{found:?}")),
        }
    })
}

#[test]
fn each_helper_is_confined_and_replaced_after_a_crash_a_stall_and_an_upgrade() {
    let lab = Lab::new("helpers", 3);
    lab.hosts().for_each(Host::use_real_timers);
    lab.hosts().take(2).for_each(Host::start);
    lab.found(1, 1);
    let (mut traffic, n1, n2) = (Traffic::start(&lab), lab.host(1), lab.host(2));
    let mut routes = 0..;
    for (verb, user, capabilities, files) in [
        ("wire", 65531, "1400", 1),
        ("gateway", 65530, "0400", 0),
        ("edge", 65533, "0000", 0),
        ("resolver", 65529, "1000", 0),
    ] {
        let mut pid = helper(n1, verb, 0);
        for thread in fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten() {
            // The thread of a connection may have ended.
            let Ok(status) = fs::read_to_string(thread.path().join("status")) else { continue };
            assert!(status.contains(&format!("Uid:\t{user}\t{user}\t{user}")), "{status}");
            assert!(status.contains(&format!("CapPrm:\t{capabilities:0>16}")), "{status}");
        }
        assert_eq!(fs::read_dir(format!("/proc/{pid}/root")).unwrap().flatten().count(), files);
        for signal in ["KILL", "STOP"] {
            n1.sh(&format!("kill -{signal} {pid}")).ok();
            // Without a change, the daemon asks wire and edge only every 30 seconds.
            let number = routes.next().unwrap();
            weft(&lab, &format!("network create n{number}")).ok();
            weft(&lab, &format!("route create -d --no-tls n{number}.test site:80")).ok();
            pid = helper(n1, verb, pid);
            reaches(&lab, 3, "echo");
            traffic.works();
        }
    }
    let mut pid = 0;
    for signal in ["KILL", "STOP"] {
        n2.stop();
        pid = helper(n2, "stand-in", pid);
        n2.sh(&format!("kill -{signal} {pid}")).ok();
        n2.start();
        lab.nodes_ready(2);
    }
    reaches_port(&lab);
    let next = lab.dir().join("weft");
    fs::copy(weft_binary(), &next).unwrap();
    traffic.upgrade(&weft_binary(), |host| {
        host.runs(&next);
        host.start();
    });
}
