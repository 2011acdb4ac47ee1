//! Routes and policy rules with our protocol number.

use std::net::IpAddr;

use ipnet::IpNet;
use rtnetlink::packet_route::{
    AddressFamily,
    RouteNetlinkMessage::{DelRoute, DelRule, GetRoute, GetRule, NewRoute, NewRule},
    route::{RouteAttribute, RouteMessage, RouteScope, RouteType},
    rule::{self, RuleAttribute, RuleMessage},
};

use super::Indexes;
use crate::kernel::KernelError;
use crate::kernel::socket::Socket;
use crate::kernel::state::{Family, Object, Objects, Rule, RuleAction, RuleMatch, put};
use crate::kernel::uapi::*;
use crate::kernel::wire::{Message, attribute, get_ip, get_text, get_u32};
use crate::names::{ENTRY_MARK, MAIN_TABLE, PROTOCOL};

/// Length of `struct rtmsg` and `struct fib_rule_hdr`.
const FIXED: usize = 12;
const REPLACE: u16 = NLM_F_CREATE | NLM_F_REPLACE;

struct RawRoute {
    table: u32,
    net: IpNet,
    kind: u8,
    via: Option<IpAddr>,
    oif: Option<u32>,
    source: Option<IpAddr>,
}

/// Returns the routes with our protocol number.
fn dump(socket: &mut Socket) -> Result<Vec<RawRoute>, KernelError> {
    let question = Message::dump(&GetRoute(RouteMessage::default()));
    socket.dump("routes", &question, |message, rows| {
        if message.kind == RTM_NEWROUTE && message.body.get(5) == Some(&PROTOCOL) {
            rows.extend(parse(message.body));
        }
    })
}

fn parse(body: &[u8]) -> Option<RawRoute> {
    let any: IpAddr = match i32::from(*body.first()?) {
        libc::AF_INET => std::net::Ipv4Addr::UNSPECIFIED.into(),
        libc::AF_INET6 => std::net::Ipv6Addr::UNSPECIFIED.into(),
        _ => return None,
    };
    let get = |kind| attribute(body, FIXED, kind);
    let dst = get(RTA_DST).and_then(get_ip).unwrap_or(any);
    Some(RawRoute {
        table: get(RTA_TABLE)
            .and_then(|value| get_u32(value, 0))
            .unwrap_or(u32::from(*body.get(4)?)),
        net: IpNet::new(dst, *body.get(1)?).ok()?,
        kind: *body.get(7)?,
        via: get(RTA_GATEWAY).and_then(get_ip),
        oif: get(RTA_OIF).and_then(|value| get_u32(value, 0)),
        source: get(RTA_PREFSRC).and_then(get_ip),
    })
}

/// Adds our `prohibit` routes to `objects`.
pub(crate) fn prohibit_routes(
    socket: &mut Socket,
    objects: &mut Objects,
) -> Result<(), KernelError> {
    for route in dump(socket)? {
        if route.kind == RTN_PROHIBIT {
            put(objects, Object::ProhibitRoute { table: route.table, net: route.net });
        }
    }
    Ok(())
}

/// Adds our routes through devices to `objects`.
pub(crate) fn defaults(
    socket: &mut Socket,
    ours: &Indexes,
    objects: &mut Objects,
) -> Result<(), KernelError> {
    for route in dump(socket)? {
        // The router of a virtual machine manages its other tables itself.
        let planned = route.table == MAIN_TABLE || route.table >> 24 == ENTRY_MARK >> 24;
        let unicast = route.kind == RTN_UNICAST && planned;
        if let Some(link) = route.oif.and_then(|oif| ours.name(oif)).filter(|_| unicast) {
            let RawRoute { table, net, via, source, .. } = route;
            put(objects, Object::Route { table, net, via, link: link.to_owned(), source });
        }
    }
    Ok(())
}

pub(crate) fn route(net: IpNet, kind: RouteType, table: u32) -> RouteMessage {
    let mut message = RouteMessage::default();
    message.header.address_family = net.addr().into();
    message.header.destination_prefix_length = net.prefix_len();
    message.header.protocol = PROTOCOL.into();
    message.header.kind = kind;
    message.attributes =
        vec![RouteAttribute::Destination(net.addr().into()), RouteAttribute::Table(table)];
    message
}

pub(crate) fn add_prohibit(table: u32, net: IpNet) -> Message {
    Message::request(&NewRoute(route(net, RouteType::Prohibit, table)), REPLACE)
}

pub(crate) fn delete_prohibit(table: u32, net: IpNet) -> Message {
    Message::request(&DelRoute(route(net, RouteType::Prohibit, table)), 0)
}

