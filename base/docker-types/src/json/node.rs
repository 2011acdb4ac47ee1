//! Nodes.

use std::collections::BTreeSet;

use weft_model::spec::LogDriver;
use weft_proto::{facts::node::state, v1};

use super::{
    Trunc,
    meta::{Meta, nanoseconds},
    task_spec::Reservations,
    tunnel::Tunnel,
};
use crate::{
    object::Labels,
    objects,
    report::Report,
    row::{Columns, Row},
};

objects! {
    pub struct Node: Read {
        "ID" id: String,
        "" meta: Meta [flatten],
        "Spec" spec: NodeSpec,
        "Description" description: Description,
        "Status" status: NodeStatus [ignored],
        "ManagerStatus" manager: Option<ManagerStatus> [omitempty ignored],
        "Tunnel" tunnel: Option<Tunnel> [omitempty ignored],
    }

    pub struct NodeSpec: Read {
        /// In Swarm it is only a note: nodes are known by their host names.
        "Name" name: () [omitempty ignored],
        "Labels" labels: Labels,
        "Role" role: String,
        "Availability" availability: String,
        /// Clients send back what they have read, so an update keeps the stored value.
        "DownAfter" down_after: Option<u64> [omitempty ignored],
        "Relay" relay: Option<bool> [omitempty ignored],
    }

    pub struct Description: Read {
        "Hostname" hostname: String,
        "Platform" platform: Platform [ignored],
        "Resources" resources: Reservations [ignored],
        "Engine" engine: Engine [ignored],
        "TLSInfo" tls: Option<TlsInfo> [omitempty ignored],
    }

    pub struct Platform {
        "Architecture" architecture: String,
        "OS" os: String,
    }

    pub struct Engine {
        "EngineVersion" version: String,
        "Labels" labels: Labels,
        "Plugins" plugins: Vec<Plugin>,
    }

    pub struct Plugin {
        "Type" kind: String,
        "Name" name: String,
    }

    pub struct TlsInfo {
        "TrustRoot" trust_root: String,
    }

    pub struct NodeStatus {
        "State" state: &'static str,
        "Message" message: String,
        "Addr" addr: String,
        "DataPathAddr" data_path_addr: String,
        "PrivateAddr" private_addr: String [omitempty],
        "Closed" closed: bool,
        "NoPlainOverlays" no_vxlan: bool,
        "DiskFull" disk_full: bool [omitempty],
    }

    pub struct ManagerStatus {
        "Leader" leader: bool,
        "Reachability" reachability: &'static str,
        "Addr" addr: String,
        "Voter" voter: bool,
        "RaftIncarnation" raft_incarnation: String,
    }
}

impl Node {
    /// Converts a node, with the links that it has reported itself if they are available.
    pub fn new(node: &v1::Node, links: Option<&v1::NodeLinksResponse>) -> Self {
        let v1::Node {
            unenforced: _,
            id,
            meta,
            spec,
            hostname,
            architecture,
            os,
            nano_cpus,
            memory_bytes,
            engine_version: version,
            engine_labels: labels,
            plugins: _,
            state: _,
            message,
            addr,
            data_path_addr,
            private_addr,
            closed,
            no_vxlan,
            disk_full,
            // `weft node links` asks the node itself.
            broken_paths: _,
            manager,
            tunnel,
            number: _,
            certificate_expires_at: _,
            state_since: _,
            stopped: _,
        } = node.clone();
        let plugins =
            plugins(node).map(|(kind, name)| Plugin { kind: kind.into(), name: name.into() });
        let (nano_cpus, memory_bytes) = (Some(nano_cpus), Some(memory_bytes));
        Self {
            id,
            meta: Meta::new(meta.as_ref()),
            spec: NodeSpec::new(spec.unwrap_or_default()),
            description: Description {
                hostname,
                platform: Platform { architecture, os },
                resources: Reservations { nano_cpus, memory_bytes },
                engine: Engine { version, labels, plugins: plugins.collect() },
                tls: None,
            },
            status: NodeStatus {
                state: state(node.state()),
                message,
                addr: host(&addr).into(),
                data_path_addr,
                private_addr: host(&private_addr).into(),
                closed,
                no_vxlan,
                disk_full,
            },
            manager: manager.map(ManagerStatus::new),
            tunnel: tunnel.map(|tunnel| Tunnel::new(&tunnel, links)),
        }
    }
}

impl NodeSpec {
    fn new(spec: v1::NodeSpec) -> Self {
        let (role, availability) = (role(spec.role()), availability(spec.availability()));
        let v1::NodeSpec { labels, role: _, availability: _, down_after, relay } = spec;
        let down_after = down_after.map(|span| nanoseconds(Some(span)));
        Self {
            name: (),
            labels,
            role: role.into(),
            availability: availability.into(),
            down_after,
            relay,
        }
    }

