//! Checks of the paths to closed nodes, and of the relays.

use weft_proto::v1::{LinkPath, NodeLinksResponse, TunnelPeer};

use crate::diagnostics::doctor::Finding;

pub(super) fn relays(links: &NodeLinksResponse) -> Vec<Finding> {
    let Some(relaying) = &links.relaying else { return Vec::new() };
    let port = relaying.port;
    if !relaying.error.is_empty() {
        let text = format!("UDP port {port} for relays and hole punching is not open");
        let fix = format!("ss -lunp sport = :{port}");
        return vec![Finding::problem("relays", text, &relaying.error, fix)];
    }
    let is_udp = |peer: &TunnelPeer| {
        !peer.tls && [LinkPath::Direct, LinkPath::Punched].contains(&peer.path())
    };
    let has_udp = relaying.relays.iter().any(is_udp);
    // A node in the same private network says nothing about the way to the internet.
    let has_udp_to = |relay: &TunnelPeer| {
        has_udp || links.peers.iter().any(|peer| peer.node_id == relay.node_id && is_udp(peer))
    };
    let mut findings = Vec::new();
    for relay in relaying.relays.iter().filter(|relay| !relay.node_away && !is_udp(relay)) {
        let name = &relay.hostname;
        let fix = format!("allow UDP {port} to {name} in all firewalls and routers");
        if relay.path() != LinkPath::Direct {
            let why = "it answers neither over UDP nor over TLS";
            let text = format!("relay {name} cannot be used");
            findings.push(Finding::warning("relays", text, why, fix));
        } else if has_udp_to(relay) {
            let why = "other UDP packets pass; relayed traffic takes a slower TLS stream";
            let text = format!("relay {name} does not answer at UDP port {port}");
            findings.push(Finding::warning("relays", text, why, fix));
        }
    }
    let probed = || links.peers.iter().filter(|peer| peer.probed);
    for peer in probed().filter(|peer| peer.path() == LinkPath::None && !peer.node_away) {
        findings.push(Finding::problem(
            "links",
            format!("there is no path to node {}", peer.hostname),
            format!("{}; containers of the two nodes cannot reach each other", peer.why),
            "weft node links on both nodes; weft node update --relay NODE adds a relay",
        ));
    }
    let indirect = probed().filter(|peer| peer.path() != LinkPath::None && !is_udp(peer)).count();
    if findings.is_empty() && indirect > 0 {
        let text = format!("{indirect} encrypted links use a relay or TLS: weft node links");
        findings.push(Finding::ok("relays", text));
    }
    findings
}

#[cfg(test)]
mod tests {
    use weft_proto::v1::Relaying;

    use super::*;

    fn peer(name: &str, path: LinkPath, tls: bool) -> TunnelPeer {
        let (node_id, hostname, path) = (name.to_owned(), name.to_owned(), path.into());
        TunnelPeer { node_id, hostname, path, tls, probed: true, ..TunnelPeer::default() }
    }

    fn texts(relays_seen: Vec<TunnelPeer>, peers: Vec<TunnelPeer>) -> Vec<String> {
        let relaying = Some(Relaying { port: 51_819, relays: relays_seen, ..Relaying::default() });
        let links = NodeLinksResponse { peers, relaying, ..NodeLinksResponse::default() };
        relays(&links).into_iter().map(|finding| finding.text).collect()
    }

    #[test]
    fn tls_is_a_fault_only_where_other_datagrams_pass() {
        let (tls, udp) = (peer("n1", LinkPath::Direct, true), peer("n1", LinkPath::Direct, false));
        let office = texts(vec![tls.clone()], vec![peer("n2", LinkPath::Relayed, true)]);
        assert_eq!(office, ["1 encrypted links use a relay or TLS: weft node links"]);
        assert_eq!(texts(vec![tls], vec![udp]), ["relay n1 does not answer at UDP port 51819"]);
    }

    #[test]
    fn a_missing_path_is_reported_unless_the_node_is_away() {
        let lost = peer("n2", LinkPath::None, false);
        let away = TunnelPeer { node_away: true, ..lost.clone() };
        let found = texts(vec![lost.clone()], vec![lost]);
        assert_eq!(found, ["relay n2 cannot be used", "there is no path to node n2"]);
        assert!(texts(vec![away.clone()], vec![away]).is_empty());
    }
}
