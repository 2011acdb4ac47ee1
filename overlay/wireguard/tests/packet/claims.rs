//! Source addresses that frames claim, as a table.

use std::net::IpAddr;

use weft_wireguard::packet::{BadFrame, Claims, Destination, claims, destination};

const OWN: [u8; 6] = [2, 0, 0, 0, 0, 1];
const OTHER: [u8; 6] = [2, 0, 0, 0, 0, 2];

fn ethernet(kind: u16, body: &[u8]) -> Vec<u8> {
    [&[0xff; 6], &OWN[..], &kind.to_be_bytes(), body].concat()
}

fn arp(sender: [u8; 6], address: [u8; 4]) -> Vec<u8> {
    [&[0, 1, 8, 0, 6, 4, 0, 2][..], &sender, &address, &OTHER, &[10, 0, 0, 9]].concat()
}

fn v4(source: [u8; 4]) -> Vec<u8> {
    [&[0x45, 0, 0, 20, 0, 0, 0, 0, 64, 47, 0, 0][..], &source, &[10, 0, 0, 9]].concat()
}

/// An IPv4 packet whose length field is one byte too large.
fn long_v4() -> Vec<u8> {
    let mut packet = v4([10, 0, 0, 2]);
    packet[3] += 1;
    packet
}

fn v6(source: &str, next: u8, body: &[u8]) -> Vec<u8> {
    let source: std::net::Ipv6Addr = source.parse().unwrap();
    let length = (body.len() as u16).to_be_bytes();
    [&[0x60, 0, 0, 0][..], &length, &[next, 255], &source.octets(), &[0xfe; 16], body].concat()
}

/// Returns a neighbour message: its type, the rest of its fixed part, and one link-layer address
/// option.
fn neighbour(kind: u8, fixed: usize, option: u8, mac: [u8; 6]) -> Vec<u8> {
    let target = [0xfd, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 7];
    let mut message = vec![kind, 0, 0, 0, 0, 0, 0, 0];
    message.extend(target);
    message.resize(fixed, 0);
    message.extend([&[option, 1][..], &mac].concat());
    message
}

/// Source address of the frame, and the address that it advertises.
type Wanted = Result<(Option<&'static str>, Option<&'static str>), BadFrame>;

