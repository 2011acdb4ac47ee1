//! The tables of a lab: `site.nft` in routers, and `switch.nft` at bridges with a cut port.

use std::net::{IpAddr, Ipv4Addr};

use super::Network;
use crate::dataplane::Protocol;
use crate::kernel::KernelError;
use crate::kernel::codec::{Message, attribute};
use crate::kernel::nft::ruleset::{self, Ruleset};
use crate::kernel::nft::sets::Field;
use crate::kernel::nft::{NAME, element, expression, listing, message, missing, transaction};
use crate::kernel::socket::Socket;
use crate::kernel::uapi::*;

const SITE: &str = include_str!("../nft/skeleton/site.rules");
const SWITCH: &str = include_str!("../nft/skeleton/switch.rules");

/// A set or map, with the family of its table.
#[derive(Clone, Copy)]
struct Set(u8, &'static str);

const INWARD: Set = Set(NFPROTO_IPV4, "inward");
const OUTWARD: Set = Set(NFPROTO_IPV4, "outward");
const PORTS: Set = Set(NFPROTO_IPV4, "ports");
const DEAD: Set = Set(NFPROTO_BRIDGE, "dead");
const ONE_WAY: Set = Set(NFPROTO_BRIDGE, "oneway");
/// The sets of cut paths, with whether each is for IPv6, and whether only for UDP.
const PATHS: [(&str, bool, bool); 4] =
    [("all4", false, false), ("udp4", false, true), ("all6", true, false), ("udp6", true, true)];

/// One trait of a router whose links are called `lan` and `uplink`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Chain {
    /// Translates the addresses of [`Network::map`] and the ports of [`Network::forward`].
    Mapped,
    /// Shares the router's address, and keeps source ports where it can.
    SamePorts,
    /// Shares the router's address, with a random port for each connection.
    RandomPorts,
    /// Lets in only answers and mapped packets.
    Stateful,
    /// Drops new connections from outside to the router itself.
    Closed,
    NoUdp,
    /// Lets out only TCP to port 443.
    OnlyHttps,
}

impl Chain {
    fn names(self) -> &'static [&'static str] {
        match self {
            Self::Mapped => &["mapped-in", "mapped-out"],
            Self::SamePorts => &["same-ports"],
            Self::RandomPorts => &["random-ports"],
            Self::Stateful => &["stateful"],
            Self::Closed => &["closed"],
            Self::NoUdp => &["no-udp"],
            Self::OnlyHttps => &["only-https"],
        }
    }
}

impl Network {
    /// Installs the rules of a router.
    pub fn install(&self, chains: &[Chain]) -> Result<(), KernelError> {
        let mut rules = parse(SITE)?;
        rules.retain_chains(|name| chains.iter().any(|chain| chain.names().contains(&name)));
        create(&mut self.netfilter()?, NFPROTO_IPV4, &rules)
    }

    /// Gives a private address a public one, in place of the one that it had.
    pub fn map(&self, private: Ipv4Addr, public: Ipv4Addr) -> Result<(), KernelError> {
        let mut socket = self.netfilter()?;
        let (private, public) = (private.octets(), public.octets());
        let mut changes = Vec::new();
        if let Some(old) = OUTWARD.get(&mut socket, &private)? {
            changes.extend([OUTWARD.remove(&private), INWARD.remove(&old)]);
        }
        changes.extend([OUTWARD.add(&private, &public), INWARD.add(&public, &private)]);
        transaction::send(&mut socket, changes)
    }

    /// Forwards ports of the router's address to the same ports of a private one.
    pub fn forward(&self, ports: &[(Protocol, u16)], to: Ipv4Addr) -> Result<(), KernelError> {
        let add = |(protocol, port): &(Protocol, u16)| {
            let key = element::encode(&[Field::Protocol(protocol.number()), Field::Port(*port)]);
            PORTS.add(&key, &to.octets())
        };
        let mut socket = self.netfilter()?;
        // The answers to a larger transaction may not fit into the socket's buffer.
        let mut chunks = ports.chunks(64);
        chunks.try_for_each(|ports| transaction::send(&mut socket, ports.iter().map(add).collect()))
    }

    /// Undoes every [`Self::map`] and [`Self::forward`].
    pub fn unmap_all(&self) -> Result<(), KernelError> {
        self.undo([INWARD, OUTWARD, PORTS].map(|set| set.message(NFT_MSG_DELSETELEM, 0)).into())
    }

    /// Removes all entries of connection tracking, and with them all translations.
    pub fn forget_connections(&self) -> Result<(), KernelError> {
        let kind = NFNL_SUBSYS_CTNETLINK << 8 | IPCTNL_MSG_CT_DELETE;
        let flush = Message::new(kind, NLM_F_REQUEST | NLM_F_ACK, &[0; NFGENMSG_LEN]);
        self.netfilter()?.ask("flushing connection tracking", flush, |_| {})
    }

    /// Drops all frames from and to a port of a bridge, also if the port is created later.
    pub fn cut(&self, port: &str) -> Result<(), KernelError> {
        self.change_switch(vec![DEAD.add(&names(&[port]), &[])])
    }

    /// Drops the frames from one port of a bridge to another.
    pub fn cut_one_way(&self, from: &str, to: &str) -> Result<(), KernelError> {
        self.change_switch(vec![ONE_WAY.add(&names(&[from, to]), &[])])
    }

