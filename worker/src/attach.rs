//! External network namespaces, virtual machines and the host on networks of the cluster.
//!
//! An attachment is saved here ([`store`]) before the managers are asked for it. It
//! returns with the assignments like any other and is served by one [`driver`]; [`manager`] handles
//! the calls. After a crash at any step, both sides are reconciled: an attachment that is saved but
//! was never assigned is dropped, and one that is assigned but not saved is released. One that the
//! managers have lost is requested again ([`renewal`]).

mod backend;
mod claims;
mod driver;
mod gateway;
pub(crate) mod guest;
mod manager;
mod member;
mod renewal;
mod resolved;
mod router;
mod sandbox;
mod served;
mod store;

use std::path::PathBuf;

use weft_model::AttachmentId;
use weft_worker_runtime::ContainerId;

use crate::host::netns::NetnsError;

pub use backend::{AttachmentBackend, Held, LiveBackend};
pub use claims::Containers;
pub use gateway::GatewayProcess;
pub use manager::AttachmentManager;
pub use router::Routers;
pub use sandbox::adopted;
pub use store::{AttachmentStore, AttachmentStoreError, INTENTS_MAX, Intent, Progress};
pub use weft_overlay::kernel::router::{Device, DeviceKind};

/// A request to attach a namespace or a guest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AttachmentRequest {
    pub netns: PathBuf,
    /// Name or ID of the network.
    pub network: String,
    /// Name in DNS; the short ID if empty.
    pub name: String,
    /// Further names.
    pub aliases: Vec<String>,
    /// Service to answer for; none if empty.
    pub service: String,
    pub addresses: Vec<String>,
    /// Name of the interface in the namespace; `eth` and its position if empty.
    pub ifname: String,
    /// Request ID for retries; may be empty.
    pub request: String,
    /// Device to create for a guest, instead of attaching a namespace.
    pub device: Option<Device>,
    /// Key by which the caller finds the attachment again; may be empty.
    pub owner: String,
}

#[derive(Debug, thiserror::Error)]
pub enum AttachError {
    /// The namespace cannot be attached.
    #[error(transparent)]
    Netns(#[from] NetnsError),
    /// The member is already on the network, or the interface is taken.
    #[error("{member} is already attached as {name}")]
    Twice { member: String, name: String },
    #[error("a namespace, machine or host can join at most {} networks", member::NETWORKS_MAX)]
    Networks,
    #[error("device {name} already exists")]
    DeviceExists { name: String },
    /// The guest's router or device cannot be created.
    #[error("{reason}")]
    Router { reason: String },
    /// A retry found that the first call failed.
    #[error("attachment {name} is being removed")]
    Going { name: String },
    #[error("this node already has the maximum of {INTENTS_MAX} attached namespaces")]
    Full,
    #[error("no such attachment on this node: {text}")]
    Unknown { text: String },
    #[error("attachment {text} is ambiguous: {}", names.join(", "))]
    Ambiguous { text: String, names: Vec<String> },
    /// The attachment cannot be saved.
    #[error(transparent)]
    AttachmentStore(#[from] AttachmentStoreError),
    /// The managers rejected the request or are unreachable.
    #[error("{}", .0.message())]
    Managers(tonic::Status),
    /// The kernel or the managers did not finish in time.
    #[error("the attachment was not ready in time: {reason}")]
    NotReady { reason: String },
    /// The removal continues in the background.
    #[error("attachment {name} is not removed yet: {reason}")]
    NotGone { name: String, reason: String },
}

/// Returns the ID of a namespace's holder for the shim.
fn hold_id(id: AttachmentId) -> ContainerId {
    ContainerId::new(id.to_string()).expect("64 hex digits are an ID")
}
