//! Facts about a node, as values.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use ipnet::IpNet;
use weft_overlay::kernel::{checkup::Checkup, firewall::probe::Passage};
use weft_proto::v1::NodeLinksResponse;

use super::platform::Platform;
use crate::network::firewall::{FirewallStatus, Ports};
use crate::{diagnostics::metrics::DiskSpace, local::Pending};

#[derive(Clone, Debug)]
pub struct Facts {
    pub host: Host,
    /// Status of the daemon; `None` if it is not running.
    pub daemon: Option<Daemon>,
}

#[derive(Clone, Debug)]
pub struct Host {
    /// Required capabilities that this process lacks.
    pub lacking: Vec<&'static str>,
    pub platform: Platform,
    /// Kernel features and objects, or the error of reading them.
    pub kernel: Result<Checkup, String>,
    /// Error of opening /dev/net/tun, if any.
    pub no_tun: Option<String>,
    /// WireGuard implementation and the reason for it.
    pub wireguard: String,
    /// Whether IPv4 forwarding is enabled.
    pub forwards: Option<bool>,
    /// Whether the host forwarded nothing until the daemon enabled it.
    pub enabled_by_us: bool,
    /// Seconds after which connection tracking forgets an idle TCP connection.
    pub idle_seconds: Option<u64>,
    /// Daemon settings for the host's firewall and forwarding.
    pub policy: Policy,
    /// Required ports that other processes use.
    pub taken: Vec<TakenPort>,
    pub directories: Vec<Directory>,
    /// Number of DNS servers of the host.
    pub resolvers: usize,
    /// File that lists them.
    pub resolv_conf: &'static str,
}

/// Daemon settings for the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// `--nftables`.
    pub nftables: bool,
    /// `--ip-forward`.
    pub ip_forward: bool,
    /// `--ip-forward-no-drop`.
    pub forward_all: bool,
}

