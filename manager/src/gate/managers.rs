//! The managers that a node obeys.
//!
//! A manager keeps its certificate when it is demoted or removed, and does not learn of that while
//! it is off. Its calls to a node therefore count only while the node's assignments list it.

use std::{collections::BTreeSet, time::Duration};

use futures::FutureExt as _;
use tokio::sync::watch;
use tonic::{Code, Status};
use weft_model::NodeId;
use weft_proto::convert::status::{RETRY, hinted};

use super::{Denied, ending::EndSignal};

/// Time for which a call waits for assignments that list its manager. They may be on their way.
const PATIENCE: Duration = Duration::from_secs(2);

/// The managers according to a node's assignments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownManagers {
    /// `None` while the node has no assignments that name them.
    pub ids: Option<BTreeSet<NodeId>>,
    /// Whether a leader has sent the assignments since the daemon's start. Saved ones may list a
    /// manager that was removed while this node was off.
    pub confirmed: bool,
}

impl KnownManagers {
    pub(super) fn lists(&self, node: NodeId) -> bool {
        self.ids.as_ref().is_none_or(|ids| ids.contains(&node))
    }

    pub(super) fn names(&self, node: NodeId) -> bool {
        self.ids.is_some() && self.obeys(node)
    }

    fn obeys(&self, node: NodeId) -> bool {
        self.confirmed && self.lists(node)
    }
}

/// Checks that `node` is a manager, and returns a signal for the end of that.
pub(super) async fn check(
    mut known: watch::Receiver<KnownManagers>,
    node: NodeId,
) -> Result<EndSignal, Status> {
    let obeyed = async { known.wait_for(|now| now.obeys(node)).await.is_ok() };
    let refused = move || Status::from(Denied::NotManager { node: node.to_string() });
    if tokio::time::timeout(PATIENCE, obeyed).await != Ok(true) {
        let message = "this node has not reached the leader since its start, and does not know \
                       who the managers are";
        return Err(match known.borrow().confirmed {
            true => refused(),
            false => hinted(Code::Unavailable, message, Some(RETRY)),
        });
    }
    let ended = async move {
        match known.wait_for(|now| !now.obeys(node)).await {
            Ok(_) => refused(),
            Err(_) => Status::unavailable("the daemon is stopping"),
        }
    };
    Ok(ended.boxed().shared())
}
