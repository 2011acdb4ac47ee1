//! Turns the bytes of a query into the bytes of a reply, without any IO. The server calls this for
//! every message; questions for upstream servers are returned as a [`ForwardedQuery`].

use std::net::IpAddr;

use rand::{Rng, RngExt};

use crate::codec::query::{self, Edns, Query};
use crate::codec::reply::{self, Reply};
use crate::codec::{Rcode, rtype};
use crate::dns_client::DnsClient;
use crate::limits::{LOCAL_TTL, TCP_MAX, UDP_MIN};
use crate::resolve::{Question, Resolution, Targets, resolve};
use crate::zone::Zones;

/// Data of the HINFO record that answers ANY: two strings, the second empty (RFC 8482).
const MINIMAL: &[u8] = b"\x07RFC8482\x00";

/// Priority 0 and weight 1, with which the data of each SRV record begins: all tasks are equal.
const EQUAL: [u8; 4] = [0, 0, 0, 1];

/// Transport of the query, which limits the size of the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Udp,
    Tcp,
}

impl Transport {
    /// Returns the longest reply that this client accepts, in bytes.
    pub fn limit(self, edns: Option<Edns>) -> usize {
        match self {
            Self::Udp => edns.map_or(UDP_MIN, |edns| edns.size),
            Self::Tcp => TCP_MAX,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The reply is in the buffer.
    Reply,
    Silence,
    /// Ask an upstream server.
    Forward(ForwardedQuery),
}

/// Question for an upstream server, and what is needed to reply to the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardedQuery {
    pub id: u16,
    pub flags: u16,
    /// Name, type and class in the client's case.
    pub question: Vec<u8>,
    pub edns: Option<Edns>,
    /// Longest reply that the client accepts, in bytes.
    pub limit: usize,
}

impl ForwardedQuery {
    fn new(query: &Query<'_>, limit: usize) -> Self {
        let question = query.question.to_vec();
        Self { id: query.id, flags: query.flags, question, edns: query.edns, limit }
    }

    /// Returns a reply without records, for a refused query or after a failure.
    pub fn reply(&self, rcode: Rcode) -> Vec<u8> {
        let mut out = Vec::new();
        let query = Query {
            id: self.id,
            flags: self.flags,
            question: &self.question,
            name: String::new(),
            rtype: 0,
            class: 0,
            edns: self.edns,
        };
        Reply::new(&query, rcode, self.limit, &mut out).finish();
        out
    }
}

/// Answers one message; overwrites `out`.
pub fn answer(
    zones: &Zones,
    dns_client: &DnsClient,
    message: &[u8],
    transport: Transport,
    rng: &mut impl Rng,
    out: &mut Vec<u8>,
) -> Answer {
    let query = match query::parse(message) {
        Ok(query) => query,
        Err(error) => {
            return if reply::reject(error, out) { Answer::Reply } else { Answer::Silence };
        }
    };
    let limit = transport.limit(query.edns);
    let question = Question { name: &query.name, rtype: query.rtype, class: query.class };
    let resolution = resolve(zones, dns_client, &question);
    if resolution == Resolution::Forward {
        return Answer::Forward(ForwardedQuery::new(&query, limit));
    }
    let mut reply = Reply::new(&query, rcode(&resolution), limit, out);
    match resolution {
        Resolution::V4(all) => addresses(&mut reply, all, zones, rng),
        Resolution::V6(all) => addresses(&mut reply, all, zones, rng),
        Resolution::Tasks(targets) => tasks(&mut reply, &targets, rng),
        Resolution::Pointer(name) => reply.record(rtype::PTR, LOCAL_TTL, name),
        Resolution::Minimal => reply.record(rtype::HINFO, LOCAL_TTL, MINIMAL),
        Resolution::NoData
        | Resolution::NxDomain
        | Resolution::Forward
        | Resolution::Refuse
        | Resolution::ServFail => {}
    }
    reply.finish();
    Answer::Reply
}

fn rcode(resolution: &Resolution<'_>) -> Rcode {
    match resolution {
        Resolution::NxDomain => Rcode::NxDomain,
        Resolution::Refuse => Rcode::Refused,
        Resolution::ServFail | Resolution::Forward => Rcode::ServFail,
        Resolution::V4(_)
        | Resolution::V6(_)
        | Resolution::Tasks(_)
        | Resolution::Pointer(_)
        | Resolution::Minimal
        | Resolution::NoData => Rcode::NoError,
    }
}

/// Writes the addresses in random order, the reachable ones first. If not all of them fit, a random subset is used, to
/// balance load even among clients that never retry over TCP.
fn addresses<A: Copy + Into<IpAddr>>(
    reply: &mut Reply<'_>,
    all: &[A],
    zones: &Zones,
    rng: &mut impl Rng,
) {
    let size = match all.first().map(|&first| first.into()) {
        Some(IpAddr::V4(_)) => 4,
        Some(IpAddr::V6(_)) => 16,
        None => return,
    };
    let fits = reply.room(size).min(all.len());
    if fits < all.len() {
        reply.truncated();
    }
    let (mut order, is_last) = (all.to_vec(), |it: &A| zones.unreached.contains(&(*it).into()));
    order.sort_by_key(is_last);
    let reached = order.partition_point(|it| !is_last(it));
    // The first `fits` steps of a Fisher-Yates shuffle give a random subset in random order.
    for at in 0..fits {
        let other = rng.random_range(at..if at < reached { reached } else { order.len() });
        order.swap(at, other);
        match order[at].into() {
            IpAddr::V4(v4) => reply.record(rtype::A, LOCAL_TTL, &v4.octets()),
            IpAddr::V6(v6) => reply.record(rtype::AAAA, LOCAL_TTL, &v6.octets()),
        }
    }
}

/// Writes SRV records in random order, or a random subset, and then as many of their addresses as
/// fit. Missing addresses are no truncation (RFC 2181 section 9). Targets are never compressed
/// (RFC 2782), and Go's resolver rejects those that are.
fn tasks(reply: &mut Reply<'_>, targets: &Targets<'_>, rng: &mut impl Rng) {
    let (mut order, mut written) = (Vec::from_iter(0..targets.count()), Vec::new());
    for at in 0..order.len() {
        let other = rng.random_range(at..order.len());
        order.swap(at, other);
        let Some(target) = targets.get(order[at]) else { continue };
        let data = [&EQUAL[..], &target.port.to_be_bytes(), &target.name].concat();
        if reply.room(data.len()) == 0 {
            reply.truncated();
            break;
        }
        reply.record(rtype::SRV, LOCAL_TTL, &data);
        written.push((reply.position() - target.name.len()..reply.position(), target));
    }
    for (owner, target) in written {
        for address in target.v4 {
            reply.additional(owner.clone(), rtype::A, LOCAL_TTL, &address.octets());
        }
        for address in target.v6 {
            reply.additional(owner.clone(), rtype::AAAA, LOCAL_TTL, &address.octets());
        }
    }
}
