//! Requests of an administrator to the daemon of a machine, as plain calls instead of HTTP.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use weft_worker::{
    Worker,
    attach::{AttachError, AttachmentManager},
};

use super::{
    ids::{CLIENTS, HostId},
    message::{Answer, LocalCall, LocalReply, Message, is_retryable},
    net::Net,
};

/// Handles a request at the daemon of a host.
pub(super) async fn take(
    (net, own): (Net, HostId),
    worker: Arc<ArcSwapOption<Worker>>,
    (call, body): (u64, LocalCall),
) {
    let reply = match worker.load_full() {
        Some(worker) => perform(&worker.attachments(), body).await,
        None => LocalReply::Retry,
    };
    net.send(own, CLIENTS, Message::Answer { call, answer: Answer::Local(reply) });
}

async fn perform(manager: &AttachmentManager, call: LocalCall) -> LocalReply {
    let done = match call {
        LocalCall::Attach(request) => manager.attach(request).await,
        LocalCall::Detach(name) => manager.detach(&name).await,
    };
    match done {
        // An unknown attachment has already ended.
        Ok(_) | Err(AttachError::Unknown { .. }) => LocalReply::Done,
        Err(AttachError::Managers(status)) if is_retryable(status.code()) => LocalReply::Retry,
        Err(
            AttachError::Going { .. } | AttachError::NotReady { .. } | AttachError::NotGone { .. },
        ) => LocalReply::Retry,
        Err(
            error @ (AttachError::Netns(_)
            | AttachError::Twice { .. }
            | AttachError::Full
            | AttachError::Networks
            | AttachError::DeviceExists { .. }
            | AttachError::Router { .. }
            | AttachError::Ambiguous { .. }
            | AttachError::AttachmentStore(_)
            | AttachError::Managers(_)),
        ) => LocalReply::Refused(error.to_string()),
    }
}
