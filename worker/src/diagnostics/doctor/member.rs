//! Checks of the daemon and its cluster.

mod links;
mod quorum;
mod relays;

use std::{net::IpAddr, time::Duration};

use weft_proto::convert::status::{COPY_HINT, LOCKED};

use super::{
    Finding, closed,
    facts::{Called, Closed, Daemon, Failed, Session, Unanswered},
    offload, span,
};
use links::{links, paths};
use quorum::{cluster_time, quorum};

/// Maximum difference between clocks, in seconds. Larger differences make logs misleading, and
/// certificates start or expire at the wrong time. Managers report whole seconds.
const CLOCK: f64 = 3.0;
/// Fraction of its validity at which a certificate should have been renewed; renewal starts when a
/// fifth is left, at the latest.
const RENEWED_BY: u32 = 6;
/// Maximum number of failed containers that are listed.
const FAILED_MAX: usize = 10;

pub(super) fn examine(daemon: &Daemon) -> Vec<Finding> {
    let mut findings = data_plane(daemon);
    findings.extend(daemon.forks.iter().map(fork));
    findings.extend(daemon.broken_paths.iter().map(|(text, hint, has_detour)| match has_detour {
        true => Finding::warning(
            "paths",
            text,
            "the detour is slower, and may depend on a third node",
            hint,
        ),
        false => Finding::problem("paths", text, "their containers do not reach each other", hint),
    }));
    findings.extend(tasks(daemon));
    findings.extend(routes(daemon));
    findings.extend(daemon.other_problems.iter().map(|problem| match problem.is_fault {
        true => {
            Finding::problem("health", &problem.text, "the node gets no new tasks", &problem.hint)
        }
        false => Finding::warning(
            "health",
            &problem.text,
            "it does harm unless somebody acts",
            &problem.hint,
        ),
    }));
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
    findings.extend(member.quorum.as_ref().and_then(cluster_time));
    findings.extend(member.certificate.map(|(left, life)| certificate(left, life)));
    findings.extend(member.quorum.iter().flat_map(quorum));
    findings.extend(member.closed.as_ref().map(closed_node));
    findings.extend(paths(member));
    findings.extend(member.fragments.iter().map(super::fragments::finding));
    findings.extend(closed::examine(&member.ports, &member.paths));
    findings.extend(closed::untested(member));
    let has_others = !member.paths.is_empty();
    findings.extend(member.offloading.iter().filter(|_| has_others).map(|it| offload::finding(it)));
    findings.extend(links(member));
    findings.extend(member.overlaps.iter().map(overlap));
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
    let ports = ports.chain(daemon.edge_error.iter().map(|why| {
        Finding::problem(
            "data-plane",
            "this node does not serve the routes",
            why,
            "stop the program that ss -lntp shows, or give the node the label weft.edge=false",
        )
    }));
    let findings: Vec<_> = refused.chain(troubled).chain(ports).chain(contested).collect();
    if findings.is_empty() {
        return vec![Finding::ok("data-plane", "the kernel is up to date")];
    }
    findings
}

fn fork((text, hint): &(String, String)) -> Finding {
    Finding::problem("volumes", text.clone(), "each copy may have data that the other lacks", hint)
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

fn routes(daemon: &Daemon) -> impl Iterator<Item = Finding> {
    daemon.routes.iter().map(|route| {
        let why = format!("clients reach service {} only with a valid one", route.name);
        match route.is_fault {
            true => Finding::problem("routes", &route.text, why, &route.hint),
            false => Finding::warning("routes", &route.text, why, &route.hint),
        }
    })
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
        "weft info | grep -A9 Managers, then on each of them: systemctl status weft; ss -ltn sport = :2377; \
         if they have moved: weft cluster reconnect HOST:PORT",
    )
}

fn closed_node(closed: &Closed) -> Finding {
    let text = "this node is behind NAT or a firewall, and opens the connections for calls to it";
    match closed {
        Closed { no_vxlan: false, .. } => Finding::ok("address", text),
        Closed { plain, .. } if plain.is_empty() => {
            Finding::ok("address", format!("{text}; only encrypted overlay networks reach it"))
        }
        Closed { plain, .. } => Finding::warning(
            "address",
            format!("containers on this node use the unencrypted network {}", plain.join(", ")),
            "its packets do not pass the NAT or firewall in front of this node",
            "weft network create -d overlay --opt encrypted NAME, and move the services there",
        ),
    }
}

fn gone(address: &IpAddr) -> Finding {
    Finding::problem(
        "address",
        format!("this host does not have {address}, the address that this node announces"),
        "other nodes cannot reach it; another address of the same interface is announced as soon as \
         there is one",
        format!(
            "start the interface or VPN that had {address}; if it is gone for good, join again, or on the \
             only manager: weft cluster init --force-new-cluster --advertise-addr ADDRESS"
        ),
    )
}

fn clocks(managers: &[Called]) -> Vec<Finding> {
    let others = || managers.iter().filter(|manager| !manager.own);
    let silent = others().filter_map(|manager| {
        let address = manager.address;
        let text = format!("manager {address} does not respond");
        let (ip, port) = (address.ip(), address.port());
        let fix =
            format!("on that node: systemctl status weft; from this node: nc -vz {ip} {port}");
        Some(match manager.clock.as_ref().err()? {
            Unanswered::Clock(why) => {
                Finding::problem("clock", text, why, "on both: timedatectl set-ntp true")
            }
            Unanswered::Other(why) => Finding::problem("managers", text, why, fix),
        })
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
    let text = match others().filter(|manager| manager.clock.is_ok()).count() {
        _ if !findings.is_empty() => return findings,
        0 => "there are no other managers".to_owned(),
        1 => "the other manager responds, and the clocks agree".to_owned(),
        count => format!("{count} other managers respond, and the clocks agree"),
    };
    vec![Finding::ok("managers", text)]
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

fn overlap((network, subnet, whose): &(String, ipnet::IpNet, String)) -> Finding {
    Finding::problem(
        "routes",
        format!("network {network} ({subnet}) overlaps {whose}"),
        "packets for these addresses may go to the wrong destination",
        format!(
            "weft network create --subnet OTHER NAME, move its services there, and weft network rm {network}"
        ),
    )
}
