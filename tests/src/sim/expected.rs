//! Expected state of the cluster, as derived from the acknowledged calls.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use weft_model::{
    NodeId,
    spec::{Availability, Role},
};
use weft_proto::v1::ServiceSpec;

use super::{
    HOSTS, MANAGERS,
    ids::{HostId, node_id},
};

/// Expected objects by name. Clones share them.
#[derive(Clone)]
pub(super) struct ExpectedState(Arc<Mutex<Entries>>);

#[derive(Clone)]
pub(super) struct Entries {
    /// Networks that were created and not removed.
    pub(super) networks: BTreeMap<String, Certainty>,
    /// Services that were created and not removed.
    pub(super) services: BTreeMap<String, ServiceEntry>,
    /// External namespaces that were attached and not detached.
    pub(super) attachments: BTreeMap<String, AttachmentEntry>,
    /// Node of each machine.
    pub(super) nodes: BTreeMap<HostId, NodeEntry>,
    pub(super) acknowledged: u64,
    /// Number of rejected calls.
    pub(super) refused: u64,
    /// Number of calls that needed more than one attempt.
    pub(super) retried: u64,
}

#[derive(Clone, Debug)]
pub(super) struct ServiceEntry {
    /// Spec of the last acknowledged change.
    pub(super) spec: ServiceSpec,
    /// Spec before the last change.
    pub(super) previous: Option<ServiceSpec>,
}

#[derive(Clone, Debug)]
pub(super) struct AttachmentEntry {
    pub(super) host: HostId,
    pub(super) path: PathBuf,
    pub(super) network: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NodeEntry {
    pub(super) node: NodeId,
    pub(super) role: Role,
    pub(super) availability: Availability,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Certainty {
    /// The last call was acknowledged.
    Known,
    /// A call was rejected after more than one attempt, so an earlier attempt may still be applied.
    /// Clients no longer change the object.
    Uncertain,
}

impl ExpectedState {
    pub(super) fn new() -> Self {
        let node = |host| {
            let role = if host <= MANAGERS { Role::Manager } else { Role::Worker };
            let node = node_id(host, 0);
            (host, NodeEntry { node, role, availability: Availability::Active })
        };
        Self(Arc::new(Mutex::new(Entries {
            networks: BTreeMap::new(),
            services: BTreeMap::new(),
            attachments: BTreeMap::new(),
            nodes: (1..=HOSTS).map(node).collect(),
            acknowledged: 0,
            refused: 0,
            retried: 0,
        })))
    }

    pub(super) fn entries(&self) -> Entries {
        self.lock().clone()
    }

    /// A poisoned lock is safe to use: no change can panic halfway.
    pub(super) fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
