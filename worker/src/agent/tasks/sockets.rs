//! Sockets in the network namespace of a task (proc_net_tcp.rst).

use std::{collections::BTreeSet, net::IpAddr};

use weft_model::spec::Protocol;
use weft_worker_runtime::Runtime;

const LISTEN: &str = "0A";
/// State of a UDP socket that takes packets from any address.
const UNCONNECTED: &str = "07";
/// States in which a server has nothing more to deliver: FIN_WAIT2, TIME_WAIT and CLOSE.
const FINISHED: [&str; 3] = ["05", "06", "07"];

/// The TCP sockets that others can reach. The resolver, for one, listens on a loopback address.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Sockets {
    /// Ports that accept connections.
    pub(super) listening: BTreeSet<u16>,
    /// Local ports of unfinished connections, except those of the container with itself.
    connected: BTreeSet<u16>,
}

impl Sockets {
    /// Returns `None` if the process has ended.
    pub(super) async fn of(runtime: &dyn Runtime, pid: i32) -> Option<Self> {
        Some(Self::parse(&runtime.socket_table(pid, Protocol::Tcp).await?))
    }

    /// Returns whether a client is connected to one of the listening ports.
    pub(super) fn has_clients(&self) -> bool {
        !self.listening.is_disjoint(&self.connected)
    }

    fn parse(text: &str) -> Self {
        let mut sockets = Self::default();
        for (port, state) in text.lines().filter_map(row) {
            if state == LISTEN {
                sockets.listening.insert(port);
            } else if !FINISHED.contains(&state) {
                sockets.connected.insert(port);
            }
        }
        sockets
    }
}

/// Returns whether a process accepts TCP connections or UDP packets from others.
pub(super) async fn serves(runtime: &dyn Runtime, pid: i32) -> bool {
    for (protocol, open) in [(Protocol::Tcp, LISTEN), (Protocol::Udp, UNCONNECTED)] {
        let table = runtime.socket_table(pid, protocol).await.unwrap_or_default();
        if table.lines().filter_map(row).any(|(_, state)| state == open) {
            return true;
        }
    }
    false
}

/// Returns the local port and the state, unless the socket is of use only within the container.
fn row(line: &str) -> Option<(u16, &str)> {
    let mut fields = line.split_whitespace().skip(1);
    let (local, port) = fields.next()?.split_once(':')?;
    let (remote, _) = fields.next()?.split_once(':')?;
    let own = address(local)?;
    let is_internal = own.is_loopback() || (local == remote && !own.is_unspecified());
    (!is_internal).then_some((u16::from_str_radix(port, 16).ok()?, fields.next()?))
}

/// Parses an address, which the kernel prints as words of 32 bits in the host's byte order.
fn address(text: &str) -> Option<IpAddr> {
    let mut bytes = Vec::new();
    for at in (0..text.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(text.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    }
    let v4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
    let any = v4.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from));
    Some(any.ok()?.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_open_incoming_connections_are_clients() {
        let table = [
            ("0200000A:0050 0300000A:9C40 01", true),
            ("0200000A:0050 0300000A:9C40 06", false),
            ("0200000A:9C40 0300000A:0050 01", false),
            ("0100007F:0050 0100007F:9C40 01", false),
        ];
        for (line, expected) in table {
            let text = format!("sl local_address\n0: 00000000:0050 00000000:0000 0A\n1: {line}");
            assert_eq!(Sockets::parse(&text).has_clients(), expected, "{line}");
        }
    }

    #[test]
    fn listeners_on_loopback_addresses_do_not_count() {
        let table = [
            ("00000000", true),
            ("0200000A", true),
            ("0B00007F", false),
            ("00000000000000000000000000000000", true),
            ("00000000000000000000000001000000", false),
            ("0000000000000000FFFF00000100007F", false),
        ];
        for (local, expected) in table {
            let text = format!("0: {local}:0050 {}:0000 0A", "0".repeat(local.len()));
            assert_eq!(Sockets::parse(&text).listening.contains(&80), expected, "{local}");
        }
    }
}