fn table() -> Vec<(&'static str, Vec<u8>, Wanted)> {
    use BadFrame::*;
    let advertisement = |mac| neighbour(136, 24, 2, mac);
    let hop_by_hop = |next: u8, body: &[u8]| [&[next, 0, 0, 0, 0, 0, 0, 0][..], body].concat();
    let fragment = |offset: u8, body: &[u8]| [&[58, 0, 0, offset, 0, 0, 0, 1][..], body].concat();
    let many = |count: usize| {
        let mut body = advertisement(OWN);
        for at in 0..count {
            body = hop_by_hop(if at == 0 { 58 } else { 60 }, &body);
        }
        body
    };
    let tagged = |body: &[u8]| ethernet(0x8100, &[&[0, 7][..], body].concat());
    let twice = |body: &[u8]| ethernet(0x88a8, &[&[0, 7, 0x81, 0, 0, 8][..], body].concat());
    let ipv6 = |next, body: &[u8]| ethernet(0x86dd, &v6("fd00::2", next, body));
    let icmp = |body: &[u8]| ipv6(58, body);
    let router = |body: &[u8]| ethernet(0x86dd, &v6("fe80::2", 58, body));
    let (own_arp, other_arp) = (arp(OWN, [10, 0, 0, 2]), arp(OTHER, [10, 0, 0, 2]));
    let typed_v4 = [&[8, 0][..], &v4([10, 0, 0, 2])].concat();
    let (own, other) = (advertisement(OWN), advertisement(OTHER));
    let (from_v4, from_v6) = (Ok((Some("10.0.0.2"), None)), Ok((Some("fd00::2"), None)));
    let advertises = Ok((Some("fd00::2"), Some("fd00::7")));
    vec![
        ("nothing", vec![], Err(Truncated)),
        ("half a header", vec![0; 13], Err(Truncated)),
        ("half a tag", ethernet(0x8100, &[0, 7]), Err(Truncated)),
        ("unknown type", ethernet(0x88cc, b"hello"), Ok((None, None))),
        ("a length (802.3)", ethernet(38, &[0x42; 38]), Ok((None, None))),
        ("three tags", twice(&[0x81, 0, 0, 1, 8, 0]), Ok((None, None))),
        ("ARP", ethernet(0x0806, &own_arp), from_v4),
        ("ARP probe", ethernet(0x0806, &arp(OWN, [0; 4])), Ok((None, None))),
        ("ARP of another", ethernet(0x0806, &other_arp), Err(Neighbor)),
        ("short ARP", ethernet(0x0806, &own_arp[..27]), Err(Truncated)),
        ("ARP of Infiniband", ethernet(0x0806, &[&[0, 32], &own_arp[2..]].concat()), Err(Neighbor)),
        ("tagged ARP of another", tagged(&[&[8, 6][..], &other_arp].concat()), Err(Neighbor)),
        ("IPv4", ethernet(0x0800, &v4([10, 0, 0, 2])), from_v4),
        ("IPv4 without address", ethernet(0x0800, &v4([0; 4])), Ok((None, None))),
        ("short IPv4", ethernet(0x0800, &v4([10, 0, 0, 2])[..19]), Err(Truncated)),
        ("cut IPv4", ethernet(0x0800, &long_v4()), Err(Truncated)),
        ("IPv6 as IPv4", ethernet(0x0800, &v6("fd00::2", 59, &[])), Err(Network)),
        ("tagged IPv4", tagged(&typed_v4), from_v4),
        ("IPv4 under two tags", twice(&typed_v4), from_v4),
        ("IPv6", ethernet(0x86dd, &v6("fd00::2", 59, &[])), from_v6),
        ("IPv6 without address", ethernet(0x86dd, &v6("::", 59, &[])), Ok((None, None))),
        ("IPv4 as IPv6", ethernet(0x86dd, &[v4([10; 4]), v4([10; 4])].concat()), Err(Network)),
        ("short IPv6", ethernet(0x86dd, &v6("fd00::2", 59, &[])[..39]), Err(Truncated)),
        ("advertisement", icmp(&own), advertises),
        ("advertisement without option", icmp(&own[..24]), advertises),
        ("short advertisement", icmp(&own[..23]), Err(Truncated)),
        ("advertisement of another", icmp(&other), Err(Neighbor)),
        ("its second option lies", icmp(&[&own[..], &[2, 1], &OTHER].concat()), Err(Neighbor)),
        ("an option without length", icmp(&[&own[..], &[14, 0]].concat()), Err(Transport)),
        ("behind options of hops", ipv6(0, &hop_by_hop(58, &other)), Err(Neighbor)),
        ("behind eight headers", ipv6(60, &many(8)), advertises),
        ("behind too many", ipv6(60, &many(9)), Err(Network)),
        ("behind half a header", ipv6(60, &[58, 1, 0, 0, 0, 0, 0, 0]), Err(Network)),
        ("in a fragment that is all", ipv6(44, &fragment(0, &other)), Err(Neighbor)),
        // Hosts ignore neighbour messages in fragments (RFC 6980).
        ("in a fragment", ipv6(44, &fragment(1, &other)), from_v6),
        // Data that looks like the length of another header.
        ("in a later fragment", ipv6(44, &[60, 0, 0, 8, 0, 0, 0, 1, 58, 200]), from_v6),
        ("router solicitation of another", router(&neighbour(133, 8, 1, OTHER)), Err(Neighbor)),
        (
            "router advertisement of another",
            router(&[&[134; 16][..], &[1, 1], &OTHER].concat()),
            Err(Neighbor),
        ),
        ("solicitation", icmp(&neighbour(135, 24, 1, OWN)), from_v6),
        ("solicitation of another", icmp(&neighbour(135, 24, 1, OTHER)), Err(Neighbor)),
        (
            "search for a double (RFC 4862)",
            ethernet(0x86dd, &v6("::", 58, &neighbour(135, 24, 14, OTHER))),
            Ok((None, None)),
        ),
        ("redirect to another", router(&neighbour(137, 40, 2, OTHER)), Err(Neighbor)),
        ("echo", icmp(&neighbour(128, 24, 2, OTHER)), from_v6),
    ]
}

#[test]
fn claimed_source_addresses_are_found() {
    for (name, frame, wanted) in table() {
        let address = |text: Option<&str>| text.map(|text| text.parse::<IpAddr>().unwrap());
        let wanted = wanted.map(|(own, advertised)| Claims {
            source: OWN,
            address: address(own),
            advertised: address(advertised),
        });
        assert_eq!(claims(&frame), wanted, "{name}");
    }
}

#[test]
fn group_addresses_have_many_destinations() {
    let to = |mac: [u8; 6]| destination(&[&mac, &OWN[..], &[8, 0]].concat());
    assert_eq!(to(OTHER), Ok(Destination::One(OTHER)));
    assert_eq!(to([0xff; 6]), Ok(Destination::Many));
    assert_eq!(to([0x33, 0x33, 0, 0, 0, 1]), Ok(Destination::Many));
    assert_eq!(to([1, 0, 0x5e, 0, 0, 1]), Ok(Destination::Many));
    assert_eq!(destination(&OTHER), Err(BadFrame::Truncated));
}
