//! Keyed hashes of the names in use, from which a node can tell that a name exists.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use siphasher::sip::SipHasher24;

use crate::{id::ClusterId, object::Service, stack, state::State};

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

/// The hashes of the names and aliases of all services, and of `STACK NAME` for those of stacks.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ServiceLabels {
    hashes: Arc<BTreeSet<u64>>,
    /// Number of uses of each hash.
    uses: BTreeMap<u64, usize>,
}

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
                match self.uses.get_mut(&hash) {
                    Some(uses) if *uses > 1 => *uses -= 1,
                    _ => {
                        self.uses.remove(&hash);
                        Arc::make_mut(&mut self.hashes).remove(&hash);
                    }
                }
            }
        }
    }

    /// Returns the hashes and `others`. Without others, nothing is copied.
    pub(super) fn with(&self, others: impl Iterator<Item = u64>) -> Arc<BTreeSet<u64>> {
        let mut all = Arc::clone(&self.hashes);
        for hash in others {
            Arc::make_mut(&mut all).insert(hash);
        }
        all
    }

    fn add(&mut self, key: &[u8; 16], service: &Service) {
        for hash in hashes(key, service) {
            let uses = self.uses.entry(hash).or_default();
            *uses += 1;
            if *uses == 1 {
                Arc::make_mut(&mut self.hashes).insert(hash);
            }
        }
    }
}

fn hashes(key: &[u8; 16], service: &Service) -> impl Iterator<Item = u64> {
    let aliases = service.spec.networks.iter().flat_map(|usage| &usage.aliases);
    let in_stack = stack::name(&service.spec.labels).and_then(|stack| {
        let short = service.spec.name.strip_prefix(stack)?.strip_prefix('_')?;
        Some(keyed_hash(key, &format!("{stack} {short}")))
    });
    let names = std::iter::once(&service.spec.name).chain(aliases);
    names.map(|label| keyed_hash(key, label)).chain(in_stack)
}
