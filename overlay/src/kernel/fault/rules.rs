//! The chains, sets and rules of a fault's table. Pure. Expressions have the text format of
//! [`listing`](crate::kernel::nft::listing).
//!
//! On each hook one chain sends the selected packets to the delay line, and a later one drops them,
//! so that it sees the parts of large segments. A packet that several flows select is affected once.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::{Range, RangeInclusive};

use weft_model::fault::{Cut, Effect, Loss};

use super::Crossing;
use crate::dataplane::Protocol;
use crate::kernel::codec::octets;
use crate::kernel::uapi::{NFT_GOTO, NFT_RETURN};
use crate::names::Mac;

/// The set of both IP families, whose elements time out when the fault ends.
pub(super) const ALIVE: &str = "alive";
/// The counter of dropped packets.
pub(super) const DROPPED: &str = "dropped";

/// Priorities of the chains for delay lines: after reassembly, and before connection tracking. Later
/// faults get later ones, because a waiting packet remembers only the position of its chain.
const HOLD: Range<i32> = -399..DROP;
const DROP: i32 = -310;
/// A reset needs the tracked connection to return through a virtual address.
const REJECT: i32 = -160;

/// Numbers by which `nft` knows the types of keys.
const TYPE_IPV4: u32 = 7;
const TYPE_IPV6: u32 = 8;
const TYPE_MAC: u32 = 9;

/// The place where packets are affected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hook {
    Prerouting = 0,
    Input = 1,
    Forward = 2,
    Output = 3,
}

/// The packets on a hook that fulfil all conditions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flow {
    pub hook: Hook,
    pub matches: Vec<Match>,
}

/// A condition for a packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Match {
    Interface(Crossing, String),
    Sources(BTreeSet<IpAddr>),
    SourceMacs(BTreeSet<Mac>),
    DestinationMac(Mac),
    /// The source port or the destination port is one of these.
    Ports(BTreeSet<(Protocol, u16)>),
    DestinationPort(Protocol, u16),
    /// A segment of a TCP connection that this host has opened to a server, from a port outside of
    /// the range. It comes from the server on all hooks but [`Hook::Output`].
    Connection(SocketAddr, RangeInclusive<u16>),
}

/// The expressions of a rule, or of a part of one.
type Rule = Vec<String>;

#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) chains: BTreeMap<String, Chain>,
    /// Sets by name, with the type and length of their keys, and the keys.
    pub(super) sets: BTreeMap<String, (u32, u32, Vec<Vec<u8>>)>,
}

#[derive(Debug, Default)]
pub(super) struct Chain {
    /// Hook and priority.
    pub(super) base: Option<(Hook, i32)>,
    pub(super) rules: Vec<Rule>,
}

impl Contents {
    /// Returns the contents of a table. `queue` is the expression that leads to the delay line.
    pub(super) fn new(number: u64, flows: &[Flow], effect: &Effect, queue: Option<&str>) -> Self {
        let mut contents = Self::default();
        let place = HOLD.start + (number % HOLD.len() as u64) as i32;
        let hold = queue.map(|queue| ("hold", place, vec![vec![queue.to_owned()]]));
        let priority = if effect.cut == Some(Cut::Reject) { REJECT } else { DROP };
        let lose = dropping(effect).map(|rules| ("lose", priority, rules));
        let selections: Vec<_> = flows.iter().map(|it| (it.hook, contents.select(it))).collect();
        for (name, priority, rules) in hold.into_iter().chain(lose) {
            let rules = neighbour_discovery().into_iter().chain(rules).collect();
            contents.chains.insert(name.to_owned(), Chain { base: None, rules });
            let go = format!(
                "immediate dreg=0 data{{ verdict{{ code={} to=\"{name}\" }} }}",
                NFT_GOTO as i32
            );
            let end = [meta(libc::NFT_META_NFPROTO), lookup(ALIVE), go];
            for (hook, rules) in &selections {
                let chain =
                    contents.chains.entry(format!("{name}_{hook:?}").to_lowercase()).or_default();
                chain.base = Some((*hook, priority));
                chain.rules.extend(rules.iter().map(|rule| [&rule[..], &end[..]].concat()));
            }
        }
        contents
    }

