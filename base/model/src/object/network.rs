//! Networks and their members.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{Allocation, DeviceAccess, Meta};
use crate::{
    id::{AttachmentId, ContainerId, NetworkId, NodeId, ServiceId, TaskId},
    schema::is_default,
    spec::{NetworkSpec, Policy},
    time::Time,
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subnet {
    pub cidr: IpNet,
    /// Gateway address, the same on every node.
    pub gateway: IpAddr,
    /// Part of the subnet that addresses are chosen from.
    pub range: IpNet,
    /// Addresses that are never assigned, by name.
    pub auxiliary: BTreeMap<String, IpAddr>,
    /// Most recently assigned address.
    pub cursor: Option<IpAddr>,
    /// Recently released addresses, with the time of release.
    pub resting: BTreeMap<IpAddr, Time>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    /// Unique and never reused.
    pub id: NetworkId,
    pub meta: Meta,
    pub spec: NetworkSpec,
    /// VNI, for overlays only.
    pub vni: Option<u32>,
    /// IPv4 and IPv6 subnets; at least one, except for `host` and `none`.
    pub subnets: Vec<Subnet>,
    /// Whether traffic between nodes is encrypted, for overlays only.
    #[serde(default)]
    pub encrypted: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub policies: Vec<Arc<Policy>>,
    /// Resources of plugins; see [`NetworkSpec::needs_allocation`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub allocation: Option<Arc<Allocation>>,
}

/// Owner of an attachment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Holder {
    /// The container of a task.
    Task(TaskId),
    /// An external network namespace: the [`ExternalAttachment`] object with the ID of the attachment.
    #[serde(rename = "Foreign")]
    External(AttachmentId),
    /// A container of this node.
    Container(ContainerId),
}

/// An external network namespace (of another runtime or of a test), attached to an attachable
/// network by an administrator of its node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Foreign")]
pub struct ExternalAttachment {
    /// Unique and never reused; the same as that of the attachment.
    pub id: AttachmentId,
    pub meta: Meta,
    /// DNS name, unique on the network.
    pub name: String,
    /// Further DNS names, which other members may share.
    pub aliases: Vec<String>,
    /// Host name that was set for a container of `weft run`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hostname: String,
    pub network: NetworkId,
    pub node: NodeId,
    /// Service whose name also resolves to the namespace, in addition to the service's own tasks.
    pub service: Option<ServiceId>,
    /// Whether the node has verified the attachment in the kernel.
    pub ready: bool,
    /// Present if the namespace is the router of a user's device.
    #[serde(default, skip_serializing_if = "is_default")]
    pub device: Option<Arc<DeviceAccess>>,
}

impl ExternalAttachment {
    /// Returns the device, unless it is being removed.
    pub fn wanted_device(&self) -> Option<&DeviceAccess> {
        self.device.as_deref().filter(|device| !device.removed)
    }

    /// Returns "device" or "attachment".
    pub fn word(&self) -> &'static str {
        if self.device.is_some() { "device" } else { "attachment" }
    }
}

/// Membership of one network namespace in one network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    pub id: AttachmentId,
    pub network: NetworkId,
    pub holder: Holder,
    /// One address per IP family of the network.
    pub addresses: Vec<IpAddr>,
    /// MAC address: derived from the IP addresses, unless a container requested another.
    pub mac: [u8; 6],
    /// Node of the holder, once it is decided; always `None` on a node-local network.
    pub node: Option<NodeId>,
}

impl Network {
    /// Returns whether the members have IPv6 addresses.
    pub fn has_ipv6(&self) -> bool {
        self.subnets.iter().any(|subnet| subnet.cidr.addr().is_ipv6())
    }
}
