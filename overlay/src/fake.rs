//! In-memory kernel that follows the real one's rules and fails on demand. Pure.
//!
//! Referenced objects must exist, removing a link removes its dependants, both ends of a veth are
//! removed together, and an existing object cannot be created again. Used by the planner's property
//! tests and by whole-cluster simulations.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use weft_wireguard::{Config, Status};

use crate::dataplane::MacvlanMode;
use crate::dataplane::NetnsRef;
use crate::kernel::engine::WireEngine;
use crate::kernel::state::{
    self, Fdb, KernelState, Link, LinkKind, Netns, Object, Objects, Op, Setting, Switch, Table,
    Verb, put, setting,
};
use crate::kernel::{Facts, Kernel, KernelError, Look, Observation, route, wireguard};
use crate::names::{self, ALIAS_PREFIX, Mac};

mod links;

#[cfg(test)]
mod tests;

/// One end of a veth: its namespace and its name.
type End = (Netns, String);

#[derive(Clone, Debug, Default)]
pub struct FakeKernel {
    /// All objects, ours or not. A sandbox exists if its namespace is present.
    pub state: KernelState,
    pub facts: Facts,
    /// Injected failures of the next operations: `true` makes one fail without any effect.
    pub failures: VecDeque<bool>,
    /// Kinds of devices that this kernel does not support.
    pub without: Vec<&'static str>,
    /// Userspace WireGuard engine.
    pub engine: FakeEngine,
    /// Both ends of each veth.
    pairs: BTreeSet<(End, End)>,
    held: BTreeSet<String>,
}

/// In-memory userspace WireGuard engine.
#[derive(Clone, Debug, Default)]
pub struct FakeEngine {
    /// Configuration that was set last.
    pub config: Config,
    /// Whether the engine is unreachable.
    pub away: bool,
    pub status: Status,
}

impl FakeEngine {
    fn answer(&self) -> Result<(), KernelError> {
        let message = "the userspace WireGuard engine is not reachable".to_owned();
        if self.away { Err(KernelError::Engine { message }) } else { Ok(()) }
    }
}

impl WireEngine for FakeEngine {
    fn config(&mut self) -> Result<Config, KernelError> {
        self.answer().map(|()| self.config.without_private_keys())
    }

    fn configure(&mut self, config: &Config) -> Result<(), KernelError> {
        self.answer()?;
        self.config = config.clone();
        Ok(())
    }

    fn status(&mut self) -> Result<Status, KernelError> {
        self.answer().map(|()| self.status.clone())
    }
}

impl FakeKernel {
    /// Creates a host with these kernel parameters and nothing else.
    pub fn new<'a>(parameters: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let mut fake = Self::default();
        let host = fake.state.namespaces.entry(Netns::Host).or_default();
        for (path, value) in parameters {
            put(host, setting(path, value));
        }
        fake
    }

    /// Adds a namespace, as the start of a container does.
    pub fn open_sandbox(&mut self, key: &str) {
        let inside = self.state.namespaces.entry(Netns::Sandbox(key.to_owned())).or_default();
        put(inside, links::loopback());
        for (path, value) in [
            ("net/ipv4/ping_group_range", "1 0"),
            ("net/ipv4/ip_unprivileged_port_start", "1024"),
            ("net/ipv4/tcp_mtu_probing", "0"),
        ] {
            put(inside, setting(path, value));
        }
    }

    /// Removes a namespace, with its ends of veths and their peers in the host.
    pub fn close_sandbox(&mut self, key: &str) {
        let gone = Netns::Sandbox(key.to_owned());
        let ends: Vec<End> = self.pairs.iter().flat_map(|(a, b)| [a.clone(), b.clone()]).collect();
        for (netns, name) in ends.into_iter().filter(|(netns, _)| *netns == gone) {
            self.remove_link(&netns, &name);
        }
        self.state.namespaces.remove(&Netns::Sandbox(key.to_owned()));
        self.held.remove(key);
    }

    /// Executes one operation without injected failures, as a manual change would.
    pub fn execute_manually(&mut self, op: &Op) -> Result<(), KernelError> {
        if !self.state.namespaces.contains_key(&op.netns) {
            return Err(refused(libc::ENOENT));
        }
        match op.verb {
            Verb::Remove => self.remove(&op.netns, &op.object),
            Verb::Add => self.add(&op.netns, &op.object),
            Verb::Change => match &op.object {
                Object::Link(name, link) => self.configure(&op.netns, name, link),
                other => self.write(&op.netns, other, None),
            },
            Verb::AddPair { ref sandbox, ref name, ref inner } => {
                self.add_pair(&op.netns, &op.object, sandbox, name, inner)
            }
        }
    }

    fn objects(&mut self, netns: &Netns) -> &mut Objects {
        self.state.namespaces.entry(netns.clone()).or_default()
    }

    fn add(&mut self, netns: &Netns, object: &Object) -> Result<(), KernelError> {
        let duplicate = self.objects(netns).get(&object.key()).cloned();
        match object {
            Object::Link(name, link) => self.add_link(netns, name, link),
            Object::Namespace | Object::Switch(_) if duplicate.is_some() => {
                Err(refused(libc::EEXIST))
            }
            Object::Namespace => {
                put(self.objects(netns), Object::Namespace);
                self.open_tunnel();
                Ok(())
            }
            Object::Switch(Switch { network: None, .. }) => Err(refused(libc::ENOENT)),
            Object::Switch(switch) => {
                put(self.objects(netns), object.clone());
                self.add_device(netns, &switch.name, switch.mac)
            }
            other => self.write(netns, other, duplicate.as_ref()),
        }
    }

    /// Adds or replaces any object except a link.
    fn write(
        &mut self,
        netns: &Netns,
        object: &Object,
        duplicate: Option<&Object>,
    ) -> Result<(), KernelError> {
        let objects = self.objects(netns);
        for name in object.links() {
            if state::link(objects, name).is_none() {
                return Err(KernelError::NoLink { name: name.to_owned() });
            }
        }
        if let Some(errno) = object.refusal(duplicate, objects) {
            return Err(refused(errno));
        }
        let mut stored = object.clone();
        match (&mut stored, objects.get(&object.key())) {
            (Object::Table(table, _), _) => remove_elements(objects, *table),
            (Object::Sysctl(..), None) => return Err(refused(libc::ENOENT)),
            (Object::Sysctl(_, setting), _) => *setting = Setting::Is(setting.text()),
            (Object::Peer(peer), Some(Object::Peer(old))) => {
                peer.endpoint = peer.endpoint.or(old.endpoint)
            }
            (Object::Wire(config), _) => return self.engine.configure(config),
            (Object::Flows(_) | Object::Namespace | Object::Link(..), _) => {
                return Err(refused(libc::EINVAL));
            }
            _ => {}
        }
        put(objects, stored);
        Ok(())
    }

    fn remove(&mut self, netns: &Netns, object: &Object) -> Result<(), KernelError> {
        match object {
            Object::Flows(_) => {}
            Object::Wire(_) => self.engine.configure(&Config::default())?,
            Object::Link(name, _) => {
                if state::link(self.objects(netns), name).is_none() {
                    return Err(refused(libc::ENODEV));
                }
                self.remove_link(netns, name);
            }
            other => match self.objects(netns).remove(&other.key()).ok_or(refused(libc::ENOENT))? {
                Object::Namespace => self.close_tunnel(),
                Object::Table(table, _) => remove_elements(self.objects(netns), table),
                Object::Switch(Switch { name, .. }) => {
                    self.remove_link(netns, &name);
                    self.objects(netns).retain(|_, object| {
                        !matches!(object, Object::SwitchPort(port) if port.bridge == name)
                    });
                }
                _ => {}
            },
        }
        Ok(())
    }
}

