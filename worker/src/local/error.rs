//! Errors of the operations on this node's containers and networks.

use tonic::Status;
use weft_model::Rejected;
use weft_worker_runtime::Error;

use super::{ProposeError, live::Failure};
use crate::images;

#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The change was rejected or could not be saved.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The container could not be started.
    #[error("{}", .0.message)]
    Start(Failure),
    #[error(transparent)]
    Runtime(#[from] Error),
    /// The node does not have the image, or cannot use it.
    #[error(transparent)]
    Image(#[from] images::Error),
    /// The kernel did not apply the network in time.
    #[error("the network is not ready: {reason}")]
    NotReady { reason: String },
    #[error("{0}; the daemon keeps trying to remove the container")]
    NotRemoved(String),
    /// The managers rejected the request or are unreachable.
    #[error("{}", .0.message())]
    Managers(Status),
    /// The driver of a new network has scope global, so only the managers can create it.
    #[error("driver {0} has scope global")]
    GlobalDriver(String),
    /// The host's network configuration cannot be read.
    #[error(transparent)]
    Facts(#[from] crate::host::facts::FactError),
}

impl From<Rejected> for CallError {
    fn from(rejected: Rejected) -> Self {
        Self::Propose(ProposeError::Rejected(rejected))
    }
}
