//! Addresses on links.

use std::fmt;

use ipnet::IpNet;
use rtnetlink::packet_route::{
    RouteNetlinkMessage::{DelAddress, GetAddress, NewAddress},
    address::{AddressAttribute, AddressHeaderFlags, AddressMessage},
};

use super::{Key, Netns, Object, ObjectKind, Observer, Verb, put};
use crate::kernel::KernelError;
use crate::kernel::codec::{Message, attribute, get_ip, get_u32};
use crate::kernel::socket::Socket;
use crate::kernel::uapi::*;

/// Length of `struct ifaddrmsg`.
const FIXED: usize = 8;

impl<'a> ObjectKind<'a> for (&'a String, &'a IpNet) {
    const NAME: &'static str = "address";

    fn key(self) -> Key {
        Key::Address(self.0.clone(), *self.1)
    }

    fn print(self, verb: &Verb, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (link, net) = self;
        write!(f, "ip address {verb} {net} dev {link} nodad")
    }

    fn links(self) -> Vec<&'a str> {
        vec![self.0]
    }

    fn request(self, verb: &Verb, index: u32) -> Option<Message> {
        Some(request(verb, index, *self.1))
    }

    fn observe(observer: &mut Observer<'_>) -> Result<(), KernelError> {
        for (index, net) in dump(observer.socket)? {
            if let Some(link) = observer.ours.name(index)
                && (*observer.netns == Netns::Tunnel || !is_kernels_own(net))
            {
                put(observer.objects, Object::Address(link.to_owned(), net));
            }
        }
        Ok(())
    }
}

/// Returns all addresses of a namespace, with the index of their link.
pub(crate) fn dump(socket: &mut Socket) -> Result<Vec<(u32, IpNet)>, KernelError> {
    let question = Message::dump(&GetAddress(AddressMessage::default()));
    socket.dump("addresses", &question, |message, rows| {
        if message.kind == RTM_NEWADDR {
            rows.extend(parse(message.body));
        }
    })
}

fn parse(body: &[u8]) -> Option<(u32, IpNet)> {
    let prefix = *body.get(1)?;
    let value = attribute(body, FIXED, IFA_LOCAL).or(attribute(body, FIXED, IFA_ADDRESS))?;
    Some((get_u32(body, 4)?, IpNet::new(get_ip(value)?, prefix).ok()?))
}

/// Returns whether the kernel itself adds and removes an address, as it does with link-local ones.
fn is_kernels_own(net: IpNet) -> bool {
    match net {
        IpNet::V4(_) => false,
        IpNet::V6(v6) => v6.addr().is_unicast_link_local(),
    }
}

/// An address is usable at once, without duplicate address detection: ours are allocated elsewhere.
pub(crate) fn request(verb: &Verb, index: u32, net: IpNet) -> Message {
    let mut message = AddressMessage::default();
    message.header.family = net.addr().into();
    message.header.prefix_len = net.prefix_len();
    message.header.flags = AddressHeaderFlags::NoDad;
    message.header.index = index;
    message.attributes =
        vec![AddressAttribute::Local(net.addr()), AddressAttribute::Address(net.addr())];
    verb.request(message, [NewAddress, DelAddress], NLM_F_REPLACE)
}
