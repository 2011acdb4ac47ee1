//! The user at the other end of a TCP connection within this machine.

use std::{
    fs,
    net::{SocketAddr, SocketAddrV4},
};

use tokio::net::TcpStream;

/// In other states, a socket may have been closed, and is then listed as root's.
const ESTABLISHED: &str = "01";
/// A reader of the table may miss a line while other sockets come and go.
const READS: usize = 3;

/// Looks up the other socket in proc_net(5).
pub(crate) fn of_peer(stream: &TcpStream) -> Option<u32> {
    let (SocketAddr::V4(peer), SocketAddr::V4(own)) =
        (stream.peer_addr().ok()?, stream.local_addr().ok()?)
    else {
        return None;
    };
    let word = |bytes| format!("{:08X}", u32::from_ne_bytes(bytes));
    let mapped = [[0; 4], [0; 4], [0, 0, 0xff, 0xff]].map(word).concat();
    let tables = [("/proc/net/tcp", ""), ("/proc/net/tcp6", mapped.as_str())];
    tables.repeat(READS).into_iter().find_map(|(table, prefix)| {
        let end =
            |it: SocketAddrV4| format!("{prefix}{}:{:04X}", word(it.ip().octets()), it.port());
        let wanted = format!(" {} {} {ESTABLISHED} ", end(peer), end(own));
        let text = fs::read_to_string(table).ok()?;
        text.split_once(&wanted)?.1.split_whitespace().nth(3)?.parse().ok()
    })
}
