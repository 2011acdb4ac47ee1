//! Objects by ID, with an index of their references to other objects, so that finding the tasks of
//! a node does not require a search of all tasks.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use siphasher::sip::SipHasher13;

use super::{
    difference::{Pair, differences},
    journal::Journal,
};
use crate::{
    id::{AttachmentId, NetworkId, NodeId, ServiceId, TaskId},
    object::{Attachment, Network, Node, NodeState, Service, Task},
    spec::Role,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Referent {
    Node(NodeId),
    /// In place of the node of a task that has none.
    NoNode,
    Network(NetworkId),
    Service(ServiceId),
    Address(NetworkId, IpAddr),
    /// The address that the task of a service must have.
    FixedAddress(IpAddr),
    /// An address that a slot of a service keeps between its tasks.
    SlotAddress(NetworkId, IpAddr),
    /// The services of one-off commands.
    OneOff,
    /// One of several networks of a service.
    OneOfNetworks(NetworkId),
    /// Hash of a name or alias in lower case. Different names may have the same.
    Name(u64),
    /// Services with published ports, and the ingress networks.
    Ingress,
    /// Services with constraints on services.
    Affinity,
    /// Services that name a database of which they are members.
    Members,
    DefaultNetwork,
    /// Services with a primary check.
    Primary,
    /// Draining tasks that nodes may still send new connections to.
    Withdrawal,
    /// The address of a node, or of its data path.
    Host(IpAddr),
    Managers,
    SilentNodes,
    NodesWithoutVxlan,
}

impl Referent {
    pub(super) fn name(name: &str) -> Self {
        Self::Name(SipHasher13::new().hash(name.to_ascii_lowercase().as_bytes()))
    }
}

/// An object with references to others.
pub(super) trait Refers {
    type Id: Copy + Ord;

    fn referents(&self) -> Vec<Referent>;
}

impl Refers for Node {
    type Id = NodeId;

    fn referents(&self) -> Vec<Referent> {
        let hosts = [self.description.address.ip(), self.description.data_path].map(Referent::Host);
        let manager = (self.spec.role == Role::Manager).then_some(Referent::Managers);
        let silent = (self.state == NodeState::Silent).then_some(Referent::SilentNodes);
        let closed = self.description.no_vxlan.then_some(Referent::NodesWithoutVxlan);
        hosts.into_iter().chain(manager).chain(silent).chain(closed).collect()
    }
}

impl Refers for Task {
    type Id = TaskId;

    fn referents(&self) -> Vec<Referent> {
        let node = self.node.map_or(Referent::NoNode, Referent::Node);
        let waits = self.drain.filter(|it| !it.withdrawn && !self.status.state.is_final());
        let withdrawal = waits.map(|_| Referent::Withdrawal);
        [node, Referent::Service(self.service)].into_iter().chain(withdrawal).collect()
    }
}

impl Refers for Network {
    type Id = NetworkId;

    fn referents(&self) -> Vec<Referent> {
        let default = self.spec.is_default().then_some(Referent::DefaultNetwork);
        self.spec.ingress.then_some(Referent::Ingress).into_iter().chain(default).collect()
    }
}

impl Refers for Attachment {
    type Id = AttachmentId;

    fn referents(&self) -> Vec<Referent> {
        let node = self.node.map(Referent::Node);
        let addresses = self.addresses.iter();
        let addresses = addresses.map(|address| Referent::Address(self.network, *address));
        node.into_iter().chain([Referent::Network(self.network)]).chain(addresses).collect()
    }
}

impl Refers for Service {
    type Id = ServiceId;

    fn referents(&self) -> Vec<Referent> {
        let vips = self.vips.iter().flat_map(|(network, addresses)| {
            addresses.iter().map(|address| Referent::Address(*network, *address))
        });
        let networks = self.spec.networks.iter().map(|usage| match self.spec.networks.len() {
            1 => Referent::Network(usage.network),
            _ => Referent::OneOfNetworks(usage.network),
        });
        let ingress = self.spec.is_exposed().then_some(Referent::Ingress);
        let aliases = self.spec.networks.iter().flat_map(|usage| &usage.aliases);
        let names = aliases.chain([&self.spec.name]).map(|name| Referent::name(name));
        let affinity = self.spec.placement.affinities().next().map(|_| Referent::Affinity);
        let fixed = self.spec.container.addresses.iter().copied().map(Referent::FixedAddress);
        let one_off = self.spec.container.one_off.map(|_| Referent::OneOff);
        let kept = self.slot_addresses.values().flatten().flat_map(|(network, addresses)| {
            addresses.iter().map(|address| Referent::SlotAddress(*network, *address))
        });
        vips.chain(networks)
            .chain(kept)
            .chain(ingress)
            .chain(fixed)
            .chain(one_off)
            .chain(self.spec.primary_check.as_ref().map(|_| Referent::Primary))
            .chain(self.database().map(|_| Referent::Members))
            .chain(affinity)
            .chain(names)
            .collect()
    }
}

/// Objects with an index of their references. Snapshots contain only the objects.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Indexed<T: Refers> {
    objects: RedBlackTreeMapSync<T::Id, Arc<T>>,
    /// Has the objects and not just their IDs, because each search of a large tree misses the cache.
    index: RedBlackTreeMapSync<Referent, RedBlackTreeMapSync<T::Id, Arc<T>>>,
    journal: Journal<T::Id>,
}

