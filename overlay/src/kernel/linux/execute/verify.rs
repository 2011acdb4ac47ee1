//! Checks of links after a change: conflicts with other devices, and the carrier.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::{LinuxKernel, Results, sockets};
use crate::kernel::KernelError;
use crate::kernel::route::link;
use crate::kernel::route::link::RawLink;
use crate::kernel::state::{Link, LinkKind, Netns, Object, Op, Verb};

/// Longest wait for carriers in one execution; normally they appear within a millisecond.
const CARRIER_PATIENCE: Duration = Duration::from_millis(100);
/// Polling interval, on kernels before 6.8.
const CARRIER_POLL: Duration = Duration::from_millis(1);

/// Replaces the error of a link that conflicts with an existing device by one that names the
/// device.
pub(super) fn name_conflicts(kernel: &mut LinuxKernel, ops: &[Op], results: &mut Results) {
    let mut links = None;
    for (op, result) in ops.iter().zip(results) {
        let (Object::Link(name, link), Err(KernelError::Refused { errno, .. })) =
            (&op.object, &*result)
        else {
            continue;
        };
        let port_taken = *errno == libc::EADDRINUSE;
        let taken = port_taken || *errno == libc::EEXIST;
        if op.netns != Netns::Host || op.verb == Verb::Remove || !taken {
            continue;
        }
        let links =
            links.get_or_insert_with(|| link::dump(&mut kernel.host.route).unwrap_or_default());
        if let Some(conflict) =
            links.iter().find_map(|other| conflict(name, link, other, port_taken))
        {
            *result = Err(conflict);
        }
    }
}

/// Returns the conflict between a link and an existing device. `port_taken` says that the error is
/// about the UDP port, which two VXLAN devices can share only with the same options.
fn conflict(name: &str, link: &Link, other: &RawLink, port_taken: bool) -> Option<KernelError> {
    let conflict_with = |why| Some(KernelError::Conflict { name: other.name.clone(), why });
    if other.name == name {
        return conflict_with("it has this name but was not created by Weft".to_owned());
    }
    let (LinkKind::Vxlan { vni, port, .. }, Some((its_vni, _, its_port, _))) =
        (&link.kind, other.vxlan)
    else {
        return None;
    };
    if (*vni, *port) == (its_vni, its_port) {
        return conflict_with(format!(
            "it uses the same VXLAN identifier {vni} and UDP port {port}"
        ));
    }
    if port_taken && *port == its_port {
        return conflict_with(format!("it uses UDP port {port} with different options"));
    }
    None
}

/// Waits until links that were just enabled carry packets. Until then the kernel drops what is sent
/// on them: a container that is already reported as attached would lose its first packet, and with
/// it a second.
pub(super) fn wait_for_carrier(kernel: &mut LinuxKernel, ops: &[Op], results: &Results) {
    let end = Instant::now() + CARRIER_PATIENCE;
    let mut bridges = BTreeSet::new();
    for (op, _) in ops.iter().zip(results).filter(|(op, it)| it.is_ok() && op.verb != Verb::Remove)
    {
        let Object::Link(name, Link { kind, up: true, master, .. }) = &op.object else { continue };
        match kind {
            LinkKind::Inner { .. } | LinkKind::PointToPointLink => {}
            LinkKind::Veth => bridges.extend(master),
            _ => continue,
        }
        wait_for_one(kernel, &op.netns, name, end);
    }
    // A bridge has a carrier once one of its ports has one.
    for bridge in bridges {
        wait_for_one(kernel, &Netns::Host, bridge, end);
    }
}

fn wait_for_one(kernel: &mut LinuxKernel, netns: &Netns, name: &str, end: Instant) {
    let Ok(sockets) = sockets(kernel, netns) else { return };
    let Some(index) = sockets.indexes.index(name) else { return };
    while link::has_carrier(&mut sockets.route, index) == Ok(false) && Instant::now() < end {
        std::thread::sleep(CARRIER_POLL);
    }
}
