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
        for (other, theirs) in self.devices() {
            if other.name.eq_ignore_ascii_case(&new.name) {
                let (kind, name) = ("device".to_owned(), other.name.clone());
                return Err(Rejected::Exists { kind, name, id: other.id.short() });
            }
            if theirs.public_key == access.public_key {
                let why = format!("device {} has the same key", other.name);
                return forbidden(&new.name, "added", why, "use a new key for each device");
            }
        }
        self.attach_device(new, access, "added")
    }

    /// The old gateway may still use the old addresses, so they stay with a removed device of another
    /// name until that node detaches it.
    pub(super) fn move_device(
        &mut self,
        id: AttachmentId,
        new: Option<&NewExternalAttachment>,
        access: &Arc<DeviceAccess>,
    ) -> Result<Applied, Rejected> {
        let old = self.external(id).cloned().ok_or_else(|| not_found("device", id.short()))?;
        if old.wanted_device().is_none() {
            return forbidden(
                &old.name,
                "moved",
                "it is being removed".to_owned(),
                "weft device ls",
            );
        }
        let Some(new) = new else {
            self.change_external(id, |external| external.device = Some(Arc::clone(access)));
            return Ok(Applied::of(id));
        };
        let mut next = self.clone();
        next.remove_device(id)?;
        next.change_external(id, |it| it.name = format!("{:.50}-{}", old.name, id.short()));
        let applied = next.attach_device(new, access, "moved")?;
        *self = next;
        Ok(applied)
    }

    fn attach_device(
        &mut self,
        new: &NewExternalAttachment,
        access: &Arc<DeviceAccess>,
        verb: &str,
    ) -> Result<Applied, Rejected> {
        if self.gateway_of(new.node).is_some_and(|gateway| gateway != access.gateway) {
            return forbidden(
                &new.name,
                verb,
                "the key of its gateway has changed".to_owned(),
                "try again",
            );
        }
        if self.devices().filter(|(it, _)| it.node == new.node).count() >= DEVICES_MAX {
            let why = format!("its gateway has the maximum of {DEVICES_MAX} devices");
            return forbidden(&new.name, verb, why, "choose another node with --gateway");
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

fn forbidden(name: &str, verb: &str, why: String, hint: &str) -> Result<Applied, Rejected> {
    let what = format!("device {name} cannot be {verb}");
    Err(Rejected::Forbidden { what, why, hint: hint.to_owned() })
}