    /// Returns one rule for each combination of the alternatives of a flow's conditions.
    fn select(&mut self, flow: &Flow) -> Vec<Rule> {
        flow.matches.iter().fold(vec![Rule::new()], |rules, condition| {
            let parts = self.alternatives(flow.hook, condition);
            let longer = |rule: Rule| parts.iter().map(move |part| [&rule[..], &part[..]].concat());
            rules.into_iter().flat_map(longer).collect()
        })
    }

    fn alternatives(&mut self, hook: Hook, condition: &Match) -> Vec<Rule> {
        match condition {
            Match::Interface(crossing, name) => {
                let key = match crossing {
                    Crossing::In => libc::NFT_META_IIFNAME,
                    Crossing::Out => libc::NFT_META_OIFNAME,
                };
                let mut padded = name.as_bytes().to_vec();
                padded.resize(libc::IFNAMSIZ, 0);
                vec![vec![meta(key), equals(&padded)]]
            }
            Match::Sources(addresses) => {
                let (v4, v6): (Vec<IpAddr>, Vec<IpAddr>) =
                    addresses.iter().partition(|it| it.is_ipv4());
                let rules =
                    [(TYPE_IPV4, v4), (TYPE_IPV6, v6)].into_iter().filter_map(|(kind, all)| {
                        let load = address(*all.first()?, End::Source);
                        Some(
                            [load, vec![self.set(kind, all.into_iter().map(octets).collect())]]
                                .concat(),
                        )
                    });
                rules.collect()
            }
            Match::SourceMacs(macs) if macs.is_empty() => Vec::new(),
            Match::SourceMacs(macs) => {
                let set = self.set(TYPE_MAC, macs.iter().map(|mac| mac.0.to_vec()).collect());
                vec![[mac(End::Source), vec![set]].concat()]
            }
            Match::DestinationMac(own) => {
                vec![[mac(End::Destination), vec![equals(&own.0)]].concat()]
            }
            Match::Ports(ports) => {
                let either = |(protocol, number): &(Protocol, u16)| {
                    [End::Source, End::Destination].map(|end| port(*protocol, end, *number))
                };
                ports.iter().flat_map(either).collect()
            }
            Match::DestinationPort(protocol, number) => {
                vec![port(*protocol, End::Destination, *number)]
            }
            Match::Connection(server, spared) => {
                let (far, near) = match hook {
                    Hook::Output => (End::Destination, End::Source),
                    Hook::Prerouting | Hook::Input | Hook::Forward => {
                        (End::Source, End::Destination)
                    }
                };
                let host = [address(server.ip(), far), vec![equals(&octets(server.ip()))]].concat();
                let outside =
                    [(libc::NFT_CMP_LT, spared.start()), (libc::NFT_CMP_GT, spared.end())];
                let rules = outside.map(|(op, bound)| {
                    let own = vec![load_port(near), compare(op, &bound.to_be_bytes())];
                    [host.clone(), port(Protocol::Tcp, far, server.port()), own].concat()
                });
                rules.into()
            }
        }
    }

    /// Adds a set, and returns the expression that looks a key up in it.
    fn set(&mut self, kind: u32, keys: Vec<Vec<u8>>) -> String {
        let length = keys.first().map_or(0, Vec::len) as u32;
        let name = format!("senders{}_{length}", self.sets.len());
        let expression = lookup(&name);
        self.sets.insert(name, (kind, length, keys));
        expression
    }
}

