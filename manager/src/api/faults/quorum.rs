//! The effect of faults on the managers' majority.

use std::{sync::Arc, time::Duration};

use tonic::{Code, Status};
use weft_model::{
    Node, NodeId, State,
    fault::{Effect, Fault, FaultSpec, Loss},
};
use weft_proto::convert::{details::with_reason, reason::Reason, status::hinted};

/// Delay, and rate in bits per second, with which Raft's messages come too late.
const DELAY_TOO_LONG: Duration = Duration::from_millis(500);
const RATE_TOO_LOW: u64 = 64_000;

/// The links between the managers, with a new fault and the present ones.
pub(super) struct Links<'a> {
    pub(super) state: &'a State,
    pub(super) new: &'a FaultSpec,
    pub(super) faults: &'a [Arc<Fault>],
}

impl Links<'_> {
    pub(super) fn check_majority(&self) -> Result<(), Status> {
        if !self.severs_managers() || self.has_possible_leader() {
            return Ok(());
        }
        let message = "no majority of the managers could reach each other, so the cluster could not be changed";
        let status =
            hinted(Code::FailedPrecondition, message, Some("to add the fault anyway: --force"));
        Err(with_reason(status, Reason::FaultBreaksQuorum))
    }

    /// Returns a warning if the leader would lose its majority.
    pub(super) fn warning(&self, leader: NodeId) -> Option<String> {
        if !self.severs_managers() || self.can_lead(leader) {
            return None;
        }
        let name = &self.state.node(leader)?.description.hostname;
        Some(match self.has_possible_leader() {
            true => format!("{name} is the leader; the others will elect a new one"),
            false => {
                format!("{name} is the leader; the cluster will have none until the fault ends")
            }
        })
    }

    fn managers(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.state.manager_nodes()
    }

    fn severs_managers(&self) -> bool {
        self.managers().any(|one| self.managers().any(|other| severs(self.new, one.id, other.id)))
    }

    fn has_possible_leader(&self) -> bool {
        self.managers().any(|node| node.in_touch() && self.can_lead(node.id))
    }

    fn can_lead(&self, leader: NodeId) -> bool {
        let specs = || self.faults.iter().map(|fault| &*fault.spec).chain([self.new]);
        let voters = self.managers().filter(|node| node.in_touch());
        let voters = voters.filter(|node| !specs().any(|spec| severs(spec, leader, node.id)));
        voters.count() > self.managers().count() / 2
    }
}

/// Returns whether a fault makes the connections between two nodes useless. One direction is enough
/// for that.
fn severs(spec: &FaultSpec, one: NodeId, other: NodeId) -> bool {
    let Effect { cut, delay, loss, rate, .. } = spec.effect;
    let is_severe = cut.is_some()
        || delay >= DELAY_TOO_LONG
        || loss.millionths() >= Loss::MILLION / 2
        || rate.is_some_and(|rate| rate.bits() <= RATE_TOO_LOW);
    is_severe && (spec.affects_nodes(one, other) || spec.affects_nodes(other, one))
}
