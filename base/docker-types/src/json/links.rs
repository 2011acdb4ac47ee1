//! The paths of a node's links, as a list.

use weft_proto::v1::{LinkPath, TunnelPeer};

use super::meta::nanoseconds;
use crate::row::{Columns, Row};

pub const COLUMNS: Columns = Columns {
    shown: &[("Peer", "PEER"), ("Path", "PATH"), ("RTT", "RTT"), ("Why", "WHY")],
    more: &[("ID", "ID"), ("Relay", "RELAY"), ("Endpoint", "ENDPOINT"), ("Loss", "LOSS")],
    id: "ID",
};

/// The columns of `--all`.
pub const ALL_COLUMNS: Columns = Columns {
    shown: &[("Peer", "PEER"), ("Path", "PATH"), ("RTT", "RTT"), ("Loss", "LOSS"), ("Why", "WHY")],
    more: &[("ID", "ID"), ("Relay", "RELAY"), ("Endpoint", "ENDPOINT")],
    id: "ID",
};

pub fn row(peer: &TunnelPeer) -> Row {
    Row::new([
        ("Endpoint", peer.endpoint.clone()),
        ("ID", peer.node_id.clone()),
        ("Loss", loss(peer)),
        ("Path", path(peer).unwrap_or_else(|| "unknown".to_owned())),
        ("Peer", peer.hostname.clone()),
        ("RTT", round_trip(peer)),
        ("Relay", peer.relay.clone()),
        ("Why", peer.why.clone()),
    ])
}

/// Returns a text such as `relay n1, TLS`; `None` for a node of a release that reports no paths.
pub fn path(peer: &TunnelPeer) -> Option<String> {
    let path = match peer.path() {
        LinkPath::Unspecified => return None,
        LinkPath::None => "none".to_owned(),
        LinkPath::Direct => "direct".to_owned(),
        LinkPath::Punched => "direct, punched".to_owned(),
        LinkPath::Relayed => format!("relay {}", peer.relay),
    };
    let path = if peer.plain { format!("{path}, plain") } else { path };
    Some(if peer.tls { format!("{path}, TLS") } else { path })
}

pub fn loss(peer: &TunnelPeer) -> String {
    peer.loss.map_or("-".to_owned(), |share| format!("{:.0}%", share * 100.0))
}

pub fn round_trip(peer: &TunnelPeer) -> String {
    match peer.round_trip.map(|time| nanoseconds(Some(time)) as f64 / 1e6) {
        None => "-".to_owned(),
        Some(time @ ..10.0) => format!("{time:.1}ms"),
        Some(time) => format!("{time:.0}ms"),
    }
}
