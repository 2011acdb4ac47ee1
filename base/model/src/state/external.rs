//! External network namespaces on attachable networks.
//!
//! Anyone who can open the socket of a node may attach one. Therefore, an external namespace never
//! gets a name or an address of another member. Joining a service requires more permissions, which
//! the manager checks.

use std::sync::Arc;

use super::{State, indexed::Referent, not_found};
use crate::{
    command::{Applied, NewExternalAttachment},
    id::{AttachmentId, NetworkId, NodeId, ServiceId},
    mac,
    object::{Attachment, DeviceAccess, ExternalAttachment, Holder, Meta},
    rejected::Rejected,
    spec::{Field, Invalid, check_name},
};

const ALIASES_MAX: usize = 64;

impl State {
    /// Returns all external namespaces, ordered by the ID of their attachment.
    pub fn externals(&self) -> impl Iterator<Item = &Arc<ExternalAttachment>> {
        self.externals.values()
    }

    pub fn external(&self, id: AttachmentId) -> Option<&Arc<ExternalAttachment>> {
        self.externals.get(&id)
    }

    pub(super) fn attach_external(
        &mut self,
        new: &NewExternalAttachment,
        device: Option<Arc<DeviceAccess>>,
    ) -> Result<Applied, Rejected> {
        self.node(new.node).ok_or_else(|| not_found("node", new.node.short()))?;
        let network = self.network(new.network);
        let network = network.ok_or_else(|| not_found("network", new.network.short()))?.clone();
        if !network.spec.attachable && device.is_none() {
            return Err(Rejected::Forbidden {
                what: format!("{} cannot join network {}", new.name, network.spec.name),
                why: "the network is not attachable".to_owned(),
                hint: "run the command with the networks of a service: weft service run SERVICE -- COMMAND; \
                       or create the network again, with --attachable".to_owned(),
            });
        }
        check_label(Field::Name, &new.name)?;
        if new.aliases.len() > ALIASES_MAX {
            let reason = format!("at most {ALIASES_MAX} are allowed");
            return Err(Invalid::new(Field::Alias, new.aliases.len(), reason).into());
        }
        for alias in &new.aliases {
            check_label(Field::Alias, alias)?;
        }
        self.check_external_names(new)?;
        if let Some(service) = new.service {
            self.check_external_service(service, &network)?;
        }
        if self.attachments.contains_key(&new.id) {
            let (kind, id) = ("attachment".to_owned(), new.id.short());
            return Err(Rejected::Exists { kind, name: id.clone(), id });
        }
        self.take_addresses(new.network, &new.addresses)?;
        let attachment = Attachment {
            id: new.id,
            network: new.network,
            holder: Holder::External(new.id),
            addresses: new.addresses.clone(),
            mac: mac::derive(&new.addresses),
            node: Some(new.node),
        };
        let external = ExternalAttachment {
            id: new.id,
            meta: Meta::new(self.now),
            name: new.name.clone(),
            aliases: new.aliases.clone(),
            hostname: new.hostname.clone(),
            network: new.network,
            node: new.node,
            service: new.service,
            ready: false,
            device,
        };
        self.attachments.insert_mut(new.id, Arc::new(attachment));
        self.externals.insert_mut(new.id, Arc::new(external));
        Ok(Applied::of(new.id))
    }

    /// Checks that the name is free on the network, and that neither it nor an alias belongs to a
    /// service.
    fn check_external_names(&self, new: &NewExternalAttachment) -> Result<(), Rejected> {
        let named = |external: &&Arc<ExternalAttachment>| {
            external.network == new.network && external.name.eq_ignore_ascii_case(&new.name)
        };
        if let Some(other) = self.externals().find(named) {
            let (kind, name) = (other.word().to_owned(), new.name.clone());
            return Err(Rejected::Exists { kind, name, id: other.id.short() });
        }
        for name in std::iter::once(&new.name).chain(&new.aliases) {
            if let Some((kind, id)) = self.owner_of_name(new.network, name) {
                return Err(Rejected::Exists { kind, name: name.clone(), id: id.short() });
            }
        }
        Ok(())
    }

