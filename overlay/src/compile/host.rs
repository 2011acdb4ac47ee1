//! Objects that a node has once, whatever its networks: nftables tables, the filter of the VXLAN
//! port, and kernel parameters.

use super::{Facts, by_family, element};
use crate::dataplane::{Dataplane, Kind, Overlay, Underlay};
use crate::kernel::state::{Family, Field, Integrity, Object, Objects, Set, Setting, Table, put};

/// Neighbour table limits never go below the kernel's own defaults (128, 512, 1024).
const GC_THRESH: [u64; 3] = [128, 512, 1024];

pub(super) fn compile(host: &mut Objects, dataplane: &Dataplane, facts: Facts) {
    put(host, Object::Table(Table::Host, Integrity::Intact));
    put(host, Object::Table(Table::Bridge, Integrity::Intact));
    if let Some(underlay) = &dataplane.underlay {
        guard(host, underlay);
    }
    forwarding(host, dataplane);
    neighbour_limits(host, dataplane);
    for (there, family) in
        [(facts.iptables_accept4, Family::V4), (facts.iptables_accept6, Family::V6)]
    {
        if there {
            put(host, Object::ForwardAccept(family, Integrity::Intact));
        }
    }
    if !facts.foreign_forward {
        // Disabled only if no other firewall filters forwarded packets: Docker and Kubernetes rely
        // on the value 1.
        for path in ["net/bridge/bridge-nf-call-iptables", "net/bridge/bridge-nf-call-ip6tables"] {
            put(host, setting(path, "0"));
        }
    }
}

/// Accepts VXLAN frames from cluster members only, because a VXLAN socket listens on every address.
fn guard(host: &mut Objects, underlay: &Underlay) {
    put(host, element(Set::Vxlan, vec![Field::Port(underlay.port)]));
    put(
        host,
        element(by_family(underlay.vtep, Set::Vtep4, Set::Vtep6), vec![underlay.vtep.into()]),
    );
    for member in &underlay.members {
        let set = by_family(*member, Set::Members4, Set::Members6);
        put(host, element(set, vec![(*member).into()]));
    }
}

fn forwarding(host: &mut Objects, dataplane: &Dataplane) {
    if !dataplane.host.ip_forward {
        return;
    }
    let has = |v6: bool| {
        let routed =
            |kind: &Kind| matches!(kind, Kind::Overlay(_) | Kind::Bridge(_) | Kind::Ovs(_));
        let networks = dataplane.networks.values().filter(|network| routed(&network.kind));
        let mut subnets = networks.flat_map(|network| &network.subnets);
        subnets.any(|subnet| subnet.gateway.is_ipv6() == v6)
    };
    if has(false) {
        put(host, setting("net/ipv4/ip_forward", "1"));
    }
    if has(true) {
        put(host, setting("net/ipv6/conf/all/forwarding", "1"));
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

fn setting(path: &str, value: &str) -> Object {
    Object::Sysctl(path.to_owned(), Setting::Is(value.to_owned()))
}
