//! Our nftables tables, their sets, and the elements of the sets.
//!
//! Rules never change: each table has one fixed skeleton (`kernel/nft/skeleton/*.nft`), and
//! everything that differs between nodes or changes over time is an element of one of its sets.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net};

use crate::names::Mac;

/// One of our tables. All are called `weft`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Table {
    /// `inet weft` in the host: VXLAN filter, isolation, masquerading.
    Host,
    /// `bridge weft` in the host: source addresses that a port may use.
    Bridge,
    /// `ip weft` in a sandbox: the port of the resolver.
    Resolver,
    /// `inet weft` in a sandbox: VIPs, and the return paths of published ports.
    Sandbox,
    /// `inet weft` in the tunnel: networks and source addresses that a node may use.
    Tunnel,
}

/// Whether a table matches its skeleton.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Integrity {
    /// Every rule matches.
    Intact,
    /// Modified externally, outdated or incomplete.
    Damaged,
}

/// Type of one component of an element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Interface name, 16 bytes.
    Name,
    /// IPv4 address.
    V4,
    /// IPv6 address.
    V6,
    Mac,
    /// Port, network order.
    Port,
    /// Protocol number of an IP header.
    Protocol,
    /// Number, host order.
    Number,
    /// A part of an IPv6 address, network order.
    Word,
    /// VXLAN network identifier, 3 bytes in network order, as it is in the packet.
    Vni,
    /// IPv4 prefix, the whole key of a set of intervals.
    Prefix,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Field {
    Name(String),
    V4(Ipv4Addr),
    V6(Ipv6Addr),
    Mac(Mac),
    Port(u16),
    /// Protocol number of an IP header.
    Protocol(u8),
    Number(u32),
    /// A part of an IPv6 address.
    Word([u8; 4]),
    /// VXLAN network identifier, 24 bits.
    Vni(u32),
    /// IPv4 prefix. Those of one set must not overlap.
    Prefix(Ipv4Net),
    /// The addresses of a prefix, in a key of several fields. In such a key, a protocol or port of 0 stands
    /// for all. The keys of one set must not overlap.
    Range(IpNet),
    /// The first and the last of several ports, in such a key.
    Ports(u16, u16),
}

impl Field {
    pub(crate) fn address(&self) -> Option<IpAddr> {
        match self {
            Field::V4(v4) => Some(IpAddr::V4(*v4)),
            Field::V6(v6) => Some(IpAddr::V6(*v6)),
            _ => None,
        }
    }
}

impl From<IpAddr> for Field {
    fn from(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(v4) => Field::V4(v4),
            IpAddr::V6(v6) => Field::V6(v6),
        }
    }
}

/// An element: its key, and in a map a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Element {
    pub set: Set,
    pub key: Vec<Field>,
    /// Value; empty in a plain set.
    pub value: Vec<Field>,
}

macro_rules! sets {
    ($($(#[$doc:meta])* $variant:ident = $table:ident $name:literal [$($key:ident)*] => [$($value:ident)*];)*) => {
        /// A set or map of one of our tables.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Set { $($(#[$doc])* $variant,)* }

        impl Set {
            pub const ALL: &[Set] = &[$(Set::$variant),*];

            pub fn table(self) -> Table {
                match self { $(Set::$variant => Table::$table),* }
            }

            pub fn name(self) -> &'static str {
                match self { $(Set::$variant => $name),* }
            }

            /// Returns the types of the key's components.
            pub fn key(self) -> &'static [Kind] {
                match self { $(Set::$variant => &[$(Kind::$key),*]),* }
            }

            /// Returns the types of the value's components; none for a plain set.
            pub fn value(self) -> &'static [Kind] {
                match self { $(Set::$variant => &[$(Kind::$value),*]),* }
            }
        }
    };
}

