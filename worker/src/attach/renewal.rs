//! Attachments that the managers have lost, as in a restore from an older backup. Only this node
//! removes its attachments, so it asks for such ones again, with their names and addresses.

use tokio::time::timeout;
use tonic::{Code, Status};
use weft_model::AttachmentId;
use weft_proto::v1::AttachForeignRequest;

use super::{AttachmentManager, Progress, claims::Claim, driver::REQUEST_DEADLINE};
use crate::{
    cluster::{Assigned, LeaderRequest, Source},
    network::desired::AssignmentIndex,
};

impl AttachmentManager {
    /// Whether the attachment is assigned, or this node still asks for it.
    pub(super) fn is_claimed(&self, id: AttachmentId) -> bool {
        self.claims.lock().contains_key(&id)
    }

    /// Notes the attachments that are assigned, and asks for those that are missing. Returns whether
    /// any is claimed.
    pub(super) async fn renew_claims(&self, (source, assignments): &Assigned) -> bool {
        let indexed = AssignmentIndex::new(assignments);
        let missing = self.note_claims(&indexed);
        for (id, claim) in missing.into_iter().filter(|_| *source == Source::Managers) {
            if indexed.externals.contains_key(&id) {
                self.confirm_ready(id).await;
            } else {
                self.ask_again(id, claim.request).await;
            }
        }
        !self.claims.lock().is_empty()
    }

    /// Returns the claims that the assignments do not meet.
    fn note_claims(&self, indexed: &AssignmentIndex<'_>) -> Vec<(AttachmentId, Claim)> {
        let mut claims = self.claims.lock();
        // A node that leaves its cluster has no item.
        if indexed.node.is_none() {
            claims.clear();
        }
        for (id, external) in indexed.externals.iter().filter(|(_, it)| it.device.is_none()) {
            let Some(endpoint) = indexed.endpoints.get(id) else { continue };
            let claim = claims.entry(*id).or_insert_with(|| Claim::of(external, endpoint));
            claim.was_ready |= external.ready;
        }
        let mut missing = Vec::new();
        claims.retain(|id, claim| {
            let is_met = match indexed.externals.get(id) {
                // The driver of a saved attachment confirms it.
                Some(external) => {
                    external.ready || !claim.was_ready || self.store.get(*id).is_some()
                }
                None => false,
            };
            let is_kept = is_met || self.is_kept(*id);
            if is_kept && !is_met {
                missing.push((*id, claim.clone()));
            }
            is_kept
        });
        missing
    }

    fn is_kept(&self, id: AttachmentId) -> bool {
        match self.store.get(id) {
            Some(intent) => intent.phase == Progress::Attached,
            None => self.local.as_ref().is_some_and(|local| local.keeps(id)),
        }
    }

    async fn ask_again(&self, id: AttachmentId, request: AttachForeignRequest) {
        let name = request.name.clone();
        let ask = LeaderRequest::Attach(request);
        let answer = timeout(REQUEST_DEADLINE, self.backend.ask(&ask)).await;
        match answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("timed out"))) {
            Ok(()) => {
                tracing::info!(name, "the managers had lost an attachment, and have it again")
            }
            Err(status) if matches!(status.code(), Code::NotFound | Code::PermissionDenied) => {
                let reason = status.message();
                tracing::warn!(name, reason, "the managers have lost an attachment for good");
                self.claims.lock().remove(&id);
            }
            // What has its name or address in the backup is released when its node reports.
            Err(status) => {
                tracing::warn!(name, reason = status.message(), "failed to renew an attachment");
            }
        }
    }
}
