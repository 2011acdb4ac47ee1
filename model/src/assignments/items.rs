//! The map of a node's assignments.

use std::{collections::BTreeMap, ops::Index, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer, ser::SerializeMap as _};

use super::{Item, Key};
use crate::id::ServiceId;

const FIRST_SERVICE: Key = Key::Service(ServiceId::from_bytes([u8::MIN; 32]));

/// Items in the order of their keys. A network may have thousands of services, so copies share
/// those until one of them changes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Items {
    services: Arc<BTreeMap<Key, Item>>,
    others: BTreeMap<Key, Item>,
}

impl Items {
    /// Returns the items of services. Equal pointers imply equal contents.
    pub fn services(&self) -> &Arc<BTreeMap<Key, Item>> {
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

    pub fn get(&self, key: &Key) -> Option<&Item> {
        if matches!(key, Key::Service(_)) { self.services.get(key) } else { self.others.get(key) }
    }

    pub fn get_mut(&mut self, key: &Key) -> Option<&mut Item> {
        self.part_mut(key).get_mut(key)
    }

    pub fn insert(&mut self, key: Key, item: Item) -> Option<Item> {
        self.part_mut(&key).insert(key, item)
    }

    pub fn remove(&mut self, key: &Key) -> Option<Item> {
        self.part_mut(key).remove(key)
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

    fn part_mut(&mut self, key: &Key) -> &mut BTreeMap<Key, Item> {
        match key {
            Key::Service(_) => Arc::make_mut(&mut self.services),
            _ => &mut self.others,
        }
    }
}

impl Index<&Key> for Items {
    type Output = Item;

    fn index(&self, key: &Key) -> &Item {
        if matches!(key, Key::Service(_)) { &self.services[key] } else { &self.others[key] }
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
        let mut all = Self::default();
        all.extend(items);
        all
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
