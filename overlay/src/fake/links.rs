//! Links in the fake kernel: what they depend on, and what is created and removed with them.

use super::*;

pub(super) fn loopback() -> Object {
    Object::Link("lo".to_owned(), Link::bare(LinkKind::Loopback))
}

impl FakeKernel {
    pub(super) fn add_link(
        &mut self,
        netns: &Netns,
        name: &str,
        link: &Link,
    ) -> Result<(), KernelError> {
        let same_tunnel = |other: &Link| match (&other.kind, &link.kind) {
            (LinkKind::Vxlan { vni: a, port: p, .. }, LinkKind::Vxlan { vni: b, port: q, .. })
            | (LinkKind::Tunnelled { vni: a, port: p }, LinkKind::Tunnelled { vni: b, port: q }) => {
                (a, p) == (b, q)
            }
            _ => false,
        };
        self.check_parent(link)?;
        self.check_tunnel(link)?;
        let objects = self.objects(netns);
        if let Some(master) =
            link.master.as_ref().filter(|name| state::link(objects, name).is_none())
        {
            return Err(KernelError::NoLink { name: master.clone() });
        }
        if state::links(objects).any(|(other, old)| other == name || same_tunnel(old)) {
            return Err(refused(libc::EEXIST));
        }
        put(objects, Object::Link(name.to_owned(), half_made(link)));
        add_parameters(objects, name);
        if let LinkKind::Stub { peer } = &link.kind {
            let kind = LinkKind::Stub { peer: name.to_owned() };
            put(objects, Object::Link(peer.clone(), half_made(&Link { kind, ..link.clone() })));
        }
        self.configure(netns, name, link)
    }

    /// Adds the objects that come with the tunnel's namespace.
    pub(super) fn open_tunnel(&mut self) {
        let inside = self.objects(&Netns::Tunnel);
        put(inside, loopback());
        for (path, value) in [("net/ipv4/ip_forward", "1"), ("net/ipv4/conf/all/rp_filter", "2")] {
            put(inside, setting(path, value));
        }
    }

    /// Checks that the tunnel's namespace exists for links created in it, and that the kernel
    /// supports WireGuard.
    fn check_tunnel(&self, link: &Link) -> Result<(), KernelError> {
        let there = self.state.namespaces.contains_key(&Netns::Tunnel);
        match link.kind {
            LinkKind::Tunnelled { .. } if !there => Err(KernelError::NoTunnel),
            LinkKind::WireGuard if self.without.contains(&"wireguard") => {
                Err(wireguard::refusal(libc::EOPNOTSUPP))
            }
            _ => Ok(()),
        }
    }

    /// Removes the tunnel's namespace, and every link that sends in it.
    pub(super) fn close_tunnel(&mut self) {
        self.state.namespaces.remove(&Netns::Tunnel);
        let host = self.objects(&Netns::Host);
        let rests = state::link_names(host, |link| matches!(link.kind, LinkKind::Tunnelled { .. }));
        rests.iter().for_each(|name| self.remove_link(&Netns::Host, name));
    }

    /// Adds the device of an Open vSwitch bridge.
    pub(super) fn add_device(
        &mut self,
        netns: &Netns,
        name: &str,
        mac: Option<Mac>,
    ) -> Result<(), KernelError> {
        let link = Link { mac, mtu: crate::mtu::ETHERNET, ..Link::bare(LinkKind::Internal) };
        self.add_link(netns, name, &link)
    }

    /// Checks that the parent of a link exists and can be shared.
    fn check_parent(&self, link: &Link) -> Result<(), KernelError> {
        let Some(parent) = route::child::parent(&link.kind) else { return Ok(()) };
        let missing = || KernelError::NoLink { name: parent.to_owned() };
        let host = self.state.namespaces.get(&Netns::Host).ok_or_else(missing)?;
        state::link(host, parent).ok_or_else(missing)?;
        let passthru = |kind: &LinkKind| match kind {
            LinkKind::Macvlan { parent: other, mode: MacvlanMode::Passthru } => other == parent,
            _ => false,
        };
        let mut all = self.state.namespaces.values().flat_map(state::links);
        let taken = all.any(|(_, other)| passthru(&other.kind));
        match (&link.kind, self.without.as_slice()) {
            (LinkKind::Ipvlan { .. }, ["ipvlan", ..]) => {
                Err(route::child::refusal(link, libc::EOPNOTSUPP))
            }
            (LinkKind::Macvlan { .. } | LinkKind::Ipvlan { .. }, _) if taken => {
                Err(KernelError::InUse { name: parent.to_owned() })
            }
            _ => Ok(()),
        }
    }

