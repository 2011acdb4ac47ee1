//! A remote credential needs a leader: a node that is cut off would miss its revocation.

use std::time::Duration;

use futures::FutureExt as _;
use tonic::{Code, Status};
use weft_proto::convert::status::hinted;

use super::{AuthorizationLayer, authorize::Sender};
use crate::gate::{
    CallTarget, Credential, Holder, Rule, Shape, caller::Denied, ending::EndSignal, forward::leader,
};

/// Time after its start in which a node gets its first assignments, if the cluster has a leader.
const FIRST_SESSION: Duration = Duration::from_secs(10);
const STREAM_CHECK: Duration = Duration::from_millis(500);

impl AuthorizationLayer {
    /// Checks the certificate of a client or user at the node that it is shown to. For a stream, it
    /// returns the signal for the time when the check fails.
    pub(super) async fn check_standing(
        &self,
        rule: &Rule,
        sender: &Sender,
    ) -> Result<Option<EndSignal>, Status> {
        let credential = &sender.origin.credential;
        let is_remote = matches!(
            credential,
            Credential::Certificate { holder: Holder::Client | Holder::Reader | Holder::User, .. }
        );
        // The leader judges its own calls, also those that another manager has forwarded.
        let is_for_leader = rule.place == CallTarget::Leader;
        if !is_remote || sender.forwarder.is_some() && !is_for_leader {
            return Ok(None);
        }
        if !is_for_leader {
            self.standing(credential).await?;
        }
        let watch = |(gate, credential): (Self, Credential)| async move {
            loop {
                tokio::time::sleep(STREAM_CHECK).await;
                if let Err(status) = gate.standing(&credential).await {
                    return status;
                }
            }
        };
        let is_stream = rule.shape == Shape::Stream;
        Ok(is_stream.then(|| watch((self.clone(), credential.clone())).boxed().shared()))
    }

    async fn standing(&self, credential: &Credential) -> Result<(), Status> {
        self.check_root(credential)?;
        let core = self.slot.load_full().map(|manager| manager.core.clone());
        if let Some(core) = &core {
            leader(core).await?;
        }
        let mut is_confirmed = true;
        if let Some(mut known) = self.managers.clone() {
            let confirmed = known.wait_for(|managers| managers.confirmed);
            let waited = tokio::time::timeout_at(self.started + FIRST_SESSION, confirmed).await;
            is_confirmed = waited.is_ok();
        }
        // The assignments may be newer than the state of this node's manager.
        let facts = (self.cluster_facts)();
        if let Credential::Certificate { name, serial, .. } = credential
            && facts.revoked.contains(serial)
        {
            return Err(Denied::Revoked { name: name.clone(), serial: serial.clone() }.into());
        }
        if core.is_none() && (facts.adrift || !is_confirmed) {
            let text = "this node is out of touch with the managers, and cannot check certificates";
            let hint = "run the command on the node itself, or through ssh";
            return Err(hinted(Code::Unavailable, text, Some(hint)));
        }
        Ok(())
    }
}
