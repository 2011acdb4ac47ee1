//! Objects that a node has once, whatever its networks: nftables tables, the filter of the VXLAN
//! port, and kernel parameters.

use super::{Facts, address_in, element, put_all};
use crate::dataplane::{Dataplane, NetworkKey, Overlay, Underlay};
use crate::kernel::state::{Family, Field, Integrity, Object, Objects, Set, Setting, Table, put};

/// Neighbour table limits never go below the kernel's own defaults (128, 512, 1024).
const GC_THRESH: [u64; 3] = [128, 512, 1024];

pub(super) fn compile(host: &mut Objects, dataplane: &Dataplane, facts: Facts) {
    put(host, Object::Table(Table::Host, Integrity::Intact));
    put(host, Object::Table(Table::Bridge, Integrity::Intact));
    if let Some(underlay) = &dataplane.underlay {
        guard(host, underlay, dataplane);
    }
    neighbour_limits(host, dataplane);
    let accept = |family| Object::ForwardAccept(family, Integrity::Intact);
    put_all(host, facts.iptables_accept4.then(|| accept(Family::V4)));
    put_all(host, facts.iptables_accept6.then(|| accept(Family::V6)));
}

/// Accepts the frames of our overlays from cluster members only, because a VXLAN socket listens on every address.
fn guard(host: &mut Objects, underlay: &Underlay, dataplane: &Dataplane) {
    for key in dataplane.networks.keys() {
        if let NetworkKey::Vni(vni) = key {
            put(host, element(Set::Vnis, vec![Field::Word((vni << 8).to_be_bytes())]));
        }
    }
    put(host, element(Set::Vxlan, vec![Field::Port(underlay.port)]));
    put(host, address_in(underlay.vtep, Set::Vtep4, Set::Vtep6));
    for address in &underlay.hosts {
        put(host, address_in(*address, Set::Hosts4, Set::Hosts6));
    }
    for member in &underlay.members {
        put(host, address_in(*member, Set::Members4, Set::Members6));
    }
}

/// Raises the neighbour table limits: twice the number of local and remote attachments, on top of
/// the kernel's defaults.
fn neighbour_limits(host: &mut Objects, dataplane: &Dataplane) {
    let overlays = dataplane.networks.values().filter_map(|network| network.kind.overlay());
    let remotes: usize = overlays.map(Overlay::remotes).sum();
    let locals: usize = dataplane.sandboxes.values().map(|sandbox| sandbox.attachments.len()).sum();
    let rows = 2 * (remotes + locals) as u64;
    for family in ["ipv4", "ipv6"] {
        for (number, default) in (1..).zip(GC_THRESH) {
            let path = format!("net/{family}/neigh/default/gc_thresh{number}");
            put(host, Object::Sysctl(path, Setting::AtLeast(default + rows)));
        }
    }
}
