//! Keyed hashes of the names in use, from which a node can tell that a name exists.

use std::collections::BTreeMap;

use siphasher::sip::SipHasher24;

use crate::{id::ClusterId, object::Service, state::State};

/// Returns the hash that stands for a name in use: `SipHash`-2-4 of the lower-cased name, keyed
/// with the first half of the cluster's ID.
pub fn label_hash(cluster: ClusterId, label: &str) -> u64 {
    keyed_hash(&label_key(cluster), label)
}

pub(super) fn keyed_hash(key: &[u8; 16], label: &str) -> u64 {
    SipHasher24::new_with_key(key).hash(label.to_ascii_lowercase().as_bytes())
}

/// Returns the key of [`label_hash`].
pub fn label_key(cluster: ClusterId) -> [u8; 16] {
    let text = cluster.to_string();
    let mut key = [0; 16];
    key.copy_from_slice(&text.as_bytes()[..16]);
    key
}

/// The hashes of the names and aliases of all services, each with the number of its uses.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ServiceLabels(BTreeMap<u64, usize>);

impl ServiceLabels {
    pub fn of(state: &State) -> Self {
        let mut labels = Self::default();
        if let Some(key) = state.cluster().map(|cluster| label_key(cluster.id)) {
            state.services().for_each(|service| labels.add(&key, service));
        }
        labels
    }

    /// Turns the labels of `old` into those of `new`.
    pub fn advance(&mut self, old: &State, new: &State) {
        let id = |state: &State| state.cluster().map(|cluster| cluster.id);
        let Some(key) = id(new).filter(|new| Some(*new) == id(old)).map(label_key) else {
            *self = Self::of(new);
            return;
        };
        for service in old.changed_services(new) {
            service.new.inspect(|service| self.add(&key, service));
            for hash in service.old.into_iter().flat_map(|service| hashes(&key, service)) {
                match self.0.get_mut(&hash) {
                    Some(uses) if *uses > 1 => *uses -= 1,
                    _ => drop(self.0.remove(&hash)),
                }
            }
        }
    }

    pub(super) fn hashes(&self) -> impl Iterator<Item = u64> {
        self.0.keys().copied()
    }

    fn add(&mut self, key: &[u8; 16], service: &Service) {
        hashes(key, service).for_each(|hash| *self.0.entry(hash).or_default() += 1);
    }
}

fn hashes(key: &[u8; 16], service: &Service) -> impl Iterator<Item = u64> {
    let aliases = service.spec.networks.iter().flat_map(|usage| &usage.aliases);
    std::iter::once(&service.spec.name).chain(aliases).map(|label| keyed_hash(key, label))
}
