//! Faults, and the nodes that they concern.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    State,
    difference::{Pair, of_maps},
    not_found,
};
use crate::{
    command::Applied,
    fault::{FAULTS_MAX, Fault, FaultId, FaultSpec, Party},
    id::NodeId,
    object::Meta,
    rejected::Rejected,
    time::Time,
};

impl State {
    /// Returns the faults, the oldest first.
    pub fn faults(&self) -> impl Iterator<Item = &Arc<Fault>> {
        self.faults.values()
    }

    pub fn fault(&self, id: FaultId) -> Option<&Arc<Fault>> {
        self.faults.get(&id)
    }

    /// Returns whether a fault was added and removed. Numbers are not reused.
    pub fn has_removed_fault(&self, id: FaultId) -> bool {
        id <= self.last_fault && self.fault(id).is_none()
    }

    pub fn changed_faults<'a>(&'a self, next: &'a Self) -> Vec<Pair<'a, Fault>> {
        of_maps(&self.faults, &next.faults)
    }

    /// Returns the nodes that a fault names, and those with members of its services.
    pub fn nodes_of_fault(&self, spec: &FaultSpec) -> BTreeSet<NodeId> {
        let mut nodes = BTreeSet::new();
        for party in spec.parties() {
            match party {
                Party::Node(id) => nodes.extend(self.node(*id).map(|node| node.id)),
                Party::Service { name, slot } => {
                    let Some(service) = self.service_named(name) else { continue };
                    let tasks = self.tasks_of(service.id).filter(|task| party.has_task(task));
                    let present = tasks.filter(|task| !task.status.state.is_final());
                    nodes.extend(present.filter_map(|task| task.node));
                    let externals = self.externals().filter(|it| it.service == Some(service.id));
                    nodes.extend(externals.filter(|_| slot.is_none()).map(|it| it.node));
                }
            }
        }
        nodes
    }

    /// Returns whether one side of a fault consists of nodes that have been removed.
    pub fn has_lost_a_side(&self, spec: &FaultSpec) -> bool {
        let is_gone = |party: &Party| party.node().is_some_and(|id| self.node(id).is_none());
        spec.from.iter().all(is_gone) || spec.to.iter().all(is_gone)
    }

    pub(super) fn add_fault(
        &mut self,
        spec: &Arc<FaultSpec>,
        ends: Time,
    ) -> Result<Applied, Rejected> {
        if !self.require_cluster()?.spec.allow_faults {
            return Err(Rejected::faults_not_allowed());
        }
        if self.faults.size() >= FAULTS_MAX {
            return Err(Rejected::Exhausted {
                pool: "the number of faults".to_owned(),
                detail: format!("the cluster has {FAULTS_MAX}"),
                hint: "remove one: weft fault ls".to_owned(),
            });
        }
        let id = FaultId(self.last_fault.0 + 1);
        let fault =
            Fault { id, meta: Meta::new(self.now), spec: Arc::clone(spec), serial: 0, ends };
        self.faults.insert_mut(id, Arc::new(fault));
        self.last_fault = id;
        Ok(Applied::of(id))
    }

    pub(super) fn set_fault_end(
        &mut self,
        id: FaultId,
        serial: u64,
        ends: Time,
    ) -> Result<Applied, Rejected> {
        let fault = self.fault(id).ok_or_else(|| not_found("fault", id))?;
        let mut next = Fault { serial, ends, ..Fault::clone(fault) };
        next.meta.touch(self.now);
        self.faults.insert_mut(id, Arc::new(next));
        Ok(Applied::of(id))
    }

    pub(super) fn remove_fault(&mut self, id: FaultId) -> Applied {
        self.faults.remove_mut(&id);
        Applied::of(id)
    }
}
