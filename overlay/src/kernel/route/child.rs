//! Devices that are created on another device: 802.1Q sub-interfaces, macvlan and ipvlan.
//!
//! For a device in a sandbox the request is sent in the host's namespace, where its parent is, and
//! the device is created in the sandbox's: it never exists anywhere else. It is renamed there,
//! because some kernels (6.1 is one) refuse to create a device whose name exists in the sender's
//! namespace. If the process is killed in between, the device is already marked as ours.

use rtnetlink::{LinkIpVlan, LinkMacVlan, LinkVlan, packet_route::link::LinkMessage};

use crate::dataplane::{IpvlanMode, MacvlanMode};
use crate::kernel::KernelError;
use crate::kernel::codec::{attribute, get_u16, get_u32};
use crate::kernel::state::{Link, LinkKind};
use crate::kernel::uapi::*;

/// Kind of such a device, without its parent.
#[derive(Clone, Copy, Debug)]
pub(super) enum Child {
    Vlan(u16),
    Macvlan(MacvlanMode),
    Ipvlan(IpvlanMode),
}

impl Child {
    pub(super) fn on(self, parent: String) -> LinkKind {
        match self {
            Child::Vlan(tag) => LinkKind::Vlan { parent, tag },
            Child::Macvlan(mode) => LinkKind::Macvlan { parent, mode },
            Child::Ipvlan(mode) => LinkKind::Ipvlan { parent, mode },
        }
    }
}

/// `MACVLAN_MODE_*` (linux/if_link.h).
fn macvlan_number(mode: MacvlanMode) -> u32 {
    match mode {
        MacvlanMode::Private => 1,
        MacvlanMode::Vepa => 2,
        MacvlanMode::Bridge => 4,
        MacvlanMode::Passthru => 8,
    }
}

/// `IPVLAN_MODE_*` (linux/if_link.h).
fn ipvlan_number(mode: IpvlanMode) -> u16 {
    match mode {
        IpvlanMode::L2 => 0,
        IpvlanMode::L3 => 1,
        IpvlanMode::L3s => 2,
    }
}

pub(super) fn parse(kind: &str, data: &[u8]) -> Option<Child> {
    use MacvlanMode::{Bridge, Passthru, Private, Vepa};
    match kind {
        "vlan" => get_u16(attribute(data, 0, IFLA_VLAN_ID)?, 0).map(Child::Vlan),
        "macvlan" => {
            let number = get_u32(attribute(data, 0, IFLA_MACVLAN_MODE)?, 0)?;
            let modes = [Bridge, Private, Vepa, Passthru];
            let mode = modes.into_iter().find(|mode| macvlan_number(*mode) == number);
            mode.map(Child::Macvlan)
        }
        "ipvlan" => {
            let number = get_u16(attribute(data, 0, IFLA_IPVLAN_MODE)?, 0)?;
            let modes = [IpvlanMode::L2, IpvlanMode::L3, IpvlanMode::L3s];
            modes.into_iter().find(|mode| ipvlan_number(*mode) == number).map(Child::Ipvlan)
        }
        _ => None,
    }
}

/// Returns the parent of a device of one of these kinds.
pub(crate) fn parent(kind: &LinkKind) -> Option<&str> {
    match kind {
        LinkKind::Vlan { parent, .. }
        | LinkKind::Macvlan { parent, .. }
        | LinkKind::Ipvlan { parent, .. } => Some(parent),
        LinkKind::Loopback
        | LinkKind::Bridge
        | LinkKind::Vxlan { .. }
        | LinkKind::Tunnelled { .. }
        | LinkKind::Tap
        | LinkKind::WireGuard
        | LinkKind::Veth
        | LinkKind::Inner { .. }
        | LinkKind::Stub { .. }
        | LinkKind::PointToPointLink
        | LinkKind::Internal
        | LinkKind::Foreign => None,
    }
}

/// Returns such a device on the parent with this index.
pub(crate) fn device(name: &str, link: &Link, parent: u32) -> LinkMessage {
    match link.kind {
        LinkKind::Vlan { tag, .. } => LinkVlan::new(name, parent, tag).build(),
        LinkKind::Macvlan { mode, .. } => {
            LinkMacVlan::new(name, parent, macvlan_number(mode).into()).build()
        }
        LinkKind::Ipvlan { mode, .. } => {
            LinkIpVlan::new(name, parent, ipvlan_number(mode).into()).build()
        }
        // The kernel rejects a device without a kind.
        _ => Default::default(),
    }
}

/// Returns the kernel's name for a kind, and its configuration option.
fn configuration(kind: &LinkKind) -> (&'static str, &'static str) {
    match kind {
        LinkKind::Vlan { .. } => ("vlan", "CONFIG_VLAN_8021Q"),
        LinkKind::Ipvlan { .. } => ("ipvlan", "CONFIG_IPVLAN"),
        _ => ("macvlan", "CONFIG_MACVLAN"),
    }
}

pub(crate) fn refusal(link: &Link, errno: i32) -> KernelError {
    let (what, option) = configuration(&link.kind);
    match (&link.kind, errno) {
        // Also the answer to a type that no module provides (rtnetlink, "Unknown device type").
        (_, libc::EOPNOTSUPP) => KernelError::Missing { what, option },
        // A passthru device needs its parent for itself, and no other device gets a parent that has
        // one (`macvlan_common_newlink`). If another kind of child uses the parent already, the
        // error is EBUSY.
        (LinkKind::Macvlan { parent, mode: MacvlanMode::Passthru }, libc::EINVAL)
        | (LinkKind::Macvlan { parent, .. } | LinkKind::Ipvlan { parent, .. }, libc::EBUSY) => {
            KernelError::InUse { name: parent.clone() }
        }
        _ => KernelError::errno(format!("creating a {what} device"), errno),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_device_kind_is_named() {
        let kind = LinkKind::Ipvlan { parent: "eth0".into(), mode: IpvlanMode::L3 };
        let link = Link::bare(kind);
        let error = refusal(&link, libc::EOPNOTSUPP);
        assert_eq!(error.to_string(), "this kernel has no ipvlan (CONFIG_IPVLAN)");
        let kind = LinkKind::Vlan { parent: "eth0".into(), tag: 10 };
        let error = refusal(&Link { kind, ..link }, libc::EOPNOTSUPP);
        assert_eq!(error.to_string(), "this kernel has no vlan (CONFIG_VLAN_8021Q)");
    }
}
