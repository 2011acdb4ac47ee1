//! Linux: the kernel of the calling thread's namespace, and of its sandboxes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use weft_wireguard::Config;

use super::engine::WireEngine;
use super::firewall::foreign::{self, Foreign};
use super::firewall::{Hook, Syntax};
use super::forwarding;
use super::indexes::Indexes;
use super::netns::NetnsHandle;
use super::nft::ruleset::Skeletons;
use super::nft::skeleton;
use super::ovs::Switches;
use super::queue::Queue;
use super::socket::Socket;
use super::{Facts, HostLook, Kernel, KernelError, Look, Observation, SandboxLook, route, sysctl};
use crate::dataplane::NetnsRef;
use crate::kernel::state::{
    Family, Integrity, Netns, NftObserver, Object, Objects, Op, Set, Table, put, rule,
};
use crate::names::TUNNEL_FILE;

mod execute;
mod tunnel;

/// The real [`Kernel`].
///
/// Belongs to one thread: entering a sandbox moves the calling thread for a moment.
#[derive(Debug)]
pub struct LinuxKernel {
    home: NetnsHandle,
    host: Sockets,
    sandboxes: BTreeMap<String, Inside>,
    skeletons: Arc<Skeletons>,
    switches: Switches,
    run_dir: PathBuf,
    tunnel: Option<tunnel::TunnelNamespace>,
    path_mtu: route::path_mtu::PathMtu,
    wire: Box<dyn WireEngine>,
}

/// Netlink sockets of one namespace, and what is known of its links.
#[derive(Debug)]
struct Sockets {
    route: Socket,
    netfilter: Socket,
    indexes: Indexes,
}

#[derive(Debug)]
struct Inside {
    reference: NetnsRef,
    netns: NetnsHandle,
    sockets: Sockets,
    skeletons: Arc<Skeletons>,
    /// The kernel's ID for this namespace as seen from the host, used in events.
    nsid: Option<i32>,
    /// `None` until the queue is needed. A failure is not retried.
    queue: Option<Result<Queue, KernelError>>,
}

impl Sockets {
    fn open() -> Result<Self, KernelError> {
        Ok(Self {
            route: Socket::open(libc::NETLINK_ROUTE)?,
            netfilter: Socket::open(libc::NETLINK_NETFILTER)?,
            indexes: Indexes::default(),
        })
    }

    /// Returns the index of a link, and asks the kernel if it is not known.
    fn index(&mut self, name: &str) -> Result<u32, KernelError> {
        if let Some(index) = self.indexes.index(name) {
            return Ok(index);
        }
        let index = route::link::find(&mut self.route, name)?;
        self.indexes.insert(name.to_owned(), index);
        Ok(index)
    }

    /// Reads our tables in this namespace, and their contents.
    fn tables(
        &mut self,
        tables: &[Table],
        known_sets: &[Set],
        skeletons: &Skeletons,
        objects: &mut Objects,
    ) -> Result<(), KernelError> {
        let socket = &mut self.netfilter;
        Object::observe_nft(&mut NftObserver { socket, tables, known_sets, skeletons, objects })
    }
}

impl LinuxKernel {
    /// Opens the kernel in the calling thread's network namespace, which becomes the host's.
    /// `run_dir` has the mount of the tunnel's namespace, and `wire` carries encrypted networks in
    /// user space.
    ///
    /// # Errors
    /// Fails without CAP_NET_ADMIN and CAP_SYS_ADMIN, or if the kernel lacks what our tables need.
    pub fn open(run_dir: &Path, wire: Box<dyn WireEngine>) -> Result<Self, KernelError> {
        let home = NetnsHandle::current()?;
        let skeletons = Arc::new(skeleton::load()?);
        Ok(Self {
            home,
            host: Sockets::open()?,
            sandboxes: BTreeMap::new(),
            skeletons,
            switches: Switches::default(),
            run_dir: run_dir.to_owned(),
            tunnel: None,
            path_mtu: route::path_mtu::PathMtu::default(),
            wire,
        })
    }

    /// Returns the netlink ports of our own sockets, by namespace ID (`None`: the host's).
    /// Notifications of our own changes carry them.
    pub(crate) fn ports(&self) -> Vec<(Option<i32>, u32)> {
        let of = |nsid, sockets: &Sockets| {
            [(nsid, sockets.route.port()), (nsid, sockets.netfilter.port())]
        };
        let inside = self.sandboxes.values().flat_map(|inside| of(inside.nsid, &inside.sockets));
        let tunnel = self.tunnel.iter().flat_map(|space| of(space.nsid, &space.sockets));
        inside.chain(tunnel).chain(of(None, &self.host)).collect()
    }

