//! Routes with our protocol number.

use std::{fmt, net::IpAddr};

use ipnet::IpNet;
use rtnetlink::packet_route::{
    RouteNetlinkMessage::{DelRoute, GetRoute, NewRoute},
    route::{RouteAttribute, RouteMessage, RouteScope, RouteType},
};

use super::{Key, Netns, Object, ObjectKind, Objects, Observer, Verb};
use crate::kernel::KernelError;
use crate::kernel::codec::{Message, attribute, get_ip, get_u32};
use crate::kernel::uapi::*;
use crate::names::{ENTRY_MARK, MAIN_TABLE, OVERLAY_TABLE, PROTOCOL};

/// Length of `struct rtmsg`.
const FIXED: usize = 12;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    pub table: u32,
    pub net: IpNet,
    /// Gateway. `None`: the destination is directly reachable on the device.
    pub via: Option<IpAddr>,
    pub link: String,
    /// Source address of packets that have none yet. `None`: the kernel chooses.
    pub source: Option<IpAddr>,
}

impl<'a> ObjectKind<'a> for &'a Route {
    const NAME: &'static str = "route";

    fn key(self) -> Key {
        Key::Route(self.table, self.net)
    }

    fn print(self, verb: &Verb, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ip route {verb} {}", self.net)?;
        self.via.map_or(Ok(()), |via| write!(f, " via {via}"))?;
        write!(f, " dev {} protocol {PROTOCOL}", self.link)?;
        if self.table != MAIN_TABLE {
            write!(f, " table {}", self.table)?;
        }
        self.source.map_or(Ok(()), |source| write!(f, " src {source}"))
    }

    fn links(self) -> Vec<&'a str> {
        vec![&self.link]
    }

    fn request(self, verb: &Verb, index: u32) -> Option<Message> {
        let mut route = message(self.net, RouteType::Unicast, self.table);
        match self.via {
            Some(via) => route.attributes.push(RouteAttribute::Gateway(via.into())),
            None => route.header.scope = RouteScope::Link,
        }
        route.attributes.push(RouteAttribute::Oif(index));
        let source = verb.either(self.source, None);
        route.attributes.extend(source.map(|source| RouteAttribute::PrefSource(source.into())));
        Some(verb.request(route, [NewRoute, DelRoute], NLM_F_REPLACE))
    }

    fn observe(observer: &mut Observer<'_>) -> Result<(), KernelError> {
        let in_host = *observer.netns == Netns::Host;
        observer.dump("routes", &GetRoute(RouteMessage::default()), RTM_NEWROUTE, |body, ours| {
            let (table, net) = destination(body, RTN_UNICAST)?;
            let get = |kind| attribute(body, FIXED, kind);
            let link = ours.name(get_u32(get(RTA_OIF)?, 0)?)?.to_owned();
            let [via, source] = [RTA_GATEWAY, RTA_PREFSRC].map(|kind| get(kind).and_then(get_ip));
            // The router of a virtual machine manages its other tables itself.
            let planned = match in_host {
                true => table == OVERLAY_TABLE,
                false => table == MAIN_TABLE || table >> 24 == ENTRY_MARK >> 24,
            };
            planned.then_some(Object::Route(Route { table, net, via, link, source }))
        })
    }

    /// A gateway must be on a link that is up.
    fn refusal(self, _: Option<&Object>, objects: &Objects) -> Option<i32> {
        let via = self.via?;
        let reachable = super::link(objects, &self.link).is_some_and(|link| link.up)
            && objects.values().any(|object| match object {
                Object::Address(link, net) => *link == self.link && net.contains(&via),
                _ => false,
            });
        (!reachable).then_some(libc::ENETUNREACH)
    }
}

/// A route that blocks a destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProhibitRoute {
    pub table: u32,
    pub net: IpNet,
}

impl ObjectKind<'_> for &ProhibitRoute {
    const NAME: &'static str = "route";

    fn key(self) -> Key {
        Key::ProhibitRoute(self.table, self.net)
    }

    fn print(self, verb: &Verb, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ip route {verb} prohibit {} table {} protocol {PROTOCOL}", self.net, self.table)
    }

    fn request(self, verb: &Verb, _: u32) -> Option<Message> {
        let route = message(self.net, RouteType::Prohibit, self.table);
        Some(verb.request(route, [NewRoute, DelRoute], NLM_F_REPLACE))
    }

    fn observe(observer: &mut Observer<'_>) -> Result<(), KernelError> {
        if *observer.netns != Netns::Host {
            return Ok(());
        }
        observer.dump("routes", &GetRoute(RouteMessage::default()), RTM_NEWROUTE, |body, _| {
            let (table, net) = destination(body, RTN_PROHIBIT)?;
            Some(Object::ProhibitRoute(ProhibitRoute { table, net }))
        })
    }
}

/// Returns the table and destination of a route, if it is ours and of this type.
fn destination(body: &[u8], kind: u8) -> Option<(u32, IpNet)> {
    if (*body.get(5)?, *body.get(7)?) != (PROTOCOL, kind) {
        return None;
    }
    let any: IpAddr = match i32::from(*body.first()?) {
        libc::AF_INET => std::net::Ipv4Addr::UNSPECIFIED.into(),
        libc::AF_INET6 => std::net::Ipv6Addr::UNSPECIFIED.into(),
        _ => return None,
    };
    let dst = attribute(body, FIXED, RTA_DST).and_then(get_ip).unwrap_or(any);
    let table = attribute(body, FIXED, RTA_TABLE).and_then(|value| get_u32(value, 0));
    Some((table.unwrap_or(u32::from(*body.get(4)?)), IpNet::new(dst, *body.get(1)?).ok()?))
}

pub(crate) fn message(net: IpNet, kind: RouteType, table: u32) -> RouteMessage {
    let mut message = RouteMessage::default();
    message.header.address_family = net.addr().into();
    message.header.destination_prefix_length = net.prefix_len();
    message.header.protocol = PROTOCOL.into();
    message.header.kind = kind;
    message.attributes =
        vec![RouteAttribute::Destination(net.addr().into()), RouteAttribute::Table(table)];
    message
}
