//! The WireGuard tunnel of a node and its links.

use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use weft_model::tunnel::LANES_MAX;
use weft_proto::v1;

use super::{links, meta::nanoseconds};
use crate::{
    objects,
    text::{
        escape::one_line,
        size, table,
        time::{ago, human, rfc3339},
    },
};

objects! {
    pub struct Tunnel {
        "Engine" engine: &'static str,
        "Reason" reason: String,
        /// Encoded as in `wg`.
        "PublicKey" public_key: String,
        "Generation" generation: u64,
        "Since" since: String,
        "Rotation" rotation: &'static str,
        "WaitingFor" waiting_for: Vec<String>,
        "Address" address: String,
        "Port" port: u32,
        "Lanes" lanes: u32,
        "Ports" ports: Vec<u16>,
        "Links" links: Option<Vec<Link>> [omitempty],
        /// Packets dropped before their sender was known.
        "Drops" drops: Option<BTreeMap<String, u64>> [omitempty],
    }

    pub struct Link {
        "NodeID" node_id: String,
        "Hostname" hostname: String,
        "Endpoint" endpoint: String,
        /// In nanoseconds; null if there was no handshake.
        "HandshakeAge" handshake_age: Option<u64>,
        "SentBytes" sent_bytes: u64,
        "ReceivedBytes" received_bytes: u64,
        "Drops" drops: BTreeMap<String, u64>,
        /// As in `weft node links`.
        "Path" path: Option<String> [omitempty],
        "RoundTrip" round_trip: Option<u64> [omitempty],
        "Why" why: String [omitempty],
    }
}

impl Tunnel {
    /// `links` is `None` if the node did not report them.
    pub fn new(tunnel: &v1::NodeTunnel, links: Option<&v1::NodeLinksResponse>) -> Self {
        let v1::NodeTunnel {
            engine: _,
            reason,
            public_key,
            generation,
            since,
            rotation: _,
            waiting_for,
            address,
            port,
            lanes,
        } = tunnel.clone();
        Self {
            engine: engine(tunnel.engine()),
            reason,
            public_key: STANDARD.encode(public_key),
            generation,
            since: rfc3339(since.as_ref()),
            rotation: rotation(tunnel.rotation()),
            waiting_for,
            address,
            port,
            lanes,
            ports: ports(tunnel),
            links: links.map(|links| links.peers.iter().map(Link::new).collect()),
            drops: links.map(|links| links.drops.clone()),
        }
    }
}

impl Link {
    fn new(peer: &v1::TunnelPeer) -> Self {
        let v1::TunnelPeer {
            loss: _,
            plain: _,
            node_id,
            hostname,
            endpoint,
            handshake_age,
            sent_bytes,
            received_bytes,
            drops,
            round_trip,
            why,
            path: _,
            relay: _,
            tls: _,
            probed: _,
            node_away: _,
        } = peer.clone();
        let handshake_age = handshake_age.map(|age| nanoseconds(Some(age)));
        let (path, round_trip) = (links::path(peer), round_trip.map(|it| nanoseconds(Some(it))));
        Self {
            node_id,
            hostname,
            endpoint,
            handshake_age,
            sent_bytes,
            received_bytes,
            drops,
            path,
            round_trip,
            why,
        }
    }
}

/// Returns the name of the WireGuard implementation.
pub fn engine(engine: v1::TunnelEngine) -> &'static str {
    match engine {
        v1::TunnelEngine::Unspecified => "unknown",
        v1::TunnelEngine::Kernel => "kernel",
        v1::TunnelEngine::Userspace => "userspace",
    }
}

fn rotation(rotation: v1::KeyRotation) -> &'static str {
    match rotation {
        v1::KeyRotation::Unspecified => "unknown",
        v1::KeyRotation::Idle => "idle",
        v1::KeyRotation::Wanted => "wanted",
        v1::KeyRotation::Distributed => "distributed",
        v1::KeyRotation::Switched => "switched",
    }
}

