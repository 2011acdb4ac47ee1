//! Connection tracking entries, and how to delete them.

mod abort;
mod reset;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;

use self::abort::Connections;
pub(crate) use self::{abort::abort, reset::provoke_resets};
use super::KernelError;
use super::codec::{Message, attribute, family_byte, get_ip, get_u32};
use super::socket::Socket;
use super::uapi::*;
use crate::dataplane::Protocol;
use crate::names::OVERLAY_MARK;

/// Attribute with the status of an entry, and its bit for a seen reply (nf_conntrack_common.h).
const CTA_STATUS: u16 = 3;
const IPS_SEEN_REPLY: u32 = 1 << 1;
const CTA_PROTO_SRC_PORT: u16 = 2;
/// Nested attributes with the state of a TCP connection, and the flags of its client.
const CTA_PROTOINFO: u16 = 4;
const CTA_PROTOINFO_TCP: u16 = 1;
const CTA_PROTOINFO_TCP_STATE: u16 = 1;
const CTA_PROTOINFO_TCP_FLAGS_ORIGINAL: u16 = 4;
/// States of TCP, and the flag of the side that has sent the first FIN (nf_conntrack_tcp.h).
const ESTABLISHED: u8 = 3;
const FIN_WAIT: u8 = 4;
const CLOSE_WAIT: u8 = 5;
const CLOSE_INIT: u8 = 0x04;

/// Selects the connections to delete.
#[derive(Debug, Default)]
pub(crate) struct Departed {
    /// VIP, backend, and whether the backend drains, and so keeps the connections that it has
    /// answered, except those of UDP.
    pub(crate) backends: Vec<(IpAddr, IpAddr, bool)>,
    /// UDP flows to this port of the host at this address, or at any address in `own` if it is the
    /// unspecified one.
    pub(crate) bindings: Vec<(IpAddr, u16)>,
    /// Addresses of the host. Packets forwarded to the same port of another host are not affected.
    pub(crate) own: BTreeSet<IpAddr>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stale {
    /// The backend drains and has not answered. If the node is dead, every repeated SYN is lost.
    Unanswered,
    Departed,
}

impl Departed {
    fn judge(&self, entry: &Entry) -> Option<Stale> {
        let (destination, udp_port) =
            (entry.destination, entry.port(Protocol::Udp, CTA_PROTO_DST_PORT));
        let bound = |(host, port): &(IpAddr, u16)| {
            let is_any = host.is_unspecified() && host.is_ipv4() == destination.is_ipv4();
            (*host == destination || is_any && self.own.contains(&destination))
                && udp_port == Some(*port)
        };
        let balanced = |(vip, backend, drains): &(IpAddr, IpAddr, bool)| {
            let translated =
                *vip == destination || vip.is_unspecified() && destination != entry.backend;
            if *backend != entry.backend || !translated {
                None
            } else if !drains || udp_port.is_some() {
                Some(Stale::Departed)
            } else {
                (!entry.is_answered).then_some(Stale::Unanswered)
            }
        };
        let unbound = self.bindings.iter().any(bound).then_some(Stale::Departed);
        self.backends.iter().filter_map(balanced).chain(unbound).max()
    }
}

struct Entry {
    /// Tuple of the client's packets, as the kernel encodes it.
    original: Vec<u8>,
    /// Tuple of the replies, in the same form.
    reply: Vec<u8>,
    /// Address that the client sends to.
    destination: IpAddr,
    /// Address that the replies come from.
    backend: IpAddr,
    /// A hash of the entry's address in memory and of `original`, which a later entry may repeat.
    id: Option<Vec<u8>>,
    is_answered: bool,
    /// Whether the client may be waiting for data from the backend.
    is_open: bool,
}

impl Entry {
    fn parse(body: &[u8]) -> Option<Self> {
        let get = |which| attribute(body, NFGENMSG_LEN, which);
        let (original, reply) = (get(CTA_TUPLE_ORIG)?, get(CTA_TUPLE_REPLY)?);
        let status = get(CTA_STATUS).and_then(|value| get_u32(value, 0)).map(u32::from_be);
        Some(Self {
            destination: end(original, DESTINATION)?,
            backend: end(reply, SOURCE)?,
            original: original.to_vec(),
            reply: reply.to_vec(),
            id: get(CTA_ID).map(<[u8]>::to_vec),
            is_answered: status.is_none_or(|status| status & IPS_SEEN_REPLY != 0),
            is_open: get(CTA_PROTOINFO).and_then(is_open).unwrap_or(true),
        })
    }