/// A required port that is in use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TakenPort {
    /// "tcp" or "udp".
    pub protocol: &'static str,
    pub port: u16,
    pub purpose: &'static str,
    /// Process ID and name of its owner.
    pub holder: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory {
    /// "state" or "run".
    pub purpose: &'static str,
    pub path: PathBuf,
    /// Properties; `None` if it does not exist.
    pub found: Option<FoundDirectory>,
    /// Minimum free space, in bytes.
    pub needed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundDirectory {
    /// User ID of its owner.
    pub owner: u32,
    pub mode: u32,
    pub room: Option<DiskSpace>,
}

#[derive(Clone, Debug, Default)]
pub struct Daemon {
    /// Changes that the kernel rejected in the last reconciliation.
    pub errors: Vec<String>,
    /// A change that another program keeps undoing.
    pub contested: Option<String>,
    /// Reasons why ports of services are not published on this node.
    pub unavailable_ports: Vec<String>,
    /// Why the node does not serve its routes.
    pub edge_error: Option<String>,
    /// Containers whose network is not configured, with the errors.
    pub troubled: Vec<(String, String)>,
    /// Containers of this node that failed recently.
    pub failed: Vec<Failed>,
    /// Services that are not healthy: all on a manager, otherwise those with tasks on this node.
    pub services: Vec<AilingService>,
    /// Services with a route whose certificate clients refuse, or soon will.
    pub routes: Vec<AilingService>,
    /// Faults that are in force on this node.
    pub faults: Vec<crate::network::faults::LocalFault>,
    /// Daemon settings that are not in effect.
    pub pending: Vec<Pending>,
    /// Volumes with several copies, and how to choose one; only on a manager.
    pub forks: Vec<(String, String)>,
    /// Files of containers that are missing from the node's log.
    pub lost: Vec<PathBuf>,
    /// Paths between any two nodes, with a hint and whether they have a detour; only on a manager.
    pub broken_paths: Vec<(String, String, bool)>,
    /// The problems of `weft top` that no other check finds.
    pub other_problems: Vec<AilingService>,
    pub helpers: Vec<crate::helper::Exposed>,
    pub firewall: Firewall,
    /// DNS servers for containers, and whether each has answered.
    pub resolvers: Vec<(SocketAddr, bool)>,
    /// Status in the cluster; `None` outside of one.
    pub member: Option<Member>,
    pub locked: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Firewall {
    /// Test packets from containers to the outside.
    pub passages: Vec<Passage>,
    /// Reason why they could not be sent.
    pub untested: Option<String>,
    /// Published ports that do not meet the host's input rules.
    pub translated: BTreeSet<String>,
    /// Ports of the cluster, if the node waits for the first other node.
    pub untried: Vec<Ports>,
    /// The cluster port, if a manager has failed to call the node there.
    pub uncallable: Option<u16>,
    /// Whether IPv6 packets that other nodes pass on to our tasks meet the filters of the host,
    /// although they are only bridged.
    pub filters_relayed_ipv6: bool,
    pub status: FirewallStatus,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AilingService {
    pub name: String,
    pub text: String,
    /// A command that helps, or tells more.
    pub hint: String,
    /// Whether it needs help; otherwise its tasks may only be starting.
    pub is_fault: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failed {
    pub name: String,
    pub error: String,
    /// Time since the failure.
    pub ago: Duration,
    /// Command for more information.
    pub look: String,
}

#[derive(Clone, Debug, Default)]
pub struct Member {
    pub session: Session,
    /// Managers, with the result of a call to each.
    pub managers: Vec<Called>,
    /// Remaining validity of the node's certificate in seconds, negative if expired, and its total
    /// validity.
    pub certificate: Option<(i64, Duration)>,
    /// Paths to the other nodes.
    pub paths: Vec<Path>,
    /// Whether paths were left out, because only encrypted links can cross them.
    pub has_closed_paths: bool,
    /// UDP ports of the overlay networks, tested with those nodes that support it.
    pub ports: Vec<Port>,
    /// Nodes that were asked to take part in that test.
    pub asked: Vec<IpAddr>,
    /// Devices whose checksum offload may damage VXLAN.
    pub offloading: Vec<String>,
    /// Encrypted links, or the error of reading them.
    pub links: Option<Result<NodeLinksResponse, String>>,
    /// Announced addresses of the node that the host does not have.
    pub gone: Vec<IpAddr>,
    /// Networks that overlap a route of this host: network, subnet, owner of the route.
    pub overlaps: Vec<(String, IpNet, String)>,
    pub fragments: Option<super::fragments::Fragments>,
    /// Set if the managers cannot connect to this node.
    pub closed: Option<Closed>,
    /// Information that only a manager has.
    pub quorum: Option<Quorum>,
}

#[derive(Clone, Debug, Default)]
pub struct Closed {
    /// Whether plain overlay networks do not reach the node either.
    pub no_vxlan: bool,
    /// Plain overlay networks with members on this node and on others.
    pub plain: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Session {
    pub manager: Option<SocketAddr>,
    /// Reason why there is no session.
    pub error: String,
    /// Time since the session was lost.
    pub lost: Option<Duration>,
    /// Whether the node's identity is used by another host.
    pub copy: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Called {
    pub address: SocketAddr,
    /// Whether the manager is this node.
    pub own: bool,
    /// Seconds by which its clock is ahead, or the error of the call.
    pub clock: Result<f64, Unanswered>,
}

/// Why a call to a manager has failed.
#[derive(Clone, Debug, PartialEq)]
pub enum Unanswered {
    /// The certificate of the manager is not valid at the time of this host.
    Clock(String),
    Other(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Path {
    /// Name of the node, if known.
    pub hostname: Option<String>,
    pub address: IpAddr,
    /// Whether the managers consider the node down.
    pub down: bool,
    /// Whether it responds to pings.
    pub answers: bool,
    /// Result for packets of the size that the networks need, sent without fragmentation.
    pub large: Option<LargeProbe>,
}

/// A UDP port for packets from or to another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    /// Name of the other node.
    pub hostname: String,
    pub address: IpAddr,
    /// Node that has the port.
    pub end: PortOwner,
    pub number: u16,
    /// Type of the networks that use the port.
    pub carries: PortUse,
    /// Whether small packets arrive.
    pub small: bool,
    /// Whether packets of the size that the networks need arrive, if known.
    pub large: Option<bool>,
    /// Command that opens the port in the receiving host's firewall; empty if there is none.
    pub fix: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PortOwner {
    Own,
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PortUse {
    /// Plain overlay networks.
    Vxlan,
    /// Encrypted overlay networks.
    Wireguard,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LargeProbe {
    /// Size of the IP packet, in bytes.
    pub size: u32,
    /// Largest size that was answered, if smaller.
    pub passes: Option<u32>,
    /// Whether the full size was answered.
    pub whole: bool,
}

/// Information from a manager.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quorum {
    pub leader: bool,
    /// Voting managers: name, address, whether it responds.
    pub voters: Vec<(String, String, bool)>,
    /// Unreachable nodes: name, status, duration, reason.
    pub away: Vec<(String, String, Duration, String)>,
    /// Reason why this manager does not take part, if so.
    pub condemned: Option<String>,
    /// Managers whose stores were rejected by the others, with the reason.
    pub refused: Vec<(String, String)>,
    /// Managers that have not become voters, with the reason.
    pub without_vote: Vec<(String, String)>,
    /// Whether a change of the voters is not complete.
    pub joint: bool,
    /// By how much the cluster's time is ahead of this manager's clock.
    pub ahead: Option<Duration>,
    /// How long ago the cluster's time was set back, and by how much.
    pub rewound: Option<(Duration, Duration)>,
    /// Free and required bytes, if the store is short of disk space.
    pub no_room: Option<(u64, u64)>,
    /// Names of the reachable nodes whose disks are full.
    pub full_disks: Vec<String>,
    /// Networks with few free addresses: network, free, total.
    pub full: Vec<(String, u128, u128)>,
}

pub type Names = BTreeMap<IpAddr, String>;