    pub(super) fn add_pair(
        &mut self,
        netns: &Netns,
        outer: &Object,
        sandbox: &str,
        name: &str,
        inner: &Link,
    ) -> Result<(), KernelError> {
        let Object::Link(outer_name, outer) = outer else { return Err(refused(libc::EINVAL)) };
        if state::link(self.objects(netns), outer_name).is_some() {
            return Err(refused(libc::EEXIST));
        }
        let inside = Netns::Sandbox(sandbox.to_owned());
        let Some(objects) = self.state.namespaces.get_mut(&inside) else {
            return Err(KernelError::NoSandbox { key: sandbox.to_owned() });
        };
        if state::link(objects, name).is_some() {
            return Err(refused(libc::EEXIST));
        }
        let born = Link { mac: inner.mac, ..half_made(inner) };
        put(objects, Object::Link(name.to_owned(), born));
        add_parameters(objects, name);
        self.pairs.insert(((netns.clone(), outer_name.clone()), (inside.clone(), name.to_owned())));
        let result = self.add_link(netns, outer_name, outer);
        if result.is_err() && state::link(self.objects(netns), outer_name).is_none() {
            self.remove_link(&inside, name);
        }
        result
    }

    pub(super) fn configure(
        &mut self,
        netns: &Netns,
        name: &str,
        link: &Link,
    ) -> Result<(), KernelError> {
        let objects = self.objects(netns);
        let missing = |name: &str| KernelError::NoLink { name: name.to_owned() };
        let old = state::link(objects, name).ok_or_else(|| missing(name))?.clone();
        if let Some(master) = &link.master
            && state::link(objects, master).is_none()
        {
            return Err(missing(master));
        }
        if old.master != link.master {
            objects.retain(|_, object| {
                !matches!(object, Object::Fdb(Fdb::Behind { port, .. }) if port == name)
            });
        }
        if link.mac.is_some() {
            objects.retain(
                |_, object| !matches!(object, Object::Neighbour(entry) if entry.link == name),
            );
        }
        let new = Link { kind: old.kind, mac: link.mac.or(old.mac), ..link.clone() };
        put(objects, Object::Link(name.to_owned(), new));
        Ok(())
    }

    /// Removes a link, and its peer if it is a veth.
    pub(super) fn remove_link(&mut self, netns: &Netns, name: &str) {
        let old = state::link(self.objects(netns), name).cloned();
        state::remove_link(self.objects(netns), name);
        if let Some(Link { kind: LinkKind::Stub { peer }, .. }) = old {
            state::remove_link(self.objects(netns), &peer);
        }
        let end = (netns.clone(), name.to_owned());
        let pair = self.pairs.iter().find(|(a, b)| *a == end || *b == end);
        if let Some(pair) = pair.cloned() {
            self.pairs.remove(&pair);
            for (netns, name) in [pair.0, pair.1] {
                state::remove_link(self.objects(&netns), &name);
            }
        }
        if *netns == Netns::Host {
            self.remove_children(name);
        }
    }

    /// Removes the links that were created on a device.
    fn remove_children(&mut self, parent: &str) {
        let mut gone = Vec::new();
        for (netns, objects) in &self.state.namespaces {
            let names =
                state::link_names(objects, |link| route::child::parent(&link.kind) == Some(parent));
            gone.extend(names.into_iter().map(|name| (netns.clone(), name)));
        }
        gone.into_iter().for_each(|(netns, name)| self.remove_link(&netns, &name));
    }
}

/// Returns a link that was created but not configured: its group marks it as ours, but its alias
/// does not name a network yet.
fn half_made(link: &Link) -> Link {
    let alias = ALIAS_PREFIX.to_owned();
    Link { alias, master: None, port: None, up: false, ..link.clone() }
}

fn add_parameters(objects: &mut Objects, name: &str) {
    for (parameter, value) in [("rp_filter", "2"), ("src_valid_mark", "0")] {
        put(objects, setting(format!("net/ipv4/conf/{name}/{parameter}"), value));
    }
    for (parameter, value) in [("disable_ipv6", "0"), ("accept_ra", "1")] {
        put(objects, setting(format!("net/ipv6/conf/{name}/{parameter}"), value));
    }
}
