//! Members: namespaces, machines or the host, each with one attachment for each of its networks.

use std::net::Ipv4Addr;

use weft_model::{AttachmentId, object::Holder};
use weft_proto::docker_owner::DockerOwner;

use super::{AttachError, DeviceKind, Intent, Progress, store::Intents};
use crate::{
    host::netns::RouteOwner, host::resolv_conf::HOST_ROUTERS, network::desired::AssignmentIndex,
};

pub(super) const NETWORKS_MAX: u8 = 64;
/// Address range of the routers of guests. The host has its own, because it may be a guest itself.
const GUEST_ROUTERS: [u8; 3] = [169, 254, 53];

impl Intent {
    /// Returns the ID of the sandbox, which the attachments of one namespace share.
    pub(super) fn sandbox_id(&self) -> AttachmentId {
        self.sandbox.unwrap_or(self.id)
    }

    pub(super) fn holder(&self) -> Holder {
        Holder::External(self.sandbox_id())
    }

    /// Returns the kind of its device; `None` for a namespace.
    pub fn kind(&self) -> Option<DeviceKind> {
        self.device.as_ref().map(|device| device.kind)
    }

    /// Whether it is a user's device, which only the managers add and remove.
    pub(super) fn is_tunnel(&self) -> bool {
        self.kind() == Some(DeviceKind::Tunnel)
    }

    /// Returns the address at which the member reaches Weft's DNS server.
    pub fn dns_server(&self) -> Ipv4Addr {
        let [a, b, c] = match self.kind() {
            None => return Ipv4Addr::new(127, 0, 0, 11),
            Some(DeviceKind::Host) => HOST_ROUTERS,
            Some(_) => GUEST_ROUTERS,
        };
        Ipv4Addr::new(a, b, c, self.position + 1)
    }

    pub(super) fn is_same_member(&self, other: &Intent) -> bool {
        self.kind() == other.kind()
            && match self.kind() {
                None => self.identity == other.identity,
                Some(DeviceKind::Host) => true,
                Some(DeviceKind::Tunnel) => self.id == other.id,
                Some(_) => {
                    let sandboxes = self.docker_sandbox().zip(other.docker_sandbox());
                    self.name.eq_ignore_ascii_case(&other.name)
                        && sandboxes.is_none_or(|(own, theirs)| own == theirs)
                }
            }
    }

    /// Returns the owner, if this is an endpoint of a container of Docker.
    pub(super) fn docker_owner(&self) -> Option<DockerOwner<'_>> {
        DockerOwner::parse(&self.owner).filter(|_| self.kind() == Some(DeviceKind::Veth))
    }

    fn docker_sandbox(&self) -> Option<&str> {
        self.docker_owner()?.sandbox
    }

    /// Returns the member's assigned attachments in their order.
    pub(super) fn attachments<'a>(&self, intents: &'a Intents) -> Vec<&'a Intent> {
        let own = |other: &&Intent| other.phase == Progress::Attached && other.is_same_member(self);
        let mut all: Vec<_> = intents.values().filter(own).collect();
        all.sort_by_key(|intent| intent.position);
        all
    }

    /// Whether this is the member's first network with external access.
    pub(super) fn has_default_route(&self, all: &Intents, indexed: &AssignmentIndex<'_>) -> bool {
        let mut ids = self.attachments(all).into_iter().map(|intent| intent.id);
        self.way_out == RouteOwner::Ours
            && ids.find(|id| indexed.member(*id).is_some_and(|(_, it)| !it.internal))
                == Some(self.id)
    }

    /// Whether it is on the network with this name or ID.
    fn is_on(&self, text: &str, indexed: &AssignmentIndex<'_>) -> bool {
        let id = indexed.endpoints.get(&self.id).map(|endpoint| endpoint.network);
        let network = id.and_then(|id| indexed.networks.get(&id));
        // Shorter text may be the name of another network, such as `db`.
        let by_id = id.is_some_and(|id| text.starts_with(&id.short()));
        by_id || self.network == text || network.is_some_and(|network| network.name == text)
    }

    /// Places a new attachment among the member's others, and fills in its default names.
    pub(super) fn join(
        &mut self,
        intents: &Intents,
        indexed: &AssignmentIndex<'_>,
    ) -> Result<(), AttachError> {
        let others: Vec<_> = intents.values().filter(|other| other.is_same_member(self)).collect();
        let is_free = |at: &u8| others.iter().all(|other| other.position != *at);
        self.position = (0..NETWORKS_MAX).find(is_free).ok_or(AttachError::Networks)?;
        if self.ifname.is_empty() {
            self.ifname = format!("eth{}", self.position);
        }
        let clashes = |other: &&Intent| match (&self.device, &other.device) {
            (Some(own), Some(device)) if own.name == device.name => true,
            _ if !other.is_same_member(self) => false,
            (None, _) if other.ifname == self.ifname => true,
            _ => other.is_on(&self.network, indexed),
        };
        if let Some(other) = intents.values().find(clashes) {
            return Err(AttachError::Twice { member: other.subject(), name: other.name.clone() });
        }
        if let Some(first) = others.first().filter(|_| self.device.is_none()) {
            self.sandbox = Some(first.sandbox_id());
            self.way_out = first.way_out;
        }
        if self.name.is_empty() {
            self.name = others.first().map_or_else(|| self.id.short(), |first| first.name.clone());
        }
        Ok(())
    }

    /// Describes the member in messages.
    fn subject(&self) -> String {
        match &self.device {
            Some(device) if device.kind == DeviceKind::Host => "this host".to_owned(),
            Some(device) => format!("device {}", device.name),
            None => self.netns.display().to_string(),
        }
    }
}
