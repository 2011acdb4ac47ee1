//! Rules of name resolution, as tables of client, question and answer.

use weft_dns::codec::{CLASS_IN, name, rtype};
use weft_dns::dns_client::Outside;
use weft_dns::resolve::{Question, Resolution, resolve};
use weft_dns::{DnsClient, Synced, Upstreams, Zones, in_stack};

use crate::support::{dns_client, ip, network, remote_names, zones};

const A: u16 = rtype::A;
const AAAA: u16 = rtype::AAAA;
const PTR: u16 = rtype::PTR;
const ANY: u16 = rtype::ANY;
const MX: u16 = 15;
const SRV: u16 = 33;
const HTTPS: u16 = 65;

/// Returns a resolution as text: `10.0.1.10,10.0.1.11`, `nodata`, `forward`.
fn said(zones: &Zones, dns_client: &DnsClient, asked: &str, rtype: u16) -> String {
    let question = Question { name: asked, rtype, class: CLASS_IN };
    let join = |all: Vec<String>| all.join(",");
    match resolve(zones, dns_client, &question) {
        Resolution::V4(all) => join(all.iter().map(ToString::to_string).collect()),
        Resolution::V6(all) => join(all.iter().map(ToString::to_string).collect()),
        Resolution::Pointer(wire) => name::text(wire),
        other => format!("{other:?}").to_lowercase(),
    }
}

fn check(zones: &Zones, dns_client: &DnsClient, table: &[(&str, u16, &str)]) {
    for (name, rtype, expected) in table {
        let said = said(zones, dns_client, name, *rtype);
        assert_eq!(said, *expected, "{name} type {rtype}, {dns_client:?}");
    }
}

#[test]
fn names_resolve_in_the_order_of_the_clients_networks() {
    let zones = zones(Synced::Complete);
    let table = [
        ("web", A, "10.0.1.10"),
        ("web", AAAA, "fd00:1::10"),
        ("web.front", A, "10.0.1.10"),
        ("web.1", A, "10.0.1.11"),
        ("web.1.front", A, "10.0.1.11"),
        ("a.b", A, "10.0.1.30"),
        ("a.b.front", A, "10.0.1.30"),
        ("tasks.web", A, "10.0.1.11,10.0.1.12"),
        ("tasks.web.front", A, "10.0.1.11,10.0.1.12"),
        // The client's first network wins; the other one is reached by its name.
        ("db", A, "10.0.1.20"),
        ("db.back.end", A, "10.0.17.20"),
        ("db.front", A, "10.0.1.20"),
        ("only", A, "10.0.17.9"),
        // The first network has the name only in the other address family.
        ("six", A, "10.0.17.6"),
        ("six", AAAA, "fd00:1::6"),
        ("db", AAAA, "nodata"),
        ("db", MX, "nodata"),
        ("web", HTTPS, "nodata"),
        ("web", PTR, "nodata"),
        ("web", ANY, "minimal"),
        ("_http._tcp.web", SRV, "nxdomain"),
        ("_http._tcp.example.com", SRV, "forward"),
        // The name of a network exists without records, so that resolvers accept names below
        // it.
        ("front", A, "nodata"),
        ("back.end", A, "nodata"),
    ];
    check(&zones, &dns_client(&["n1", "n2"]), &table);
    let table = [("db", A, "10.0.17.20"), ("db.front", A, "10.0.1.20")];
    check(&zones, &dns_client(&["n2", "n1"]), &table);
}

#[test]
fn cluster_names_are_never_forwarded() {
    let zones = zones(Synced::Complete);
    let table = [
        ("tasks.nope", A, "nxdomain"),
        ("tasks.nope.front", A, "nxdomain"),
        ("9.web", A, "nxdomain"),
        ("web.9", A, "nxdomain"),
        ("0123456789ab.web", A, "nxdomain"),
        // A network may have the name of a top-level domain.
        ("nope.front", A, "forward"),
        ("www.example.front", AAAA, "forward"),
        ("nope.back.end", A, "forward"),
        ("secret", A, "nxdomain"),
        ("hidden", AAAA, "nxdomain"),
        ("secret.other", A, "forward"),
        ("end", A, "forward"),
        ("example.com", A, "forward"),
        ("tasks.google.com", A, "forward"),
        ("printer", A, "forward"),
        ("", 2, "forward"),
        // The answer to ANY must not distinguish hidden from unknown names.
        ("secret", ANY, "minimal"),
        ("printer", ANY, "minimal"),
    ];
    check(&zones, &dns_client(&["n1", "n2"]), &table);
}

