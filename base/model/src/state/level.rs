//! The level of the cluster, which rises once all nodes are upgraded. It keeps from the log what a
//! member would not understand, and from the cluster the nodes that do not understand the log.

use std::sync::Arc;

use super::State;
use crate::{
    command::{Applied, Command, Proposal},
    object::{Node, NodeDescription},
    rejected::Rejected,
    schema::{self, LEVEL, Level, PREVIOUS, level_of, release},
    spec::{Role, ServiceSpec},
};

impl State {
    pub fn level(&self) -> Level {
        self.level
    }

    /// Returns whether all nodes know the parts of the state that this release has added.
    pub fn has_latest_level(&self) -> bool {
        self.level >= LEVEL
    }

    /// Returns whether the cluster waits for the upgrade of nodes that are too old to take part.
    /// Until then, only its members change.
    pub fn awaits_upgrade(&self) -> bool {
        self.cluster.is_some() && self.level < PREVIOUS
    }

    /// Returns the command that raises the level as far as the nodes allow, if they do.
    pub fn due_level_change(&self) -> Option<Command> {
        if self.cluster.is_none() || self.level >= LEVEL {
            None
        } else if self.holding_back(LEVEL).is_empty() {
            Some(Command::Migrate { level: LEVEL })
        } else if self.level < PREVIOUS && self.nodes_below(PREVIOUS).is_empty() {
            Some(Command::RaiseLevel { level: PREVIOUS })
        } else {
            None
        }
    }

    /// Checks that all members of the cluster understand a proposal.
    ///
    /// # Errors
    /// [`Rejected::Forbidden`], with the nodes to upgrade.
    pub fn check_understood(&self, proposal: &Proposal) -> Result<(), Rejected> {
        if self.cluster.is_none() || self.level >= LEVEL || self.due_level_change().is_some() {
            return Ok(());
        }
        if self.awaits_upgrade() && !proposal.commands.iter().all(concerns_members) {
            let what = format!("changes need Weft {} or later on every node", release(PREVIOUS));
            return Err(refusal(what, &self.nodes_below(PREVIOUS)));
        }
        schema::new_part(&proposal.commands).map_or(Ok(()), |part| {
            let what = format!("{part} needs Weft {} on every node", release(LEVEL));
            Err(refusal(what, &self.holding_back(LEVEL)))
        })
    }

    /// Takes from a spec what only tells how it was written, as long as nodes of the previous release
    /// take part. They would not understand it, and it is no reason to refuse the spec.
    pub fn leave_out_remarks(&self, spec: &mut ServiceSpec) {
        if self.level < LEVEL {
            spec.update.pause_is_stated = false;
            spec.unsent.clear();
        }
    }

    /// Checks that a node can have a session.
    ///
    /// # Errors
    /// [`Rejected::Forbidden`], with the release that it needs.
    pub fn check_takes_part(&self, node: &NodeDescription) -> Result<(), Rejected> {
        check_level(node, self.level.max(PREVIOUS))
    }

    pub(super) fn raise_level(&mut self, level: Level) -> Result<Applied, Rejected> {
        self.set_level(level, self.nodes_below(level).first().cloned())
    }

    pub(super) fn migrate(&mut self, level: Level) -> Result<Applied, Rejected> {
        self.set_level(level, self.holding_back(level).first().cloned())
    }

    /// A node may have been downgraded since the leader checked.
    fn set_level(&mut self, level: Level, behind: Option<Arc<Node>>) -> Result<Applied, Rejected> {
        if let Some(node) = behind {
            return Err(Rejected::Forbidden {
                what: format!("the cluster cannot use features of {}", release(level)),
                why: runs(&node),
                hint: String::new(),
            });
        }
        self.level = self.level.max(level);
        Ok(Applied::default())
    }

    fn nodes_below(&self, level: Level) -> Vec<Arc<Node>> {
        self.nodes().filter(|node| level_of_node(node) < level).cloned().collect()
    }

    /// Returns the nodes that a migration to `level` would shut out. A worker that is more than one
    /// level behind has no session anyway, and may be gone for good.
    fn holding_back(&self, level: Level) -> Vec<Arc<Node>> {
        let mut nodes = self.nodes_below(level);
        nodes.retain(|node| node.spec.role == Role::Manager || level_of_node(node) + 1 == level);
        nodes
    }
}

/// Rejects a node whose daemon does not support `level`.
pub(super) fn check_level(node: &NodeDescription, level: Level) -> Result<(), Rejected> {
    if level_of(&node.engine_version) >= level {
        return Ok(());
    }
    let first = release(level);
    Err(Rejected::Forbidden {
        what: format!("node {} cannot be in this cluster", node.hostname),
        why: format!(
            "it runs Weft {}, and the cluster uses features of {first}",
            node.engine_version
        ),
        hint: format!("install Weft {first} or later there"),
    })
}

/// Returns whether a command is one with which nodes return, leave, or recover the cluster.
fn concerns_members(command: &Command) -> bool {
    matches!(
        command,
        Command::Transaction
            | Command::DescribeNode { .. }
            | Command::SetNodeState { .. }
            | Command::UpdateNode { .. }
            | Command::RemoveNode { .. }
            | Command::NodeCleared { .. }
            | Command::Report { .. }
            | Command::ReportTunnel { .. }
            | Command::NoteClient { .. }
            | Command::RevokeClient { .. }
            | Command::FailMove { .. }
            | Command::RemoveFault { .. }
    )
}

fn refusal(what: String, behind: &[Arc<Node>]) -> Rejected {
    let id = behind.first().map(|node| node.id.short()).unwrap_or_default();
    Rejected::Forbidden {
        what,
        why: Vec::from_iter(behind.iter().map(|node| runs(node))).join(", "),
        hint: format!("upgrade Weft there; if a node no longer exists: weft node rm --force {id}"),
    }
}

fn runs(node: &Node) -> String {
    format!("{} runs {}", node.description.hostname, node.description.engine_version)
}

fn level_of_node(node: &Node) -> Level {
    level_of(&node.description.engine_version)
}
