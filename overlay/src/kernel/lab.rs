//! Links, routes and rules in the namespaces of a lab. They are made once, and no reconciler keeps
//! them.

use std::net::IpAddr;

use ipnet::IpNet;
use rtnetlink::{
    LinkBridge, LinkUnspec, LinkVeth,
    packet_route::{
        RouteNetlinkMessage::{NewRoute, SetLink},
        link::{
            AfSpecInet6, AfSpecUnspec, In6AddrGenMode, InfoData, InfoVeth, LinkAttribute,
            LinkMessage,
        },
        route::{RouteAttribute, RouteProtocol, RouteType},
    },
};

use super::codec::Message;
use super::netns::NetnsHandle;
use super::route::link;
use super::socket::Socket;
use super::state::{Verb, address, route};
use super::uapi::{NLM_F_CREATE, NLM_F_REPLACE};
use super::{KernelError, sysctl, tap};
use crate::dataplane::NetnsRef;
use crate::names::Mac;

mod rules;

pub use rules::Chain;

/// The network namespace of another process. The caller's own cannot be opened, so that a lab
/// never changes the network of its machine.
#[derive(Debug)]
pub struct Network {
    handle: NetnsHandle,
    socket: Socket,
}

impl Network {
    pub fn of(pid: u32) -> Result<Self, KernelError> {
        let home = NetnsHandle::current()?;
        let handle = NetnsHandle::open(&NetnsRef(format!("/proc/{pid}/ns/net").into()), &home)?;
        let socket = handle.enter(&home, || Socket::open(libc::NETLINK_ROUTE))??;
        Ok(Self { handle, socket })
    }

    /// Creates a bridge. Without an address of its own, it would take that of a port, which may go.
    pub fn add_bridge(&mut self, name: &str, mac: Mac) -> Result<(), KernelError> {
        let bridge = LinkBridge::new(name).address(mac.0.into()).up().build();
        self.send("creating a bridge", link::creation(bridge))
    }

    /// Creates a veth pair whose end `far` is in another namespace, and has no link-local address.
    pub fn add_pair(
        &mut self,
        near: &str,
        other: &mut Network,
        far: &str,
        mac: Option<Mac>,
    ) -> Result<(), KernelError> {
        let fd = other.handle.fd().cast_signed();
        let mut peer = LinkUnspec::new_with_name(far).setns_by_fd(fd).build();
        peer.attributes.extend(mac.map(|mac| LinkAttribute::Address(mac.0.into())));
        let pair =
            LinkVeth::new(near, far).set_info_data(InfoData::Veth(vec![InfoVeth::Peer(peer)]));
        self.send("creating a veth pair", link::creation(pair.build()))?;
        if sysctl::has_ipv6() {
            let ipv6 = AfSpecUnspec::Inet6(vec![AfSpecInet6::AddrGenMode(In6AddrGenMode::None)]);
            let mode = LinkAttribute::AfSpecUnspec(vec![ipv6]);
            other.change(LinkUnspec::new_with_name(far).append_attribute(mode).build())?;
        }
        other.set_up(far)
    }

    /// Creates a TAP device that a hypervisor can open, also several times in a row.
    pub fn add_tap(&self, name: &str) -> Result<(), KernelError> {
        self.enter(|| tap::make_for_hypervisor(name)?.keep())
    }

    pub fn set_up(&mut self, name: &str) -> Result<(), KernelError> {
        self.change(LinkUnspec::new_with_name(name).up().build())
    }

    pub fn set_mtu(&mut self, name: &str, mtu: u32) -> Result<(), KernelError> {
        self.change(LinkUnspec::new_with_name(name).mtu(mtu).build())
    }

    /// Makes a link a port of a bridge.
    pub fn plug(&mut self, port: &str, bridge: &str) -> Result<(), KernelError> {
        let index = link::find(&mut self.socket, bridge)?;
        self.change(LinkUnspec::new_with_name(port).controller(index).up().build())?;
        // A query makes the kernel handle a new carrier at once, instead of within a second.
        [port, bridge].into_iter().try_for_each(|name| link::find(&mut self.socket, name).map(drop))
    }

    pub fn move_link(&mut self, name: &str, to: &Network) -> Result<(), KernelError> {
        let fd = to.handle.fd().cast_signed();
        self.change(LinkUnspec::new_with_name(name).setns_by_fd(fd).build())
    }

    /// Removes a link, if it exists.
    pub fn remove_link(&mut self, name: &str) -> Result<(), KernelError> {
        match self.send("removing a link", link::delete(name)) {
            Err(KernelError::Refused { errno: libc::ENODEV, .. }) => Ok(()),
            other => other,
        }
    }

    pub fn add_address(&mut self, name: &str, net: IpNet) -> Result<(), KernelError> {
        let index = link::find(&mut self.socket, name)?;
        self.send("adding an address", address::request(&Verb::Add, index, net))
    }

    /// Removes an address, if the link has it.
    pub fn remove_address(&mut self, name: &str, net: IpNet) -> Result<(), KernelError> {
        let index = link::find(&mut self.socket, name)?;
        match self.send("removing an address", address::request(&Verb::Remove, index, net)) {
            Err(KernelError::Refused { errno: libc::EADDRNOTAVAIL, .. }) => Ok(()),
            other => other,
        }
    }

    /// Adds or replaces a route.
    pub fn set_route(&mut self, to: IpNet, via: IpAddr) -> Result<(), KernelError> {
        let mut route = route::message(to, RouteType::Unicast, libc::RT_TABLE_MAIN.into());
        // A daemon removes unknown routes that have its own protocol number.
        route.header.protocol = RouteProtocol::Boot;
        route.attributes.push(RouteAttribute::Gateway(via.into()));
        let request = Message::request(&NewRoute(route), NLM_F_CREATE | NLM_F_REPLACE);
        self.send("adding a route", request)
    }

    /// Sets a parameter below `net/`, if the kernel has it.
    pub fn set(&self, path: &str, value: &str) -> Result<(), KernelError> {
        let path = format!("net/{path}");
        self.enter(|| sysctl::read(&path).map_or(Ok(()), |_| sysctl::write(&path, value)))
    }

    fn enter<T>(&self, work: impl FnOnce() -> Result<T, KernelError>) -> Result<T, KernelError> {
        self.handle.enter(&NetnsHandle::current()?, work)?
    }

    fn change(&mut self, link: LinkMessage) -> Result<(), KernelError> {
        self.send("configuring a link", Message::request(&SetLink(link), 0))
    }

    fn send(&mut self, what: &str, request: Message) -> Result<(), KernelError> {
        self.socket.answer(what, request)?.map_err(|errno| KernelError::errno(what, errno))
    }
}
