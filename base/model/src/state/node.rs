//! Nodes: joining, description and removal.

use std::sync::Arc;

use super::{Rule, State, expect_version, level::check_level, not_found};
use crate::{
    command::{Applied, Force, NewNode},
    id::{NodeId, TaskId},
    object::{Meta, Node, NodeDescription, NodeState, RemovedNode, Secret},
    rejected::Rejected,
    spec::{NodeSpec, Role, check_label_count},
    task_state::TaskState,
};

impl State {
    pub(super) fn add_node(&mut self, node: &NewNode, secret: Secret) -> Result<Applied, Rejected> {
        let role = self.role_of_token(&secret)?;
        if role != node.spec.role {
            return Err(Rejected::Token);
        }
        self.use_token(&secret)?;
        self.insert_node(node)
    }

    pub(super) fn insert_node(&mut self, new: &NewNode) -> Result<Applied, Rejected> {
        if self.nodes.contains_key(&new.id) || self.removed.contains_key(&new.id) {
            let id = new.id.to_string();
            return Err(Rejected::Exists { kind: "node".to_owned(), name: id.clone(), id });
        }
        check_level(&new.description, self.level)?;
        self.delete_predecessors(&new.description);
        self.check_addresses(new.id, &new.description)?;
        let number = self.require_cluster()?.next_number;
        self.change_cluster(|cluster| cluster.next_number += 1)?;
        let node = Node {
            id: new.id,
            meta: Meta::new(self.now),
            number,
            spec: new.spec.clone(),
            description: new.description.clone(),
            state: NodeState::Unknown,
            since: self.now,
            message: "has not yet spoken".to_owned(),
            left: false,
            raft_incarnation: None,
            tunnel: None,
        };
        self.nodes.insert_mut(new.id, Arc::new(node));
        Ok(Applied::of(new.id))
    }

    /// Rejects an address that another node uses: two nodes with one VTEP would get each other's
    /// frames.
    ///
    /// # Errors
    /// [`Rejected::Forbidden`], with the name of the other node.
    pub fn check_addresses(&self, id: NodeId, new: &NodeDescription) -> Result<(), Rejected> {
        let other = self.nodes_at(new).into_iter().find(|node| node.id != id);
        other.map_or(Ok(()), |other| {
            Err(Rejected::Forbidden {
                what: format!("node {} cannot use address {}", new.hostname, new.data_path),
                why: format!("node {} ({}) uses it", other.description.hostname, other.id.short()),
                hint: format!(
                    "if that node no longer exists: weft node rm --force {}; otherwise use another \
                     --advertise-addr or --data-path-addr",
                    other.id.short()
                ),
            })
        })
    }

    pub(super) fn update_node(
        &mut self,
        id: NodeId,
        expect: Option<u64>,
        spec: &NodeSpec,
    ) -> Result<Applied, Rejected> {
        let node = self.node(id).ok_or_else(|| not_found("node", id))?;
        expect_version("node", &node.description.hostname, expect, node.meta.version)?;
        check_label_count(&spec.labels)?;
        let demoted = node.spec.role == Role::Manager && spec.role == Role::Worker;
        if demoted && self.managers() == 1 {
            return Err(last_manager("demoted", &node.description.hostname));
        }
        if demoted && !(is_away(node) && self.follows(Rule::UnreachableIsDemoted)) {
            self.check_quorum_without(node)?;
        }
        // A hello that the demotion has overtaken may have recorded the former store again.
        let promoted = (node.spec.role, spec.role) == (Role::Worker, Role::Manager);
        let forgets = demoted || promoted && self.follows(Rule::PromotionForgetsStore);
        self.change_node(id, |node| {
            node.spec = spec.clone();
            // The store of a demoted manager is deleted; a new one has a new incarnation.
            if forgets {
                node.raft_incarnation = None;
            }
        })
    }