fn refused(errno: i32) -> KernelError {
    KernelError::errno("fake kernel", errno)
}

fn remove_elements(objects: &mut Objects, table: Table) {
    objects.retain(|key, _| !matches!(key, state::Key::Element(set, _) if set.table() == table));
}

impl Kernel for FakeKernel {
    fn observe(&mut self, look: &Look) -> Observation {
        let mut seen = Observation { facts: self.facts, ..Observation::default() };
        if let Some(host) = &look.host {
            let ours_in_host = |name: &str, link: &Link| {
                link.alias.starts_with(ALIAS_PREFIX)
                    || names::is_derived(name)
                    || host.links.contains(name)
            };
            let objects = self.state.namespaces.get(&Netns::Host);
            let mut objects = objects.map(|all| visible(all, ours_in_host, &host.sysctls));
            if let (Some(objects), Ok(config)) = (&mut objects, self.engine.config())
                && config != Config::default()
            {
                put(objects, Object::Wire(config));
            }
            if let (Some(objects), Some(_)) = (&mut objects, &host.events) {
                objects.retain(|key, _| key.is_always_read());
            }
            seen.state.namespaces.extend(objects.map(|objects| (Netns::Host, objects)));
            let inside = self.state.namespaces.get(&Netns::Tunnel);
            let inside = inside.map(|all| visible(all, |_, _| true, &host.tunnel));
            seen.state.namespaces.extend(inside.map(|objects| (Netns::Tunnel, objects)));
        }
        for (key, inside) in &look.sandboxes {
            let netns = Netns::Sandbox(key.clone());
            let ours = |name: &str, link: &Link| {
                link.kind == LinkKind::Loopback
                    || link.alias.starts_with(ALIAS_PREFIX)
                    || inside.links.contains(name)
            };
            match self.state.namespaces.get(&netns) {
                Some(all) => {
                    self.held.insert(key.clone());
                    let mut objects = visible(all, ours, &inside.sysctls);
                    objects.retain(|_, object| {
                        !matches!(object, Object::Element(it) if inside.known_sets.contains(&it.set))
                    });
                    seen.state.namespaces.insert(netns, objects);
                }
                None => {
                    let error = KernelError::NoSandbox { key: key.clone() };
                    seen.errors.insert(Some(key.clone()), error);
                }
            }
        }
        seen
    }

    fn execute(&mut self, ops: &[Op]) -> Vec<Result<(), KernelError>> {
        ops.iter()
            .map(|op| match self.failures.pop_front() {
                Some(true) => Err(refused(libc::ENOMEM)),
                Some(false) | None => self.execute_manually(op),
            })
            .collect()
    }

    fn release(&mut self, wanted: &BTreeMap<String, NetnsRef>) {
        self.held.retain(|key| wanted.contains_key(key));
    }

    fn held(&self) -> Vec<String> {
        self.held.iter().cloned().collect()
    }
}

/// Returns the objects that a look shows: our links, their dependants, and the requested
/// parameters.
fn visible(
    all: &Objects,
    ours: impl Fn(&str, &Link) -> bool,
    parameters: &BTreeSet<String>,
) -> Objects {
    let shown = |object: &Object| match object {
        Object::Link(name, link) => ours(name, link),
        Object::Sysctl(path, _) => parameters.contains(path),
        other => other
            .links()
            .into_iter()
            .all(|name| state::link(all, name).is_some_and(|link| ours(name, link))),
    };
    all.iter().filter(|(_, object)| shown(object)).map(|(k, o)| (k.clone(), o.clone())).collect()
}
