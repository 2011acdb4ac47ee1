//! The evidence on a release that only the leader has: which nodes it has heard, and for a service with a
//! maximum error ratio, the verdict on the answers.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use weft_model::{NodeId, Service, ServiceId, Task, TaskId, Time};

/// Time after which a rollout that waits for a clearance looks again.
pub(crate) const POLL: Duration = Duration::from_millis(250);

/// When this leader has first heard each node. Without a leader, nobody records that a node or its task
/// has failed, so the time before proves nothing.
pub type Contacts = BTreeMap<NodeId, Time>;

/// By service and spec version. A release has an entry once the answers of the old one are known.
///
/// Clearances are not in the Raft log: a new leader gathers its own evidence.
#[derive(Clone, Debug, Default)]
pub struct Clearances(pub BTreeMap<(ServiceId, u64), Clearance>);

#[derive(Clone, Debug, Default)]
pub struct Clearance {
    /// The new tasks whose answers give no cause for doubt.
    pub tasks: BTreeSet<TaskId>,
    pub may_finish: bool,
}

impl Clearances {
    pub fn is_needed(service: &Service) -> bool {
        service.spec.max_errors_ppm.is_some()
            && service.release_on_trial().is_some()
            && !service.stopped
    }

    pub(crate) fn may_begin(&self, service: &Service) -> bool {
        self.0.contains_key(&(service.id, service.spec_version))
    }

    pub(crate) fn has(&self, task: &Task) -> bool {
        self.0
            .get(&(task.service, task.spec_version))
            .is_some_and(|cleared| cleared.tasks.contains(&task.id))
    }

    pub(crate) fn may_finish(&self, service: &Service) -> bool {
        self.0.get(&(service.id, service.spec_version)).is_some_and(|cleared| cleared.may_finish)
    }
}
