//! Kernel objects as values: one type for the desired and for the observed state.
//!
//! A [`KernelState`] maps each [`Netns`] (the host's namespace, or a sandbox's) to its objects,
//! each under the [`Key`] that identifies it in the kernel: two objects with one key cannot exist
//! together. The order of the keys is the order of creation: an object comes after those that it
//! refers to.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use weft_wire::Config;

use crate::names::Mac;

pub use crate::kernel::state::link::{Link, LinkKind, LinkOrder, PortFlags};
pub use crate::kernel::state::nft::{Element, Field, Kind, Set, Table};
pub use crate::kernel::state::op::{Op, Verb, satisfies};

mod link;
mod nft;
mod op;

/// A network namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Netns {
    /// The node's own namespace.
    Host,
    /// The namespace that has the encrypted link to the other nodes, and nothing else.
    Tunnel,
    /// The namespace of the sandbox with this key.
    Sandbox(String),
}

/// Objects of some namespaces. A namespace that is absent was not observed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KernelState {
    /// Objects by namespace.
    pub namespaces: BTreeMap<Netns, Objects>,
}

/// The objects of one namespace.
pub type Objects = BTreeMap<Key, Object>;

/// Identifies an object within its namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    /// The tunnel's namespace.
    Namespace,
    /// An nftables table.
    Table(Table),
    /// An element of a set or map.
    Element(Set, Vec<Field>),
    /// Our accept rule in the chains of iptables.
    ForwardAccept(Family),
    /// A policy rule, by all of its fields.
    Rule(Rule),
    /// A `prohibit` route, by table and destination.
    ProhibitRoute(u32, IpNet),
    /// An Open vSwitch bridge, created together with its device.
    Switch(String),
    /// A link, in the order of creation: bridges come before their ports.
    Link(LinkOrder, String),
    /// A port of an Open vSwitch bridge, by its link.
    SwitchPort(String),
    /// The key of a WireGuard device, by its link.
    Secret(String),
    /// A peer of a WireGuard device: link and public key.
    Peer(String, weft_wire::Key),
    /// A kernel parameter, by its path below /proc/sys.
    Sysctl(String),
    /// An address on a link.
    Address(String, IpNet),
    /// An FDB entry: link (or bridge), MAC, and for copies the destination.
    Fdb(String, Mac, Option<IpAddr>),
    /// A neighbour on a link.
    Neighbour(String, IpAddr),
    /// A route through a gateway, by table and destination.
    Route(u32, IpNet),
    /// The configuration of the userspace WireGuard engine; after its devices.
    Wire,
    /// Tracked connections to be removed; last, when their rules have already changed.
    Flows(IpAddr, IpAddr),
    /// Tracked UDP flows of a published port to be removed.
    Datagrams(IpAddr, u16),
}

/// A kernel object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Object {
    /// The tunnel's network namespace, [`Netns::Tunnel`], kept by a bind mount so that it outlives
    /// this process.
    Namespace,
    /// A table with all its chains, rules and empty sets.
    Table(Table, Integrity),
    /// One element of a set.
    Element(Element),
    /// A rule in `DOCKER-USER` or `FORWARD` that accepts packets marked by our own forward chain.
    /// This is the only object of ours in someone else's table, and it has a comment with our name.
    ForwardAccept(Family, Integrity),
    /// A policy routing rule.
    Rule(Rule),
    /// A `prohibit` route.
    ProhibitRoute {
        /// Routing table.
        table: u32,
        /// Destination that is blocked.
        net: IpNet,
    },
    /// An Open vSwitch bridge.
    Switch {
        /// Name of the bridge, and of its device.
        name: String,
        /// Network that it was created for. `None`: an administrator's bridge, never created and
        /// never removed by us.
        network: Option<String>,
        /// MAC that its device gets when it is created.
        mac: Option<Mac>,
    },
    /// A network device.
    Link(String, Link),
    /// A port of an Open vSwitch bridge. It outlives its link, and the daemon's state of it is then
    /// stale.
    SwitchPort {
        /// Name of the link.
        name: String,
        bridge: String,
        /// Key of the sandbox behind it, which marks the port as ours.
        sandbox: String,
        /// Whether its link exists and is attached.
        works: bool,
    },
    /// Private key and port of a WireGuard device.
    Secret {
        link: String,
        key: weft_wire::Key,
        /// UDP port that it listens on, in the host's namespace.
        port: u16,
    },
    /// A peer of a WireGuard device.
    Peer(Peer),
    /// A kernel parameter below /proc/sys.
    Sysctl(String, Setting),
    /// An address on a link.
    Address(String, IpNet),
    /// An entry of a forwarding database.
    Fdb(Fdb),
    /// A permanent neighbour.
    Neighbour { link: String, address: IpAddr, mac: Mac },
    /// A route through a gateway.
    Route {
        /// Routing table.
        table: u32,
        /// Destination.
        net: IpNet,
        /// Gateway. `None`: the destination is directly reachable on the device.
        via: Option<IpAddr>,
        /// Outgoing device.
        link: String,
        /// Source address of packets that have none yet. `None`: the kernel chooses.
        source: Option<IpAddr>,
    },
    /// Configuration of the userspace WireGuard engine.
    Wire(Config),
    /// Connections translated from a VIP to a backend that has left. Only ever removed.
    Flows {
        /// The unspecified address stands for all published ports.
        vip: IpAddr,
        backend: IpAddr,
        /// Whether other protocols keep their connections, because the backend drains.
        udp_only: bool,
    },
    /// Tracked UDP flows to a port of the host whose binding has changed. Only ever removed.
    Datagrams {
        /// Address of the host, or the unspecified one for all of its family.
        host: IpAddr,
        port: u16,
    },
}