/// Returns the UDP ports of the current key, one per lane; empty if the first port is unknown.
fn ports(tunnel: &v1::NodeTunnel) -> Vec<u16> {
    let lanes = u16::try_from(tunnel.lanes).unwrap_or(u16::MAX);
    match u16::try_from(tunnel.port) {
        Ok(0) | Err(_) => Vec::new(),
        // The ports in between are for the next key.
        Ok(first) => (0..lanes.min(LANES_MAX)).map(|lane| first.saturating_add(2 * lane)).collect(),
    }
}

/// Formats the tunnel as lines, with a table of the links.
pub fn pretty(
    tunnel: &v1::NodeTunnel,
    links: Option<&v1::NodeLinksResponse>,
    now: jiff::Timestamp,
) -> Vec<String> {
    let mut lines = vec!["WireGuard:".to_owned()];
    let reason =
        if tunnel.reason.is_empty() { String::new() } else { format!(" ({})", tunnel.reason) };
    lines.push(format!(" Engine:\t\t{}{}", engine(tunnel.engine()), one_line(&reason)));
    lines.push(format!(" Public Key:\t\t{}", STANDARD.encode(&tunnel.public_key)));
    lines.push(format!(
        " Generation:\t\t{} ({})",
        tunnel.generation,
        ago(tunnel.since.as_ref(), now)
    ));
    lines.push(format!(" Rotation:\t\t{}", rotation_text(tunnel)));
    lines.push(format!(" Tunnel Address:\t{}", tunnel.address));
    let ports: Vec<String> = ports(tunnel).iter().map(|port| format!("{port}/udp")).collect();
    if !ports.is_empty() {
        lines.push(format!(" Ports:\t\t\t{}", ports.join(" ")));
    }
    if let Some(links) = links {
        lines.extend(table_of(links));
    }
    lines
}

fn rotation_text(tunnel: &v1::NodeTunnel) -> String {
    let word = rotation(tunnel.rotation());
    if tunnel.waiting_for.is_empty() {
        return word.to_owned();
    }
    let names: Vec<String> = tunnel.waiting_for.iter().map(|name| one_line(name)).collect();
    format!("{word}, waiting for {}", names.join(", "))
}

fn table_of(links: &v1::NodeLinksResponse) -> Vec<String> {
    let mut lines = Vec::new();
    if links.peers.is_empty() {
        lines.push("Links:\t\t\tnone".to_owned());
    } else {
        let head =
            ["NODE", "ENDPOINT", "HANDSHAKE", "SENT", "RECEIVED", "DROPPED"].map(str::to_owned);
        let rows = links.peers.iter().map(row);
        let rows: Vec<Vec<String>> = std::iter::once(head.to_vec()).chain(rows).collect();
        lines.push("Links:".to_owned());
        lines.extend(table::align(&rows).lines().map(|line| format!(" {line}")));
    }
    if !links.drops.is_empty() {
        lines.push(format!("Dropped From Unknown:\t{}", dropped(links.drops.iter())));
    }
    lines
}

fn row(peer: &v1::TunnelPeer) -> Vec<String> {
    let handshake = match &peer.handshake_age {
        Some(age) => format!("{} ago", human(age.seconds)),
        None => "never".to_owned(),
    };
    let endpoint = links::path(peer).filter(|_| peer.endpoint.is_empty());
    vec![
        one_line(&peer.hostname),
        one_line(endpoint.as_ref().unwrap_or(&peer.endpoint)),
        handshake,
        size::human(peer.sent_bytes),
        size::human(peer.received_bytes),
        dropped(peer.drops.iter()),
    ]
}

/// Formats drop counters, such as `3 forged, 1 replayed`, or a dash if there are none.
fn dropped<'a>(drops: impl Iterator<Item = (&'a String, &'a u64)>) -> String {
    let words: Vec<String> = drops
        .filter(|(_, count)| **count > 0)
        .map(|(reason, count)| format!("{count} {}", one_line(reason)))
        .collect();
    if words.is_empty() { "-".to_owned() } else { words.join(", ") }
}