impl<T: Refers> Default for Indexed<T> {
    fn default() -> Self {
        Self {
            objects: RedBlackTreeMapSync::default(),
            index: RedBlackTreeMapSync::default(),
            journal: Journal::default(),
        }
    }
}

impl<T: Refers> Indexed<T> {
    pub(super) fn get(&self, id: &T::Id) -> Option<&Arc<T>> {
        self.objects.get(id)
    }

    pub(super) fn contains_key(&self, id: &T::Id) -> bool {
        self.objects.contains_key(id)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Arc<T>> {
        self.objects.values()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&T::Id, &Arc<T>)> {
        self.objects.iter()
    }

    /// Returns the objects that differ in `next`, ordered by ID.
    pub(super) fn differences<'a>(&'a self, next: &'a Self) -> Vec<Pair<'a, T>> {
        let Some(ids) = next.journal.between(&self.journal) else {
            return differences(self.iter(), next.iter());
        };
        let pairs = ids.iter().map(|id| Pair { old: self.get(id), new: next.get(id) });
        pairs.filter(Pair::differs).collect()
    }

    /// Returns the objects that refer to `referent`, ordered by ID.
    pub(super) fn of(&self, referent: Referent) -> impl Iterator<Item = &Arc<T>> {
        self.index.get(&referent).into_iter().flat_map(|objects| objects.values())
    }

    /// Returns whether an object refers to `referent`.
    pub(super) fn refers(&self, referent: Referent) -> bool {
        self.index.contains_key(&referent)
    }

    pub(super) fn insert_mut(&mut self, id: T::Id, object: Arc<T>) {
        let new = object.referents();
        let old = self.objects.get(&id).map(|old| old.referents()).unwrap_or_default();
        if old != new {
            let kept = BTreeSet::from_iter(&new);
            self.forget(id, old.into_iter().filter(|it| !kept.contains(it)).collect());
        }
        for referent in new {
            let object = Arc::clone(&object);
            match self.index.get_mut(&referent) {
                Some(objects) => objects.insert_mut(id, object),
                None => self.index.insert_mut(referent, [(id, object)].into_iter().collect()),
            }
        }
        self.objects.insert_mut(id, object);
        self.journal.record(id);
    }

    pub(super) fn remove_mut(&mut self, id: &T::Id) {
        let old = self.objects.get(id).map(|old| old.referents());
        self.forget(*id, old.unwrap_or_default());
        self.objects.remove_mut(id);
        self.journal.record(*id);
    }

    fn forget(&mut self, id: T::Id, referents: Vec<Referent>) {
        for referent in referents {
            let Some(objects) = self.index.get_mut(&referent) else { continue };
            objects.remove_mut(&id);
            if objects.is_empty() {
                self.index.remove_mut(&referent);
            }
        }
    }
}

impl<T: Refers + Serialize> Serialize for Indexed<T>
where
    T::Id: Serialize,
{
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.objects.serialize(serializer)
    }
}

impl<'de, T: Refers + Deserialize<'de>> Deserialize<'de> for Indexed<T>
where
    T::Id: Deserialize<'de>,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let objects = RedBlackTreeMapSync::<T::Id, Arc<T>>::deserialize(deserializer)?;
        let mut indexed = Self::default();
        objects.iter().for_each(|(id, object)| indexed.insert_mut(*id, Arc::clone(object)));
        Ok(indexed)
    }
}
