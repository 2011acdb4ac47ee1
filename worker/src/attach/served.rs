//! What the drivers of devices share with the loop that configures the gateway's process.

use std::{collections::BTreeMap, time::Duration};

use tokio::sync::{Notify, watch};
use weft_model::AttachmentId;
use weft_overlay::wireguard::gateway::DeviceStatus;

/// How long a driver waits for the process.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct ServedDevices {
    /// The devices of the last configuration.
    pub(super) statuses: watch::Sender<BTreeMap<AttachmentId, DeviceStatus>>,
    /// Asks for a new configuration.
    pub(super) again: Notify,
}

impl ServedDevices {
    /// Returns whether the process has opened the link of a device whose router exists.
    pub(super) async fn is_open(&self, id: AttachmentId) -> bool {
        let mut statuses = self.statuses.subscribe();
        if !statuses.borrow_and_update().contains_key(&id) {
            self.again.notify_one();
            // The driver asks again.
            let _ = tokio::time::timeout(ANSWER_WITHIN, statuses.changed()).await;
        }
        statuses.borrow().get(&id).is_some_and(|it| it.error.is_none())
    }

    /// Waits until the process has dropped a device and reset its connections.
    pub(super) async fn dropped(&self, id: AttachmentId) {
        let mut statuses = self.statuses.subscribe();
        // The removal of its router cuts the device off in any case.
        let _ = tokio::time::timeout(ANSWER_WITHIN, statuses.wait_for(|it| !it.contains_key(&id)))
            .await;
    }
}
