//! Tests of every finding, each from the facts of a healthy node with one change.

use std::time::Duration;

use weft_overlay::kernel::{
    KernelError,
    checkup::{Checkup, Feature},
    firewall::{
        Chain, Syntax,
        probe::{Outcome, Passage},
    },
    state::{Integrity, Table},
};
use weft_proto::v1::{NodeLinksResponse, TunnelPeer};

use super::facts::{
    Called, Daemon, Directory, Failed, FoundDirectory, Host, LargeProbe, Member, Path, Policy,
    Port, PortOwner, PortUse, Quorum, Session, TakenPort,
};
use super::*;
use crate::{diagnostics::metrics::DiskSpace, network::firewall::commands::tests::chain};

const LIFE: Duration = Duration::from_secs(24 * 3600);
const GIB: u64 = 1 << 30;

fn healthy() -> Facts {
    let intact = Some(Integrity::Intact);
    let kernel = Checkup {
        tables: [(Table::Host, intact), (Table::Bridge, intact)].into(),
        bridges: vec!["wb010000".to_owned()],
        ..Checkup::default()
    };
    let directory = |purpose| Directory {
        purpose,
        path: "/var/lib/weft".into(),
        found: Some(FoundDirectory {
            owner: 0,
            mode: 0o700,
            room: Some(DiskSpace { free: 10 * GIB, size: 20 * GIB }),
        }),
        needed: 64 << 20,
    };
    let host = Host {
        lacking: vec![],
        platform: platform::Platform {
            release: "5.10.0-28-amd64".to_owned(),
            overlayfs: true,
            seccomp: true,
            apparmor: weft_worker_runtime::AppArmor::Off,
            in_user_namespace: false,
            missing_controllers: vec![],
        },
        kernel: Ok(kernel),
        no_tun: None,
        wireguard: "kernel (this kernel has WireGuard)".to_owned(),
        forwards: Some(true),
        enabled_by_us: true,
        idle_seconds: Some(7200),
        policy: Policy { nftables: true, ip_forward: true, forward_all: false },
        taken: vec![],
        directories: vec![directory("state"), directory("run")],
        resolvers: 1,
        resolv_conf: "/etc/resolv.conf",
    };
    let voter = |n: u8| (format!("n{n}"), format!("10.0.0.{n}:2377"), true);
    let called =
        |n: u8| Called { address: ([10, 0, 0, n], 2377).into(), own: n == 1, clock: Ok(0.4) };
    let peer = TunnelPeer {
        hostname: "n2".to_owned(),
        endpoint: "10.0.0.9:51820".to_owned(),
        handshake_age: Some(weft_proto::well_known::Duration { seconds: 10, nanos: 0 }),
        sent_bytes: 100,
        received_bytes: 100,
        ..TunnelPeer::default()
    };
    let member = Member {
        session: Session { manager: Some(([10, 0, 0, 2], 2377).into()), ..Session::default() },
        managers: [1, 2, 3].map(called).into(),
        certificate: Some((3600 * 20, LIFE)),
        paths: vec![path()],
        ports: vec![port(PortOwner::Own), port(PortOwner::Other)],
        links: Some(Ok(NodeLinksResponse { peers: vec![peer], ..NodeLinksResponse::default() })),
        asked: vec![path().address],
        quorum: Some(Quorum {
            leader: true,
            voters: [1, 2, 3].map(voter).into(),
            ..Quorum::default()
        }),
        ..Member::default()
    };
    Facts { host, daemon: Some(Daemon { member: Some(member), ..Daemon::default() }) }
}

fn path() -> Path {
    Path {
        hostname: Some("n2".to_owned()),
        address: [10, 0, 0, 9].into(),
        down: false,
        answers: true,
        large: Some(LargeProbe { size: 1500, passes: None, whole: true }),
    }
}

