//! Single rtnetlink requests that succeed, without an event, if their effect is already there.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use rtnetlink::packet_route::{
    RouteNetlinkMessage::{DelRule, NewNeighbour, NewRoute, NewRule, SetLink},
    link::LinkMessage,
    neighbour::{NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState},
    route::{RouteAttribute, RouteProtocol, RouteScope, RouteType},
    rule::{RuleAction, RuleAttribute, RuleMessage},
};

use crate::kernel::route::link::{self, RawLink};
use crate::kernel::state::{Verb, address, route};
use crate::kernel::uapi::{NLM_F_CREATE, NLM_F_EXCL};
use crate::kernel::{KernelError, codec::Message, socket::Socket};

const NEW: u16 = NLM_F_CREATE | NLM_F_EXCL;
/// Above the kernel's default metrics of both families.
const DEFAULT_METRIC: u32 = 2048;

/// A socket in the namespace of the thread that opened it.
pub(super) struct Netlink(Socket);

/// Returns a rule for the family of `address` that looks up a table.
pub(super) fn rule(address: IpAddr, priority: u32, table: u32) -> RuleMessage {
    let mut rule = RuleMessage::default();
    rule.header.family = address.into();
    rule.header.action = RuleAction::ToTable;
    rule.attributes = vec![RuleAttribute::Table(table), RuleAttribute::Priority(priority)];
    rule
}

impl Netlink {
    pub(super) fn open() -> Result<Self, KernelError> {
        Socket::open(libc::NETLINK_ROUTE).map(Self)
    }

    /// Returns false if the kernel answers with one of the `harmless` errors.
    fn send(
        &mut self,
        what: &str,
        request: Message,
        harmless: &[i32],
    ) -> Result<bool, KernelError> {
        match self.0.answer(what, request)?.err() {
            Some(errno) if !harmless.contains(&errno) => Err(KernelError::errno(what, errno)),
            error => Ok(error.is_none()),
        }
    }

    pub(super) fn link(&mut self, name: &str) -> Result<Option<RawLink>, KernelError> {
        Ok(link::dump(&mut self.0)?.into_iter().find(|link| link.name == name))
    }

    pub(super) fn need(&mut self, name: &str) -> Result<RawLink, KernelError> {
        self.link(name)?.ok_or_else(|| KernelError::NoLink { name: name.to_owned() })
    }

    pub(super) fn create(&mut self, link: LinkMessage) -> Result<(), KernelError> {
        self.send("creating a link", link::creation(link), &[]).map(drop)
    }

    pub(super) fn change(&mut self, link: LinkMessage) -> Result<(), KernelError> {
        self.send("configuring a link", Message::request(&SetLink(link), 0), &[]).map(drop)
    }

    /// Changes a MAC address, unless the kind of link has none of its own, such as ipvlan and tun.
    pub(super) fn offer_mac(&mut self, link: LinkMessage) -> Result<(), KernelError> {
        let request = Message::request(&SetLink(link), 0);
        self.send("setting a MAC address", request, &[libc::EOPNOTSUPP]).map(drop)
    }

    pub(super) fn delete_links_of(&mut self, group: u32) -> Result<(), KernelError> {
        for found in link::dump(&mut self.0)?.iter().filter(|link| link.group == group) {
            self.send("removing a link", link::delete(&found.name), &[libc::ENODEV])?;
        }
        Ok(())
    }

    pub(super) fn add_address(&mut self, link: u32, net: IpNet) -> Result<(), KernelError> {
        if !address::dump(&mut self.0)?.contains(&(link, net)) {
            self.send("adding an address", address::request(&Verb::Add, link, net), &[])?;
        }
        Ok(())
    }

    pub(super) fn add_route(
        &mut self,
        table: u32,
        to: IpNet,
        link: u32,
        via: Option<IpAddr>,
    ) -> Result<(), KernelError> {
        let mut route = route::message(to, RouteType::Unicast, table);
        // The reconciler removes unknown routes that have its own protocol number.
        route.header.protocol = RouteProtocol::Static;
        route.attributes.push(RouteAttribute::Oif(link));
        // Default routes coexist with those of other links, and yield to the reconciler's.
        route.attributes.extend(
            (to.prefix_len() == 0).then_some(RouteAttribute::Priority(DEFAULT_METRIC + link)),
        );
        match via {
            Some(via) => route.attributes.push(RouteAttribute::Gateway(via.into())),
            None => route.header.scope = RouteScope::Link,
        }
        let request = Message::request(&NewRoute(route), NEW);
        self.send("adding a route", request, &[libc::EEXIST]).map(drop)
    }

    pub(super) fn add_proxy(&mut self, link: u32, address: IpAddr) -> Result<(), KernelError> {
        let mut entry = NeighbourMessage::default();
        entry.header.family = address.into();
        entry.header.ifindex = link;
        entry.header.state = NeighbourState::Permanent;
        entry.header.flags = NeighbourFlags::Proxy;
        entry.attributes.push(NeighbourAttribute::Destination(address.into()));
        let request = Message::request(&NewNeighbour(entry), NEW);
        self.send("adding a proxy entry", request, &[libc::EEXIST]).map(drop)
    }

    pub(super) fn add_rule(&mut self, rule: RuleMessage) -> Result<(), KernelError> {
        self.send("adding a rule", Message::request(&NewRule(rule), NEW), &[libc::EEXIST]).map(drop)
    }

    /// Removes the first rule that matches, and returns whether there was one.
    pub(super) fn delete_rule(&mut self, rule: RuleMessage) -> Result<bool, KernelError> {
        let request = Message::request(&DelRule(rule), 0);
        self.send("removing a rule", request, &[libc::ENOENT, libc::EAFNOSUPPORT])
    }

    pub(super) fn delete_rules_of(&mut self, priority: u32, table: u32) -> Result<(), KernelError> {
        for family in [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()] {
            while self.delete_rule(rule(family, priority, table))? {}
        }
        Ok(())
    }
}
