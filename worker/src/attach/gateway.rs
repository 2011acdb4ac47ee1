//! The devices of users whose tunnels end at this node.
//!
//! Unlike other attachments, a device is created by the managers and saved here when it is assigned.
//! It then is a guest with a router, whose link the gateway's process provides.

mod config;
mod process;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime},
};

use weft_model::{AttachmentId, object::ExternalAttachment};
use weft_overlay::wireguard::gateway::DeviceStatus;

pub use self::process::GatewayProcess;
use super::{AttachmentManager, AttachmentStoreError, Device, DeviceKind, Intent, Progress};
use crate::{
    cluster::Source,
    host::netns::{Identity, RouteOwner},
    network::desired::AssignmentIndex,
};

/// Interval at which the process is checked and its counters are read.
const TICK: Duration = Duration::from_secs(1);

impl AttachmentManager {
    /// Keeps the saved devices and the gateway's process in line with the assignments.
    pub async fn run_gateway(self: Arc<Self>, mut process: GatewayProcess) {
        let mut assigned = self.context.assigned.clone();
        loop {
            let (source, assignments) = assigned.borrow_and_update().clone();
            let has_devices = assignments.devices().next().is_some();
            let indexed = if has_devices {
                AssignmentIndex::new(&assignments)
            } else {
                AssignmentIndex::default()
            };
            if source == Source::Managers && has_devices {
                self.save_devices(&indexed);
            }
            // Without any assignments, the process keeps what it has.
            if source != Source::None {
                let (ids, config) = config::derive(&indexed, &self.store, SystemTime::now());
                let answer = process.configure(config).await;
                let statuses = ids.into_iter().filter_map(|(id, key)| match &answer {
                    Ok(statuses) => Some((id, statuses.get(&key)?.clone())),
                    Err(error) => {
                        let error = Some(format!("the gateway's process has failed: {error}"));
                        Some((id, DeviceStatus { error, ..DeviceStatus::default() }))
                    }
                });
                self.served.statuses.send_replace(statuses.collect());
            }
            tokio::select! {
                Ok(()) = assigned.changed() => {}
                () = self.served.again.notified() => {}
                () = tokio::time::sleep(TICK), if has_devices => {}
            }
        }
    }

    /// Returns the devices that are served or have failed.
    pub fn device_statuses(&self) -> BTreeMap<AttachmentId, DeviceStatus> {
        let mut statuses = self.served.statuses.borrow().clone();
        let reconciled = self.context.reconciler.status();
        let intents = self.store.read().borrow().clone();
        for intent in intents.values().filter(|it| it.is_tunnel()) {
            let error = self.errors.borrow().get(&intent.id).cloned();
            if let Some(error) = error {
                statuses.entry(intent.id).or_default().error = Some(error);
            } else if reconciled.borrow().troubled.contains_key(&intent.holder()) {
                statuses.remove(&intent.id);
            }
        }
        statuses
    }

    fn save_devices(&self, indexed: &AssignmentIndex<'_>) {
        let assigned = indexed.externals.values().filter(|it| it.wanted_device().is_some());
        let saved = self.store.change::<(), AttachmentStoreError>(|intents| {
            for intent in assigned.filter_map(|it| self.intent_of_device(it)) {
                intents.entry(intent.id).or_insert(intent);
            }
            Ok(())
        });
        if let Err(error) = saved {
            tracing::error!(%error, "failed to save the devices");
        }
    }

    fn intent_of_device(&self, external: &ExternalAttachment) -> Option<Intent> {
        Some(Intent {
            id: external.id,
            request: String::new(),
            name: external.name.clone(),
            netns: self.backend.routers()?.path(external.id),
            identity: Identity::default(),
            ifname: weft_overlay::kernel::router::UPLINK.to_owned(),
            // The router gets no default route, so nothing leads out of the network.
            way_out: RouteOwner::Theirs,
            phase: Progress::Attached,
            network: external.network.to_string(),
            position: 0,
            sandbox: None,
            device: Some(Device { kind: DeviceKind::Tunnel, name: String::new() }),
            owner: String::new(),
        })
    }
}