fn port(end: PortOwner) -> Port {
    Port {
        hostname: "n2".to_owned(),
        address: [10, 0, 0, 9].into(),
        end,
        number: 4789,
        carries: PortUse::Vxlan,
        small: true,
        large: Some(true),
        fix: "open it".to_owned(),
    }
}

fn daemon(facts: &mut Facts) -> &mut Daemon {
    facts.daemon.as_mut().unwrap()
}

fn links(facts: &mut Facts) -> &mut NodeLinksResponse {
    member(facts).links.as_mut().unwrap().as_mut().unwrap()
}

fn peer(facts: &mut Facts) -> &mut TunnelPeer {
    &mut links(facts).peers[0]
}

fn state_dir(facts: &mut Facts) -> &mut FoundDirectory {
    facts.host.directories[0].found.as_mut().unwrap()
}

fn kernel(facts: &mut Facts) -> &mut Checkup {
    facts.host.kernel.as_mut().unwrap()
}

fn member(facts: &mut Facts) -> &mut Member {
    daemon(facts).member.as_mut().unwrap()
}

fn quorum(facts: &mut Facts) -> &mut Quorum {
    member(facts).quorum.as_mut().unwrap()
}

#[test]
fn healthy_node_has_no_faults() {
    let findings = examine(&healthy());
    assert!(findings.iter().all(|finding| finding.severity == Severity::Ok), "{findings:#?}");
    assert!(findings.iter().all(|finding| finding.fix.is_empty() && finding.why.is_empty()));
    assert!(findings.len() > 10);
}

fn sends(facts: &mut Facts, outcome: Outcome) {
    let (bridge, source) = ("weft0".to_owned(), [172, 17, 0, 2].into());
    let passage = Passage { bridge, is_own_bridge: true, source, outcome };
    daemon(facts).firewall.passages.push(passage);
}

#[test]
fn traffic_is_called_ok_only_after_a_packet() {
    let is_ok = |facts: &Facts, check| {
        examine(facts).iter().any(|it| (it.check, it.severity) == (check, Severity::Ok))
    };
    let mut facts = healthy();
    peer(&mut facts).handshake_age = None;
    peer(&mut facts).sent_bytes = 0;
    member(&mut facts).ports[0].small = false;
    for check in ["firewall", "resolvers", "links", "underlay"] {
        assert!(!is_ok(&facts, check), "{check}");
    }
    sends(&mut facts, Outcome::Passed);
    assert!(is_ok(&facts, "firewall"));
}

type Change = fn(&mut Facts);
type Row = (Severity, &'static str, &'static str, Change);

