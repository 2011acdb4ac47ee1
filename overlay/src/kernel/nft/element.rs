//! Set and map elements, encoded for netlink.

use std::net::Ipv4Addr;

use ipnet::{IpNet, Ipv4Net, Ipv4Subnets};

use super::sets::{Element, Field, Kind, Set};
use super::{NAME, family, message};
use crate::kernel::KernelError;
use crate::kernel::codec::{Message, attribute, attributes, get_text, octets};
use crate::kernel::socket::Socket;
use crate::kernel::uapi::*;
use crate::names::Mac;

/// Registers are 4 bytes wide: each part of a concatenation is padded to that.
const REGISTER: usize = 4;
const IFNAMSIZ: usize = 16;
/// Most elements of one message: a list's length has 16 bits, which is enough for this many of our
/// largest elements (108 bytes).
const PER_MESSAGE: usize = 400;

fn width(kind: Kind) -> usize {
    match kind {
        Kind::Name | Kind::V6 => IFNAMSIZ,
        Kind::V4 | Kind::Number | Kind::Word | Kind::Prefix => 4,
        Kind::Mac => 6,
        Kind::Vni => 3,
        Kind::Port => 2,
        Kind::Protocol => 1,
    }
}

/// Encodes a key or value. A single component is not padded.
pub(crate) fn encode(fields: &[Field]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for field in fields {
        match field {
            Field::Name(name) => {
                let mut padded = name.as_bytes().to_vec();
                padded.resize(IFNAMSIZ, 0);
                bytes.extend(padded);
            }
            Field::V4(address) => bytes.extend(address.octets()),
            Field::V6(address) => bytes.extend(address.octets()),
            Field::Mac(mac) => bytes.extend(mac.0),
            Field::Port(port) | Field::Ports(port, _) => bytes.extend(port.to_be_bytes()),
            Field::Protocol(number) => bytes.push(*number),
            Field::Number(number) => bytes.extend(number.to_ne_bytes()),
            Field::Word(word) => bytes.extend(word),
            Field::Vni(vni) => bytes.extend(&vni.to_be_bytes()[1..]),
            Field::Prefix(net) => bytes.extend(net.network().octets()),
            Field::Range(net) => bytes.extend(octets(net.network())),
        }
        if fields.len() > 1 {
            bytes.resize(bytes.len().next_multiple_of(REGISTER), 0);
        }
    }
    bytes
}

/// Decodes a key or value.
fn decode(kinds: &[Kind], bytes: &[u8]) -> Option<Vec<Field>> {
    let mut rest = bytes;
    let mut fields = Vec::new();
    for kind in kinds {
        let width = width(*kind);
        let value = rest.get(..width)?;
        fields.push(match kind {
            Kind::Name => Field::Name(get_text(value)),
            Kind::V4 | Kind::Prefix => Field::V4(<[u8; 4]>::try_from(value).ok()?.into()),
            Kind::V6 => Field::V6(<[u8; 16]>::try_from(value).ok()?.into()),
            Kind::Mac => Field::Mac(Mac(value.try_into().ok()?)),
            Kind::Port => Field::Port(u16::from_be_bytes(value.try_into().ok()?)),
            Kind::Protocol => Field::Protocol(*value.first()?),
            Kind::Number => Field::Number(u32::from_ne_bytes(value.try_into().ok()?)),
            Kind::Word => Field::Word(value.try_into().ok()?),
            Kind::Vni => {
                let [high, middle, low] = value.try_into().ok()?;
                Field::Vni(u32::from_be_bytes([0, high, middle, low]))
            }
        });
        rest = rest.get(width.next_multiple_of(REGISTER)..).unwrap_or(&[]);
    }
    Some(fields)
}

/// Reads the elements of a set. A missing set has none.
pub(crate) fn dump(socket: &mut Socket, set: Set) -> Result<Vec<Element>, KernelError> {
    let found = dump_with(socket, set, is_end)?;
    Ok(match set.key() == [Kind::Prefix] {
        true => prefixes(set, &found),
        false => found.into_iter().map(|(element, _)| element).collect(),
    })
}

/// Reads the elements of a set, each with the packets that its counter has seen.
pub(crate) fn dump_counted(
    socket: &mut Socket,
    set: Set,
) -> Result<Vec<(Element, u64)>, KernelError> {
    dump_with(socket, set, |element| {
        let packets = super::expression::nested(
            element,
            &[NFTA_SET_ELEM_EXPR, NFTA_EXPR_DATA, NFTA_COUNTER_PACKETS],
        );
        packets.and_then(|it| it.try_into().ok()).map_or(0, u64::from_be_bytes)
    })
}