    /// Checks that the remaining managers have a quorum without the unreachable ones.
    fn check_quorum_without(&self, leaving: &Node) -> Result<(), Rejected> {
        let staying =
            || self.nodes().filter(|node| node.spec.role == Role::Manager && node.id != leaving.id);
        let away: Vec<_> = staying().filter(|node| is_away(node)).collect();
        let (all, present) = (staying().count(), staying().count() - away.len());
        if present > all / 2 {
            return Ok(());
        }
        let names: Vec<_> = away.iter().map(|node| node.description.hostname.as_str()).collect();
        Err(Rejected::Forbidden {
            what: format!("node {} cannot be demoted", leaving.description.hostname),
            why: format!(
                "only {present} of {all} remaining managers would be reachable (unreachable: {})",
                names.join(", ")
            ),
            hint: format!(
                "start the daemon there again, or demote that node first: weft node demote {}",
                names.first().unwrap_or(&"NODE")
            ),
        })
    }

    pub(super) fn describe_node(
        &mut self,
        id: NodeId,
        description: &NodeDescription,
        raft_incarnation: Option<&str>,
    ) -> Result<Applied, Rejected> {
        let node = self.node(id).ok_or_else(|| not_found("node", id))?;
        // The leader also describes workers that a migration has left behind.
        if description.engine_version != node.description.engine_version {
            check_level(description, self.level)?;
        }
        self.check_addresses(id, description)?;
        if let (Some(known), Some(shown)) = (node.raft_incarnation.as_deref(), raft_incarnation)
            && known != shown
        {
            return Err(Rejected::Forbidden {
                what: format!("manager {} is rejected", node.description.hostname),
                why: "its Raft store has changed: it was wiped, rolled back or copied".to_owned(),
                hint: "demote and promote it again, or remove it and let it join again".to_owned(),
            });
        }
        let same_store =
            raft_incarnation.is_none() || node.raft_incarnation.as_deref() == raft_incarnation;
        if same_store && node.description == *description {
            return Ok(Applied::of(id));
        }
        let mut next = Node::clone(node);
        if !same_store || changes_version(&node.description, description) {
            next.meta.touch(self.now);
        }
        next.description = description.clone();
        if let Some(incarnation) = raft_incarnation {
            next.raft_incarnation = Some(incarnation.to_owned());
        }
        self.note_removed_volumes(id, &description.volumes);
        self.nodes.insert_mut(id, Arc::new(next));
        Ok(Applied::of(id))
    }

    pub(super) fn set_node_state(
        &mut self,
        id: NodeId,
        state: NodeState,
        message: &str,
    ) -> Result<Applied, Rejected> {
        let now = self.now;
        let node = self.node(id).ok_or_else(|| not_found("node", id))?;
        if node.state == state {
            return Ok(Applied::of(id));
        }
        self.change_node(id, |node| {
            node.state = state;
            node.since = now;
            node.message = message.to_owned();
            node.left = false;
        })
    }

    pub(super) fn remove_node(&mut self, id: NodeId, force: Force) -> Result<Applied, Rejected> {
        if force == Force::Yes && self.removed.contains_key(&id) {
            self.delete_node(id);
            return Ok(Applied::of(id));
        }
        let node = self.node(id).ok_or_else(|| not_found("node", id))?;
        let name = node.description.hostname.clone();
        if node.spec.role == Role::Manager {
            if self.managers() == 1 {
                return Err(last_manager("removed", &name));
            }
            return Err(Rejected::Forbidden {
                what: format!("node {name} cannot be removed"),
                why: "it is a manager".to_owned(),
                hint: format!("weft node demote {name}"),
            });
        }
        if force == Force::No {
            self.check_keeps_no_volumes(id, &name)?;
        }
        if force == Force::No && node.state != NodeState::Down && !node.is_stopped() {
            return Err(Rejected::Forbidden {
                what: format!("node {name} cannot be removed"),
                why: format!("it is {}", node.state.word()),
                hint: format!("on that node: weft cluster leave; or weft node rm --force {name}"),
            });
        }
        if force == Force::Yes || node.left {
            self.delete_node(id);
        } else {
            self.remove_unconfirmed(id);
        }
        Ok(Applied::of(id))
    }

    /// Records that a node has cleaned up, as reported by the node itself.
    pub(super) fn node_cleared(&mut self, id: NodeId) -> Result<Applied, Rejected> {
        if self.removed.contains_key(&id) {
            self.delete_node(id);
            return Ok(Applied::of(id));
        }
        self.set_node_state(id, NodeState::Down, "left the cluster")?;
        self.change_node(id, |node| node.left = true)
    }

