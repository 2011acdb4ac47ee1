//! Entries of forwarding databases, and permanent neighbours.

use std::net::IpAddr;

use rtnetlink::packet_route::{
    AddressFamily,
    RouteNetlinkMessage::{DelNeighbour, GetNeighbour, NewNeighbour},
    neighbour::{NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState},
};

use super::Indexes;
use crate::kernel::KernelError;
use crate::kernel::socket::Socket;
use crate::kernel::state::{Fdb, Object, Objects, put};
use crate::kernel::uapi::*;
use crate::kernel::wire::{Message, Received, attribute, get_ip, get_u16, get_u32};
use crate::names::Mac;

/// Length of `struct ndmsg`.
const FIXED: usize = 12;
const BRIDGE: u8 = libc::AF_BRIDGE as u8;

struct Row<'a> {
    link: &'a str,
    state: u16,
    flags: u8,
    mac: Option<Mac>,
    dst: Option<IpAddr>,
    master: Option<u32>,
}

fn parse<'a>(message: &Received<'_>, ours: &'a Indexes) -> Option<Row<'a>> {
    let body = message.body;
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

fn question(family: AddressFamily) -> Message {
    Message::dump(&GetNeighbour(entry(family, 0, None, None)))
}

/// Returns the FDB entries on our links.
pub(crate) fn forwarding(
    socket: &mut Socket,
    ours: &Indexes,
    objects: &mut Objects,
) -> Result<(), KernelError> {
    let rows = socket.dump("FDB entries", &question(AddressFamily::Bridge), |message, rows| {
        if message.kind == RTM_NEWNEIGH
            && let Some(row) = parse(message, ours)
        {
            rows.extend(forwarding_row(&row, ours));
        }
    })?;
    rows.into_iter().for_each(|row| put(objects, Object::Fdb(row)));
    Ok(())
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

/// Returns the permanent neighbours on our links.
pub(crate) fn neighbours(
    socket: &mut Socket,
    ours: &Indexes,
    objects: &mut Objects,
) -> Result<(), KernelError> {
    let rows = socket.dump("neighbours", &question(AddressFamily::Unspec), |message, rows| {
        if message.kind == RTM_NEWNEIGH
            && message.body.first() != Some(&BRIDGE)
            && let Some(row) = parse(message, ours)
            && row.state & NUD_PERMANENT != 0
            && let (Some(mac), Some(address)) = (row.mac, row.dst)
        {
            rows.push(Object::Neighbour { link: row.link.to_owned(), address, mac });
        }
    })?;
    rows.into_iter().for_each(|row| put(objects, row));
    Ok(())
}

/// Returns the message that writes an entry: copies are appended, all others replace the entry with
/// the same key.
pub(crate) fn write_row(row: &Fdb, indexes: &Indexes) -> Result<Message, KernelError> {
    let mode = match row {
        Fdb::Copy { .. } => NLM_F_CREATE | NLM_F_APPEND,
        Fdb::Tunnel { .. } | Fdb::Behind { .. } => NLM_F_CREATE | NLM_F_REPLACE,
    };
    Ok(Message::request(&NewNeighbour(fdb_entry(row, indexes)?), mode))
}

pub(crate) fn delete_row(row: &Fdb, indexes: &Indexes) -> Result<Message, KernelError> {
    Ok(Message::request(&DelNeighbour(fdb_entry(row, indexes)?), 0))
}

fn fdb_entry(row: &Fdb, indexes: &Indexes) -> Result<NeighbourMessage, KernelError> {
    let (link, mac, dst) = match row {
        Fdb::Tunnel { link, mac, dst } => (link, *mac, Some(*dst)),
        Fdb::Copy { link, dst } => (link, Mac::default(), Some(*dst)),
        Fdb::Behind { port, mac, .. } => (port, *mac, None),
    };
    let mut message = entry(AddressFamily::Bridge, indexes.need(link)?, Some(mac), dst);
    (message.header.state, message.header.flags) = match dst {
        Some(_) => (NeighbourState::Permanent, NeighbourFlags::Own),
        None => (NeighbourState::Noarp, NeighbourFlags::Controller),
    };
    Ok(message)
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

pub(crate) fn add(index: u32, address: IpAddr, mac: Mac) -> Message {
    let mut message = entry(address.into(), index, Some(mac), Some(address));
    message.header.state = NeighbourState::Permanent;
    Message::request(&NewNeighbour(message), NLM_F_CREATE | NLM_F_REPLACE)
}

pub(crate) fn delete(index: u32, address: IpAddr) -> Message {
    Message::request(&DelNeighbour(entry(address.into(), index, None, Some(address))), 0)
}
