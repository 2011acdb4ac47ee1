//! What this node needs to ask the managers for its attachments again.

use std::collections::BTreeMap;

use weft_model::{AttachmentId, assignments::EndpointItem, object::ExternalAttachment};
use weft_proto::v1::AttachForeignRequest;

/// The containers of this node, which have attachments too.
pub trait Containers: Send + Sync {
    /// Whether an attachment belongs to one of them.
    fn holds(&self, id: AttachmentId) -> bool;

    /// Whether it belongs to one that is not being removed.
    fn keeps(&self, id: AttachmentId) -> bool;
}

pub(super) type Claims = BTreeMap<AttachmentId, Claim>;

/// An attachment as it was last assigned.
#[derive(Clone)]
pub(super) struct Claim {
    pub(super) request: AttachForeignRequest,
    pub(super) was_ready: bool,
}

impl Claim {
    pub(super) fn of(external: &ExternalAttachment, endpoint: &EndpointItem) -> Self {
        let request = AttachForeignRequest {
            id: external.id.to_string(),
            network: external.network.to_string(),
            name: external.name.clone(),
            hostname: external.hostname.clone(),
            aliases: external.aliases.clone(),
            service: external.service.map(|id| id.to_string()).unwrap_or_default(),
            addresses: endpoint.addresses.iter().map(ToString::to_string).collect(),
        };
        Self { request, was_ready: false }
    }
}
