//! Checks of the paths and the encrypted links to the other nodes.

use std::{collections::BTreeMap, time::Duration};

use weft_proto::v1::{LinkPath, TunnelPeer};

use crate::diagnostics::doctor::facts::{LargeProbe, Member, Path};
use crate::diagnostics::doctor::{Finding, Severity, span};

/// Maximum age of a handshake. WireGuard repeats it every two minutes while packets flow (section
/// 6.1 of its paper), and drops a session after three.
const HANDSHAKE: Duration = Duration::from_secs(180);
/// Maximum age of a handshake that proves that a node is reachable now.
const JUST_NOW: Duration = Duration::from_secs(15);

pub(super) fn paths(member: &Member) -> Vec<Finding> {
    let wanted = || member.paths.iter().filter(|path| !path.down);
    let findings: Vec<_> = wanted().filter_map(|path| path_finding(path, member)).collect();
    let is_closed = member.ports.iter().any(|port| !port.small || port.large == Some(false));
    let text = match wanted().count() {
        _ if is_closed || !findings.is_empty() => return findings,
        0 if !member.paths.is_empty() || member.has_closed_paths => return findings,
        0 => "there are no other nodes".to_owned(),
        1 => "1 other node responds to pings".to_owned(),
        count => format!("{count} other nodes respond to pings"),
    };
    vec![Finding::ok("underlay", text)]
}

fn path_finding(path: &Path, member: &Member) -> Option<Finding> {
    let name = match &path.hostname {
        Some(name) => format!("node {name} ({})", path.address),
        None => format!("the node at {}", path.address),
    };
    let address = path.address;
    if !path.answers {
        let called = member.managers.iter().any(|m| m.address.ip() == address && m.clock.is_ok());
        let probed = member.ports.iter().any(|port| port.address == address && port.small);
        if called || probed || has_recent_handshake(path, member) {
            return Some(Finding::warning(
                "underlay",
                format!("{name} does not respond to pings"),
                "it is reachable otherwise; while ICMP is blocked, a smaller path MTU is not detected",
                "allow ICMP echo and ICMP \"fragmentation needed\" between the nodes",
            ));
        }
        return Some(Finding::problem(
            "underlay",
            format!("{name} is unreachable"),
            "its data path address does not respond to pings, so packets of containers do not arrive there",
            format!("ip route get {address}; ping -c 3 {address}"),
        ));
    }
    let LargeProbe { size, passes, .. } = path.large.filter(|large| !large.whole)?;
    let most = match passes {
        Some(passes) => format!("but {passes} bytes do"),
        None => "but small ones do".to_owned(),
    };
    let mtu =
        passes.map_or_else(|| "MTU".to_owned(), |passes| passes.saturating_sub(110).to_string());
    Some(Finding::problem(
        "underlay",
        format!("packets of {size} bytes do not reach {name}, {most}"),
        "the path MTU between the nodes is smaller than that of their devices: large packets of containers are lost",
        format!(
            "set the same MTU on all devices of the path (ip link set DEV mtu N), or create networks with -o mtu={mtu}; \
                     tracepath -n {address} shows where"
        ),
    ))
}

fn has_recent_handshake(path: &Path, member: &Member) -> bool {
    let Some(Ok(links)) = &member.links else { return false };
    let same =
        |peer: &&TunnelPeer| path.hostname.as_ref().is_some_and(|name| *name == peer.hostname);
    links.peers.iter().filter(same).any(|peer| age(peer).is_some_and(|age| age < JUST_NOW))
}

/// Returns the time since the last handshake.
fn age(peer: &TunnelPeer) -> Option<Duration> {
    let age = peer.handshake_age.as_ref()?;
    Some(Duration::from_secs(u64::try_from(age.seconds).unwrap_or(0)))
}

