//! The map of a node's assignments.

use std::{collections::BTreeMap, ops::Index};

use serde::{Deserialize, Deserializer, Serialize, Serializer, ser::SerializeMap as _};

use super::{ClusterItem, Item, Key, ServiceItems};
use crate::id::ServiceId;

const FIRST_SERVICE: Key = Key::Service(ServiceId::from_bytes([u8::MIN; 32]));

/// Items in the order of their keys.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Items {
    services: ServiceItems,
    others: BTreeMap<Key, Item>,
}

impl Items {
    pub fn services(&self) -> &ServiceItems {
        &self.services
    }

    /// Returns all items except those of services.
    pub fn others(&self) -> &BTreeMap<Key, Item> {
        &self.others
    }

    /// Returns all items except those of services, for changes in place.
    pub fn others_mut(&mut self) -> impl Iterator<Item = &mut Item> {
        self.others.values_mut()
    }

    pub(super) fn others_with_keys_mut(&mut self) -> impl Iterator<Item = (&Key, &mut Item)> {
        self.others.iter_mut()
    }

    pub fn get(&self, key: &Key) -> Option<&Item> {
        match key {
            Key::Service(id) => self.services.get(*id),
            _ => self.others.get(key),
        }
    }

    pub(super) fn cluster_mut(&mut self) -> Option<&mut ClusterItem> {
        match self.others.get_mut(&Key::Cluster)? {
            Item::Cluster(cluster) => Some(cluster),
            _ => None,
        }
    }

    pub fn insert(&mut self, key: Key, item: Item) -> Option<Item> {
        match key {
            Key::Service(id) => self.services.insert(id, item),
            _ => self.others.insert(key, item),
        }
    }

    pub fn remove(&mut self, key: &Key) -> Option<Item> {
        match key {
            Key::Service(id) => self.services.remove(*id),
            _ => self.others.remove(key),
        }
    }

    pub fn remove_secrets(&mut self) {
        self.others.retain(|_, item| !matches!(item, Item::Secret(_)));
    }

    pub fn len(&self) -> usize {
        self.services.len() + self.others.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Key, &Item)> {
        let before = self.others.range(..FIRST_SERVICE);
        before.chain(self.services.iter()).chain(self.others.range(FIRST_SERVICE..))
    }

    pub fn values(&self) -> impl Iterator<Item = &Item> {
        self.iter().map(|(_, item)| item)
    }
}

impl Index<&Key> for Items {
    type Output = Item;

    fn index(&self, key: &Key) -> &Item {
        self.get(key).expect("no item for the key")
    }
}

impl Extend<(Key, Item)> for Items {
    fn extend<I: IntoIterator<Item = (Key, Item)>>(&mut self, items: I) {
        for (key, item) in items {
            self.insert(key, item);
        }
    }
}

impl FromIterator<(Key, Item)> for Items {
    fn from_iter<I: IntoIterator<Item = (Key, Item)>>(items: I) -> Self {
        let mut services = ServiceItems::default();
        let others = items.into_iter().filter_map(|(key, item)| match key {
            Key::Service(id) => services.insert(id, item).and(None),
            _ => Some((key, item)),
        });
        Self { others: others.collect(), services }
    }
}

impl<const N: usize> From<[(Key, Item); N]> for Items {
    fn from(items: [(Key, Item); N]) -> Self {
        Self::from_iter(items)
    }
}

impl Serialize for Items {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len()))?;
        self.iter().try_for_each(|(key, item)| map.serialize_entry(key, item))?;
        map.end()
    }
}

impl<'de> Deserialize<'de> for Items {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::<Key, Item>::deserialize(deserializer).map(Self::from_iter)
    }
}
