//! The difference between two values of [`Zones`], for a server in another process.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use itertools::{EitherOrBoth, Itertools as _};
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

use super::{Names, Network, RemoteNameFilter, SharedName, SharedNames, Synced, Zones};
use crate::ports::ListedService;

/// New values of keys; `None` removes one.
type Changes<K, V> = Vec<(K, Option<V>)>;

#[derive(Debug, Serialize, Deserialize)]
pub struct ZonesUpdate {
    networks: Changes<String, NetworkUpdate>,
    /// `None` if it is unchanged.
    remote_names: Option<RemoteNameFilter>,
    synced: Synced,
    unreached: BTreeSet<IpAddr>,
}

/// Only the shared names are many enough to be worth a difference.
#[derive(Debug, Serialize, Deserialize)]
struct NetworkUpdate {
    name: String,
    subnets: Vec<IpNet>,
    own: Names,
    with_starting: Names,
    listed: BTreeMap<String, Vec<Arc<ListedService>>>,
    shared_names: Changes<String, SharedName>,
    shared_pointers: Changes<IpAddr, Vec<Vec<u8>>>,
}

impl Zones {
    /// Returns the update that turns these zones into `next`.
    pub fn update_to(&self, next: &Self) -> ZonesUpdate {
        let removed = self.networks.keys().filter(|key| !next.networks.contains_key(*key));
        let mut networks = Vec::from_iter(removed.map(|key| (key.clone(), None)));
        for (key, new) in next.networks.iter().filter(|(key, new)| self.network(key) != Some(new)) {
            let old = self.shared_names(key);
            let update = NetworkUpdate {
                name: new.name.clone(),
                subnets: new.subnets.clone(),
                own: new.own.clone(),
                with_starting: new.with_starting.clone(),
                listed: new.listed.clone(),
                shared_names: changes(&old.names, &new.shared.names),
                shared_pointers: changes(&old.pointers, &new.shared.pointers),
            };
            networks.push((key.clone(), Some(update)));
        }
        ZonesUpdate {
            networks,
            remote_names: (self.remote_names != next.remote_names)
                .then(|| next.remote_names.clone()),
            synced: next.synced,
            unreached: next.unreached.clone(),
        }
    }

    pub fn apply(&mut self, update: ZonesUpdate) {
        for (key, network) in update.networks {
            let Some(NetworkUpdate {
                name,
                subnets,
                own,
                with_starting,
                listed,
                shared_names,
                shared_pointers,
            }) = network
            else {
                self.networks.remove(&key);
                continue;
            };
            let mut shared = self.shared_names(&key);
            apply(&mut shared.names, shared_names);
            apply(&mut shared.pointers, shared_pointers);
            self.networks
                .insert(key, Network { name, subnets, own, shared, with_starting, listed });
        }
        self.subnets = self.networks.values().flat_map(|network| network.subnets.clone()).collect();
        if let Some(remote_names) = update.remote_names {
            self.remote_names = remote_names;
        }
        self.synced = update.synced;
        self.unreached = update.unreached;
    }

    fn shared_names(&self, key: &str) -> SharedNames {
        self.network(key).map(|network| network.shared.clone()).unwrap_or_default()
    }
}

fn changes<K: Ord + Clone, V: PartialEq + Clone>(
    old: &RedBlackTreeMapSync<K, V>,
    new: &RedBlackTreeMapSync<K, V>,
) -> Changes<K, V> {
    let pairs = old.iter().merge_join_by(new.iter(), |(left, _), (right, _)| left.cmp(right));
    let changed = pairs.filter_map(|pair| match pair {
        EitherOrBoth::Both((_, before), (_, after))
            if std::ptr::eq(before, after) || before == after =>
        {
            None
        }
        EitherOrBoth::Both(_, (key, value)) | EitherOrBoth::Right((key, value)) => {
            Some((key.clone(), Some(value.clone())))
        }
        EitherOrBoth::Left((key, _)) => Some((key.clone(), None)),
    });
    changed.collect()
}

fn apply<K: Ord, V>(map: &mut RedBlackTreeMapSync<K, V>, changes: Changes<K, V>) {
    for (key, value) in changes {
        match value {
            Some(value) => map.insert_mut(key, value),
            None => _ = map.remove_mut(&key),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::btree_map, prelude::*};

    use super::*;
    use crate::{NameHolder, NetworkNames};

    fn network((key, members): (String, BTreeMap<String, u8>)) -> NetworkNames {
        let mut network = NetworkNames { key, ..NetworkNames::default() };
        for (name, host) in members {
            let address = IpAddr::from([10, 0, 0, host]);
            network.shared.set(NameHolder::Member, &name, &[address], true);
            network.shared.set_reverse(address, &name, true);
            network.subnets.push(address.into());
            network.starting.insert(name, vec![address]);
        }
        network
    }

    fn zones() -> impl Strategy<Value = Zones> {
        (btree_map("[mn]", btree_map("[a-d]", 0..3u8, 0..4), 0..3), 0..2u8).prop_map(
            |(networks, key)| {
                Zones::new(
                    networks.into_iter().map(network),
                    RemoteNameFilter::new([key; 16], Arc::default()),
                    Synced::Complete,
                )
            },
        )
    }

    proptest! {
        #[test]
        fn update_leads_to_the_next_zones(mut first in zones(), next in zones()) {
            first.apply(first.update_to(&next));
            prop_assert!(first.update_to(&next).networks.is_empty());
            prop_assert_eq!(first, next);
        }
    }
}