pub(super) fn links(member: &Member) -> Vec<Finding> {
    let links = match &member.links {
        None => return Vec::new(),
        Some(Err(why)) => {
            let text = "the encrypted links do not respond";
            let fix = "journalctl -u weft -n 50; the daemon restarts them";
            return vec![Finding::problem("links", text, why, fix)];
        }
        Some(Ok(links)) => links,
    };
    let mut findings = super::relays::relays(links);
    let open = links.peers.iter().filter(|peer| !peer.probed);
    findings.extend(open.filter_map(|peer| link(peer, member)));
    findings.extend(links.peers.iter().filter_map(dropped));
    let unknown = harmful(&links.drops);
    if !unknown.is_empty() {
        let text = "packets of unknown senders were dropped on the encrypted links";
        let why =
            format!("since the start of the userspace WireGuard process: {}", counts(&unknown));
        let fix = "weft doctor on the other nodes; if they come from one address: \
                   nft add rule inet weft weft-user ip saddr ADDRESS drop";
        findings.push(Finding::warning("links", text, why, fix));
    }
    // An idle link has shown nothing.
    let proved = links.peers.iter().filter(|it| it.path() != LinkPath::None);
    let proved = proved.filter(|it| age(it).is_some_and(|age| age < HANDSHAKE)).count();
    if findings.iter().all(|finding| finding.severity == Severity::Ok) && proved > 0 {
        let text = format!("{proved} encrypted links work, by their recent handshakes");
        findings.push(Finding::ok("links", text));
    }
    findings
}

/// Checks a link. Unless its node is known to be down, it should have had a handshake, which
/// happens when there is a packet for the node and is repeated while packets flow.
fn link(peer: &TunnelPeer, member: &Member) -> Option<Finding> {
    let down = |path: &Path| path.down && path.hostname.as_ref() == Some(&peer.hostname);
    if member.paths.iter().any(down) {
        return None;
    }
    let sent_in_vain = peer.sent_bytes > 0 && peer.received_bytes == 0;
    let text = match age(peer) {
        Some(age) if age < HANDSHAKE => return None,
        // An idle link needs no handshake.
        Some(_) if !peer.drops.contains_key("no-session") => return None,
        Some(age) => format!("the last handshake with node {} is {} old", peer.hostname, span(age)),
        None if sent_in_vain || !peer.drops.is_empty() => {
            format!("no handshake with node {}", peer.hostname)
        }
        None => return None,
    };
    let reason = match peer.drops.is_empty() {
        true => "sent packets got no response".to_owned(),
        false => format!("dropped: {}", counts(&peer.drops)),
    };
    let port = peer.endpoint.rsplit(':').next().unwrap_or_default();
    let mut finding = Finding::problem(
        "links",
        text,
        format!(
            "{reason}; containers on encrypted networks of the two nodes cannot reach each other"
        ),
        format!(
            "allow UDP {port} and the following ports between the nodes: nft list ruleset | grep -n {port}; \
             weft node inspect --pretty self"
        ),
    );
    if age(peer).is_some() {
        finding.severity = Severity::Warning;
    }
    Some(finding)
}

fn dropped(peer: &TunnelPeer) -> Option<Finding> {
    let bad = harmful(&peer.drops);
    (!bad.is_empty()).then(|| {
        Finding::warning(
            "links",
            format!("packets of the link with node {} were dropped", peer.hostname),
            format!("since the start of the link: {}", counts(&bad)),
            format!(
                "nothing if the counts stay the same, as after an outage; else on {}: weft doctor",
                peer.hostname
            ),
        )
    })
}

/// Returns the drops that do not happen in normal operation.
fn harmful(drops: &BTreeMap<String, u64>) -> BTreeMap<String, u64> {
    const HARMLESS: [&str; 3] = ["no-session", "no-destination", "under-load"];
    let bad = drops.iter().filter(|(reason, _)| !HARMLESS.contains(&reason.as_str()));
    bad.map(|(reason, count)| (reason.clone(), *count)).collect()
}

fn counts(drops: &BTreeMap<String, u64>) -> String {
    let words: Vec<_> = drops.iter().map(|(reason, count)| format!("{count} {reason}")).collect();
    words.join(", ")
}