fn unicast(table: u32, net: IpNet, via: Option<IpAddr>, index: u32) -> RouteMessage {
    let mut message = route(net, RouteType::Unicast, table);
    match via {
        Some(via) => message.attributes.push(RouteAttribute::Gateway(via.into())),
        None => message.header.scope = RouteScope::Link,
    }
    message.attributes.push(RouteAttribute::Oif(index));
    message
}

pub(crate) fn add_route(
    table: u32,
    net: IpNet,
    via: Option<IpAddr>,
    index: u32,
    source: Option<IpAddr>,
) -> Message {
    let mut message = unicast(table, net, via, index);
    message.attributes.extend(source.map(|source| RouteAttribute::PrefSource(source.into())));
    Message::request(&NewRoute(message), REPLACE)
}

pub(crate) fn delete_route(table: u32, net: IpNet, via: Option<IpAddr>, index: u32) -> Message {
    Message::request(&DelRoute(unicast(table, net, via, index)), 0)
}

/// Adds our policy rules to `objects`.
pub(crate) fn rules(socket: &mut Socket, objects: &mut Objects) -> Result<(), KernelError> {
    let question = Message::dump(&GetRule(RuleMessage::default()));
    let rules = socket.dump("rules", &question, |message, rows| {
        if message.kind == RTM_NEWRULE {
            rows.extend(parse_rule(message.body));
        }
    })?;
    rules.into_iter().for_each(|rule| put(objects, Object::Rule(rule)));
    Ok(())
}

fn parse_rule(body: &[u8]) -> Option<Rule> {
    let get = |kind| attribute(body, FIXED, kind);
    if get(FRA_PROTOCOL) != Some(&[PROTOCOL]) {
        return None;
    }
    let family = match i32::from(*body.first()?) {
        libc::AF_INET => Family::V4,
        libc::AF_INET6 => Family::V6,
        _ => return None,
    };
    let number = |kind| get(kind).and_then(|value| get_u32(value, 0));
    let action = match *body.get(7)? {
        FR_ACT_TO_TBL => RuleAction::Lookup(number(FRA_TABLE)?),
        FR_ACT_PROHIBIT => RuleAction::Prohibit,
        FR_ACT_GOTO => RuleAction::Goto(number(FRA_GOTO)?),
        FR_ACT_NOP => RuleAction::Nop,
        _ => return None,
    };
    let on = match (get(FRA_IIFNAME), number(FRA_FWMARK)) {
        (Some(iif), _) => RuleMatch::Iif(get_text(iif)),
        (None, Some(mark)) if number(FRA_FWMASK) == Some(u32::MAX) => RuleMatch::ExactMark(mark),
        (None, Some(mark)) => RuleMatch::Mark(mark),
        (None, None) => RuleMatch::All,
    };
    Some(Rule { family, priority: number(FRA_PRIORITY)?, on, action })
}

fn rule(rule: &Rule) -> RuleMessage {
    let mut message = RuleMessage::default();
    message.header.family = match rule.family {
        Family::V4 => AddressFamily::Inet,
        Family::V6 => AddressFamily::Inet6,
    };
    let (action, target) = match rule.action {
        RuleAction::Lookup(table) => (rule::RuleAction::ToTable, Some(RuleAttribute::Table(table))),
        RuleAction::Prohibit => (rule::RuleAction::Prohibit, None),
        RuleAction::Goto(priority) => (rule::RuleAction::Goto, Some(RuleAttribute::Goto(priority))),
        RuleAction::Nop => (rule::RuleAction::Nop, None),
    };
    message.header.action = action;
    message.attributes = match &rule.on {
        RuleMatch::Iif(iif) => vec![RuleAttribute::Iifname(iif.clone())],
        RuleMatch::Mark(mark) => vec![RuleAttribute::FwMark(*mark), RuleAttribute::FwMask(*mark)],
        RuleMatch::ExactMark(mark) => vec![RuleAttribute::FwMark(*mark)],
        RuleMatch::All => Vec::new(),
    };
    message.attributes.push(RuleAttribute::Priority(rule.priority));
    message.attributes.push(RuleAttribute::Protocol(PROTOCOL.into()));
    message.attributes.extend(target);
    message
}

pub(crate) fn add_rule(new: &Rule) -> Message {
    Message::request(&NewRule(rule(new)), NLM_F_CREATE | NLM_F_EXCL)
}

pub(crate) fn delete_rule(old: &Rule) -> Message {
    Message::request(&DelRule(rule(old)), 0)
}
