//! Small zones, and messages written by an independent library.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RecordType};
use rand::SeedableRng;
use rand::rngs::StdRng;
use weft_dns::answer::{Answer, Transport, answer};
use weft_dns::dns_client::Outside;
use weft_dns::{DnsClient, NetworkNames, RemoteNameFilter, Synced, Zones, remote_name_hash};

pub const KEY: [u8; 16] = *b"sixteen bytes !!";

pub fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// Returns a network; `names` has names with their addresses. Reverse entries are `<first
/// name>.<network>`.
pub fn network(key: &str, name: &str, subnets: &[&str], names: &[(&str, &[&str])]) -> NetworkNames {
    let parse = |all: &[&str]| all.iter().map(|text| ip(text)).collect();
    let mut reverse = BTreeMap::new();
    for (host, addresses) in names {
        for address in *addresses {
            reverse.entry(ip(address)).or_insert_with(|| format!("{host}.{name}"));
        }
    }
    NetworkNames {
        key: key.into(),
        name: name.into(),
        subnets: subnets.iter().map(|subnet| subnet.parse().unwrap()).collect(),
        names: names.iter().map(|(host, all)| (host.to_string(), parse(all))).collect(),
        reverse,
        ..NetworkNames::default()
    }
}

pub fn remote_names(labels: &[&str]) -> RemoteNameFilter {
    let hashes: BTreeSet<u64> = labels.iter().map(|label| remote_name_hash(&KEY, label)).collect();
    RemoteNameFilter::new(KEY, hashes.into())
}

/// Returns two networks that a client may be on, and a third.
pub fn zones(synced: Synced) -> Zones {
    let front = network(
        "n1",
        "Front",
        &["10.0.1.0/24", "fd00:1::/64"],
        &[
            ("Web", &["10.0.1.10", "fd00:1::10"]),
            ("web.1", &["10.0.1.11"]),
            ("tasks.web", &["10.0.1.11", "10.0.1.12"]),
            ("db", &["10.0.1.20"]),
            ("six", &["fd00:1::6"]),
            ("a.b", &["10.0.1.30"]),
        ],
    );
    let back = network(
        "n2",
        "back.end",
        &["10.0.16.0/20"],
        &[("db", &["10.0.17.20"]), ("six", &["10.0.17.6"]), ("only", &["10.0.17.9"])],
    );
    let other = network("n3", "other", &["10.0.99.0/24"], &[("secret", &["10.0.99.9"])]);
    Zones::new([front, back, other], remote_names(&["secret", "hidden"]), synced)
}

pub fn dns_client(networks: &[&str]) -> DnsClient {
    DnsClient {
        networks: networks.iter().map(|key| key.to_string()).collect(),
        upstreams: vec!["192.0.2.1:53".parse().unwrap()].into(),
        outside: Outside::Open,
        ..DnsClient::default()
    }
}

pub fn message(name: &str, rtype: RecordType) -> Message {
    let mut message = Message::new(0x1234, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), rtype));
    message
}

pub fn with_edns(mut message: Message, size: u16) -> Message {
    let mut edns = Edns::new();
    edns.set_max_payload(size);
    message.edns = Some(edns);
    message
}

/// Answers a message from the zones; returns the reply, if there is one.
pub fn ask(
    zones: &Zones,
    dns_client: &DnsClient,
    query: &[u8],
    transport: Transport,
    seed: u64,
) -> (Answer, Vec<u8>) {
    let mut out = Vec::new();
    let mut rng = StdRng::seed_from_u64(seed);
    let answer = answer(zones, dns_client, query, transport, &mut rng, &mut out);
    (answer, out)
}

/// Returns a service `crowd` with `count` tasks, with IPv4 and IPv6.
pub fn crowd(count: u16) -> Zones {
    let mut names = network("n1", "front", &["10.0.0.0/8"], &[]);
    let v4 = (0..count).map(|at| IpAddr::from([10, 0, (at >> 8) as u8, at as u8]));
    let v6 = (0..count).map(|at| IpAddr::from([0xfd00, 0, 0, 0, 0, 0, 0, at]));
    names.names.insert("crowd".into(), v4.chain(v6).collect());
    only(names)
}

pub fn only(network: NetworkNames) -> Zones {
    Zones::new([network], RemoteNameFilter::default(), Synced::Complete)
}
