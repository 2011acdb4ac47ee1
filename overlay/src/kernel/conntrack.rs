//! Connection tracking entries, and how to delete them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::KernelError;
use super::socket::Socket;
use super::uapi::*;
use super::wire::{Message, attribute, family_byte, get_ip, get_u32};
use crate::dataplane::Protocol;

/// Length of `struct nfgenmsg`.
const FIXED: usize = 4;

/// Selects the connections to delete.
#[derive(Debug, Default)]
pub(crate) struct Departed {
    /// VIP, backend, and whether only UDP is meant, as in `Flows::Balanced`.
    pub(crate) backends: Vec<(IpAddr, IpAddr, bool)>,
    /// UDP flows to this port of the host at this address, or at any address in `own` if it is the
    /// unspecified one.
    pub(crate) bindings: Vec<(IpAddr, u16)>,
    /// Addresses of the host. Packets forwarded to the same port of another host are not affected.
    pub(crate) own: BTreeSet<IpAddr>,
}

impl Departed {
    fn contains(&self, destination: IpAddr, answers: IpAddr, original: &[u8]) -> bool {
        let bound = |(host, port): &(IpAddr, u16)| {
            let address = *host == destination
                || host.is_unspecified() && host.is_ipv4() == destination.is_ipv4();
            address && self.own.contains(&destination) && udp_port(original) == Some(*port)
        };
        let balanced = |(vip, backend, udp_only): &(IpAddr, IpAddr, bool)| {
            let translated = *vip == destination || vip.is_unspecified() && destination != answers;
            *backend == answers && translated && (!udp_only || udp_port(original).is_some())
        };
        self.backends.iter().any(balanced) || self.bindings.iter().any(bound)
    }
}

/// Returns the destination port of a UDP tuple.
fn udp_port(tuple: &[u8]) -> Option<u16> {
    let protocol = attribute(tuple, 0, CTA_TUPLE_PROTO)?;
    let number = attribute(protocol, 0, CTA_PROTO_NUM)?;
    let port = attribute(protocol, 0, CTA_PROTO_DST_PORT)?;
    (number == [Protocol::Udp.number()]).then(|| port.try_into().ok().map(u16::from_be_bytes))?
}

/// Deletes connection tracking entries, so that the next packet of each flow is translated anew.
/// Entries that are already gone are ignored.
///
/// A single dump serves all, because the kernel walks the table of the whole machine for each
/// (about 10 ms for 256 Ki buckets). A namespace without connections is not dumped at all.
pub(crate) fn forget(socket: &mut Socket, departed: &Departed) -> Result<(), KernelError> {
    if count(socket)? == Some(0) {
        return Ok(());
    }
    let question = Message::new(kind(IPCTNL_MSG_CT_GET), NLM_F_REQUEST | NLM_F_DUMP, &[0; FIXED]);
    let found = socket.dump("conntrack", &question, |message, rows| {
        let tuple = |which| attribute(message.body, FIXED, which);
        let vip = tuple(CTA_TUPLE_ORIG).and_then(|tuple| end(tuple, End::Destination));
        let backend = tuple(CTA_TUPLE_REPLY).and_then(|tuple| end(tuple, End::Source));
        if let (Some(vip), Some(backend), Some(tuple)) = (vip, backend, tuple(CTA_TUPLE_ORIG))
            && departed.contains(vip, backend, tuple)
        {
            rows.push((family_byte(vip), tuple.to_vec(), tuple_id(message.body)));
        }
    })?;
    let deletions = found.into_iter().map(|(family, tuple, id)| {
        let flags = NLM_F_REQUEST | NLM_F_ACK;
        let mut message = Message::new(kind(IPCTNL_MSG_CT_DELETE), flags, &[family, 0, 0, 0]);
        message.put(CTA_TUPLE_ORIG | NLA_F_NESTED, &tuple);
        if let Some(id) = id {
            message.put(CTA_ID, &id);
        }
        message
    });
    let answers = socket.request(deletions.collect());
    let answers = answers.map_err(|error| KernelError::io("deleting conntrack entries", &error))?;
    let failed = answers.into_iter().filter_map(Result::err).find(|errno| *errno != libc::ENOENT);
    failed.map_or(Ok(()), |errno| Err(KernelError::errno("deleting conntrack entries", errno)))
}

fn kind(message: u16) -> u16 {
    NFNL_SUBSYS_CTNETLINK << 8 | message
}

/// Returns the number of connections in the namespace, if the kernel reports it.
fn count(socket: &mut Socket) -> Result<Option<u32>, KernelError> {
    let flags = NLM_F_REQUEST | NLM_F_ACK;
    let question = Message::new(kind(IPCTNL_MSG_CT_GET_STATS), flags, &[0; FIXED]);
    let mut entries = None;
    socket.ask("conntrack count", question, |message| {
        let value = attribute(message.body, FIXED, CTA_STATS_GLOBAL_ENTRIES);
        entries = value.and_then(|value| get_u32(value, 0)).map(u32::from_be);
    })?;
    Ok(entries)
}

/// Returns the entry's ID, which distinguishes it from a new connection with the same ports.
fn tuple_id(body: &[u8]) -> Option<Vec<u8>> {
    attribute(body, FIXED, CTA_ID).map(<[u8]>::to_vec)
}

enum End {
    Source,
    Destination,
}

fn end(tuple: &[u8], end: End) -> Option<IpAddr> {
    let ip = attribute(tuple, 0, CTA_TUPLE_IP)?;
    let (v4, v6) = match end {
        End::Source => (CTA_IP_V4_SRC, CTA_IP_V6_SRC),
        End::Destination => (CTA_IP_V4_DST, CTA_IP_V6_DST),
    };
    attribute(ip, 0, v4).or(attribute(ip, 0, v6)).and_then(get_ip)
}