    /// Returns the service that has this name or alias on the network.
    fn owner_of_name(&self, network: NetworkId, name: &str) -> Option<(String, ServiceId)> {
        self.services.of(Referent::name(name)).find_map(|service| {
            let usage = service.spec.networks.iter().find(|usage| usage.network == network)?;
            let mut aliases = usage.aliases.iter();
            let kind = if service.spec.name.eq_ignore_ascii_case(name) {
                "service"
            } else if aliases.any(|alias| alias.eq_ignore_ascii_case(name)) {
                "alias of a service"
            } else {
                return None;
            };
            Some((kind.to_owned(), service.id))
        })
    }

    fn check_external_service(
        &self,
        id: ServiceId,
        network: &crate::Network,
    ) -> Result<(), Rejected> {
        let service = self.service(id).ok_or_else(|| not_found("service", id.short()))?;
        if service.spec.networks.iter().any(|usage| usage.network == network.id) {
            return Ok(());
        }
        Err(Rejected::Forbidden {
            what: format!(
                "an attachment to network {} cannot join service {}",
                network.spec.name, service.spec.name
            ),
            why: "the service is not on that network".to_owned(),
            hint: format!(
                "weft service update --network-add {} {}",
                network.spec.name, service.spec.name
            ),
        })
    }

    pub(super) fn external_ready(
        &mut self,
        node: NodeId,
        id: AttachmentId,
    ) -> Result<Applied, Rejected> {
        let external = self.external_on(node, id)?.ok_or_else(|| attachment_not_found(id))?;
        if !external.ready {
            self.change_external(id, |external| external.ready = true);
        }
        Ok(Applied::of(id))
    }

    pub(super) fn detach_external(
        &mut self,
        node: NodeId,
        id: AttachmentId,
    ) -> Result<Applied, Rejected> {
        if self.external_on(node, id)?.is_some() {
            self.free_external(id);
        }
        Ok(Applied::of(id))
    }

    /// Returns the attachment, if it exists. An attachment of another node is an error.
    fn external_on(
        &self,
        node: NodeId,
        id: AttachmentId,
    ) -> Result<Option<Arc<ExternalAttachment>>, Rejected> {
        match self.external(id) {
            // Other nodes must not learn that it exists.
            Some(external) if external.node != node => Err(attachment_not_found(id)),
            found => Ok(found.cloned()),
        }
    }

    fn free_external(&mut self, id: AttachmentId) {
        self.externals.remove_mut(&id);
        if let Some(found) = self.attachment(id).cloned() {
            self.attachments.remove_mut(&id);
            self.release_addresses(found.network, &found.addresses);
        }
    }

    /// Frees the addresses of all external namespaces of a removed node.
    pub(super) fn free_externals_of(&mut self, node: NodeId) {
        let of_node = self.externals().filter(|external| external.node == node);
        let ids: Vec<_> = of_node.map(|external| external.id).collect();
        for id in ids {
            self.free_external(id);
        }
    }

    /// Detaches the external namespaces from a removed service.
    pub(super) fn clear_service_of_externals(&mut self, service: ServiceId) {
        let of_service = self.externals().filter(|external| external.service == Some(service));
        let ids: Vec<_> = of_service.map(|external| external.id).collect();
        for id in ids {
            self.change_external(id, |external| external.service = None);
        }
    }

    pub(super) fn change_external(
        &mut self,
        id: AttachmentId,
        change: impl FnOnce(&mut ExternalAttachment),
    ) {
        if let Some(found) = self.external(id) {
            let mut external = ExternalAttachment::clone(found);
            change(&mut external);
            external.meta.touch(self.now);
            self.externals.insert_mut(id, Arc::new(external));
        }
    }
}

fn attachment_not_found(id: AttachmentId) -> Rejected {
    not_found("attachment", id.short())
}

/// Validates a name that is a single label: `web.1` and `tasks.web` belong to services.
fn check_label(field: Field, name: &str) -> Result<(), Invalid> {
    check_name(field.clone(), name)?;
    if name.contains('.') {
        return Err(Invalid::new(field, name, "may not contain a dot"));
    }
    Ok(())
}
