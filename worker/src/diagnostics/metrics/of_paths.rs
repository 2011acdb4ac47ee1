//! Metrics of the paths to other nodes, and of relaying.

use weft_proto::v1::{LinkPath, NodeLinksResponse, TunnelPeer};

use super::family::{Family, Labels, Unit, counter, counters, gauges};

pub(super) fn families(links: &NodeLinksResponse) -> Vec<Family> {
    let paths = links.peers.iter().map(|peer| {
        let mut labels = labels(peer);
        let transport = if peer.tls { "tls" } else { "udp" };
        labels.push(("path", word(peer.path()).to_owned()));
        labels.extend([("relay", peer.relay.clone()), ("transport", transport.to_owned())]);
        (labels, 1.0)
    });
    let round_trips = links.peers.iter().filter_map(|peer| Some((labels(peer), seconds(peer)?)));
    let probed = |value: fn(&TunnelPeer) -> Option<f64>| {
        links.peers.iter().chain(&links.plain_peers).filter_map(move |peer| {
            let labels =
                vec![("node_id", peer.node_id.clone()), ("encrypted", (!peer.plain).to_string())];
            Some((labels, value(peer)?))
        })
    };
    let mut all = vec![
        gauges(
            "path_loss",
            "Share of the probes to a node that get no answer",
            probed(|it| it.loss),
        ),
        gauges("path_round_trip", "Round trip of the probes to a node", probed(seconds))
            .in_unit(Unit::Seconds),
        gauges("link_path", "Path of the encrypted link to a node", paths),
        gauges("link_round_trip", "Round trip of the encrypted link to a node", round_trips)
            .in_unit(Unit::Seconds),
    ];
    if let Some(relaying) = &links.relaying {
        let drops =
            relaying.drops.iter().map(|(why, count)| (vec![("reason", why.clone())], *count));
        all.extend([
            counter("relay_forwarded", "Data relayed between other nodes", relaying.relayed_bytes)
                .in_unit(Unit::Bytes),
            counters("relay_dropped_packets", "Dropped packets of the port for relays", drops),
        ]);
    }
    all
}

fn seconds(peer: &TunnelPeer) -> Option<f64> {
    peer.round_trip.map(|time| time.seconds as f64 + f64::from(time.nanos) / 1e9)
}

fn labels(peer: &TunnelPeer) -> Labels {
    vec![("node_id", peer.node_id.clone()), ("hostname", peer.hostname.clone())]
}

fn word(path: LinkPath) -> &'static str {
    match path {
        LinkPath::Unspecified | LinkPath::None => "none",
        LinkPath::Direct => "direct",
        LinkPath::Punched => "punched",
        LinkPath::Relayed => "relayed",
    }
}