    /// Returns the open sandboxes by the namespace ID in events. The tunnel is `None`, because it
    /// is observed together with the host.
    pub(crate) fn namespace_ids(&self) -> BTreeMap<i32, Option<String>> {
        let inside = self.sandboxes.iter();
        let ids = inside.filter_map(|(key, inside)| Some((inside.nsid?, Some(key.clone()))));
        let tunnel = self.tunnel.iter().filter_map(|space| Some((space.nsid?, None)));
        ids.chain(tunnel).collect()
    }

    /// Returns the open queues by sandbox.
    pub(crate) fn queues(&self) -> impl Iterator<Item = (&String, &Queue)> {
        let all = self.sandboxes.iter();
        all.filter_map(|(key, inside)| Some((key, inside.queue.as_ref()?.as_ref().ok()?)))
    }

    pub(crate) fn queue(&mut self, key: &str) -> Option<&mut Queue> {
        self.sandboxes.get_mut(key)?.queue.as_mut()?.as_mut().ok()
    }

    /// Returns the path where the tunnel's namespace is mounted.
    fn tunnel_file(&self) -> PathBuf {
        self.run_dir.join(TUNNEL_FILE)
    }

    fn look_at_tunnel(&mut self, look: &HostLook) -> Result<Option<Objects>, KernelError> {
        let Self { tunnel, home, skeletons, .. } = self;
        let Some(space) = tunnel else { return Ok(None) };
        space.look(&look.tunnel, skeletons, home).map(Some)
    }

    fn look_at_host(
        &mut self,
        look: &HostLook,
        seen: &mut Observation,
    ) -> Result<Objects, KernelError> {
        let file = self.tunnel_file();
        tunnel::reopen(&mut self.tunnel, &file, &self.home, &mut self.host)?;
        let mut objects = Objects::new();
        if self.tunnel.is_some() {
            put(&mut objects, Object::Namespace);
        }
        // An engine that does not answer counts as empty: configuring it fails, and reports the
        // error.
        if let Ok(config) = self.wire.config()
            && config != Config::default()
        {
            put(&mut objects, Object::Wire(config));
        }
        sysctl::observe(&look.sysctls, &mut objects);
        forwarding::observe_advertisements(&self.run_dir, &look.sysctls, &mut objects);
        if let Some(events) = &look.events {
            seen.reported = events.read(&mut self.host.route, &self.host.indexes)?;
            return Ok(objects);
        }
        let number = self.tunnel.as_ref().and_then(|space| space.nsid);
        let mut links =
            route::observe_host(&mut self.host.route, look, number, &mut self.path_mtu)?;
        objects.append(&mut links.objects);
        self.host.indexes = links.indexes;
        self.host.tables(&[Table::Host, Table::Bridge], &[], &self.skeletons, &mut objects)?;
        seen.facts.underlay_mtu = links.underlay_mtu;
        seen.facts.big_tcp = links.big_tcp;
        seen.facts.forwarding = forwarding::observe(&self.run_dir);
        for (family, forwarding) in [Family::V4, Family::V6].into_iter().zip(seen.facts.forwarding)
        {
            if forwarding == forwarding::Forwarding::ByUs {
                put(&mut objects, Object::Forwarding(family));
            }
        }
        // The list of devices is long on a busy host.
        seen.facts.other_engine = seen.facts.forwarding.contains(&forwarding::Forwarding::ByUs)
            && forwarding::has_other_engine();
        seen.facts.bridge_filter_disabled = forwarding::has_disabled_bridge_filter(&self.run_dir);
        seen.facts.first_foreign_rule = rule::first_foreign(&mut self.host.route)?;
        seen.facts.no_ipv6 = !sysctl::has_ipv6();
        seen.facts.last_group = sysctl::last_group();
        self.look_at_others(&mut objects, &mut seen.facts)?;
        match self.switches.look(look, links.switched) {
            Ok(switches) => switches.into_iter().for_each(|object| put(&mut objects, object)),
            Err(error) => seen.switch_error = Some(error),
        }
        Ok(objects)
    }

    /// Observes other firewalls, and our rules in them.
    fn look_at_others(
        &mut self,
        objects: &mut Objects,
        facts: &mut Facts,
    ) -> Result<(), KernelError> {
        let all = foreign::read(&mut self.host.netfilter, Hook::Forward)?;
        facts.foreign_forward = !all.is_empty() || sysctl::legacy_iptables();
        // firewalld is told about our bridges instead.
        facts.foreign_drop = all
            .iter()
            .map(Foreign::chain)
            .any(|chain| chain.refuses && !chain.is_kept_open && chain.syntax != Syntax::Firewalld);
        let accepts = [&mut facts.iptables_accept4, &mut facts.iptables_accept6];
        for (family, accept) in [Family::V4, Family::V6].into_iter().zip(accepts) {
            let chains = || all.iter().filter(move |chain| chain.family() == family);
            *accept = chains().any(Foreign::needs_exception);
            if chains().any(Foreign::has_exception) {
                let intact = chains().all(Foreign::is_intact);
                let integrity = if intact { Integrity::Intact } else { Integrity::Damaged };
                put(objects, Object::ForwardAccept(family, integrity));
            }
        }
        Ok(())
    }

