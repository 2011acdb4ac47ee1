//! MTU of the paths to the other nodes.

use std::collections::BTreeSet;
use std::net::IpAddr;

use rtnetlink::{RouteMessageBuilder, packet_route::RouteNetlinkMessage::GetRoute};

use super::link::RawLink;
use crate::kernel::codec::{Message, attribute, get_u32};
use crate::kernel::uapi::*;
use crate::kernel::{KernelError, socket::Socket, state::address};

/// Most nodes whose route is looked up; each lookup takes the kernel a few microseconds.
const LOOKUPS_MAX: usize = 64;
/// Length of `struct rtmsg`.
const FIXED: usize = 12;
/// Offset of `rta_expires` in `struct rta_cacheinfo`.
const EXPIRES: usize = 8;

/// Smallest MTU of this host's paths to the other nodes, in bytes: that of the device that each
/// route uses, or of the route itself. The device with the tunnel endpoint's address may be another
/// one, such as the loopback device of a host that announces its address by BGP.
#[derive(Debug, Default)]
pub(crate) struct PathMtu {
    /// The last question, with its answer.
    known: Option<(Question, Option<u32>)>,
    /// Indexes of the devices of these paths.
    pub(crate) devices: BTreeSet<u32>,
}

#[derive(Debug, PartialEq, Eq)]
struct Question {
    vtep: IpAddr,
    members: Vec<IpAddr>,
    /// Index and MTU.
    links: Vec<(u32, u32)>,
}

impl PathMtu {
    /// Looks up the routes, unless neither nodes nor links have changed. Without a route to any
    /// node, the MTU is that of the link with the tunnel endpoint's address.
    pub(crate) fn mtu(
        &mut self,
        socket: &mut Socket,
        links: &[RawLink],
        vtep: IpAddr,
        members: &BTreeSet<IpAddr>,
        anew: bool,
    ) -> Result<Option<u32>, KernelError> {
        let others = members.iter().filter(|member| **member != vtep);
        let question = Question {
            vtep,
            members: others.copied().take(LOOKUPS_MAX).collect(),
            links: links.iter().map(|link| (link.index, link.mtu)).collect(),
        };
        if let Some((known, answer)) = &self.known
            && *known == question
            && !anew
        {
            return Ok(*answer);
        }
        let paths = question.members.iter().filter_map(|to| lookup(socket, links, vtep, *to));
        let mut paths = Vec::from_iter(paths);
        if paths.is_empty() {
            let held = address::dump(socket)?.into_iter().find(|(_, net)| net.addr() == vtep);
            let holder = held.and_then(|(index, _)| links.iter().find(|link| link.index == index));
            paths.extend(holder.filter(|link| leads_out(link)).map(|link| (link.index, link.mtu)));
        }
        let answer = paths.iter().map(|(_, mtu)| *mtu).min();
        self.devices = paths.into_iter().map(|(index, _)| index).collect();
        self.known = Some((question, answer));
        Ok(answer)
    }
}

/// Returns whether packets leave the host through a link.
fn leads_out(link: &RawLink) -> bool {
    !link.loopback && link.kind != "dummy"
}

/// Returns the device and the MTU of the route to one address; `None` without a route, and for
/// addresses of this host.
fn lookup(socket: &mut Socket, links: &[RawLink], from: IpAddr, to: IpAddr) -> Option<(u32, u32)> {
    // The builder accepts a source of the other family, which the kernel may read in part.
    if from.is_ipv4() != to.is_ipv4() {
        return None;
    }
    let bits = if to.is_ipv4() { 32 } else { 128 };
    let path = RouteMessageBuilder::<IpAddr>::new_static().destination_prefix(to, bits);
    let question = Message::request(&GetRoute(path.source_prefix(from, bits).build()), 0);
    let mut found = None;
    let asked = socket.ask("route lookup", question, |message| {
        if message.kind == RTM_NEWROUTE {
            found = route(message.body);
        }
    });
    asked.ok()?;
    let (index, own) = found?;
    let link = links.iter().find(|link| link.index == index).filter(|link| leads_out(link))?;
    Some((index, own.unwrap_or(u32::MAX).min(link.mtu)))
}

/// Returns the link of a route, and the MTU set by an administrator. An MTU learned by path
/// discovery is ignored: it expires after some minutes, and the containers' interfaces should not
/// follow it.
fn route(body: &[u8]) -> Option<(u32, Option<u32>)> {
    let get = |kind| attribute(body, FIXED, kind);
    let index = get(RTA_OIF).and_then(|value| get_u32(value, 0))?;
    let learned = get(RTA_CACHEINFO).and_then(|info| get_u32(info, EXPIRES)).unwrap_or(0) != 0;
    let metric = get(RTA_METRICS).and_then(|metrics| attribute(metrics, 0, RTAX_MTU));
    let mtu = metric.and_then(|value| get_u32(value, 0)).filter(|mtu| *mtu > 0 && !learned);
    Some((index, mtu))
}
