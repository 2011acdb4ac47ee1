//! Devices among the external attachments.

use std::sync::Arc;

use super::{State, not_found};
use crate::{
    command::{Applied, NewExternalAttachment},
    id::{AttachmentId, NodeId},
    object::{DeviceAccess, DeviceGateway, ExternalAttachment},
    rejected::Rejected,
};

/// Maximum number of devices of one gateway. Each takes a namespace and a port of a bridge.
const DEVICES_MAX: usize = 250;

impl State {
    /// Returns all devices, ordered by ID.
    pub fn devices(&self) -> impl Iterator<Item = (&Arc<ExternalAttachment>, &DeviceAccess)> {
        self.externals().filter_map(|it| Some((it, it.device.as_deref()?)))
    }

    /// Returns the key and port of a node that has devices.
    pub fn gateway_of(&self, node: NodeId) -> Option<DeviceGateway> {
        self.devices().find(|(it, _)| it.node == node).map(|(_, access)| access.gateway)
    }

    pub(super) fn add_device(
        &mut self,
        new: &NewExternalAttachment,
        access: &Arc<DeviceAccess>,
    ) -> Result<Applied, Rejected> {
        let forbidden = |why: String, hint: &str| {
            let what = format!("device {} cannot be added", new.name);
            Err(Rejected::Forbidden { what, why, hint: hint.to_owned() })
        };
        for (other, theirs) in self.devices() {
            if other.name.eq_ignore_ascii_case(&new.name) {
                let (kind, name) = ("device".to_owned(), other.name.clone());
                return Err(Rejected::Exists { kind, name, id: other.id.short() });
            }
            if theirs.public_key == access.public_key {
                let why = format!("device {} has the same key", other.name);
                return forbidden(why, "use a new key for each device");
            }
        }
        if self.gateway_of(new.node).is_some_and(|gateway| gateway != access.gateway) {
            return forbidden("the key of its gateway has changed".to_owned(), "try again");
        }
        if self.devices().filter(|(it, _)| it.node == new.node).count() >= DEVICES_MAX {
            let why = format!("its gateway has the maximum of {DEVICES_MAX} devices");
            return forbidden(why, "choose another node with --gateway");
        }
        self.attach_external(new, Some(Arc::clone(access)))
    }

    pub(super) fn remove_device(&mut self, id: AttachmentId) -> Result<Applied, Rejected> {
        let found = self.external(id).and_then(|it| it.device.clone());
        let mut access = found.ok_or_else(|| not_found("device", id.short()))?;
        Arc::make_mut(&mut access).removed = true;
        self.change_external(id, |external| external.device = Some(access));
        Ok(Applied::of(id))
    }
}