#[test]
fn reverse_names_of_the_cluster_are_never_forwarded() {
    let zones = zones(Synced::Complete);
    let six = "0.1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.1.0.0.0.0.0.d.f.ip6.arpa";
    let table = [
        ("10.1.0.10.in-addr.arpa", PTR, "web.front"),
        ("20.17.0.10.in-addr.arpa", PTR, "db.back.end"),
        (six, PTR, "web.front"),
        (&six[2..], PTR, "nodata"),
        ("10.1.0.10.in-addr.arpa", A, "nodata"),
        ("10.1.0.10.in-addr.arpa", ANY, "minimal"),
        ("77.1.0.10.in-addr.arpa", PTR, "nxdomain"),
        ("1.31.0.10.in-addr.arpa", PTR, "nxdomain"),
        ("1.32.0.10.in-addr.arpa", PTR, "forward"),
        ("1.0.10.in-addr.arpa", 6, "nodata"),
        ("junk.1.0.10.in-addr.arpa", PTR, "nxdomain"),
        ("300.1.0.10.in-addr.arpa", PTR, "nxdomain"),
        ("1.2.10.1.0.10.in-addr.arpa", PTR, "nxdomain"),
        // A range of a network that the client is not on.
        ("9.99.0.10.in-addr.arpa", PTR, "nxdomain"),
        ("8.99.0.10.in-addr.arpa", PTR, "nxdomain"),
        ("9.99.0.10.in-addr.arpa", ANY, "minimal"),
        // Larger than any network, or public.
        ("10.in-addr.arpa", PTR, "forward"),
        ("0.10.in-addr.arpa", PTR, "forward"),
        ("8.8.8.8.in-addr.arpa", PTR, "forward"),
        ("in-addr.arpa", PTR, "forward"),
        ("ip6.arpa", PTR, "forward"),
        ("notin-addr.arpa", PTR, "forward"),
    ];
    check(&zones, &dns_client(&["n1", "n2"]), &table);
    check(&zones, &dns_client(&["n3"]), &[("10.1.0.10.in-addr.arpa", PTR, "nxdomain")]);
}

#[test]
fn possible_cluster_names_are_servfail_until_synced() {
    let names = [
        ("web", A, "10.0.1.10"),
        ("db", AAAA, "nodata"),
        ("nope.front", A, "servfail"),
        ("tasks.nope", A, "servfail"),
        ("nope", A, "servfail"),
        ("secret", A, "servfail"),
        ("77.1.0.10.in-addr.arpa", PTR, "servfail"),
        ("example.com", A, "forward"),
    ];
    check(&zones(Synced::NotYet), &dns_client(&["n1"]), &names);
    // The same for a single client, if one of its networks has not arrived.
    check(&zones(Synced::Complete), &dns_client(&["n1", "n-new"]), &names);
}

#[test]
fn sandbox_without_external_access_forwards_nothing() {
    let zones = zones(Synced::Complete);
    let closed = DnsClient { outside: Outside::Closed, ..dns_client(&["n1"]) };
    let names = ["example.com", "printer", "secret", "9.99.0.10.in-addr.arpa", "secret.other", ""];
    for name in names {
        for rtype in [A, AAAA, PTR, ANY, MX] {
            assert_eq!(said(&zones, &closed, name, rtype), "nxdomain", "{name} {rtype}");
        }
    }
    check(&zones, &closed, &[("web", A, "10.0.1.10")]);
    let nobody = DnsClient { upstreams: Upstreams::default(), ..dns_client(&["n1"]) };
    check(&zones, &nobody, &[("example.com", A, "servfail"), ("secret", A, "servfail")]);
}

#[test]
fn ndots_prevents_forwarding_of_single_labels() {
    let zones = zones(Synced::Complete);
    let with = |ndots| DnsClient { ndots, ..dns_client(&["n1"]) };
    let table = [
        ("printer", A, "nodata"),
        ("secret", A, "nodata"),
        ("web", A, "10.0.1.10"),
        ("example.com", A, "forward"),
    ];
    check(&zones, &with(Some(2)), &table);
    check(&zones, &with(Some(0)), &[("printer", A, "forward")]);
}

