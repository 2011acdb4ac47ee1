//! Checks of the daemon and its cluster.

mod quorum;

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use weft_identity::CHECK_CLOCKS;
use weft_proto::v1::TunnelPeer;

use super::{
    Finding, Severity, closed,
    facts::{Called, Daemon, Failed, LargeProbe, Member, Path, Session},
    offload, span,
};
use quorum::quorum;
use weft_proto::convert::status::{COPY_HINT, LOCKED};

/// Maximum difference between clocks, in seconds. Larger differences make logs misleading, and
/// certificates start or expire at the wrong time. Managers report whole seconds.
const CLOCK: f64 = 3.0;
/// Fraction of its validity at which a certificate should have been renewed; renewal starts when a
/// fifth is left, at the latest.
const RENEWED_BY: u32 = 6;
/// Maximum age of a handshake. WireGuard repeats it every two minutes while packets flow (section
/// 6.1 of its paper), and drops a session after three.
const HANDSHAKE: Duration = Duration::from_secs(180);
/// Maximum age of a handshake that proves that a node is reachable now.
const JUST_NOW: Duration = Duration::from_secs(15);
/// Maximum number of failed containers that are listed.
const FAILED_MAX: usize = 10;

/// Returns all findings about the daemon.
pub(super) fn examine(daemon: &Daemon) -> Vec<Finding> {
    let mut findings = data_plane(daemon);
    findings.extend(tasks(daemon));
    if daemon.locked {
        findings.push(Finding::problem(
            "cluster",
            LOCKED,
            "its daemon was restarted with autolock enabled; containers and DNS keep working",
            "weft cluster unlock; on another manager, weft cluster unlock-key shows the key",
        ));
        return findings;
    }
    let Some(member) = &daemon.member else {
        findings.push(Finding::ok("cluster", "this node is not in a cluster"));
        return findings;
    };
    findings.push(session(&member.session));
    findings.extend(clocks(&member.managers));
    findings.extend(member.certificate.map(|(left, life)| certificate(left, life)));
    findings.extend(member.quorum.iter().flat_map(quorum));
    findings.extend(paths(member));
    findings.extend(member.fragments.iter().map(super::fragments::finding));
    findings.extend(closed::examine(&member.ports, &member.paths));
    findings.extend(closed::untested(member));
    let has_others = !member.paths.is_empty();
    findings.extend(member.offloading.iter().filter(|_| has_others).map(|it| offload::finding(it)));
    findings.extend(links(member));
    findings.extend(overlaps(member));
    findings.extend(member.gone.iter().map(gone));
    findings
}

fn data_plane(daemon: &Daemon) -> Vec<Finding> {
    let refused = daemon.errors.iter().map(|error| {
        Finding::problem(
            "data-plane",
            "the kernel rejected a change",
            error,
            "journalctl -u weft -n 50; it is retried every few seconds",
        )
    });
    let troubled = daemon.troubled.iter().map(|(name, why)| {
        Finding::problem(
            "data-plane",
            format!("the network of container {name} is not configured"),
            why,
            format!("weft inspect {name}; journalctl -u weft -n 50"),
        )
    });
    let contested = daemon.contested.iter().map(|change| {
        Finding::warning(
            "data-plane",
            "another program keeps undoing a change",
            change,
            "find the program: ip monitor; nft monitor; journalctl -u weft -n 50",
        )
    });
    let ports = daemon.unavailable_ports.iter().map(|why| {
        Finding::problem(
            "data-plane",
            "a port of a service is not published on this node",
            why,
            "stop the program that ss -lntup shows, or publish another port",
        )
    });
    let findings: Vec<_> = refused.chain(troubled).chain(ports).chain(contested).collect();
    if findings.is_empty() {
        return vec![Finding::ok("data-plane", "the kernel is up to date")];
    }
    findings
}

fn tasks(daemon: &Daemon) -> Vec<Finding> {
    if daemon.failed.is_empty() && daemon.services.is_empty() {
        return vec![Finding::ok("tasks", "none is failing")];
    }
    let services = daemon.services.iter().map(|service| {
        let text = format!("service {}: {}", service.name, service.text);
        match service.is_fault {
            true => Finding::problem("tasks", text, "it does not run as specified", &service.hint),
            false => Finding::warning("tasks", text, "its tasks may be starting", &service.hint),
        }
    });
    services.chain(failed(&daemon.failed)).collect()
}

fn failed(failed: &[Failed]) -> Vec<Finding> {
    let told = failed.iter().take(FAILED_MAX).map(|failed| {
        let text = format!("{} failed {} ago", failed.name, span(failed.ago));
        Finding::problem("tasks", text, &failed.error, &failed.look)
    });
    let more = failed.len().saturating_sub(FAILED_MAX);
    let rest = (more > 0).then(|| {
        let text = format!("{more} more failed recently");
        Finding::problem("tasks", text, "not all are shown here", "weft ps -a")
    });
    told.chain(rest).collect()
}

fn session(session: &Session) -> Finding {
    let Session { manager, error, lost, copy } = session;
    if let Some(manager) = manager {
        return Finding::ok("session", format!("with manager {manager}"));
    }
    if *copy {
        return Finding::problem(
            "session",
            "this host has a copy of another node's state directory",
            format!("{error}; the cluster runs nothing on this host"),
            COPY_HINT,
        );
    }
    let since = lost.map(|lost| format!(" for {}", span(lost))).unwrap_or_default();
    let why = if error.is_empty() { "no manager has responded yet" } else { error };
    Finding::problem(
        "session",
        format!("no session with a manager{since}"),
        format!("{why}; containers and DNS keep working, but changes are not applied"),
        "weft info | grep -A9 Managers, then on each of them: systemctl status weft; ss -ltn sport = :2377",
    )
}

