//! What a node knows about its cluster without a manager, and what it tells a caller that needs one.

use std::{collections::BTreeSet, sync::Arc};

use tonic::{Code, Status};
use weft_proto::convert::status::{self, RETRY, hinted, with_place};

pub type ClusterFactsSource = Arc<dyn Fn() -> ClusterFacts + Send + Sync>;

/// Facts about the cluster that a node knows without a manager.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterFacts {
    /// Cluster ID, if the node belongs to one.
    pub cluster: Option<String>,
    /// Addresses of the known managers, as `HOST:PORT`.
    pub managers: Vec<String>,
    /// Whether the daemon is stopping. The node may still be a member, but answers no calls.
    pub stopping: bool,
    /// Serial numbers of revoked client certificates.
    pub revoked: BTreeSet<String>,
    /// Whether this node is a manager whose files are locked.
    pub locked: bool,
    /// Whether the node has had no session for longer than an election or a restart takes.
    pub adrift: bool,
    /// Whether the managers have told this node that it was removed.
    pub removed: bool,
}

impl ClusterFacts {
    pub(super) fn not_a_manager(self) -> Status {
        let Self { cluster, managers, stopping, locked, .. } = self;
        if stopping {
            return hinted(Code::Unavailable, "the daemon is stopping", Some(RETRY));
        }
        if locked {
            return status::locked();
        }
        let worker = |hint: &str| status::needs_manager(Code::FailedPrecondition, Some(hint));
        let status = match (cluster, managers.is_empty()) {
            (None, _) => status::no_cluster(
                "create a cluster with weft cluster init, or join one with weft cluster join",
            ),
            (Some(_), true) => worker("ask a manager of the cluster"),
            (Some(_), false) => {
                worker(&format!("ask one of the managers: {}", managers.join(", ")))
            }
        };
        match managers.first() {
            Some(address) => with_place(status, &format!("a manager ({address})")),
            None => status,
        }
    }
}

pub(super) fn was_removed() -> Status {
    let hint =
        "this node was removed: ask a manager of the cluster, or run weft cluster leave --force";
    status::needs_manager(Code::FailedPrecondition, Some(hint))
}
