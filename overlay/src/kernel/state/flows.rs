//! Tracked connections.

use std::{fmt, net::IpAddr};

use ipnet::IpNet;

use super::{Backend, Key, ObjectKind, Verb};
use crate::names::OVERLAY_MARK;

/// Tracked connections that have become stale. Never observed, and only ever removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Flows {
    /// Connections translated from a VIP to a backend that has left.
    Balanced {
        /// The unspecified address stands for all published ports.
        vip: IpAddr,
        backend: IpAddr,
        /// Whether the backend drains: it keeps the connections that it has answered, except UDP.
        draining: bool,
    },
    /// TCP connections with the own address of a task that is unreachable.
    Direct { task: IpAddr },
    /// UDP flows to a port of the host whose binding has changed.
    Datagrams {
        /// Address of the host, or the unspecified one for all of its family.
        host: IpAddr,
        port: u16,
    },
    /// Connections of an overlay's members from the time when the host had a route to its subnet.
    /// The entries stay, and get the mark that routes replies.
    Unmarked { subnet: IpNet },
}

impl ObjectKind<'_> for &Flows {
    const NAME: &'static str = "flow";
    const BACKEND: Backend = Backend::Conntrack;

    fn key(self) -> Key {
        Key::Flows(*self)
    }

    fn print(self, _: &Verb, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Flows::Balanced { vip, backend, draining } => {
                let protocol = if *draining { " -p udp" } else { "" };
                let to = if vip.is_unspecified() {
                    "--dst-nat".to_owned()
                } else {
                    format!("--orig-dst {vip}")
                };
                write!(f, "conntrack -D{protocol} {to} --reply-src {backend}")
            }
            Flows::Unmarked { subnet } => {
                let (mark, mask) = OVERLAY_MARK;
                write!(f, "conntrack -U --orig-src {subnet} --mark {mark:#x}/{mask:#x}")
            }
            Flows::Direct { task } => write!(f, "ss -K -t dst {task}"),
            Flows::Datagrams { host, port } => {
                write!(f, "conntrack -D -p udp --orig-dst {host} --orig-port-dst {port}")
            }
        }
    }
}