    /// Returns one of the ports in the client's packets, if they are of this protocol.
    fn port(&self, protocol: Protocol, which: u16) -> Option<u16> {
        let ports = attribute(&self.original, 0, CTA_TUPLE_PROTO)?;
        let port = u16::from_be_bytes(attribute(ports, 0, which)?.try_into().ok()?);
        (attribute(ports, 0, CTA_PROTO_NUM)? == [protocol.number()]).then_some(port)
    }

    /// Returns the source and destination of the client's packets, for TCP.
    fn tcp_ends(&self) -> Option<(SocketAddr, SocketAddr)> {
        let at = |address, which| Some(SocketAddr::new(address, self.port(Protocol::Tcp, which)?));
        let client = end(&self.original, SOURCE)?;
        at(client, CTA_PROTO_SRC_PORT).zip(at(self.destination, CTA_PROTO_DST_PORT))
    }

    /// Names the entry by its replies. A client may have reused the port of a closed connection
    /// since the dump, and then only the backend tells the new connection from the old one.
    fn request(&self, verb: u16) -> Message {
        let fixed = [family_byte(self.destination), 0, 0, 0];
        let mut message = Message::new(kind(verb), NLM_F_REQUEST | NLM_F_ACK, &fixed);
        message.put(CTA_TUPLE_REPLY | NLA_F_NESTED, &self.reply);
        message
    }

    fn deletion(&self) -> Message {
        let mut message = self.request(IPCTNL_MSG_CT_DELETE);
        if let Some(id) = &self.id {
            message.put(CTA_ID, id);
        }
        message
    }

