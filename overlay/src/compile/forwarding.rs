//! IP forwarding: enabled for containers, and for nothing else on a host that did not forward.

use super::{Facts, element, put_all};
use crate::dataplane::{Dataplane, Kind};
use crate::kernel::forwarding::{BRIDGE_FILTER, FORWARD, Forwarding};
use crate::kernel::state::{Field, Integrity, Object, Objects, Set, Setting, Table, put};
use crate::kernel::uapi::{NFPROTO_IPV4, NFPROTO_IPV6};

pub(super) fn compile(host: &mut Objects, dataplane: &Dataplane, facts: Facts) {
    let families = [NFPROTO_IPV4, NFPROTO_IPV6].into_iter().zip(FORWARD).zip(facts.forwarding);
    for ((family, path), forwarding) in families {
        let enables = dataplane.host.ip_forward && has_gateway(dataplane, family == NFPROTO_IPV6);
        put_all(host, enables.then(|| setting(path, "1")));
        let is_ours = forwarding == Forwarding::ByUs || forwarding == Forwarding::Off && enables;
        if is_ours && !dataplane.host.forward_all {
            // Forwarding stays enabled after the last network, and so must its limit.
            put(host, Object::Table(Table::Host, Integrity::Intact));
            put(host, element(Set::Confined, vec![Field::Protocol(family)]));
        }
    }
    // Docker and Kubernetes rely on filtering bridged frames, also if they start after us.
    let value = match facts.foreign_forward {
        true => facts.bridge_filter_disabled.then_some("1"),
        false => (!dataplane.networks.is_empty()).then_some("0"),
    };
    put_all(host, BRIDGE_FILTER.into_iter().filter_map(|path| Some(setting(path, value?))));
}

/// Returns whether the host is the gateway of a subnet of this family.
fn has_gateway(dataplane: &Dataplane, v6: bool) -> bool {
    let routed = |kind: &Kind| matches!(kind, Kind::Overlay(_) | Kind::Bridge(_) | Kind::Ovs(_));
    let networks = dataplane.networks.values().filter(|network| routed(&network.kind));
    networks.flat_map(|network| &network.subnets).any(|subnet| subnet.gateway.is_ipv6() == v6)
}

fn setting(path: &str, value: &str) -> Object {
    Object::Sysctl(path.to_owned(), Setting::Is(value.to_owned()))
}
