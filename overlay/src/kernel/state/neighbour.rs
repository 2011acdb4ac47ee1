//! Entries of forwarding databases, and permanent neighbours.

use std::{fmt, net::IpAddr};

use rtnetlink::packet_route::{
    AddressFamily,
    RouteNetlinkMessage::{DelNeighbour, GetNeighbour, NewNeighbour},
    neighbour::{NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState},
};

use super::{Key, Netns, Object, ObjectKind, Objects, Observer, Verb};
use crate::kernel::codec::{Message, attribute, get_ip, get_u16, get_u32};
use crate::kernel::uapi::*;
use crate::kernel::{KernelError, indexes::Indexes};
use crate::names::{Mac, PROTOCOL};

/// Length of `struct ndmsg`.
const FIXED: usize = 12;
const BRIDGE: u8 = libc::AF_BRIDGE as u8;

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

impl<'a> ObjectKind<'a> for &'a Fdb {
    const NAME: &'static str = "fdb";
    const OURS_ON_BORROWED_LINK: bool = true;

    fn key(self) -> Key {
        match self {
            Fdb::Tunnel { link, mac, .. } => Key::Fdb(link.clone(), *mac, None),
            Fdb::Copy { link, dst } => Key::Fdb(link.clone(), Mac::default(), Some(*dst)),
            Fdb::Behind { bridge, mac, .. } => Key::Fdb(bridge.clone(), *mac, None),
        }
    }

    fn print(self, verb: &Verb, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fdb::Tunnel { link, mac, dst } => {
                write!(f, "bridge fdb {verb} {mac} dev {link} dst {dst} self permanent")
            }
            Fdb::Copy { link, dst } => {
                let verb = verb.either("append", "del");
                write!(f, "bridge fdb {verb} 00:00:00:00:00:00 dev {link} dst {dst} self permanent")
            }
            Fdb::Behind { port, mac, .. } => {
                write!(f, "bridge fdb {verb} {mac} dev {port} master static")
            }
        }
    }

    fn links(self) -> Vec<&'a str> {
        match self {
            Fdb::Tunnel { link, .. } | Fdb::Copy { link, .. } => vec![link],
            Fdb::Behind { bridge, port, .. } => vec![bridge, port],
        }
    }

    fn request(self, verb: &Verb, index: u32) -> Option<Message> {
        let (mac, dst, mode) = match *self {
            Fdb::Tunnel { mac, dst, .. } => (mac, Some(dst), NLM_F_REPLACE),
            Fdb::Copy { dst, .. } => (Mac::default(), Some(dst), NLM_F_APPEND),
            Fdb::Behind { mac, .. } => (mac, None, NLM_F_REPLACE),
        };
        let mut message = entry(AddressFamily::Bridge, index, Some(mac), dst);
        (message.header.state, message.header.flags) = match dst {
            Some(_) => (NeighbourState::Permanent, NeighbourFlags::Own),
            None => (NeighbourState::NoArp, NeighbourFlags::Controller),
        };
        Some(verb.request(message, [NewNeighbour, DelNeighbour], mode))
    }

    fn observe(observer: &mut Observer<'_>) -> Result<(), KernelError> {
        if *observer.netns != Netns::Host {
            return Ok(());
        }
        let question = GetNeighbour(entry(AddressFamily::Bridge, 0, None, None));
        observer.dump("FDB entries", &question, RTM_NEWNEIGH, |body, ours| {
            forwarding_row(&parse(body, ours)?, ours).map(Object::Fdb)
        })
    }

    fn refusal(self, duplicate: Option<&Object>, objects: &Objects) -> Option<i32> {
        match self {
            Fdb::Tunnel { .. } => None,
            Fdb::Copy { .. } => duplicate.map(|_| libc::EEXIST),
            Fdb::Behind { bridge, port, .. } => {
                let master = super::link(objects, port).and_then(|link| link.master.as_ref());
                (master != Some(bridge)).then_some(libc::EOPNOTSUPP)
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Neighbour {
    pub link: String,
    pub address: IpAddr,
    pub mac: Mac,
}

impl<'a> ObjectKind<'a> for &'a Neighbour {
    const NAME: &'static str = "neighbour";

    fn key(self) -> Key {
        Key::Neighbour(self.link.clone(), self.address)
    }

    fn print(self, verb: &Verb, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Neighbour { link, address, mac } = self;
        write!(f, "ip neigh {verb} {address} lladdr {mac} dev {link} nud permanent")
    }

    fn links(self) -> Vec<&'a str> {
        vec![&self.link]
    }

    fn request(self, verb: &Verb, index: u32) -> Option<Message> {
        let mac = verb.either(Some(self.mac), None);
        let mut message = entry(self.address.into(), index, mac, Some(self.address));
        message.header.state = verb.either(NeighbourState::Permanent, message.header.state);
        let mut request = verb.request(message, [NewNeighbour, DelNeighbour], NLM_F_REPLACE);
        if *verb != Verb::Remove {
            request.put(NDA_PROTOCOL, &[PROTOCOL]);
        }
        Some(request)
    }

    fn observe(observer: &mut Observer<'_>) -> Result<(), KernelError> {
        let (family, in_host) = match observer.netns {
            Netns::Host => (AddressFamily::Unspec, true),
            Netns::Sandbox(_) => (AddressFamily::Inet, false),
            Netns::Tunnel => return Ok(()),
        };
        let question = GetNeighbour(entry(family, 0, None, None));
        observer.dump("neighbours", &question, RTM_NEWNEIGH, |body, ours| {
            // A container may have permanent neighbours of its own.
            let is_ours = in_host || attribute(body, FIXED, NDA_PROTOCOL) == Some(&[PROTOCOL]);
            let row = parse(body, ours).filter(|row| is_ours && row.state & NUD_PERMANENT != 0)?;
            let found = Neighbour { link: row.link.to_owned(), address: row.dst?, mac: row.mac? };
            (body.first() != Some(&BRIDGE)).then_some(Object::Neighbour(found))
        })
    }
}

/// Returns the key that a notification in the host is about, and the object if it can be ours.
pub(crate) fn notified(body: &[u8], links: &Indexes) -> Option<(Key, Option<Object>)> {
    let row = parse(body, links)?;
    if body.first() != Some(&BRIDGE) {
        let (link, address) = (row.link.to_owned(), row.dst?);
        let mac = row.mac.filter(|_| row.state & NUD_PERMANENT != 0);
        return Some((
            Key::Neighbour(link.clone(), address),
            mac.map(|mac| Object::Neighbour(Neighbour { link, address, mac })),
        ));
    }
    Some(match forwarding_row(&row, links) {
        Some(entry) => (entry.key(), Some(Object::Fdb(entry))),
        None => (Key::Fdb(links.name(row.master?)?.to_owned(), row.mac?, None), None),
    })
}

struct Row<'a> {
    link: &'a str,
    state: u16,
    flags: u8,
    mac: Option<Mac>,
    dst: Option<IpAddr>,
    master: Option<u32>,
}

