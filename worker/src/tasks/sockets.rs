//! TCP sockets in the network namespace of a process, from `/proc` (proc_net_tcp.rst).

use std::collections::BTreeSet;

const LISTEN: &str = "0A";
/// States in which a server has nothing more to deliver: FIN_WAIT2, TIME_WAIT and CLOSE.
const FINISHED: [&str; 3] = ["05", "06", "07"];

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Sockets {
    /// Ports that accept connections.
    pub(super) listening: BTreeSet<u16>,
    /// Local ports of unfinished connections, except those of the container with itself.
    connected: BTreeSet<u16>,
}

impl Sockets {
    /// Returns `None` if the process has ended.
    pub(super) async fn of(pid: i32) -> Option<Self> {
        let read = move |file: &str| std::fs::read_to_string(format!("/proc/{pid}/net/{file}"));
        // A kernel without IPv6 lacks the second file.
        let both = move || Some(read("tcp").ok()? + read("tcp6").unwrap_or_default().as_str());
        Some(Self::parse(&tokio::task::spawn_blocking(both).await.ok()??))
    }

    /// Returns whether a client is connected to one of the listening ports.
    pub(super) fn has_clients(&self) -> bool {
        !self.listening.is_disjoint(&self.connected)
    }

    fn parse(text: &str) -> Self {
        let mut sockets = Self::default();
        for (port, state, with_itself) in text.lines().filter_map(row) {
            if state == LISTEN {
                sockets.listening.insert(port);
            } else if !with_itself && !FINISHED.contains(&state) {
                sockets.connected.insert(port);
            }
        }
        sockets
    }
}

/// Returns the local port, the state, and whether both ends have the same address.
fn row(line: &str) -> Option<(u16, &str, bool)> {
    let mut fields = line.split_whitespace().skip(1);
    let (local, port) = fields.next()?.split_once(':')?;
    let (remote, _) = fields.next()?.split_once(':')?;
    Some((u16::from_str_radix(port, 16).ok()?, fields.next()?, local == remote))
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
}