/// Severity, check, part of the text, and the change.
const TABLE: &[Row] = {
    use Severity::{Problem, Warning};
    &[
        (Problem, "privileges", "missing: CAP_NET_ADMIN", |f| f.host.lacking.push("CAP_NET_ADMIN")),
        (Problem, "kernel", "cannot query the kernel", |f| {
            f.host.kernel = Err("not permitted".into())
        }),
        (Warning, "kernel", "Linux 5.4.0-42 is older than 5.10", |f| {
            f.host.platform.release = "5.4.0-42".into();
        }),
        (Problem, "kernel", "overlayfs is not available", |f| f.host.platform.overlayfs = false),
        (Problem, "kernel", "unprivileged LXC guest", |f| f.host.platform.in_user_namespace = true),
        (Warning, "apparmor", "apparmor_parser is missing", |f| {
            f.host.platform.apparmor = weft_worker_runtime::AppArmor::NoParser
        }),
        (Problem, "kernel", "seccomp is not available", |f| f.host.platform.seccomp = false),
        (Warning, "kernel", "controllers are missing: memory", |f| {
            f.host.platform.missing_controllers.push("memory");
        }),
        (Problem, "kernel", "vxlan is not available", |f| {
            let error = KernelError::Missing { what: "VXLAN", option: "CONFIG_VXLAN" };
            kernel(f).missing.insert(Feature::Vxlan, error);
        }),
        (Problem, "kernel", "nftables is not available", |f| {
            let error = KernelError::Missing { what: "nftables", option: "CONFIG_NF_TABLES" };
            kernel(f).missing.insert(Feature::Nftables, error);
        }),
        (Problem, "nftables", "table inet weft is missing", |f| {
            kernel(f).tables.insert(Table::Host, None);
        }),
        (Problem, "nftables", "table bridge weft was modified", |f| {
            kernel(f).tables.insert(Table::Bridge, Some(Integrity::Damaged));
        }),
        (Problem, "forwarding", "does not forward packets", |f| f.host.forwards = Some(false)),
        (Warning, "conntrack", "after 600 s", |f| f.host.idle_seconds = Some(600)),
        (Warning, "forwarding", "as configured", |f| {
            f.host.forwards = Some(false);
            f.host.policy.ip_forward = false;
        }),
        (Problem, "firewall", "chain inet other base", |f| {
            sends(f, Outcome::Dropped(vec![chain("inet", "other", Syntax::Nft)]));
        }),
        (Warning, "firewall", "was not forwarded", |f| sends(f, Outcome::Dropped(vec![]))),
        (Warning, "firewall", "was not routed", |f| sends(f, Outcome::NotRouted)),
        (Warning, "firewall", "chain inet other base", |f| {
            kernel(f).forward.push(chain("inet", "other", Syntax::Owned));
        }),
        (Warning, "firewall", "input rules of ufw say: 80/tcp", |f| {
            kernel(f).input.push(chain("ip", "filter", Syntax::Ufw));
            daemon(f).firewall.translated.insert("80/tcp".to_owned());
        }),
        (Warning, "resolvers", "no DNS server answers: 10.0.0.53", |f| {
            daemon(f).resolvers.push((([10, 0, 0, 53], 53).into(), false));
        }),
        (Warning, "underlay", "ports of node n2 were not tested", |f| member(f).ports.clear()),
        (Warning, "underlay", "ens192 is a vmxnet3", |f| {
            member(f).offloading.push("ens192".into())
        }),
        (Warning, "tun", "cannot open", |f| f.host.no_tun = Some("no such device".into())),
        (Problem, "ports", "2377/tcp is in use by process 7 (nc)", |f| {
            f.host.taken.push(TakenPort {
                protocol: "tcp",
                port: 2377,
                purpose: "managers and nodes",
                holder: "7 (nc)".into(),
            });
        }),
        (Problem, "directories", "belongs to user 1000", |f| state_dir(f).owner = 1000),
        (Problem, "directories", "accessible to other users (mode 755)", |f| {
            f.host.directories[1].found.as_mut().unwrap().mode = 0o755;
        }),
        (Problem, "directories", "has 1 MiB free", |f| {
            state_dir(f).room = Some(DiskSpace { free: 1 << 20, size: GIB });
        }),
        (Warning, "directories", "has 100 MiB free", |f| {
            state_dir(f).room = Some(DiskSpace { free: 100 << 20, size: GIB });
        }),
        (Warning, "directories", "does not exist", |f| f.host.directories[0].found = None),
        (Warning, "resolvers", "has no DNS server", |f| f.host.resolvers = 0),
        (Problem, "daemon", "daemon is not running", |f| f.daemon = None),
        (Problem, "data-plane", "rejected a change", |f| {
            daemon(f).errors.push("link add: not permitted".into());
        }),
        (Problem, "data-plane", "container web.1 is not configured", |f| {
            daemon(f).troubled.push(("web.1".into(), "no link".into()));
        }),
        (Problem, "tasks", "web.1 failed 5 s ago", |f| {
            daemon(f).failed.push(Failed {
                name: "web.1".into(),
                error: "task: non-zero exit (1)".into(),
                ago: Duration::from_secs(5),
                look: "weft logs web.1".into(),
            });
        }),
        (Problem, "session", "no session with a manager for 1 min 5 s", |f| {
            member(f).session = Session {
                manager: None,
                error: "hung up".into(),
                lost: Some(Duration::from_secs(65)),
                copy: false,
            };
        }),
        (Problem, "session", "a copy of another node's state directory", |f| {
            let error = "node n1 is another machine".into();
            member(f).session = Session { error, copy: true, ..Session::default() };
        }),
        (Problem, "address", "does not have 10.0.0.9", |f| {
            member(f).gone.push([10, 0, 0, 9].into());
        }),
        (Problem, "managers", "manager 10.0.0.2:2377 does not respond", |f| {
            member(f).managers[1].clock =
                Err(super::facts::Unanswered::Other("connection refused".into()));
        }),
        (Problem, "clock", "manager 10.0.0.2:2377 does not respond", |f| {
            member(f).managers[1].clock = Err(super::facts::Unanswered::Clock("expired".into()));
        }),
        (Problem, "clock", "clock is 60 s behind that of manager 10.0.0.2:2377", |f| {
            member(f).managers[1].clock = Ok(60.0);
        }),
        (Problem, "clock", "clock is 9 s ahead of that of manager 10.0.0.3:2377", |f| {
            member(f).managers[2].clock = Ok(-9.0);
        }),
        (Problem, "certificate", "has expired", |f| member(f).certificate = Some((-1, LIFE))),
        (Problem, "certificate", "expires in 1 h 0 min", |f| {
            member(f).certificate = Some((3600, LIFE));
        }),
        (Problem, "quorum", "the quorum is lost: 1 of 3", |f| {
            quorum(f).voters[1].2 = false;
            quorum(f).voters[2].2 = false;
        }),
        (Problem, "quorum", "there is no leader", |f| quorum(f).leader = false),
        (Warning, "quorum", "one more manager", |f| quorum(f).voters[2].2 = false),
        (Warning, "quorum", "one more manager", |f| drop(quorum(f).voters.pop())),
        (Problem, "quorum", "store is empty", |f| quorum(f).voters.clear()),
        (Problem, "quorum", "manager n4 does not vote", |f| {
            quorum(f).without_vote.push(("n4".into(), "it is down".into()));
        }),
        (Warning, "quorum", "is not complete", |f| quorum(f).joint = true),
        (Problem, "store", "does not take part", |f| quorum(f).condemned = Some("wiped".into())),
        (Problem, "store", "disk has 1 MiB free", |f| quorum(f).no_room = Some((1 << 20, 1 << 26))),
        (Problem, "nodes", "node n2 is down for 1 h 0 min", |f| {
            let away = ("n2".into(), "down".into(), Duration::from_secs(3600), String::new());
            quorum(f).away.push(away);
        }),
        (Warning, "addresses", "network shop has 3 of 253 addresses free", |f| {
            quorum(f).full.push(("shop".into(), 3, 253));
        }),
        (Problem, "underlay", "node n3 (10.0.0.8) is unreachable", |f| {
            let n3 = Path {
                hostname: Some("n3".into()),
                address: [10, 0, 0, 8].into(),
                answers: false,
                large: None,
                ..path()
            };
            member(f).paths.push(n3);
        }),
        // The link has a recent handshake, so only ICMP is blocked.
        (Warning, "underlay", "does not respond to pings", |f| {
            member(f).paths = vec![Path { answers: false, large: None, ..path() }];
        }),
        (
            Problem,
            "underlay",
            "packets of 1500 bytes do not reach node n2 (10.0.0.9), but 1400 bytes do",
            |f| {
                let narrow = LargeProbe { size: 1500, passes: Some(1400), whole: false };
                member(f).paths = vec![Path { large: Some(narrow), ..path() }];
            },
        ),
        (
            Problem,
            "underlay",
            "packets from node n2 (10.0.0.9) do not reach UDP port 4789 of this node",
            |f| (member(f).ports[0].small, member(f).ports[0].large) = (false, Some(false)),
        ),
        (
            Problem,
            "underlay",
            "packets from this node do not reach UDP port 4789 of node n2 (10.0.0.9)",
            |f| (member(f).ports[1].small, member(f).ports[1].large) = (false, None),
        ),
        (
            Problem,
            "underlay",
            "large packets from this node do not reach UDP port 4789 of node n2",
            |f| member(f).ports[1].large = Some(false),
        ),
        (Problem, "links", "do not respond", |f| member(f).links = Some(Err("gone".into()))),
        (Problem, "links", "no handshake with node n2", |f| {
            peer(f).handshake_age = None;
            peer(f).received_bytes = 0;
        }),
        (Warning, "links", "the last handshake with node n2 is 10 min 0 s old", |f| {
            peer(f).handshake_age.as_mut().unwrap().seconds = 600;
            peer(f).drops.insert("no-session".into(), 3);
        }),
        (Warning, "links", "packets of the link with node n2 were dropped", |f| {
            peer(f).drops.insert("spoofed-source".into(), 1);
        }),
        (Warning, "links", "unknown senders", |f| _ = links(f).drops.insert("malformed".into(), 1)),
        (Problem, "routes", "network shop (10.20.0.0/24) overlaps the route", |f| {
            let subnet = "10.20.0.0/24".parse().unwrap();
            member(f).overlaps.push((
                "shop".into(),
                subnet,
                "the route of this host by eth0".into(),
            ));
        }),
    ]
};