/// Whether a table matches its skeleton.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Integrity {
    /// Every rule matches.
    Intact,
    /// Modified externally, outdated or incomplete.
    Damaged,
}

/// Value of a kernel parameter, observed or desired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Setting {
    /// This text, with normalised white space.
    Is(String),
    /// A number not smaller than this.
    AtLeast(u64),
}

impl Setting {
    /// Returns whether an observed value satisfies this one.
    pub fn met_by(&self, observed: &Setting) -> bool {
        match (self, observed) {
            (Setting::AtLeast(least), Setting::Is(text)) => {
                text.parse::<u64>().is_ok_and(|value| value >= *least)
            }
            (Setting::Is(_), _) | (Setting::AtLeast(_), Setting::AtLeast(_)) => self == observed,
        }
    }

    /// Returns the text to write.
    pub fn text(&self) -> String {
        match self {
            Setting::Is(text) => text.clone(),
            Setting::AtLeast(value) => value.to_string(),
        }
    }
}

/// A policy routing rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rule {
    pub family: Family,
    /// Rules with a lower priority come first.
    pub priority: u32,
    /// Packets that the rule applies to.
    pub on: RuleMatch,
    pub action: RuleAction,
}

/// Packets that a rule applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RuleMatch {
    /// Packets that arrive on this device.
    Iif(String),
    /// Packets with all bits of this mark.
    Mark(u32),
    /// Packets with this mark and no other bits.
    ExactMark(u32),
    /// All packets.
    All,
}

/// Action of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RuleAction {
    /// Looks up this routing table.
    Lookup(u32),
    /// Rejects packets with ICMP "administratively prohibited".
    Prohibit,
    /// Continues at the rule with this priority.
    Goto(u32),
    /// No action: the target of a [`Goto`](Self::Goto).
    Nop,
}

/// IPv4 or IPv6.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    V4,
    V6,
}

impl Family {
    /// Returns the family of an address.
    pub fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::V4 } else { Self::V6 }
    }
}

/// A peer of a WireGuard device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub link: String,
    pub key: weft_wire::Key,
    /// Allowed IPs: the one tunnel address that it sends from and receives at.
    pub allowed: Vec<IpNet>,
    /// Destination of packets to the peer. `None` in an observation: the peer has a session, and
    /// the endpoint that was set before is not known. `None` in an operation: the endpoint does not
    /// change.
    pub endpoint: Option<SocketAddr>,
    /// Seconds between packets that keep a NAT mapping alive; 0 for none.
    pub keepalive: u16,
}

/// An FDB entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fdb {
    /// On a VXLAN device: frames to this MAC are sent to this endpoint.
    Tunnel { link: String, mac: Mac, dst: IpAddr },
    /// On a VXLAN device: broadcast and multicast frames are also copied to this endpoint.
    Copy { link: String, dst: IpAddr },
    /// On a bridge: this MAC is behind this port.
    Behind {
        bridge: String,
        port: String,
        mac: Mac,
        /// Whether the bridge has learned it from traffic. Ours are static, so a learned one is
        /// drift.
        learned: bool,
    },
}

