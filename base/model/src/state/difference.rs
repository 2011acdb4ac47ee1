//! Objects that differ between two states, ordered by ID.

use std::sync::Arc;

use super::{Map, State};
use crate::Time;
use crate::object::{Cluster, Meta, Network, Node, Service, Task};

/// An object in two states; at least one of them has it.
pub struct Pair<'a, T> {
    pub old: Option<&'a Arc<T>>,
    pub new: Option<&'a Arc<T>>,
}

impl<'a, T> Pair<'a, T> {
    pub(super) fn differs(&self) -> bool {
        self.old.map(Arc::as_ptr) != self.new.map(Arc::as_ptr)
    }

    pub fn both(&self) -> Option<(&'a Arc<T>, &'a Arc<T>)> {
        self.old.zip(self.new)
    }

    pub fn any(&self) -> impl Iterator<Item = &'a Arc<T>> + use<'a, T> {
        self.old.into_iter().chain(self.new)
    }
}

impl State {
    /// Returns whether the cluster's object is the same, apart from the counter that each new
    /// network advances.
    pub fn has_same_cluster(&self, other: &Self) -> bool {
        match (self.cluster(), other.cluster()) {
            (Some(own), Some(other)) if own.last_vni != other.last_vni => {
                let (meta, last_vni) = (other.meta, other.last_vni);
                crate::object::Cluster { meta, last_vni, ..(**own).clone() } == **other
            }
            (own, other) => own.map(Arc::as_ptr) == other.map(Arc::as_ptr) || own == other,
        }
    }

    pub fn changed_nodes<'a>(&'a self, next: &'a Self) -> Vec<Pair<'a, Node>> {
        self.nodes.differences(&next.nodes)
    }

    pub fn changed_networks<'a>(&'a self, next: &'a Self) -> Vec<Pair<'a, Network>> {
        self.networks.differences(&next.networks)
    }

    pub fn changed_services<'a>(&'a self, next: &'a Self) -> Vec<Pair<'a, Service>> {
        self.services.differences(&next.services)
    }

    pub fn changed_secrets<'a>(&'a self, next: &'a Self) -> Vec<Pair<'a, crate::secret::Secret>> {
        of_maps(&self.secrets, &next.secrets)
    }

    /// Returns this state with a changed service as it was, to judge that change beside all others. It
    /// has the earlier releases: the one that records a change must not vouch for it.
    #[must_use]
    pub fn without_change(&self, before: &Self, change: &Pair<'_, Service>) -> Self {
        let mut state = self.clone();
        state.stack_releases.clone_from(&before.stack_releases);
        state.stack_changes.clone_from(&before.stack_changes);
        match (change.old, change.new) {
            (Some(old), _) => state.services.insert_mut(old.id, Arc::clone(old)),
            (None, Some(new)) => state.services.remove_mut(&new.id),
            (None, None) => {}
        }
        state
    }

    pub fn changed_tasks<'a>(&'a self, next: &'a Self) -> Vec<Pair<'a, Task>> {
        self.tasks.differences(&next.tasks)
    }

    /// Returns whether a member or client that has access in this state may have less in `next`.
    pub fn may_restrict_access(&self, next: &Self) -> bool {
        // Every join or new network changes these fields.
        let settings = |state: &Self| {
            let cluster = Cluster::clone(state.cluster()?);
            Some(Cluster {
                next_number: 0,
                last_vni: Default::default(),
                meta: Meta::new(Time::default()),
                ..cluster
            })
        };
        let role = |node: Option<&Arc<Node>>| node.map(|node| node.spec.role);
        let lost = |node: &Pair<'_, Node>| node.old.is_some() && role(node.old) != role(node.new);
        !self.clients.ptr_eq(&next.clients)
            || !self.users.ptr_eq(&next.users)
            || !self.removed.ptr_eq(&next.removed)
            || self.changed_nodes(next).iter().any(lost)
            || (self.cluster != next.cluster && settings(self) != settings(next))
    }
}

pub(super) fn of_maps<'a, K: Ord, T>(old: &'a Map<K, T>, new: &'a Map<K, T>) -> Vec<Pair<'a, T>> {
    if old.ptr_eq(new) { Vec::new() } else { differences(old.iter(), new.iter()) }
}

/// Returns the objects that differ between two iterators, which are ordered by key.
pub fn differences<'a, K: Ord + 'a, T: 'a>(
    old: impl Iterator<Item = (&'a K, &'a Arc<T>)>,
    new: impl Iterator<Item = (&'a K, &'a Arc<T>)>,
) -> Vec<Pair<'a, T>> {
    let (mut old, mut new) = (old.peekable(), new.peekable());
    let mut found = Vec::new();
    loop {
        let pair = match (old.peek(), new.peek()) {
            (None, None) => return found,
            (Some((first, _)), Some((second, _))) if first == second => {
                Pair { old: old.next().map(|(_, old)| old), new: new.next().map(|(_, new)| new) }
            }
            (Some((first, _)), Some((second, _))) if first < second => {
                Pair { old: old.next().map(|(_, old)| old), new: None }
            }
            (Some(_), None) => Pair { old: old.next().map(|(_, old)| old), new: None },
            (_, Some(_)) => Pair { old: None, new: new.next().map(|(_, new)| new) },
        };
        if pair.differs() {
            found.push(pair);
        }
    }
}
