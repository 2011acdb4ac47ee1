//! Selects the members, ports and addresses that a change concerns, so that the objects of all
//! others need not be compiled.
//!
//! Two states that are compiled with the same focus differ in the same objects as when they are
//! compiled whole. Several items may yield one object, but only if they have an address, a MAC or
//! a port in common, and the focus then has all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use itertools::{EitherOrBoth::Both, Itertools as _};

use crate::dataplane::{Dataplane, Ingress, Kind, Network, Overlay, Protocol, Sandbox};
use crate::kernel::state::Key;
use crate::names::{self, Mac};

#[derive(Debug, Default)]
pub(crate) struct Focus {
    is_everything: bool,
    pub(crate) sandboxes: BTreeSet<String>,
    links: BTreeSet<String>,
    addresses: BTreeSet<IpAddr>,
    macs: BTreeSet<Mac>,
    ports: BTreeSet<(Protocol, u16)>,
}

impl Focus {
    pub(crate) fn everything() -> Self {
        Self { is_everything: true, ..Self::default() }
    }

    /// Returns `None` if the states differ in something that any member may depend on.
    pub(crate) fn between(old: &Dataplane, new: &Dataplane) -> Option<Self> {
        let Dataplane {
            underlay,
            tunnel,
            with_routers,
            point_to_point,
            host,
            networks,
            sandboxes,
            administered,
            ruled,
            publish,
            ingress,
            protected,
            protected_elsewhere,
            restricted,
            counted,
            // Always compiled whole.
            paths: _,
            path_mtus: _,
            // Without objects in the host.
            draining: _,
            preload_vips: _,
            on_demand: _,
            silent: _,
            unreachable: _,
        } = new;
        if (underlay, tunnel, with_routers, point_to_point, host)
            != (&old.underlay, &old.tunnel, &old.with_routers, &old.point_to_point, &old.host)
            || !networks.keys().eq(old.networks.keys())
        {
            return None;
        }
        let mut focus = Self::default();
        for (old, new) in old.networks.values().zip(networks.values()) {
            focus.add_remotes(old, new)?;
        }
        focus.add_ingress(&old.ingress, ingress)?;
        for (key, sandbox) in
            unlike_by(&old.sandboxes, sandboxes, |a, b| a.attachments == b.attachments)
        {
            focus.sandboxes.insert(key.clone());
            for port in sandbox.attachments.values() {
                focus.add_member(port.mac, port.addresses.iter().map(IpNet::addr));
            }
        }
        focus.sandboxes.extend(&old.administered ^ administered);
        focus.sandboxes.extend(&old.ruled ^ ruled);
        for publish in old.publish.symmetric_difference(publish) {
            focus.ports.insert((publish.protocol, publish.host_port));
            focus.addresses.insert(publish.target);
        }
        let filters = unlike(&old.protected, protected)
            .chain(unlike(&old.protected_elsewhere, protected_elsewhere));
        focus.addresses.extend(filters.map(|(address, _)| address));
        focus.addresses.extend(unlike(&old.restricted, restricted).map(|(address, _)| address));
        focus.addresses.extend(&old.counted ^ counted);
        Some(focus)
    }

    fn add_remotes(&mut self, old: &Network, new: &Network) -> Option<()> {
        let Network { id, subnets, internal, mtu, kind } = new;
        match (&old.kind, kind) {
            (Kind::Overlay(Overlay::Plain(old)), Kind::Overlay(Overlay::Plain(new))) => {
                for remote in old.remotes.symmetric_difference(&new.remotes) {
                    self.add_member(remote.mac, remote.addresses.iter().copied());
                }
            }
            (Kind::Overlay(Overlay::Encrypted(old)), Kind::Overlay(Overlay::Encrypted(new))) => {
                for (mac, member) in unlike(old, new) {
                    self.add_member(*mac, member.addresses.iter().copied());
                }
            }
            (old, new) if old == new => {}
            _ => return None,
        }
        ((id, subnets, internal, mtu) == (&old.id, &old.subnets, &old.internal, &old.mtu))
            .then_some(())
    }

    fn add_ingress(&mut self, old: &Ingress, new: &Ingress) -> Option<()> {
        let Ingress { networks, proxied, ports, draining, replicas, task_subnets: _ } = new;
        for (key, port) in unlike(&old.ports, ports) {
            self.ports.insert(*key);
            self.addresses.extend(port.backends.iter().map(|task| task.ip()));
        }
        self.addresses.extend(&old.draining ^ draining);
        self.macs.extend(unlike(&old.replicas, replicas).map(|(mac, _)| mac));
        ((networks, proxied) == (&old.networks, &old.proxied)).then_some(())
    }

    fn add_member(&mut self, mac: Mac, addresses: impl Iterator<Item = IpAddr>) {
        self.macs.insert(mac);
        self.addresses.extend(addresses);
    }

    /// Adds whatever may yield a link, an FDB entry or a neighbour.
    pub(crate) fn add_object(&mut self, key: &Key) {
        match key {
            Key::Link(_, name) => _ = self.links.insert(name.clone()),
            Key::Fdb(_, mac, _) => _ = self.macs.insert(*mac),
            Key::Neighbour(_, address) => _ = self.addresses.insert(*address),
            _ => self.is_everything = true,
        }
    }

    pub(super) fn has_address(&self, address: &IpAddr) -> bool {
        self.is_everything || self.addresses.contains(address)
    }

    pub(super) fn has_member(&self, mac: &Mac, addresses: &[IpAddr]) -> bool {
        self.is_everything
            || self.macs.contains(mac)
            || addresses.iter().any(|it| self.has_address(it))
    }

    pub(super) fn has_port(&self, protocol: Protocol, number: u16) -> bool {
        self.is_everything || self.ports.contains(&(protocol, number))
    }

    pub(super) fn has_sandbox(&self, key: &str, sandbox: &Sandbox) -> bool {
        self.sandboxes.contains(key)
            || sandbox.attachments.iter().any(|(on, port)| {
                self.has_member(&port.mac, &[])
                    || port.addresses.iter().any(|net| self.has_address(&net.addr()))
                    || !self.links.is_empty() && self.links.contains(&names::veth(key, *on))
            })
    }
}

/// Returns the entries of each map that the other one lacks, or has with another value.
fn unlike<'a, K: Ord, V: PartialEq>(
    old: &'a BTreeMap<K, V>,
    new: &'a BTreeMap<K, V>,
) -> impl Iterator<Item = (&'a K, &'a V)> {
    unlike_by(old, new, V::eq)
}

fn unlike_by<'a, K: Ord, V>(
    old: &'a BTreeMap<K, V>,
    new: &'a BTreeMap<K, V>,
    is_same: fn(&V, &V) -> bool,
) -> impl Iterator<Item = (&'a K, &'a V)> {
    let pairs = old.iter().merge_join_by(new, |a, b| a.0.cmp(b.0));
    let differing = pairs.filter(move |pair| !matches!(pair, Both(a, b) if is_same(a.1, b.1)));
    differing.flat_map(|pair| <[_; 2]>::from(pair.left_and_right())).flatten()
}