    pub fn into_proto(self, report: &mut Report) -> v1::NodeSpec {
        let roles = [v1::Role::Worker, v1::Role::Manager].map(|it| (role(it), it));
        let Self { name: (), labels, role, availability, down_after: _, relay: _ } = self;
        let role = report.choice("Role", &role, &roles).into();
        let availability = parse_availability(&availability, report).into();
        // A default could demote a manager, or bring tasks back to a drained node.
        for (key, value) in [("Role", role), ("Availability", availability)] {
            if value == 0 {
                report.refuse(key, "a valid value is required");
            }
        }
        v1::NodeSpec { role, availability, labels, down_after: None, relay: None }
    }
}

impl ManagerStatus {
    fn new(status: v1::ManagerStatus) -> Self {
        let reachability = reachability(status.reachability());
        let v1::ManagerStatus {
            leader,
            reachability: _,
            addr,
            voter,
            raft_incarnation,
            excluded: _,
        } = status;
        Self { leader, reachability, addr, voter, raft_incarnation }
    }
}

/// Converts the `Availability` of a request.
pub fn parse_availability(word: &str, report: &mut Report) -> v1::Availability {
    let all = [v1::Availability::Active, v1::Availability::Pause, v1::Availability::Drain];
    report.choice("Availability", word, &all.map(|it| (availability(it), it)))
}

/// `weft node ls`
pub const COLUMNS: Columns = Columns {
    shown: &[
        // The ID, with a star for the connected node.
        ("Shown", "ID"),
        ("Hostname", "HOSTNAME"),
        ("Status", "STATUS"),
        ("Availability", "AVAILABILITY"),
        ("ManagerStatus", "MANAGER STATUS"),
        ("EngineVersion", "ENGINE VERSION"),
    ],
    more: &[("ID", "ID"), ("Self", "SELF"), ("TLSStatus", "TLS STATUS")],
    id: "ID",
};

/// Returns the availability in Docker's terms.
pub fn availability(availability: v1::Availability) -> &'static str {
    match availability {
        v1::Availability::Unspecified | v1::Availability::Active => "active",
        v1::Availability::Pause => "pause",
        v1::Availability::Drain => "drain",
    }
}

/// Returns the role in Docker's terms.
pub fn role(role: v1::Role) -> &'static str {
    match role {
        v1::Role::Unspecified | v1::Role::Worker => "worker",
        v1::Role::Manager => "manager",
    }
}

fn reachability(reachability: v1::Reachability) -> &'static str {
    match reachability {
        v1::Reachability::Unspecified => "unknown",
        v1::Reachability::Reachable => "reachable",
        v1::Reachability::Unreachable => "unreachable",
    }
}

fn manager_status(manager: Option<&v1::ManagerStatus>) -> String {
    match manager {
        None => String::new(),
        Some(manager) if manager.leader => "Leader".to_owned(),
        Some(manager) => capitalize(reachability(manager.reachability())),
    }
}

pub fn capitalize(word: &str) -> String {
    let mut chars = word.chars();
    match chars.next() {
        Some(first) => first.to_uppercase().chain(chars).collect(),
        None => String::new(),
    }
}

/// Formats a node as a row. `own` is the ID of the connected node.
pub fn row(node: &v1::Node, own: &str, trunc: Trunc) -> Row {
    let spec = node.spec.clone().unwrap_or_default();
    let id = trunc.id(&node.id);
    let shown = if node.id == own { format!("{id} *") } else { format!("{id}  ") };
    let mut row = Row::new([
        ("Availability", capitalize(availability(spec.availability()))),
        ("EngineVersion", node.engine_version.clone()),
        ("Hostname", node.hostname.clone()),
        ("ID", id),
        ("ManagerStatus", manager_status(node.manager.as_ref())),
        ("Status", capitalize(if node.stopped { "stopped" } else { state(node.state()) })),
        ("TLSStatus", "Ready".to_owned()),
    ]);
    row.fields.insert("Self".into(), (node.id == own).into());
    row.table.insert("Shown".into(), shown);
    row.labels = spec.labels.clone();
    row
}

/// Returns the kinds and names of a node's plugins. As in Docker, the built-in drivers are among
/// them.
fn plugins(node: &v1::Node) -> impl Iterator<Item = (&str, &str)> {
    let mut all = BTreeSet::from([("Volume", "local")]);
    all.extend(LogDriver::ALL.map(|driver| ("Log", driver.word())));
    all.extend(super::network::DRIVERS.map(|driver| ("Network", driver)));
    all.extend(node.plugins.iter().map(|it| (it.kind.as_str(), it.name.as_str())));
    all.into_iter()
}

/// Returns the host of `host:port`, or the text if it has no port.
fn host(addr: &str) -> &str {
    if addr.parse::<std::net::IpAddr>().is_ok() {
        return addr;
    }
    addr.rsplit_once(':').map_or(addr, |(host, _)| host)
}