fn gone(address: &IpAddr) -> Finding {
    Finding::problem(
        "address",
        format!("this host does not have {address}, the address that this node announces"),
        "other nodes cannot reach it; another address of the same interface is announced as soon as \
         there is one",
        format!(
            "ip address; ip address add {address}/24 dev INTERFACE, or join again: weft cluster leave --force"
        ),
    )
}

fn clocks(managers: &[Called]) -> Vec<Finding> {
    let others = || managers.iter().filter(|manager| !manager.own);
    let silent = others().filter_map(|manager| {
        let why = manager.clock.as_ref().err()?;
        let address = manager.address;
        let text = format!("manager {address} does not respond");
        if why.contains(CHECK_CLOCKS) {
            return Some(Finding::problem("clock", text, why, "on both: timedatectl set-ntp true"));
        }
        let (ip, port) = (address.ip(), address.port());
        let fix =
            format!("on that node: systemctl status weft; from this node: nc -vz {ip} {port}");
        Some(Finding::problem("managers", text, why, fix))
    });
    let wrong = others().filter_map(|manager| {
        let ahead = *manager.clock.as_ref().ok()?;
        let way = if ahead > 0.0 { "behind" } else { "ahead of" };
        (ahead.abs() > CLOCK).then(|| {
            Finding::problem(
                "clock",
                format!(
                    "this node's clock is {:.0} s {way} that of manager {}",
                    ahead.abs(),
                    manager.address
                ),
                "certificates may appear not yet valid or expired, and logs cannot be compared",
                "timedatectl set-ntp true; timedatectl status",
            )
        })
    });
    let findings: Vec<_> = silent.chain(wrong).collect();
    let answered = others().filter(|manager| manager.clock.is_ok()).count();
    match (findings.is_empty(), answered) {
        (true, 0) => vec![Finding::ok("managers", "there are no other managers")],
        (true, 1) => {
            vec![Finding::ok("managers", "the other manager responds, and the clocks agree")]
        }
        (true, _) => {
            vec![Finding::ok(
                "managers",
                format!("{answered} other managers respond, and the clocks agree"),
            )]
        }
        (false, _) => findings,
    }
}

fn certificate(left: i64, life: Duration) -> Finding {
    let renew =
        "weft info; journalctl -u weft -g certificate: it is renewed as soon as a manager responds";
    let Ok(left) = u64::try_from(left).map(Duration::from_secs) else {
        return Finding::problem(
            "certificate",
            "this node's certificate has expired",
            "other nodes reject connections of this node until it is renewed",
            renew,
        );
    };
    if left < life / RENEWED_BY {
        return Finding::problem(
            "certificate",
            format!("this node's certificate expires in {}", span(left)),
            "it should have been renewed by a manager already",
            renew,
        );
    }
    Finding::ok("certificate", format!("valid for {}", span(left)))
}

fn paths(member: &Member) -> Vec<Finding> {
    let wanted = || member.paths.iter().filter(|path| !path.down);
    let findings: Vec<_> = wanted().filter_map(|path| path_finding(path, member)).collect();
    let is_closed = member.ports.iter().any(|port| !port.small || port.large == Some(false));
    let text = match wanted().count() {
        _ if is_closed || !findings.is_empty() => return findings,
        0 if !member.paths.is_empty() => return findings,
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
        // A node that has taken part in a probe is running, and its ports show what is blocked.
        let probed = member.ports.iter().any(|port| port.address == address);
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
    match path.large {
        Some(LargeProbe { size, passes, whole: false }) => {
            let most = match passes {
                Some(passes) => format!("but {passes} bytes do"),
                None => "but small ones do".to_owned(),
            };
            let mtu = passes
                .map_or_else(|| "MTU".to_owned(), |passes| passes.saturating_sub(110).to_string());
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
        Some(LargeProbe { whole: true, .. }) | None => None,
    }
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

fn links(member: &Member) -> Vec<Finding> {
    let links = match &member.links {
        None => return Vec::new(),
        Some(Err(why)) => {
            let text = "the encrypted links do not respond";
            let fix = "journalctl -u weft -n 50; the daemon restarts them";
            return vec![Finding::problem("links", text, why, fix)];
        }
        Some(Ok(links)) => links,
    };
    if links.peers.is_empty() && links.drops.is_empty() {
        return Vec::new();
    }
    let mut findings: Vec<_> = links.peers.iter().filter_map(|peer| link(peer, member)).collect();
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
    let proved = links.peers.iter().filter(|it| age(it).is_some_and(|age| age < HANDSHAKE)).count();
    if findings.is_empty() && proved > 0 {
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

fn overlaps(member: &Member) -> Vec<Finding> {
    let findings = member.overlaps.iter().map(|(network, subnet, whose)| {
        Finding::problem(
            "routes",
            format!("network {network} ({subnet}) overlaps {whose}"),
            "packets for these addresses may go to the wrong destination",
            format!("weft network create --subnet OTHER NAME, move its services there, and weft network rm {network}"),
        )
    });
    findings.collect()
}
