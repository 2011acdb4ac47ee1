//! DNS messages, and resolv.conf.

use std::{collections::BTreeMap, net::IpAddr};

use rand::{SeedableRng as _, rngs::StdRng};
use weft_dns::{
    DnsClient, NetworkNames, RemoteNameFilter, Synced, Zones,
    answer::{Answer, ForwardedQuery, Transport, answer},
    codec::{HEADER, flag, name, query, query::Edns, record, u16_at},
    dns_client::Outside,
    files::{Ipv6, Overrides, ResolvConf, upstreams_from_resolv_conf},
    forward::fuzzing,
    limits::{CACHE_TTL, QUERY_RECORDS, TCP_MAX, UDP_MAX, UDP_MIN, UPSTREAMS},
    ports::{ListedPort, ListedService, ListedTask},
    remote_name_hash, reverse,
};

const KEY: [u8; 16] = *b"sixteen bytes !!";
const QUESTION: &[u8] = b"\x03www\x07example\x03com\x00\x00\x01\x00\x01";

fn zones(synced: Synced) -> Zones {
    let ip = |text: &str| -> IpAddr { text.parse().expect("an address") };
    let many = (1..=200).map(|last| IpAddr::from([10, 0, 1, last])).collect();
    let mut names = BTreeMap::from([
        ("web".to_owned(), vec![ip("10.0.1.10"), ip("fd00:1::10")]),
        ("tasks.web".to_owned(), many),
        ("only6".to_owned(), vec![ip("fd00:1::6")]),
        ("_p._tcp.web".to_owned(), Vec::new()),
    ]);
    let tasks = (1..=60).map(|slot| {
        let name = format!("{slot}.web");
        names.insert(name.clone(), vec![IpAddr::from([10, 0, 1, slot])]);
        ListedTask { name, slot: Some(slot.to_string()), ready: slot > 1 }
    });
    let ports = vec![ListedPort { labels: "_p._tcp".into(), number: 80, all_tasks: false }];
    let web = std::sync::Arc::new(ListedService { ports, tasks: tasks.collect() });
    let reverse = BTreeMap::from([(ip("10.0.1.10"), "web.front".to_owned())]);
    let subnets = ["10.0.1.0/24", "fd00:1::/64"].map(|net| net.parse().expect("a subnet")).into();
    let front = NetworkNames {
        key: "n1".into(),
        name: "front".into(),
        subnets,
        names,
        reverse,
        listed: [("web".to_owned(), vec![web])].into(),
        ..NetworkNames::default()
    };
    let elsewhere =
        RemoteNameFilter::new(KEY, std::sync::Arc::new([remote_name_hash(&KEY, "hidden")].into()));
    Zones::new([front], elsewhere, synced)
}

fn dns_client() -> DnsClient {
    DnsClient {
        networks: vec!["n1".into()],
        upstreams: vec![([192, 0, 2, 1], 53).into()].into(),
        outside: Outside::Open,
        ..DnsClient::default()
    }
}

/// DNS query of a container: a byte for the transport and the server's state, and the message.
pub fn query(input: &[u8]) {
    let Some((how, message)) = input.split_first() else { return };
    let transport = if how & 1 == 0 { Transport::Udp } else { Transport::Tcp };
    let synced = if how & 2 == 0 { Synced::Complete } else { Synced::NotYet };
    let mut random = StdRng::seed_from_u64((*how).into());
    let mut out = Vec::new();
    let said = answer(&zones(synced), &dns_client(), message, transport, &mut random, &mut out);
    let read = query::parse(message);
    if let Ok(read) = &read {
        assert!(read.question.len() <= name::NAME_MAX + 4);
        assert_eq!(&message[HEADER..HEADER + read.question.len()], read.question);
        if let Some(edns) = read.edns {
            assert!((UDP_MIN..=UDP_MAX).contains(&edns.size));
        }
        if !read.name.contains('\\') && !read.name.is_empty() {
            let wire = name::encode(&read.name).expect("a decoded name can be encoded");
            assert!(wire.eq_ignore_ascii_case(&read.question[..read.question.len() - 4]));
        }
    }
    match said {
        Answer::Silence => assert!(read.is_err()),
        Answer::Forward(foreign) => {
            let read = read.expect("a forwarded query is valid");
            assert_eq!((foreign.id, &foreign.question[..]), (read.id, read.question));
            assert!((UDP_MIN..=TCP_MAX).contains(&foreign.limit));
        }
        Answer::Reply => {
            let edns = read.as_ref().ok().and_then(|read| read.edns);
            assert!(out.len() <= transport.limit(edns), "{} bytes", out.len());
            assert_eq!(out[..2], message[..2]);
            assert_eq!(out[2] & 0x80, 0x80, "the reply lacks the response flag");
            check_record_counts(&out);
        }
    }
}

