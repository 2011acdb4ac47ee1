//! Names and their rules while the daemon is away.

use std::{fs, net::TcpStream, thread, time::Duration};

use weft_tests::{Host, TIMEOUT, eventually, inside, weft_binary};

use super::{cluster, pid, resolve};
use crate::{
    helpers::leaves_no_process_of,
    publish::{weft, words},
};

#[test]
#[ignore = "soak: a further case"]
fn names_and_their_rules_outlive_the_daemon_and_an_upgrade() {
    let (lab, _servers) = cluster("names-alone");
    let host = lab.host(2);
    lab.serve(
        "web",
        &words("--network net --constraint node.hostname==n2 --egress *.alias.example:80"),
    );
    let pid = pid(&host.container("web"));
    let connects = |last: u8, port, timeout| {
        inside(pid, || {
            TcpStream::connect_timeout(&([198, 19, 0, last], port).into(), timeout).is_ok()
        })
    };
    let is_closed = |last, port| !connects(last, port, Duration::from_millis(300));
    let check = |last: u8| {
        assert!(is_closed(last, 80));
        let names = ["web", &format!("198-19-0-{last}.alias.example"), "other.example"];
        assert_eq!(
            inside(pid, || names.map(|name| resolve(name, false).is_some())),
            [true, true, false]
        );
        assert!(connects(last, 80, TIMEOUT) && is_closed(last, 81));
    };
    host.stop();
    check(1);

    let next = lab.dir().join("weft");
    fs::copy(weft_binary(), &next).expect("the lab is writable");
    host.runs(&next);
    thread::scope(|scope| {
        let upgrade = scope.spawn(|| {
            host.start();
            leaves_no_process_of(host, &weft_binary());
            lab.nodes_ready(2);
        });
        inside(pid, || {
            while !upgrade.is_finished() {
                resolve("web", false).expect("no query fails");
            }
        });
    });
    assert!(connects(1, 80, TIMEOUT), "an earlier answer stays open");
    host.kill9();
    check(2);
    host.start();
    lab.nodes_ready(2);
    weft(&lab, "service update --egress none web").ok();
    assert!(is_closed(2, 80));
    weft(&lab, "service rm web").ok();
    ends_resolver(host);
}

fn ends_resolver(host: &Host) {
    let is_resolver = |pid: &i32| {
        fs::read(format!("/proc/{pid}/cmdline"))
            .is_ok_and(|line| line.starts_with(b"weft\0resolver"))
    };
    eventually("the resolver ends", TIMEOUT, || {
        host.processes().into_iter().find(is_resolver).map_or(Ok(()), |pid| Err(pid.to_string()))
    });
}
