//! A client that uses one source port for several nodes.

use std::{
    io::{self, BufRead as _, BufReader, Write as _},
    net::{SocketAddr, TcpStream},
    os::fd::AsRawFd as _,
};

use nix::sys::{
    socket::{self, AddressFamily, SockFlag, SockType, SockaddrStorage, sockopt},
    time::TimeVal,
};
use weft_tests::{Lab, inside};

use super::{connect, words};

fn open(from: &str, to: &str) -> io::Result<BufReader<TcpStream>> {
    let [from, to] = [from, to].map(|text| text.parse::<SocketAddr>().expect("an address"));
    let family = if to.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let fd = socket::socket(family, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
    socket::setsockopt(&fd, sockopt::ReuseAddr, &true)?;
    socket::setsockopt(&fd, sockopt::SendTimeout, &TimeVal::new(10, 0))?;
    socket::setsockopt(&fd, sockopt::ReceiveTimeout, &TimeVal::new(10, 0))?;
    socket::bind(fd.as_raw_fd(), &SockaddrStorage::from(from))?;
    socket::connect(fd.as_raw_fd(), &SockaddrStorage::from(to))?;
    Ok(BufReader::new(fd.into()))
}

fn line(stream: &mut BufReader<TcpStream>) -> String {
    let mut line = String::new();
    stream.read_line(&mut line).expect("the task answers");
    line.trim().to_owned()
}

#[test]
#[ignore = "soak: a further case"]
fn one_source_port_reaches_a_task_through_every_node() {
    let lab = Lab::cluster_with_real_timers("publish-same-port", 1, 2);
    lab.serve("web", &words("-p 8080:80 --constraint node.hostname==n1"));
    let outside = lab.outside_pid();
    for n in 1..=3 {
        connect(outside, &format!("10.99.0.{n}:8080"));
    }
    let mut streams = [2, 1, 3].map(|n| {
        let opened = inside(outside, || open("10.99.0.254:20001", &format!("10.99.0.{n}:8080")));
        opened.unwrap_or_else(|error| panic!("through n{n}: {error}"))
    });
    for (number, stream) in streams.iter_mut().enumerate() {
        assert!(line(stream).ends_with(" 10.99.0.254"), "the task sees the client");
        writeln!(stream.get_mut(), "{number}").expect("the connection is open");
        assert_eq!(line(stream), number.to_string());
    }

    // A connection that was opened under the rules of an older release goes on.
    let host = lab.host(1);
    let pid = host.container("web").pid().expect("the task runs");
    let nft = |verb: &str| format!("nsenter -t {pid} -n nft {verb} chain inet weft zone");
    host.freeze(true);
    host.sh(&nft("flush")).ok();
    let mut old = connect(outside, "10.99.0.2:8080");
    host.freeze(false);
    host.eventually("the rules are repaired", 40, |host| {
        host.sh(&format!("{} | grep 'zone set'", nft("list"))).text()
    });
    old.echo("still there").expect("the connection goes on");
}
