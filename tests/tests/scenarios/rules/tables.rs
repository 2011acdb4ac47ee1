//! A task that fills the tables of its node.

use std::net::UdpSocket;

use weft_tests::{TIMEOUT, eventually, inside};

use super::{cluster, flows, pid};
use crate::publish::{weft, words};

#[test]
#[ignore = "soak: a further case"]
fn busy_task_leaves_others_their_replies_and_flows_and_is_reported() {
    let (lab, _servers) = cluster("rules-tables");
    for (name, flags) in [("echo", ""), ("busy", "--accept none "), ("quiet", "--accept none ")] {
        lab.serve(name, &words(&format!("{flags}--network net --constraint node.hostname==n2")));
    }
    let [echo, busy, quiet] = ["echo", "busy", "quiet"].map(|name| lab.host(2).container(name));
    let address = echo.address("net").expect("it has an address");
    quiet.tcp(&address, 81).expect_err("the port is closed");
    lab.host(2).sh("nft list counter bridge weft unrecorded").prints(&["packets 0 "]);
    inside(pid(&busy), || {
        for socket in [(); 4].map(|()| UdpSocket::bind("0.0.0.0:0").expect("a port is free")) {
            for port in 1_000..21_000 {
                socket.send_to(b"x", (&*address, port)).expect("the network is up");
            }
        }
    });
    quiet.udp(&address, 80).expect("the reply passes");
    assert!(flows(&lab, "quiet").contains("quiet>echo:80/udp=1,open"));
    eventually("top tells", TIMEOUT * 2, || {
        let top = weft(&lab, "top").stdout;
        let has = |table| top.contains(&format!("the {table} table of node n2 has overflowed"));
        if has("UDP reply") && has("flow") { Ok(()) } else { Err(top) }
    });
}