    /// Replaces the cut paths of a bridge. Each has a source, a destination, and whether only UDP is
    /// dropped. Addresses of different families are no path.
    pub fn set_cut_paths(&self, paths: &[(IpAddr, IpAddr, bool)]) -> Result<(), KernelError> {
        let field = |address: IpAddr| match address {
            IpAddr::V4(v4) => Field::V4(v4),
            IpAddr::V6(v6) => Field::V6(v6),
        };
        let mut changes = Vec::new();
        for (name, v6, udp) in PATHS {
            let set = Set(NFPROTO_BRIDGE, name);
            changes.push(set.message(NFT_MSG_DELSETELEM, 0));
            let own =
                paths.iter().filter(|it| (it.0.is_ipv6(), it.1.is_ipv6(), it.2) == (v6, v6, udp));
            let keys = Vec::from_iter(own.map(|it| element::encode(&[field(it.0), field(it.1)])));
            // An attribute holds at most 64 KiB.
            for keys in keys.chunks(1024) {
                let mut add = set.message(NFT_MSG_NEWSETELEM, NLM_F_CREATE);
                add.nest(NFTA_SET_ELEM_LIST_ELEMENTS, |list| {
                    for key in keys {
                        element::write_bytes(list, key, &[]);
                    }
                });
                changes.push(add);
            }
        }
        if paths.is_empty() { self.undo(changes) } else { self.change_switch(changes) }
    }

    pub fn is_cut(&self, port: &str) -> Result<bool, KernelError> {
        Ok(DEAD.get(&mut self.netfilter()?, &names(&[port]))?.is_some())
    }

    /// Undoes [`Self::cut`].
    pub fn heal(&self, port: &str) -> Result<(), KernelError> {
        self.undo(vec![DEAD.remove(&names(&[port]))])
    }

    pub fn heal_all(&self) -> Result<(), KernelError> {
        self.undo(vec![DEAD.message(NFT_MSG_DELSETELEM, 0), ONE_WAY.message(NFT_MSG_DELSETELEM, 0)])
    }

    /// Sends removals, whose element or table may be missing.
    fn undo(&self, removals: Vec<Message>) -> Result<(), KernelError> {
        match transaction::send(&mut self.netfilter()?, removals) {
            Err(KernelError::Refused { errno: libc::ENOENT, .. }) => Ok(()),
            other => other,
        }
    }

    /// The first cut creates the table, so that a switch without one has no rules to pass.
    fn change_switch(&self, changes: Vec<Message>) -> Result<(), KernelError> {
        let mut socket = self.netfilter()?;
        if ruleset::dump(&mut socket, NFPROTO_BRIDGE)?.is_none() {
            create(&mut socket, NFPROTO_BRIDGE, &parse(SWITCH)?)?;
        }
        transaction::send(&mut socket, changes)
    }

    fn netfilter(&self) -> Result<Socket, KernelError> {
        self.enter(|| Socket::open(libc::NETLINK_NETFILTER))
    }
}

fn parse(text: &str) -> Result<Ruleset, KernelError> {
    let broken = || KernelError::Nft { message: "cannot parse the rules of a lab".to_owned() };
    listing::read(text).ok_or_else(broken)
}

fn create(socket: &mut Socket, family: u8, rules: &Ruleset) -> Result<(), KernelError> {
    transaction::send(socket, ruleset::create(family, rules))
        .map_err(|refusal| missing::find(socket, family, rules).unwrap_or(refusal))
}

fn names(ports: &[&str]) -> Vec<u8> {
    element::encode(&Vec::from_iter(ports.iter().map(|name| Field::Name((*name).to_owned()))))
}

impl Set {
    fn add(self, key: &[u8], value: &[u8]) -> Message {
        with_element(self.message(NFT_MSG_NEWSETELEM, NLM_F_CREATE), key, value)
    }

    fn remove(self, key: &[u8]) -> Message {
        with_element(self.message(NFT_MSG_DELSETELEM, 0), key, &[])
    }

    /// Returns the value of a key, which is empty in a plain set.
    fn get(self, socket: &mut Socket, key: &[u8]) -> Result<Option<Vec<u8>>, KernelError> {
        let question = with_element(self.message(NFT_MSG_GETSETELEM, 0), key, &[]);
        let mut value = Vec::new();
        let answer = socket.ask("reading an nftables element", question, |answer| {
            let list = attribute(answer.body, NFGENMSG_LEN, NFTA_SET_ELEM_LIST_ELEMENTS);
            let path = [NFTA_LIST_ELEM, NFTA_SET_ELEM_DATA, NFTA_DATA_VALUE];
            value.extend(list.and_then(|list| expression::nested(list, &path)).unwrap_or(&[]));
        });
        match answer {
            Err(KernelError::Refused { errno: libc::ENOENT, .. }) => Ok(None),
            other => other.map(|()| Some(value)),
        }
    }

    fn message(self, kind: u16, flags: u16) -> Message {
        let mut message = message(kind, NLM_F_REQUEST | NLM_F_ACK | flags, self.0);
        message.text(NFTA_SET_ELEM_LIST_TABLE, NAME).text(NFTA_SET_ELEM_LIST_SET, self.1);
        message
    }
}

fn with_element(mut message: Message, key: &[u8], value: &[u8]) -> Message {
    message.nest(NFTA_SET_ELEM_LIST_ELEMENTS, |list| element::write_bytes(list, key, value));
    message
}