#[test]
fn zone_transfers_and_other_classes_are_refused() {
    let zones = zones(Synced::Complete);
    for rtype in [249, 250, 251, 252, 253, 254, rtype::OPT] {
        let table = [("web", rtype, "refuse"), ("example.com", rtype, "refuse")];
        check(&zones, &dns_client(&["n1"]), &table);
    }
    for class in [3, 4, 254, 255] {
        let question = Question { name: "web", rtype: A, class };
        assert_eq!(resolve(&zones, &dns_client(&["n1"]), &question), Resolution::Refuse);
    }
}

/// Returns a network that the stacks `test` and `live` share, and the own one of `live`. Its `cache`
/// is on neither, and its `queue` has no task.
fn stacks() -> Zones {
    let mut common = network("n1", "common", &["10.0.1.0/24"], &[]);
    let mut own = network("n2", "own", &["10.0.2.0/24"], &[]);
    for (on, stack, name, addresses) in [
        (1, "test", "db", &["10.0.1.2", "fd00:1::2"][..]),
        (1, "test", "tasks.db", &["10.0.1.3"]),
        (1, "test", "cache", &["10.0.1.4"]),
        (1, "test", "tasks.cache", &["10.0.1.5"]),
        (1, "test", "queue", &["10.0.1.6"]),
        (1, "test", "proxy", &["10.0.1.7"]),
        (1, "test", "web", &["10.0.1.8"]),
        (1, "Live", "web", &["10.0.1.9"]),
        (2, "Live", "DB", &["10.0.2.2"]),
        (2, "Live", "tasks.db", &["10.0.2.3"]),
        (2, "Live", "queue", &[]),
    ] {
        let names = if on == 1 { &mut common.shared } else { &mut own.shared };
        let addresses: Vec<_> = addresses.iter().map(|text| ip(text)).collect();
        names.set(weft_dns::NameHolder::Service, name, &addresses, true);
        names.set(weft_dns::NameHolder::Service, &in_stack(stack, name), &addresses, true);
    }
    own.starting.insert(in_stack("Live", "tasks.db"), vec![ip("10.0.2.4")]);
    own.names.insert("box".into(), vec![ip("10.0.2.9")]);
    Zones::new([common, own], remote_names(&[&in_stack("Live", "cache")]), Synced::Complete)
}

fn in_live() -> DnsClient {
    DnsClient { stack: Some("Live".into()), ..dns_client(&["n1", "n2"]) }
}

#[test]
fn own_stack_hides_the_names_of_others() {
    let table = [
        ("db", A, "10.0.2.2"),
        ("db", AAAA, "nodata"),
        ("tasks.db", A, "10.0.2.3"),
        ("web", A, "10.0.1.9"),
        ("web.common", A, "10.0.1.9"),
        ("queue", A, "nodata"),
        ("cache", A, "nxdomain"),
        ("tasks.cache", A, "nxdomain"),
        ("1.cache", A, "nxdomain"),
        ("cache.common", A, "10.0.1.4"),
        ("db.common", A, "10.0.1.2"),
        ("proxy", A, "10.0.1.7"),
    ];
    check(&stacks(), &in_live(), &table);
    let outsider = dns_client(&["n1"]);
    check(&stacks(), &outsider, &[("web", A, "10.0.1.8,10.0.1.9"), ("cache", A, "10.0.1.4")]);
}

#[test]
fn only_peers_get_starting_members() {
    let peer = DnsClient { peers: ["tasks.db".to_owned()].into(), ..in_live() };
    let both = "10.0.2.3,10.0.2.4";
    check(&stacks(), &peer, &[("tasks.db", A, both), ("tasks.db.own", A, both)]);
    check(&stacks(), &in_live(), &[("tasks.db", A, "10.0.2.3")]);
}

#[test]
fn search_domains_do_not_precede_a_service() {
    let with = |ndots| DnsClient { ndots, search: vec!["corp.example".into()], ..in_live() };
    let table = [
        ("db.corp.example", A, "nxdomain"),
        ("db.corp.example", MX, "nxdomain"),
        ("cache.corp.example", A, "nxdomain"),
        ("tasks.db.corp.example", A, "nxdomain"),
        ("db.own.corp.example", A, "nxdomain"),
        ("db.1.corp.example", A, "nxdomain"),
        // With two dots, the client has asked for this name itself first.
        ("tasks.db.own.corp.example", A, "forward"),
        ("db.other.example", A, "forward"),
        ("printer.corp.example", A, "forward"),
        ("box.corp.example", A, "forward"),
    ];
    check(&stacks(), &with(Some(2)), &table);
    check(&stacks(), &with(None), &[("db.corp.example", A, "forward")]);
}