/// Returns the rules that drop selected packets, if the effect has any.
fn dropping(effect: &Effect) -> Option<Vec<Rule>> {
    let count = || format!("objref type=1 name=\"{DROPPED}\"");
    let tcp = transport(Protocol::Tcp.number());
    Some(match effect.cut {
        Some(Cut::Drop) => vec![vec![count(), verdict(libc::NF_DROP)]],
        // The answers of the other end must pass this one.
        Some(Cut::Reject) => vec![
            [
                tcp.clone(),
                vec![payload(2, 13, 1), RESET.into(), equals(&[4]), verdict(NFT_RETURN as i32)],
            ]
            .concat(),
            pass_icmp(libc::IPPROTO_ICMP, 3),
            pass_icmp(libc::IPPROTO_ICMPV6, 1),
            [tcp, vec![count(), "reject type=1".to_owned()]].concat(),
            vec![count(), "reject type=2 icmp_code=0x01".to_owned()],
        ],
        None if effect.loss.is_none() => return None,
        None => vec![vec![
            format!("numgen dreg=1 modulus={} type=1", Loss::MILLION),
            "byteorder sreg=1 dreg=1 op=1 len=4 size=4".to_owned(),
            compare(libc::NFT_CMP_LT, &effect.loss.millionths().to_be_bytes()),
            count(),
            verdict(libc::NF_DROP),
        ]],
    })
}

/// Keeps the flag RST of a TCP header.
const RESET: &str = "bitwise sreg=1 dreg=1 len=1 mask{ value=0x04 } xor{ value=0x00 }";

/// Lets neighbour solicitations and advertisements pass, as ARP does.
fn neighbour_discovery() -> [Rule; 2] {
    [135, 136].map(|kind| pass_icmp(libc::IPPROTO_ICMPV6, kind))
}

fn pass_icmp(protocol: i32, kind: u8) -> Rule {
    let pass = vec![payload(2, 0, 1), equals(&[kind]), verdict(NFT_RETURN as i32)];
    [transport(protocol as u8), pass].concat()
}

#[derive(Clone, Copy)]
enum End {
    Source = 0,
    Destination = 1,
}

/// Loads an address from packets of the same family as `like`.
fn address(like: IpAddr, end: End) -> Rule {
    let (family, first, length) = match like {
        IpAddr::V4(_) => (libc::NFPROTO_IPV4, 12, 4),
        IpAddr::V6(_) => (libc::NFPROTO_IPV6, 8, 16),
    };
    let load = payload(1, first + end as u32 * length, length);
    vec![meta(libc::NFT_META_NFPROTO), equals(&[family as u8]), load]
}

fn mac(end: End) -> Rule {
    let load = payload(0, 6 - 6 * end as u32, 6);
    vec![meta(libc::NFT_META_IIFTYPE), equals(&libc::ARPHRD_ETHER.to_ne_bytes()), load]
}

fn port(protocol: Protocol, end: End, number: u16) -> Rule {
    [transport(protocol.number()), vec![load_port(end), equals(&number.to_be_bytes())]].concat()
}

fn load_port(end: End) -> String {
    payload(2, 2 * end as u32, 2)
}

fn transport(number: u8) -> Rule {
    vec![meta(libc::NFT_META_L4PROTO), equals(&[number])]
}

fn meta(key: i32) -> String {
    format!("meta key={key} dreg=1")
}

/// Loads bytes of the link (0), network (1) or transport (2) header.
fn payload(base: u32, offset: u32, length: u32) -> String {
    format!("payload dreg=1 base={base} offset={offset} len={length}")
}

fn equals(bytes: &[u8]) -> String {
    compare(libc::NFT_CMP_EQ, bytes)
}

fn compare(op: i32, bytes: &[u8]) -> String {
    let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("cmp sreg=1 op={op} data{{ value=0x{digits} }}")
}

fn lookup(set: &str) -> String {
    format!("lookup in=\"{set}\" sreg=1")
}

fn verdict(code: i32) -> String {
    format!("immediate dreg=0 data{{ verdict{{ code={code} }} }}")
}
