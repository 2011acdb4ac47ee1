//! Differences between two revisions of a node's assignments.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use super::{Assignments, ClusterItem, Item, Key};

/// A difference between two sets of assignments.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Change {
    /// The item was added or changed.
    Set(Key, Item),
    /// The item was removed.
    Drop(Key),
    /// Only the members and names of the cluster have changed.
    Cluster {
        members: Patch<IpAddr>,
        labels: Patch<u64>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        host_addresses: Option<Patch<IpAddr>>,
    },
}

/// The difference between two sets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Patch<T> {
    added: Vec<T>,
    removed: Vec<T>,
}

impl<T: Copy + Ord> Patch<T> {
    fn between(old: &BTreeSet<T>, new: &BTreeSet<T>) -> Self {
        if std::ptr::eq(old, new) {
            return Self { added: Vec::new(), removed: Vec::new() };
        }
        let (added, removed) = old.symmetric_difference(new).partition(|it| new.contains(it));
        Self { added, removed }
    }

    fn apply(self, set: &mut Arc<BTreeSet<T>>) {
        if self.added.is_empty() && self.removed.is_empty() {
            return;
        }
        let set = Arc::make_mut(set);
        for value in &self.removed {
            set.remove(value);
        }
        set.extend(self.added);
    }
}

impl Change {
    /// Returns a change from `old` to `new` that is smaller than `new`, if there is one.
    pub fn patch(old: &Item, new: &Item) -> Option<Self> {
        let (Item::Cluster(old), Item::Cluster(new)) = (old, new) else { return None };
        let ClusterItem {
            id,
            data_path_port,
            wireguard_port,
            members,
            host_addresses,
            interfaces,
            addresses,
            no_vxlan,
            managers,
            manager_ids,
            labels,
            revoked_clients,
            roots,
        } = new;
        let same = (old.id, old.data_path_port, old.wireguard_port)
            == (*id, *data_path_port, *wireguard_port)
            && (&old.addresses, &old.interfaces, &old.no_vxlan)
                == (addresses, interfaces, no_vxlan)
            && (&old.managers, &old.manager_ids, &old.revoked_clients, &old.roots)
                == (managers, manager_ids, revoked_clients, roots);
        same.then(|| Self::Cluster {
            members: Patch::between(&old.members, members),
            labels: Patch::between(&old.labels, labels),
            host_addresses: (old.host_addresses != *host_addresses)
                .then(|| Patch::between(&old.host_addresses, host_addresses)),
        })
    }
}

impl Assignments {
    /// Returns the changes that turn this into `next`.
    pub fn changes_to(&self, next: &Self) -> Vec<Change> {
        let (old, new) = (&self.items, &next.items);
        let mut changes = changes_between(old.others(), new.others());
        changes.extend(old.services().changes_to(new.services()));
        changes
    }

    /// Applies changes that lead to `revision`.
    pub fn take(&mut self, changes: Vec<Change>, revision: u64) {
        for change in changes {
            match change {
                Change::Set(key, item) => {
                    self.items.insert(key, item);
                }
                Change::Drop(key) => {
                    self.items.remove(&key);
                }
                Change::Cluster { members, labels, host_addresses } => {
                    if let Some(cluster) = self.items.cluster_mut() {
                        members.apply(&mut cluster.members);
                        labels.apply(&mut cluster.labels);
                        if let Some(patch) = host_addresses {
                            patch.apply(&mut cluster.host_addresses);
                        }
                    }
                }
            }
        }
        self.revision = revision;
    }
}

pub(super) fn changes_between(
    old: &BTreeMap<Key, Item>,
    next: &BTreeMap<Key, Item>,
) -> Vec<Change> {
    let (mut old, mut gone, mut new) = (old.iter().peekable(), Vec::new(), Vec::new());
    for (key, item) in next {
        while let Some((key, _)) = old.next_if(|(old, _)| *old < key) {
            gone.push(*key);
        }
        if old.next_if(|(old, _)| *old == key).is_none_or(|(_, old)| old != item) {
            new.push(Change::Set(*key, item.clone()));
        }
    }
    gone.into_iter().chain(old.map(|(key, _)| *key)).map(Change::Drop).chain(new).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ClusterId;

    fn cluster(data_path_port: u16, numbers: &[u8]) -> Item {
        Item::Cluster(ClusterItem {
            host_addresses: Default::default(),
            interfaces: Default::default(),
            id: ClusterId::from_bytes([1; 32]),
            data_path_port,
            wireguard_port: 51820,
            members: Arc::new(numbers.iter().map(|number| [192, 0, 2, *number].into()).collect()),
            addresses: BTreeMap::new(),
            managers: BTreeSet::new(),
            manager_ids: BTreeSet::new(),
            no_vxlan: BTreeSet::new(),
            labels: Arc::new(numbers.iter().copied().map(u64::from).collect()),
            revoked_clients: BTreeSet::new(),
            roots: None,
        })
    }

    #[test]
    fn patch_adds_and_removes_members_and_names_only() {
        let (old, new) = (cluster(4789, &[1, 2]), cluster(4789, &[2, 3]));
        assert_eq!(Change::patch(&old, &cluster(4790, &[2, 3])), None);
        let patch = Change::patch(&old, &new).unwrap();
        let mut held = Assignments { revision: 1, items: [(Key::Cluster, old)].into() };
        held.take(vec![patch], 2);
        assert_eq!(held.items[&Key::Cluster], new);
    }
}