sets! {
    /// Our bridges.
    Bridges = Host "bridges" [Name] => [];
    /// Bridges of networks with external access.
    Outward = Host "outward" [Name] => [];
    /// Bridges whose outgoing packets are masqueraded.
    Masqueraded = Host "masqueraded" [Name] => [];
    /// Containers on an administrator's bridge whose outgoing packets are masqueraded.
    Masqueraded4 = Host "masqueraded4" [Name V4] => [];
    /// The same, IPv6.
    Masqueraded6 = Host "masqueraded6" [Name V6] => [];
    /// Each bridge paired with itself, for traffic that stays on it.
    Inside = Host "inside" [Name Name] => [];
    /// Gateway addresses that each bridge answers for.
    Gateways4 = Host "gateways4" [Name V4] => [];
    /// The same, IPv6.
    Gateways6 = Host "gateways6" [Name V6] => [];
    /// UDP ports that VXLAN frames arrive on.
    Vxlan = Host "vxlan_ports" [Port] => [];
    /// Second word of the VXLAN header of each of our overlays.
    Vnis = Host "vnis" [Word] => [];
    /// Bridges of overlays to which the host has no IPv4 route.
    Unrouted = Host "unrouted" [Name] => [];
    /// Subnets of these, and of the overlays of all tasks with published ports.
    Overlays = Host "overlays" [Prefix] => [];
    /// Bridge and gateway address of such an overlay to an address of the host.
    GatewayHosts = Host "gateway_hosts" [Name V4] => [V4];
    /// Bridge of such an overlay to its gateway address.
    GatewaySources = Host "gateway_sources" [Name] => [V4];
    /// Address families in which the host forwards for containers only.
    Confined = Host "confined" [Protocol] => [];
    /// Containers on an administrator's bridge.
    Borrowers4 = Host "borrowers4" [V4] => [];
    /// The same, IPv6.
    Borrowers6 = Host "borrowers6" [V6] => [];
    /// VXLAN endpoints of the cluster members.
    Members4 = Host "members4" [V4] => [];
    /// The same, IPv6.
    Members6 = Host "members6" [V6] => [];
    /// The other addresses of the cluster members.
    Hosts4 = Host "hosts4" [V4] => [];
    /// The same, IPv6.
    Hosts6 = Host "hosts6" [V6] => [];
    /// Address and TCP port of the host to the address and port of a sandbox.
    PublishedTcp4 = Host "published_tcp4" [V4 Port] => [V4 Port];
    /// The same for UDP.
    PublishedUdp4 = Host "published_udp4" [V4 Port] => [V4 Port];
    /// The same for SCTP.
    PublishedSctp4 = Host "published_sctp4" [V4 Port] => [V4 Port];
    /// The same for TCP and IPv6.
    PublishedTcp6 = Host "published_tcp6" [V6 Port] => [V6 Port];
    /// The same for UDP and IPv6.
    PublishedUdp6 = Host "published_udp6" [V6 Port] => [V6 Port];
    /// The same for SCTP and IPv6.
    PublishedSctp6 = Host "published_sctp6" [V6 Port] => [V6 Port];
    /// TCP port on all IPv4 addresses of the host to the address and port of a sandbox.
    EverywhereTcp4 = Host "everywhere_tcp4" [Port] => [V4 Port];
    /// The same for UDP.
    EverywhereUdp4 = Host "everywhere_udp4" [Port] => [V4 Port];
    /// The same for SCTP.
    EverywhereSctp4 = Host "everywhere_sctp4" [Port] => [V4 Port];
    /// The same for TCP and IPv6.
    EverywhereTcp6 = Host "everywhere_tcp6" [Port] => [V6 Port];
    /// The same for UDP and IPv6.
    EverywhereUdp6 = Host "everywhere_udp6" [Port] => [V6 Port];
    /// The same for SCTP and IPv6.
    EverywhereSctp6 = Host "everywhere_sctp6" [Port] => [V6 Port];
    /// VXLAN endpoint of this node.
    Vtep4 = Host "vtep4" [V4] => [];
    /// The same, IPv6.
    Vtep6 = Host "vtep6" [V6] => [];
    /// Sender and size of the path probes that have arrived recently.
    Probes4 = Host "probes4" [V4 Number] => [];
    /// The same, IPv6.
    Probes6 = Host "probes6" [V6 Number] => [];
    /// Bridges of ingress networks.
    IngressBridges = Host "ingress_bridges" [Name] => [];
    /// Ports of services on one address of the host.
    Balanced4 = Host "balanced4" [V4 Protocol Port] => [];
    /// The same, IPv6.
    Balanced6 = Host "balanced6" [V6 Protocol Port] => [];
    /// Ports of services on all addresses of the host.
    BalancedEverywhere4 = Host "balanced_everywhere4" [Protocol Port] => [];
    /// The same, IPv6.
    BalancedEverywhere6 = Host "balanced_everywhere6" [Protocol Port] => [];
    /// Address at which the proxy reaches the ports of services.
    Proxied = Host "proxied" [V4] => [];
    /// Ports whose slot depends on the address of the client.
    Sticky = Host "sticky" [Protocol Port] => [];
    /// Ports with one task, which use slot 0 only.
    OneSlot = Host "one_slot" [Protocol Port] => [];
    /// Ports without tasks.
    Unserved = Host "unserved" [Protocol Port] => [];
    /// TCP port and slot to the address and port of a task.
    SlotsTcp4 = Host "slots_tcp4" [Port Number] => [V4 Port];
    /// The same, IPv6.
    SlotsTcp6 = Host "slots_tcp6" [Port Number] => [V6 Port];
    /// UDP port and slot to the address and port of a task.
    SlotsUdp4 = Host "slots_udp4" [Port Number] => [V4 Port];
    /// The same, IPv6.
    SlotsUdp6 = Host "slots_udp6" [Port Number] => [V6 Port];
    /// Tasks that get new connections from published ports.
    Serving4 = Host "serving4" [V4] => [];
    /// The same, IPv6.
    Serving6 = Host "serving6" [V6] => [];
    /// Tasks that only keep their connections from published ports.
    Draining4 = Host "draining4" [V4] => [];
    /// The same, IPv6.
    Draining6 = Host "draining6" [V6] => [];
    /// Tasks with egress rules.
    Restricted4 = Host "restricted4" [V4] => [];
    /// The same, IPv6.
    Restricted6 = Host "restricted6" [V6] => [];
    /// Such a task, and ranges of addresses of nodes and of ports that it may connect to.
    OpenNodes4 = Host "open_nodes4" [V4 V4 Protocol Port] => [];
    /// The same, IPv6.
    OpenNodes6 = Host "open_nodes6" [V6 V6 Protocol Port] => [];
    /// The same for other machines.
    OpenOutside4 = Host "open_outside4" [V4 V4 Protocol Port] => [];
    /// The same, IPv6.
    OpenOutside6 = Host "open_outside6" [V6 V6 Protocol Port] => [];
    /// Such a task, and a range of other machines whose ports are all open to it.
    OpenPrefixes4 = Host "open_prefixes4" [V4 V4] => [];
    /// The same, IPv6.
    OpenPrefixes6 = Host "open_prefixes6" [V6 V6] => [];
    /// Such a task, and a single address of any kind whose ports are all open to it.
    OpenAddresses4 = Host "open_addresses4" [V4 V4] => [];
    /// The same, IPv6.
    OpenAddresses6 = Host "open_addresses6" [V6 V6] => [];
    /// The same for one port.
    OpenAddressPorts4 = Host "open_address_ports4" [V4 V4 Protocol Port] => [];
    /// The same, IPv6.
    OpenAddressPorts6 = Host "open_address_ports6" [V6 V6 Protocol Port] => [];
    /// Such a task, and an address that it got for an allowed name.
    Resolved4 = Host "resolved4" [V4 V4] => [];
    /// The same, IPv6.
    Resolved6 = Host "resolved6" [V6 V6] => [];
    /// The same with a port.
    ResolvedPorts4 = Host "resolved_ports4" [V4 V4 Protocol Port] => [];
    /// The same, IPv6.
    ResolvedPorts6 = Host "resolved_ports6" [V6 V6 Protocol Port] => [];
    /// Members whose connections to the outside are counted.
    CountedOut4 = Host "counted4" [V4] => [];
    /// The same, IPv6.
    CountedOut6 = Host "counted6" [V6] => [];
    /// Counters of these connections.
    PassedOut4 = Host "passed4" [V4 V4 Protocol Port] => [];
    /// The same, IPv6.
    PassedOut6 = Host "passed6" [V6 V6 Protocol Port] => [];
    /// Counters of the denied ones.
    DeniedOut4 = Host "denied4" [V4 V4 Protocol Port] => [];
    /// The same, IPv6.
    DeniedOut6 = Host "denied6" [V6 V6 Protocol Port] => [];
    /// Members whose connections to other members are counted.
    Counted4 = Bridge "counted4" [V4] => [];
    /// The same, IPv6.
    Counted6 = Bridge "counted6" [V6] => [];
    /// Counters of these connections.
    Passed4 = Bridge "passed4" [V4 V4 Protocol Port] => [];
    /// The same, IPv6.
    Passed6 = Bridge "passed6" [V6 V6 Protocol Port] => [];
    /// Counters of the denied ones.
    Denied4 = Bridge "denied4" [V4 V4 Protocol Port] => [];
    /// The same, IPv6.
    Denied6 = Bridge "denied6" [V6 V6 Protocol Port] => [];
    /// Ports that lead to sandboxes.
    Ports = Bridge "ports" [Name] => [];
    /// MACs a port may send from.
    Macs = Bridge "macs" [Name Mac] => [];
    /// Addresses a port may send from.
    Addresses4 = Bridge "addresses4" [Name V4] => [];
    /// The same, IPv6.
    Addresses6 = Bridge "addresses6" [Name V6] => [];
    /// Each port with its MAC and each of its IPv4 addresses, to check both in one lookup.
    Sources4 = Bridge "sources4" [Name Mac V4] => [];
    /// First 32 bits of the IPv6 addresses a port may advertise as its own.
    Target1 = Bridge "target1" [Name Word] => [];
    /// The next 32 bits.
    Target2 = Bridge "target2" [Name Word] => [];
    /// The next 32 bits.
    Target3 = Bridge "target3" [Name Word] => [];
    /// The last 32 bits.
    Target4 = Bridge "target4" [Name Word] => [];
    /// Ports between which only the allowed connections pass.
    Closed = Bridge "closed" [Name] => [];
    /// Allowed connections: client, server, protocol and port.
    Openings4 = Bridge "openings4" [V4 V4 Protocol Port] => [];
    /// The same, IPv6.
    Openings6 = Bridge "openings6" [V6 V6 Protocol Port] => [];
    /// Ports that are closed, protected or on an ingress network.
    Filtered = Bridge "filtered" [Name] => [];
    /// MAC of a member behind a narrow path to the step of its MSS.
    Narrow = Bridge "narrow" [Mac] => [Number];
    /// Ports of tasks on ingress networks.
    IngressPorts = Bridge "ingress_ports" [Name] => [];
    /// MAC of a task on an ingress network to a number for its service.
    Replicas = Bridge "replicas" [Mac] => [Number];
    /// Port of such a task, and that number.
    ReplicaPorts = Bridge "replica_ports" [Name Number] => [];
    /// Ports that may send to other members from any address.
    Routers = Bridge "routers" [Name] => [];
    /// MACs of the other nodes on ingress networks.
    GatewayMacs = Bridge "gateways" [Mac] => [];
    /// Ports that accept only the connections that policies allow.
    Protected = Bridge "protected" [Name] => [];
    /// Tasks on other nodes that accept only the connections that policies allow.
    Guarded4 = Bridge "guarded4" [V4] => [];
    /// The same, IPv6.
    Guarded6 = Bridge "guarded6" [V6] => [];
    /// Ports to the other nodes on which the host itself may not send.
    MembersOnly = Bridge "members_only" [Name] => [];
    /// Client and server between which everything is allowed.
    Trusted4 = Bridge "trusted4" [V4 V4] => [];
    /// The same, IPv6.
    Trusted6 = Bridge "trusted6" [V6 V6] => [];
    /// Virtual addresses.
    Vips4 = Sandbox "vips4" [V4] => [];
    /// The same, IPv6.
    Vips6 = Sandbox "vips6" [V6] => [];
    /// Virtual address to its only backend.
    Only4 = Sandbox "only4" [V4] => [V4];
    /// The same, IPv6.
    Only6 = Sandbox "only6" [V6] => [V6];
    /// Virtual address and slot to backend.
    Backends4 = Sandbox "backends4" [V4 Number] => [V4];
    /// The same, IPv6.
    Backends6 = Sandbox "backends6" [V6 Number] => [V6];
    /// Virtual address and a backend that only keeps its connections.
    DrainingBackends4 = Sandbox "draining4" [V4 V4] => [];
    /// The same, IPv6.
    DrainingBackends6 = Sandbox "draining6" [V6 V6] => [];
    /// First addresses of the blocks of 256 whose VIPs are loaded on demand.
    Blocks4 = Sandbox "blocks4" [V4] => [];
    /// The same, IPv6.
    Blocks6 = Sandbox "blocks6" [V6] => [];
    /// Addresses in these blocks that are known not to be VIPs.
    Direct4 = Sandbox "direct4" [V4] => [];
    /// The same, IPv6.
    Direct6 = Sandbox "direct6" [V6] => [];
    /// MAC of a node to the mark of the connections that entered there.
    Entries = Sandbox "entries" [Mac] => [Number];
    /// Port of DNS queries to the port that the resolver listens on.
    Asked = Resolver "asked" [Port] => [Port];
    /// The reverse mapping, for the resolver's answers.
    Answered = Resolver "answered" [Port] => [Port];
    /// Tunnel address of a node, network, and the MAC of an interface of that node on it.
    Senders = Tunnel "senders" [V4 Vni Mac] => [];
    /// Tunnel address of a node, and a network that it shares with this one.
    Sharers = Tunnel "sharers" [V4 Vni] => [];
    /// Network, MAC of an interface on another node, and an address that it may send from.
    Owners4 = Tunnel "owners4" [Vni Mac V4] => [];
    /// The same, IPv6.
    Owners6 = Tunnel "owners6" [Vni Mac V6] => [];
    /// Network, and MAC of an interface that may send from any address.
    Forwarders = Tunnel "forwarders" [Vni Mac] => [];
    /// Tunnel addresses of the other nodes.
    Receivers = Tunnel "receivers" [V4] => [];
}