    /// Removes a node that may still run tasks: its addresses stay reserved.
    fn remove_unconfirmed(&mut self, id: NodeId) {
        let Some(node) = self.node(id).cloned() else { return };
        self.keep_backups(id);
        self.nodes.remove_mut(&id);
        let tasks: Vec<_> = self.tasks_on(id).map(|task| task.id).collect();
        tasks.into_iter().for_each(|task| self.orphan(task));
        if self.addresses_held_at(id) == 0 {
            return self.delete_node(id);
        }
        let machine =
            self.follows(Rule::RemovedNodeHasMachine).then_some(&node.description.machine);
        let removed = RemovedNode {
            id,
            hostname: node.description.hostname.clone(),
            address: node.description.address,
            data_path: node.description.data_path,
            machine: machine.cloned().unwrap_or_default(),
            since: self.now,
        };
        self.removed.insert_mut(id, Arc::new(removed));
    }

    /// Returns the old entries of a machine that joins again after it left or was reinstalled.
    /// The leader has moved other machines away from the address before.
    pub fn predecessors(&self, new: &NodeDescription) -> Vec<&Arc<Node>> {
        self.nodes_at(new)
            .into_iter()
            .filter(|node| node.state == NodeState::Down && node.spec.role == Role::Worker)
            .filter(|node| node.description.data_path == new.data_path)
            .filter(|node| node.description.address == new.address)
            .collect()
    }

    fn delete_predecessors(&mut self, new: &NodeDescription) {
        let departed = Vec::from_iter(self.predecessors(new).iter().map(|node| node.id));
        let removed: Vec<_> = self
            .removed_nodes()
            .filter(|node| node.data_path == new.data_path && node.address == new.address)
            .filter(|node| node.machine.is_empty() || node.machine == new.machine)
            .map(|node| node.id)
            .collect();
        departed.into_iter().chain(removed).for_each(|id| self.delete_node(id));
    }

    fn delete_node(&mut self, id: NodeId) {
        self.orphan_tasks(id);
        self.free_externals_of(id);
        self.keep_backups(id);
        self.nodes.remove_mut(&id);
        self.removed.remove_mut(&id);
    }

    /// Orphans the tasks of a deleted node, and frees their addresses.
    fn orphan_tasks(&mut self, node: NodeId) {
        let tasks: Vec<_> = self.tasks_on(node).map(|task| task.id).collect();
        for id in tasks {
            self.release(id);
            self.orphan(id);
        }
    }

    fn orphan(&mut self, id: TaskId) {
        let now = self.now;
        self.change_task(id, |task| {
            if !task.status.state.is_final() {
                task.status.state = TaskState::Orphaned;
                task.status.unready = false;
                task.status.since = now;
                task.status.message = "its node was removed".to_owned();
            }
        });
    }

    fn managers(&self) -> usize {
        self.manager_nodes().count()
    }

    pub(super) fn change_node(
        &mut self,
        id: NodeId,
        change: impl FnOnce(&mut Node),
    ) -> Result<Applied, Rejected> {
        let mut node = Node::clone(self.node(id).ok_or_else(|| not_found("node", id))?);
        change(&mut node);
        node.meta.touch(self.now);
        self.nodes.insert_mut(id, Arc::new(node));
        Ok(Applied::of(id))
    }
}

/// Returns whether a new description gives its node a new version. Every manager must count the same
/// changes, also one that skips a field, so no field can be added here.
fn changes_version(old: &NodeDescription, new: &NodeDescription) -> bool {
    old.hostname != new.hostname
        || old.address != new.address
        || old.data_path != new.data_path
        || old.os != new.os
        || old.architecture != new.architecture
        || old.engine_version != new.engine_version
        || old.nano_cpus != new.nano_cpus
        || old.memory != new.memory
        || old.used_prefixes != new.used_prefixes
        || old.certificate_expires != new.certificate_expires
}

fn last_manager(verb: &str, name: &str) -> Rejected {
    Rejected::Forbidden {
        what: format!("node {name} cannot be {verb}"),
        why: "it is the last manager".to_owned(),
        hint: "promote another node first: weft node promote NODE".to_owned(),
    }
}

/// A node that has never connected does not count as unreachable.
fn is_away(node: &Node) -> bool {
    matches!(node.state, NodeState::Silent | NodeState::Down)
}