    /// Reads the entry again, and returns whether it still exists without a reply.
    fn is_still_unanswered(&self, socket: &mut Socket) -> bool {
        let mut now = None;
        let question = self.request(IPCTNL_MSG_CT_GET);
        let asked = socket.ask("conntrack entry", question, |it| now = Self::parse(it.body));
        asked.is_ok() && now.is_some_and(|now| !now.is_answered)
    }
}

/// Returns whether a TCP connection is established and not closed by its backend. A reset after the
/// backend's FIN could only destroy data that the client has not read yet.
fn is_open(protocol_info: &[u8]) -> Option<bool> {
    let tcp = attribute(protocol_info, 0, CTA_PROTOINFO_TCP)?;
    let byte = |which| attribute(tcp, 0, which)?.first().copied();
    Some(match byte(CTA_PROTOINFO_TCP_STATE)? {
        FIN_WAIT | CLOSE_WAIT => byte(CTA_PROTOINFO_TCP_FLAGS_ORIGINAL)? & CLOSE_INIT != 0,
        state => state == ESTABLISHED,
    })
}

/// Deletes connection tracking entries, so that the next packet of each flow is translated anew.
/// Entries that are already gone are ignored. Returns the open TCP connections that this has broken.
///
/// A single dump serves all, because the kernel walks the table of the whole machine for each
/// (about 10 ms for 256 Ki buckets). A namespace without connections is not dumped at all.
pub(crate) fn forget(socket: &mut Socket, departed: &Departed) -> Result<Connections, KernelError> {
    if departed.backends.is_empty() && departed.bindings.is_empty() || count(socket)? == Some(0) {
        return Ok(Connections::new());
    }
    let found = socket.dump("conntrack", &all_entries(), |message, rows| {
        rows.extend(Entry::parse(message.body).and_then(|it| Some((departed.judge(&it)?, it))));
    })?;
    let having = |reason| found.iter().filter(move |(it, _)| *it == reason).map(|(_, entry)| entry);
    change(socket, having(Stale::Departed).map(Entry::deletion).collect())?;
    // A healthy backend may have answered since the dump, and the deletion would reset that
    // connection. So each entry is read again right before it is deleted.
    for entry in having(Stale::Unanswered) {
        if entry.is_still_unanswered(socket) {
            change(socket, vec![entry.deletion()])?;
        }
    }
    Ok(having(Stale::Departed).filter(|entry| entry.is_open).filter_map(Entry::tcp_ends).collect())
}

/// Gives [`OVERLAY_MARK`] to the connections from these subnets.
pub(crate) fn mark_overlays(socket: &mut Socket, subnets: &[IpNet]) -> Result<(), KernelError> {
    if subnets.is_empty() {
        return Ok(());
    }
    let update = |entry: Entry| {
        let client = end(&entry.original, SOURCE)?;
        let (mut message, (mark, mask)) = (entry.request(IPCTNL_MSG_CT_NEW), OVERLAY_MARK);
        message.put(CTA_MARK, &mark.to_be_bytes()).put(CTA_MARK_MASK, &mask.to_be_bytes());
        subnets.iter().any(|subnet| subnet.contains(&client)).then_some(message)
    };
    let updates = socket.dump("conntrack", &all_entries(), |message, rows| {
        rows.extend(Entry::parse(message.body).and_then(update));
    })?;
    change(socket, updates)
}

/// Returns the source and destination of each open connection.
pub(crate) fn open_pairs(socket: &mut Socket) -> Result<Vec<(IpAddr, IpAddr)>, KernelError> {
    socket.dump("conntrack", &all_entries(), |message, rows| {
        let open = Entry::parse(message.body).filter(|it| it.is_open);
        rows.extend(open.and_then(|it| Some((end(&it.original, SOURCE)?, it.destination))));
    })
}

fn all_entries() -> Message {
    Message::new(kind(IPCTNL_MSG_CT_GET), NLM_F_REQUEST | NLM_F_DUMP, &[0; NFGENMSG_LEN])
}

/// Sends requests for entries, and ignores those that are gone.
fn change(socket: &mut Socket, requests: Vec<Message>) -> Result<(), KernelError> {
    let answers = socket.request(requests);
    let answers = answers.map_err(|error| KernelError::io("changing conntrack entries", &error))?;
    let failed = answers.into_iter().filter_map(Result::err).find(|errno| *errno != libc::ENOENT);
    failed.map_or(Ok(()), |errno| Err(KernelError::errno("changing conntrack entries", errno)))
}

fn kind(message: u16) -> u16 {
    NFNL_SUBSYS_CTNETLINK << 8 | message
}

/// Returns the number of connections in the namespace, if the kernel reports it.
fn count(socket: &mut Socket) -> Result<Option<u32>, KernelError> {
    let flags = NLM_F_REQUEST | NLM_F_ACK;
    let question = Message::new(kind(IPCTNL_MSG_CT_GET_STATS), flags, &[0; NFGENMSG_LEN]);
    let mut entries = None;
    socket.ask("conntrack count", question, |message| {
        let value = attribute(message.body, NFGENMSG_LEN, CTA_STATS_GLOBAL_ENTRIES);
        entries = value.and_then(|value| get_u32(value, 0)).map(u32::from_be);
    })?;
    Ok(entries)
}

/// Attributes of the two addresses of a tuple, for IPv4 and IPv6.
const SOURCE: [u16; 2] = [CTA_IP_V4_SRC, CTA_IP_V6_SRC];
const DESTINATION: [u16; 2] = [CTA_IP_V4_DST, CTA_IP_V6_DST];

fn end(tuple: &[u8], [v4, v6]: [u16; 2]) -> Option<IpAddr> {
    let ip = attribute(tuple, 0, CTA_TUPLE_IP)?;
    attribute(ip, 0, v4).or(attribute(ip, 0, v6)).and_then(get_ip)
}

#[cfg(test)]
mod tests {
    use super::{
        super::codec::{encode, messages},
        *,
    };

    fn tuple(source: [u8; 4], destination: [u8; 4]) -> Vec<u8> {
        let ends = [(CTA_IP_V4_SRC, source.to_vec()), (CTA_IP_V4_DST, destination.to_vec())];
        encode(&[(CTA_TUPLE_IP, encode(&ends))])
    }

    #[test]
    fn deletion_cannot_match_a_connection_to_another_backend() {
        let (client, vip, backend) = ([10, 0, 0, 5], [10, 0, 0, 2], [10, 0, 0, 7]);
        let tuples =
            [(CTA_TUPLE_ORIG, tuple(client, vip)), (CTA_TUPLE_REPLY, tuple(backend, client))];
        let entry = Entry::parse(&[vec![0; NFGENMSG_LEN], encode(&tuples)].concat()).unwrap();
        let request = entry.deletion().finish(1);
        let body = messages(&request).next().unwrap().body;
        // The kernel prefers the original tuple if it gets both.
        assert_eq!(attribute(body, NFGENMSG_LEN, CTA_TUPLE_ORIG), None);
        assert_eq!(
            attribute(body, NFGENMSG_LEN, CTA_TUPLE_REPLY),
            Some(&tuple(backend, client)[..])
        );
    }
}