impl Object {
    /// Returns the key of this object.
    pub fn key(&self) -> Key {
        match self {
            Object::Namespace => Key::Namespace,
            Object::Table(table, _) => Key::Table(*table),
            Object::Element(element) => Key::Element(element.set, element.key.clone()),
            Object::ForwardAccept(family, _) => Key::ForwardAccept(*family),
            Object::Rule(rule) => Key::Rule(rule.clone()),
            Object::ProhibitRoute { table, net } => Key::ProhibitRoute(*table, *net),
            Object::Switch { name, .. } => Key::Switch(name.clone()),
            Object::Link(name, link) => Key::Link(link.kind.order(), name.clone()),
            Object::SwitchPort { name, .. } => Key::SwitchPort(name.clone()),
            Object::Secret { link, .. } => Key::Secret(link.clone()),
            Object::Peer(peer) => Key::Peer(peer.link.clone(), peer.key),
            Object::Sysctl(path, _) => Key::Sysctl(path.clone()),
            Object::Address(link, net) => Key::Address(link.clone(), *net),
            Object::Fdb(Fdb::Tunnel { link, mac, .. }) => Key::Fdb(link.clone(), *mac, None),
            Object::Fdb(Fdb::Copy { link, dst }) => {
                Key::Fdb(link.clone(), Mac::default(), Some(*dst))
            }
            Object::Fdb(Fdb::Behind { bridge, mac, .. }) => Key::Fdb(bridge.clone(), *mac, None),
            Object::Neighbour { link, address, .. } => Key::Neighbour(link.clone(), *address),
            Object::Route { table, net, .. } => Key::Route(*table, *net),
            Object::Wire(_) => Key::Wire,
            Object::Flows { vip, backend, .. } => Key::Flows(*vip, *backend),
            Object::Datagrams { host, port } => Key::Datagrams(*host, *port),
        }
    }

    /// Returns the links that this object depends on: it cannot exist without them, and is removed
    /// with them.
    pub fn links(&self) -> Vec<&str> {
        match self {
            Object::Address(link, _)
            | Object::Neighbour { link, .. }
            | Object::Route { link, .. }
            | Object::Secret { link, .. }
            | Object::Peer(Peer { link, .. })
            | Object::SwitchPort { name: link, .. }
            | Object::Fdb(Fdb::Tunnel { link, .. } | Fdb::Copy { link, .. }) => vec![link],
            Object::Fdb(Fdb::Behind { bridge, port, .. }) => vec![bridge, port],
            Object::Sysctl(path, _) => path
                .split_once("/conf/")
                .and_then(|(_, rest)| rest.split_once('/'))
                .map(|(link, _)| link)
                .filter(|link| !matches!(*link, "all" | "default"))
                .into_iter()
                .collect(),
            Object::Namespace
            | Object::Table(..)
            | Object::Element(_)
            | Object::ForwardAccept(..)
            | Object::Rule(_)
            | Object::ProhibitRoute { .. }
            | Object::Switch { .. }
            | Object::Link(..)
            | Object::Wire(_)
            | Object::Flows { .. }
            | Object::Datagrams { .. } => vec![],
        }
    }

    /// Returns whether this object is removed with a link of that name.
    pub fn rests_on(&self, name: &str) -> bool {
        self.links().contains(&name)
    }
}

/// Inserts an object under its key.
pub fn put(objects: &mut Objects, object: Object) {
    objects.insert(object.key(), object);
}

/// Returns the link of that name, whatever its order.
pub fn link<'a>(objects: &'a Objects, name: &str) -> Option<&'a Link> {
    [LinkOrder::First, LinkOrder::Second, LinkOrder::Third].into_iter().find_map(|order| {
        match objects.get(&Key::Link(order, name.to_owned())) {
            Some(Object::Link(_, link)) => Some(link),
            Some(_) | None => None,
        }
    })
}

/// Returns the paths of the kernel parameters among the objects.
pub fn parameters(objects: &Objects) -> BTreeSet<String> {
    let paths = objects.keys().filter_map(|key| match key {
        Key::Sysctl(path) => Some(path.clone()),
        _ => None,
    });
    paths.collect()
}

/// Removes a link as the kernel does: its addresses, FDB entries, neighbours and routes are removed
/// too, and the ports of a bridge are detached.
pub fn remove_link(objects: &mut Objects, name: &str) {
    objects.retain(|_, object| match object {
        Object::Link(other, _) => other != name,
        other => !other.rests_on(name),
    });
    for object in objects.values_mut() {
        if let Object::Link(_, link) = object
            && link.master.as_deref() == Some(name)
        {
            link.master = None;
            link.port = None;
        }
    }
}