#[test]
fn each_fault_has_a_reason_and_a_command() {
    for (severity, check, text, change) in TABLE {
        let mut facts = healthy();
        change(&mut facts);
        let findings = examine(&facts);
        let faults: Vec<_> = findings.iter().filter(|f| f.severity != Severity::Ok).collect();
        let [fault] = faults[..] else { panic!("{check}, {text}: {faults:#?}") };
        assert_eq!((fault.severity, fault.check), (*severity, *check), "{fault:?}");
        assert!(fault.text.contains(text), "{text}: {fault:?}");
        assert!(!fault.why.is_empty() && !fault.fix.is_empty(), "{fault:?}");
        assert_eq!(findings[0], *fault, "the worst comes first");
    }
}

#[test]
fn harmless_conditions_are_not_reported() {
    let quiet: &[Change] = &[
        // Without bridges, the tables are not needed.
        |f| {
            kernel(f).bridges.clear();
            kernel(f).tables = [(Table::Host, None), (Table::Bridge, None)].into();
            f.host.forwards = Some(false);
        },
        // The daemon is configured not to change rules.
        |f| {
            f.host.policy.nftables = false;
            kernel(f).tables.insert(Table::Host, None);
        },
        // The daemon adds an exception to chains of iptables.
        |f| {
            let iptables = chain("ip", "filter", Syntax::Iptables("iptables"));
            kernel(f).forward.push(Chain { is_kept_open: true, ..iptables });
        },
        // An unused link has no handshake.
        |f| {
            peer(f).handshake_age = None;
            (peer(f).sent_bytes, peer(f).received_bytes) = (0, 0);
        },
        // An idle link drops its session.
        |f| peer(f).handshake_age.as_mut().unwrap().seconds = 600,
        |f| daemon(f).member = None,
        // A single manager needs no warning.
        |f| quorum(f).voters.truncate(1),
    ];
    for (number, change) in quiet.iter().enumerate() {
        let mut facts = healthy();
        change(&mut facts);
        let faults: Vec<_> =
            examine(&facts).into_iter().filter(|f| f.severity != Severity::Ok).collect();
        assert!(faults.is_empty(), "{number}: {faults:#?}");
    }
}

#[test]
fn sizes_and_durations_are_formatted() {
    assert_eq!(
        [size(12), size(5 << 10), size(3 << 20), size(2 << 30)],
        ["12 B", "5 KiB", "3 MiB", "2 GiB"]
    );
    let spans = [59, 61, 3660, 90_000].map(|seconds| span(Duration::from_secs(seconds)));
    assert_eq!(spans, ["59 s", "1 min 1 s", "1 h 1 min", "1 d 1 h"]);
}
