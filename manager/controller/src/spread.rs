//! Distribution of a service's tasks. Placing and removing use the same measure, so that one is the
//! inverse of the other.

use std::collections::BTreeMap;

use weft_model::{Node, NodeId, Service};

/// A node's values of the first few spread labels.
type Group = Vec<Option<String>>;

/// Numbers of tasks by node, and by each level of the placement preferences.
#[derive(Clone)]
pub(crate) struct Spread {
    labels: Vec<String>,
    groups: BTreeMap<Group, usize>,
    nodes: BTreeMap<NodeId, usize>,
}

impl Spread {
    pub(crate) fn new(service: &Service) -> Self {
        let labels = service.spec.placement.spread.clone();
        Self { labels, groups: BTreeMap::new(), nodes: BTreeMap::new() }
    }

    pub(crate) fn add(&mut self, node: &Node) {
        self.change(node, |count| count + 1);
    }

    pub(crate) fn remove(&mut self, node: &Node) {
        self.change(node, |count| count.saturating_sub(1));
    }

    /// Returns the tasks in each group of the node, from the largest group to the node itself. A
    /// level counts within the one above it: rack 1 of two zones is two racks.
    pub(crate) fn crowding(&self, node: &Node) -> Vec<usize> {
        let mut counts = self.crowding_of_groups(node);
        counts.push(self.nodes.get(&node.id).copied().unwrap_or(0));
        counts
    }

    /// Like [`Self::crowding`], without the node itself.
    pub(crate) fn crowding_of_groups(&self, node: &Node) -> Vec<usize> {
        let count = |group: Group| self.groups.get(&group).copied().unwrap_or(0);
        self.groups_of(node).into_iter().map(count).collect()
    }

    fn change(&mut self, node: &Node, change: fn(usize) -> usize) {
        for group in self.groups_of(node) {
            let count = self.groups.entry(group).or_default();
            *count = change(*count);
        }
        let count = self.nodes.entry(node.id).or_default();
        *count = change(*count);
    }

    fn groups_of(&self, node: &Node) -> Vec<Group> {
        let values: Group =
            self.labels.iter().map(|it| node.spec.labels.get(it).cloned()).collect();
        (1..=values.len()).map(|levels| values[..levels].to_vec()).collect()
    }
}