impl Set {
    pub(crate) const PASSED: [Set; 4] =
        [Set::Passed4, Set::Passed6, Set::PassedOut4, Set::PassedOut6];
    pub(crate) const DENIED: [Set; 4] =
        [Set::Denied4, Set::Denied6, Set::DeniedOut4, Set::DeniedOut6];
    pub(crate) const RESOLVED: [Set; 4] =
        [Set::Resolved4, Set::Resolved6, Set::ResolvedPorts4, Set::ResolvedPorts6];

    /// Returns whether the elements follow from the desired state, and not from packets.
    pub(crate) fn is_reconciled(self) -> bool {
        !matches!(self, Set::Probes4 | Set::Probes6)
            && ![Self::PASSED, Self::DENIED, Self::RESOLVED].as_flattened().contains(&self)
    }
}

impl Table {
    /// Returns family and name, as `nft` writes them.
    pub fn spelled(self) -> &'static str {
        match self {
            Table::Host | Table::Sandbox | Table::Tunnel => "inet weft",
            Table::Resolver => "ip weft",
            Table::Bridge => "bridge weft",
        }
    }

    /// Returns the sets of the table, as far as they are reconciled.
    pub fn sets(self) -> impl Iterator<Item = Set> {
        let ours = Set::ALL.iter().copied().filter(|set| set.is_reconciled());
        ours.filter(move |set| set.table() == self)
    }
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Field::Name(name) => write!(f, "\"{name}\""),
            Field::V4(address) => write!(f, "{address}"),
            Field::V6(address) => write!(f, "{address}"),
            Field::Mac(mac) => write!(f, "{mac}"),
            Field::Port(port) => write!(f, "{port}"),
            Field::Protocol(number) => write!(f, "{number}"),
            Field::Number(number) => write!(f, "{number}"),
            Field::Word(bytes) => write!(f, "{:#010x}", u32::from_be_bytes(*bytes)),
            Field::Vni(vni) => write!(f, "{vni:#08x}"),
            Field::Prefix(net) => write!(f, "{net}"),
            Field::Range(net) => write!(f, "{net}"),
            Field::Ports(first, last) => write!(f, "{first}-{last}"),
        }
    }
}

impl fmt::Display for Element {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let join =
            |fields: &[Field]| fields.iter().map(Field::to_string).collect::<Vec<_>>().join(" . ");
        write!(f, "{} {} {{ {}", self.set.table().spelled(), self.set.name(), join(&self.key))?;
        if !self.value.is_empty() {
            write!(f, " : {}", join(&self.value))?;
        }
        write!(f, " }}")
    }
}
