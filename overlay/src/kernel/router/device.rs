//! The guest's device in the host, and its counterpart in the router.
//!
//! A TAP device or bridge stays in the host, where hypervisors look for it. A macvlan device in
//! passthru mode takes its frames to the router before the host's IP stack sees them.

use rtnetlink::{
    LinkBridge, LinkMacVlan, LinkUnspec, LinkVeth,
    packet_route::link::{InfoData, InfoVeth, MacVlanMode},
};

use super::{Device, DeviceKind, GUEST_LINK, GuestLink, Netlink, Router, UPLINK, set};
use crate::kernel::{KernelError, tap};

/// Creates the devices that are missing, and gives them the MTU of the network.
pub(super) fn ensure(
    host: &mut Netlink,
    inside: &mut Netlink,
    router: &Router,
    device: &Device,
) -> Result<GuestLink, KernelError> {
    let mtu = inside.need(UPLINK)?.mtu;
    let missing = inside.link(GUEST_LINK)?.is_none();
    if missing {
        create(host, router, device, mtu)?;
    }
    if !matches!(device.kind, DeviceKind::Veth | DeviceKind::Tunnel) {
        host.change(LinkUnspec::new_with_name(&device.name).mtu(mtu).up().build())?;
    }
    inside.change(LinkUnspec::new_with_name(GUEST_LINK).mtu(mtu).up().build())?;
    Ok(GuestLink { index: inside.need(GUEST_LINK)?.index, mtu })
}

fn create(
    host: &mut Netlink,
    router: &Router,
    device: &Device,
    mtu: u32,
) -> Result<(), KernelError> {
    let (name, mark) = (device.name.as_str(), router.mark());
    let found = host.link(name)?;
    if found.as_ref().is_some_and(|link| link.group != mark) {
        let why = "it belongs to another program".to_owned();
        return Err(KernelError::Conflict { name: name.to_owned(), why });
    }
    let namespace = router.open()?;
    let fd = namespace.fd().cast_signed();
    // A fixed address, which neither udev nor the ports of a bridge replace.
    let mac = [&[0x02, 0x77][..], &mark.to_be_bytes()].concat();
    match device.kind {
        DeviceKind::Tunnel => return Ok(()),
        DeviceKind::Veth | DeviceKind::Host => {
            let peer = LinkUnspec::new_with_name(GUEST_LINK).setns_by_fd(fd).build();
            let pair = LinkVeth::new(name, GUEST_LINK)
                .set_info_data(InfoData::Veth(vec![InfoVeth::Peer(peer)]));
            return host.create(pair.address(mac).mtu(mtu).link_group(mark).build());
        }
        DeviceKind::Tap | DeviceKind::Bridge if found.is_some() => {}
        DeviceKind::Tap => {
            let tap = tap::make_for_hypervisor(name)?;
            host.change(LinkUnspec::new_with_name(name).address(mac).link_group(mark).build())?;
            tap.keep()?;
        }
        DeviceKind::Bridge => {
            host.create(LinkBridge::new(name).address(mac).link_group(mark).up().build())?;
        }
    }
    // The host gets a copy of broadcasts, and must not answer them.
    set(&format!("ipv4/conf/{name}/arp_ignore"), "8")?;
    set(&format!("ipv4/conf/{name}/rp_filter"), "1")?;
    set(&format!("ipv6/conf/{name}/disable_ipv6"), "1")?;
    let link = LinkMacVlan::new(GUEST_LINK, host.need(name)?.index, MacVlanMode::Passthrough);
    host.create(link.setns_by_fd(fd).build())
}