fn dump_with<T>(
    socket: &mut Socket,
    set: Set,
    more: fn(&[u8]) -> T,
) -> Result<Vec<(Element, T)>, KernelError> {
    let mut question = message(NFT_MSG_GETSETELEM, NLM_F_REQUEST | NLM_F_DUMP, family(set.table()));
    question.text(NFTA_SET_ELEM_LIST_TABLE, NAME).text(NFTA_SET_ELEM_LIST_SET, set.name());
    let elements = socket.dump("nftables elements", &question, |message, rows| {
        let list =
            attribute(message.body, NFGENMSG_LEN, NFTA_SET_ELEM_LIST_ELEMENTS).unwrap_or(&[]);
        rows.extend(attributes(list, 0).filter_map(|(_, it)| Some((parse(set, it)?, more(it)))));
    });
    match elements {
        Err(KernelError::Refused { errno: libc::ENOENT, .. }) => Ok(Vec::new()),
        other => other,
    }
}

/// Returns whether an element is the first address after an interval.
fn is_end(element: &[u8]) -> bool {
    attribute(element, 0, NFTA_SET_ELEM_FLAGS) == Some(&NFT_SET_ELEM_INTERVAL_END.to_be_bytes())
}

/// Joins the starts and ends of intervals, which are separate elements in the kernel.
fn prefixes(set: Set, bounds: &[(Element, bool)]) -> Vec<Element> {
    let of_kind = |end: bool| {
        let keys = bounds.iter().filter(move |(_, it)| *it == end).map(|(it, _)| &it.key);
        keys.filter_map(|key| if let [Field::V4(ip)] = key[..] { Some(ip) } else { None })
    };
    let nets = of_kind(false).flat_map(|first| {
        let after = of_kind(true).filter(|after| *after > first).min();
        let last = after.map_or(Ipv4Addr::BROADCAST, |it| Ipv4Addr::from_bits(it.to_bits() - 1));
        Ipv4Subnets::new(first, last, 0)
    });
    nets.map(|net| Element { set, key: vec![Field::Prefix(net)], value: vec![] }).collect()
}

fn parse(set: Set, element: &[u8]) -> Option<Element> {
    let data = |kind| attribute(attribute(element, 0, kind)?, 0, NFTA_DATA_VALUE);
    let mut key = decode(set.key(), data(NFTA_SET_ELEM_KEY)?)?;
    if let Some(end) = data(NFTA_SET_ELEM_KEY_END) {
        for (field, last) in key.iter_mut().zip(decode(set.key(), end)?) {
            if let Some((first, last)) = field.address().zip(last.address()) {
                let mut prefixes = std::iter::successors(Some(IpNet::from(first)), IpNet::supernet);
                *field = Field::Range(prefixes.find(|it| it.contains(&last))?);
            } else if let (&Field::Port(first @ 1..), Field::Port(last)) = (&*field, last)
                && first < last
            {
                *field = Field::Ports(first, last);
            }
        }
    }
    let value = decode(set.value(), data(NFTA_SET_ELEM_DATA).unwrap_or(&[]))?;
    Some(Element { set, key, value })
}

/// Returns the messages that add (`NFT_MSG_NEWSETELEM`) or remove (`NFT_MSG_DELSETELEM`) elements
/// of one set.
pub(crate) fn change(kind: u16, set: Set, elements: &[&Element]) -> Vec<Message> {
    let create = if kind == NFT_MSG_NEWSETELEM { NLM_F_CREATE } else { 0 };
    let chunks = elements.chunks(PER_MESSAGE).map(|chunk| {
        let mut message = message(kind, NLM_F_REQUEST | NLM_F_ACK | create, family(set.table()));
        message.text(NFTA_SET_ELEM_LIST_TABLE, NAME).text(NFTA_SET_ELEM_LIST_SET, set.name());
        message.nest(NFTA_SET_ELEM_LIST_ELEMENTS, |list| {
            for element in chunk {
                write(list, element);
            }
        });
        message
    });
    chunks.collect()
}