/// Checks that a reply contains exactly the records that its header counts.
fn check_record_counts(reply: &[u8]) {
    let count = |at| usize::from(u16_at(reply, at).expect("a header"));
    let mut at = HEADER;
    for _ in 0..count(4) {
        at = name::plain_end(reply, at).expect("a name") + 4;
    }
    for _ in 0..count(6) + count(8) + count(10) {
        at = record::at(reply, at).expect("a record").data.end;
    }
    assert_eq!(at, reply.len());
}

/// Reply of an upstream server: properties of the client, the age of the reply, and all records
/// after the question.
pub fn relay(input: &[u8]) {
    let Some((head, records)) = input.split_first_chunk::<12>() else { return };
    let [edns, size, size2, age, code, an, ns, ar, more @ ..] = *head;
    let limit = 512 + usize::from(u16::from_be_bytes([size, size2])) % 4096;
    let edns = (edns & 1 == 1).then_some(Edns { size: limit, dnssec: edns & 2 == 2 });
    let question = QUESTION.to_vec();
    let foreign = ForwardedQuery { id: 7, flags: flag::RD, question, edns, limit };
    let mut message = vec![0, 1, 0x81, 0x80 | (code & 0xf), 0, 1, 0, an, 0, ns, 0, ar];
    message.extend(QUESTION);
    message.extend(records);
    let age = u32::from_be_bytes(more) >> (age % 32);
    let keep = fuzzing::kept_for(&message, QUESTION.len());
    assert!(keep.is_none_or(|seconds| (1..=u64::from(CACHE_TTL)).contains(&seconds)));
    let Some(reply) = fuzzing::relayed(&message, &foreign, age) else { return };
    assert!(reply.len() <= limit && reply.len() <= message.len() + 11);
    assert_eq!(reply[..2], [0, 7]);
    assert_eq!(&reply[HEADER..HEADER + QUESTION.len()], QUESTION);
    check_record_counts(&reply);
    let again = fuzzing::relayed(&reply, &foreign, 0).map(|reply| reply.len());
    assert!(again.is_some() || reply.len() > limit, "the forwarded reply is malformed");
}

/// Encoded names, names as text, and reverse names.
pub fn names(input: &[u8]) {
    let end = name::end(input, HEADER.min(input.len()));
    assert!(end.is_none_or(|end| end <= input.len()));
    if let Some(end) = name::plain_end(input, 0) {
        assert!(end <= name::NAME_MAX && end <= input.len());
        assert!(name::text(&input[..end]).len() <= 4 * name::NAME_MAX);
    }
    if let Some(record) = record::at(input, 0) {
        assert!(record.ttl_at + 4 <= record.data.start && record.data.end <= input.len());
        let _ = record::check_options(&input[record.data]);
    }
    const { assert!(QUERY_RECORDS < 256) };
    let Ok(text) = std::str::from_utf8(input) else { return };
    if let Some(wire) = name::encode(text) {
        assert_eq!(name::plain_end(&wire, 0), Some(wire.len()));
    }
    if let Some(found) = reverse::parse(text) {
        assert_eq!(found.prefix, found.prefix.trunc());
        if let Some(address) = found.address() {
            let reverse_name = match address {
                IpAddr::V4(v4) => {
                    let [a, b, c, d] = v4.octets();
                    format!("{d}.{c}.{b}.{a}.in-addr.arpa")
                }
                IpAddr::V6(v6) => {
                    let nibbles =
                        v6.octets().map(|byte| format!("{:x}.{:x}", byte & 15, byte >> 4));
                    let nibbles: Vec<_> = nibbles.into_iter().rev().collect();
                    format!("{}.ip6.arpa", nibbles.join("."))
                }
            };
            assert_eq!(reverse::parse(&reverse_name), Some(found));
        }
    }
}

/// resolv.conf of the host.
pub fn resolv_conf(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    let servers = upstreams_from_resolv_conf(text);
    assert!(servers.len() <= UPSTREAMS);
    assert!(servers.iter().all(|server| server.port() == 53 && !server.ip().is_unspecified()));
    let conf = ResolvConf::new(text, &Overrides::default());
    let ours = upstreams_from_resolv_conf(&conf.text());
    assert_eq!(ours, [([127, 0, 0, 11], 53).into()], "{}", conf.text());
    for ipv6 in [Ipv6::Enabled, Ipv6::Disabled] {
        // A container without Weft's DNS server always has another one.
        let direct = conf.direct(ipv6);
        assert!(direct.lines().any(|line| line.starts_with("nameserver ")), "{direct}");
        let again = ResolvConf::new(&direct, &Overrides::default());
        assert_eq!(again.direct(ipv6), direct);
        assert_eq!(again.ndots(), conf.ndots());
    }
}