    /// Opens a sandbox, unless it is open at this location.
    fn open_sandbox(&mut self, key: &str, netns: &NetnsRef) -> Result<(), KernelError> {
        if self.sandboxes.get(key).is_none_or(|inside| inside.reference != *netns) {
            let inside = open_inside(netns, &self.home, &mut self.host, &self.skeletons)?;
            self.sandboxes.insert(key.to_owned(), inside);
        }
        Ok(())
    }

    fn look_inside(&mut self, key: &str, look: &SandboxLook) -> Result<Objects, KernelError> {
        if let Some(netns) = &look.netns {
            self.open_sandbox(key, netns)?;
        }
        let Self { home, host, sandboxes, .. } = self;
        let missing = || KernelError::NoSandbox { key: key.to_owned() };
        let inside = sandboxes.get_mut(key).ok_or_else(missing)?;
        let netns = Netns::Sandbox(key.to_owned());
        let (mut objects, indexes) =
            route::observe_sandbox(&mut inside.sockets.route, &netns, &look.links, &host.indexes)?;
        inside.sockets.indexes = indexes;
        let tables = [Table::Resolver, Table::Sandbox];
        inside.sockets.tables(&tables, look.known_sets, &inside.skeletons, &mut objects)?;
        if !look.sysctls.is_empty() {
            inside.netns.enter(home, || sysctl::observe(&look.sysctls, &mut objects))?;
        }
        Ok(objects)
    }
}

fn open_inside(
    reference: &NetnsRef,
    home: &NetnsHandle,
    host: &mut Sockets,
    skeletons: &Arc<Skeletons>,
) -> Result<Inside, KernelError> {
    let netns = NetnsHandle::open(reference, home)?;
    let sockets = netns.enter(home, Sockets::open)??;
    let nsid = route::namespace::id(&mut host.route, &netns)?;
    // On an unprivileged host, all tables are of that kind already.
    let skeletons = match netns.is_unprivileged() && !home.is_unprivileged() {
        true => Arc::new(skeleton::for_unprivileged(skeletons)?),
        false => Arc::clone(skeletons),
    };
    Ok(Inside { reference: reference.clone(), netns, sockets, skeletons, nsid, queue: None })
}

/// Closes sandboxes on another thread: closing a netfilter socket waits for all of the kernel's
/// readers, about 20 ms.
fn close(gone: BTreeMap<String, Inside>) {
    if gone.is_empty() {
        return;
    }
    let thread = std::thread::Builder::new().name("weft-close".to_owned());
    // If no thread can be started, they are closed together with the closure.
    let _ = thread.spawn(move || drop(gone));
}

impl Kernel for LinuxKernel {
    fn observe(&mut self, look: &Look) -> Observation {
        let mut seen = Observation::default();
        if let Some(host) = &look.host {
            match self.look_at_host(host, &mut seen) {
                Ok(objects) => drop(seen.state.namespaces.insert(Netns::Host, objects)),
                Err(error) => drop(seen.errors.insert(None, error)),
            }
            match self.look_at_tunnel(host) {
                Ok(inside) => {
                    let inside = inside.map(|objects| (Netns::Tunnel, objects));
                    seen.state.namespaces.extend(inside);
                }
                Err(error) => drop(seen.errors.insert(None, error)),
            }
        }
        for (key, inside) in &look.sandboxes {
            match self.look_inside(key, inside) {
                Ok(objects) => {
                    seen.state.namespaces.insert(Netns::Sandbox(key.clone()), objects);
                }
                Err(error) => drop(seen.errors.insert(Some(key.clone()), error)),
            }
        }
        seen
    }

    fn execute(&mut self, ops: &[Op]) -> Vec<Result<(), KernelError>> {
        execute::execute(self, ops)
    }

    fn release(&mut self, wanted: &BTreeMap<String, NetnsRef>) {
        let all = std::mem::take(&mut self.sandboxes).into_iter();
        let (kept, gone) = all.partition(|(key, _)| wanted.contains_key(key));
        self.sandboxes = kept;
        close(gone);
    }

    fn held(&self) -> Vec<String> {
        self.sandboxes.keys().cloned().collect()
    }

    fn open_queue(&mut self, key: &str, netns: &NetnsRef) -> bool {
        if !skeleton::can_hold_packets(&self.skeletons) || self.open_sandbox(key, netns).is_err() {
            return false;
        }
        self.sandboxes.get_mut(key).is_some_and(|Inside { queue, netns, .. }| {
            let open = || netns.enter(&self.home, Queue::open).flatten();
            let warn = |error: &KernelError| {
                tracing::warn!(sandbox = key, %error, "cannot load VIPs on demand; loading all");
            };
            queue.get_or_insert_with(|| open().inspect_err(warn)).is_ok()
        })
    }
}