fn write_ranges(list: &mut Message, key: &[Field]) {
    let last = Vec::from_iter(key.iter().map(|field| match field {
        Field::Range(net) => net.broadcast().into(),
        Field::Protocol(0) => Field::Protocol(u8::MAX),
        Field::Port(0) => Field::Port(u16::MAX),
        Field::Ports(_, last) => Field::Port(*last),
        single => single.clone(),
    }));
    list.nest(NFTA_LIST_ELEM, |item| {
        for (kind, fields) in [(NFTA_SET_ELEM_KEY, key), (NFTA_SET_ELEM_KEY_END, &last)] {
            item.nest(kind, |data| {
                data.put(NFTA_DATA_VALUE, &encode(fields));
            });
        }
    });
}

fn write(list: &mut Message, element: &Element) {
    if let [Field::Range(_), ..] = element.key[..] {
        return write_ranges(list, &element.key);
    }
    write_bytes(list, &encode(&element.key), &encode(&element.value));
    if let [Field::Prefix(net)] = element.key[..] {
        write_end(list, net);
    }
}

/// Writes an element from its encoded key and value. The value is empty in a plain set.
pub(crate) fn write_bytes(list: &mut Message, key: &[u8], value: &[u8]) {
    list.nest(NFTA_LIST_ELEM, |item| {
        item.nest(NFTA_SET_ELEM_KEY, |data| {
            data.put(NFTA_DATA_VALUE, key);
        });
        if !value.is_empty() {
            item.nest(NFTA_SET_ELEM_DATA, |data| {
                data.put(NFTA_DATA_VALUE, value);
            });
        }
    });
}

/// Writes the end of an interval. One that reaches the last address has none.
fn write_end(list: &mut Message, net: Ipv4Net) {
    let Some(after) = net.broadcast().to_bits().checked_add(1) else { return };
    list.nest(NFTA_LIST_ELEM, |item| {
        item.put(NFTA_SET_ELEM_FLAGS, &NFT_SET_ELEM_INTERVAL_END.to_be_bytes());
        item.nest(NFTA_SET_ELEM_KEY, |key| {
            key.put(NFTA_DATA_VALUE, &after.to_be_bytes());
        });
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kernel::netns;
    use crate::kernel::nft::{ruleset, sets::Table, skeleton, transaction};

    #[test]
    fn ranges_are_read_back_from_the_kernel() {
        let ports = [(0, Field::Port(0)), (6, Field::Port(80)), (17, Field::Ports(8000, 8099))];
        let elements = ports.map(|(protocol, ports)| {
            let range = |text: &str| Field::Range(text.parse().unwrap());
            let from = range(&format!("10.0.0.{protocol}/32"));
            let key = vec![from, range("192.0.2.0/24"), Field::Protocol(protocol), ports];
            Element { set: Set::OpenNodes4, key, value: Vec::new() }
        });
        let mut messages =
            ruleset::install(Table::Host, &skeleton::load().unwrap()[&Table::Host], None);
        messages.extend(change(NFT_MSG_NEWSETELEM, Set::OpenNodes4, &elements.each_ref()));
        let found = netns::in_new_namespace(move || {
            let mut socket = Socket::open(libc::NETLINK_NETFILTER)?;
            transaction::send(&mut socket, messages)?;
            dump(&mut socket, Set::OpenNodes4)
        });
        assert_eq!(found.unwrap(), elements);
    }

    #[test]
    fn concatenations_are_padded_and_read_back() {
        let fields = vec![Field::V4([127, 0, 0, 11].into()), Field::Port(53)];
        assert_eq!(encode(&fields), [127, 0, 0, 11, 0, 53, 0, 0]);
        assert_eq!(decode(&[Kind::V4, Kind::Port], &encode(&fields)), Some(fields));
        assert_eq!(encode(&[Field::Port(4789)]), [0x12, 0xb5]);
        let named = vec![Field::Name("wv1".into()), Field::Mac(Mac([1, 2, 3, 4, 5, 6]))];
        assert_eq!(encode(&named).len(), 24);
        assert_eq!(decode(&[Kind::Name, Kind::Mac], &encode(&named)), Some(named));
        assert_eq!(decode(&[Kind::V6], &[0; 3]), None);
        let sender =
            vec![Field::V4([100, 64, 0, 4].into()), Field::Vni(65536), Field::Mac(Mac([2; 6]))];
        let bytes = [100, 64, 0, 4, 1, 0, 0, 0, 2, 2, 2, 2, 2, 2, 0, 0];
        assert_eq!(encode(&sender), bytes);
        assert_eq!(decode(&[Kind::V4, Kind::Vni, Kind::Mac], &bytes), Some(sender));
    }
}