fn parse<'a>(body: &[u8], ours: &'a Indexes) -> Option<Row<'a>> {
    let mac = attribute(body, FIXED, NDA_LLADDR).and_then(|value| value.try_into().ok());
    Some(Row {
        link: ours.name(get_u32(body, 4)?)?,
        state: get_u16(body, 8)?,
        flags: *body.get(10)?,
        mac: mac.map(Mac),
        dst: attribute(body, FIXED, NDA_DST).and_then(get_ip),
        master: attribute(body, FIXED, NDA_MASTER).and_then(|value| get_u32(value, 0)),
    })
}

fn forwarding_row(row: &Row<'_>, ours: &Indexes) -> Option<Fdb> {
    let (mac, link) = (row.mac?, row.link.to_owned());
    if row.flags & NTF_SELF != 0 {
        // Every device lists its own multicast addresses here; only an entry of a VXLAN device has
        // an endpoint.
        let dst = row.dst?;
        return Some(if mac == Mac::default() {
            Fdb::Copy { link, dst }
        } else {
            Fdb::Tunnel { link, mac, dst }
        });
    }
    // Permanent entries are the addresses of the bridge and its ports, added by the kernel.
    if row.state & NUD_PERMANENT != 0 {
        return None;
    }
    let bridge = ours.name(row.master?)?.to_owned();
    Some(Fdb::Behind { bridge, port: link, mac, learned: row.state & NUD_NOARP == 0 })
}

fn entry(
    family: AddressFamily,
    index: u32,
    mac: Option<Mac>,
    dst: Option<IpAddr>,
) -> NeighbourMessage {
    let mut message = NeighbourMessage::default();
    message.header.family = family;
    message.header.ifindex = index;
    message.attributes.extend(mac.map(|mac| NeighbourAttribute::LinkLayerAddress(mac.0.into())));
    message.attributes.extend(dst.map(|dst| NeighbourAttribute::Destination(dst.into())));
    message
}
