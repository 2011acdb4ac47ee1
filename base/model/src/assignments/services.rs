//! The items of services. A network may have thousands, so copies share them in shards, and
//! changing or comparing copies costs only the shards that differ.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Change, Item, Key, change::changes_between, service_item};
use crate::{
    id::{NetworkId, ServiceId},
    object::Service,
    state::State,
};

type Shard = BTreeMap<Key, Item>;

/// Items with keys of services, in the order of their keys. No shard is empty.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServiceItems(Arc<BTreeMap<u8, Arc<Shard>>>);

impl ServiceItems {
    pub fn get(&self, id: ServiceId) -> Option<&Item> {
        self.0.get(&id.first_byte())?.get(&Key::Service(id))
    }

    pub(super) fn insert(&mut self, id: ServiceId, item: Item) -> Option<Item> {
        let shard = Arc::make_mut(&mut self.0).entry(id.first_byte()).or_default();
        Arc::make_mut(shard).insert(Key::Service(id), item)
    }

    pub(super) fn remove(&mut self, id: ServiceId) -> Option<Item> {
        let shards = Arc::make_mut(&mut self.0);
        let shard = Arc::make_mut(shards.get_mut(&id.first_byte())?);
        let removed = shard.remove(&Key::Service(id));
        if shard.is_empty() {
            shards.remove(&id.first_byte());
        }
        removed
    }

    pub fn len(&self) -> usize {
        self.0.values().map(|shard| shard.len()).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Key, &Item)> {
        self.0.values().flat_map(|shard| shard.iter())
    }

    /// Returns the changes that turn these items into `next`.
    pub fn changes_to(&self, next: &Self) -> Vec<Change> {
        if Arc::ptr_eq(&self.0, &next.0) {
            return Vec::new();
        }
        let numbers = BTreeSet::from_iter(self.0.keys().chain(next.0.keys()));
        let empty = Arc::default();
        let pairs = numbers
            .into_iter()
            .map(|number| [self, next].map(|it| it.0.get(number).unwrap_or(&empty)));
        let differing = pairs.filter(|[old, new]| !Arc::ptr_eq(old, new));
        differing.flat_map(|[old, new]| changes_between(old, new)).collect()
    }
}

/// The items of [`Group::Services`](super::Group::Services) of the networks that were asked for.
#[derive(Debug, Default)]
pub struct ServiceGroups(BTreeMap<NetworkId, ServiceItems>);

impl ServiceGroups {
    /// Returns the items of a network in `state`, which is the last one given to [`Self::advance`].
    pub fn of(&mut self, state: &State, network: NetworkId) -> ServiceItems {
        let derive = || {
            let mut items = ServiceItems::default();
            for service in state.services_only_on(network) {
                items.insert(service.id, service_item(service, |_| true).1);
            }
            items
        };
        self.0.entry(network).or_insert_with(derive).clone()
    }

    /// Turns the items of `old` into those of `new`.
    pub fn advance(&mut self, old: &State, new: &State) {
        let member = |service: &Arc<Service>| match &service.spec.networks[..] {
            [only] => Some((only.network, service.id, service_item(service, |_| true).1)),
            _ => None,
        };
        for service in old.changed_services(new) {
            let [before, after] = [service.old, service.new].map(|it| it.and_then(member));
            if before == after {
                continue;
            }
            if let Some((network, id, _)) = before {
                self.0.get_mut(&network).and_then(|items| items.remove(id));
            }
            if let Some((network, id, item)) = after {
                self.0.get_mut(&network).and_then(|items| items.insert(id, item));
            }
        }
        for network in old.changed_networks(new).iter().filter(|it| it.new.is_none()) {
            network.any().for_each(|removed| drop(self.0.remove(&removed.id)));
        }
    }
}
