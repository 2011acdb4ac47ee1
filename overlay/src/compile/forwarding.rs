//! IP forwarding: enabled for containers, and for nothing else on a host that did not forward.

use super::{Facts, element, put_all};
use crate::dataplane::{Dataplane, Kind};
use crate::kernel::forwarding::{BRIDGE_FILTER, FORWARD, Forwarding};
use crate::kernel::state::{Family, Field, Integrity, Object, Objects, Set, Table, put, setting};
use crate::kernel::uapi::{NFPROTO_IPV4, NFPROTO_IPV6};

pub(super) fn compile(host: &mut Objects, dataplane: &Dataplane, facts: Facts) {
    for (family, number) in [(Family::V4, NFPROTO_IPV4), (Family::V6, NFPROTO_IPV6)] {
        let enables = dataplane.host.ip_forward && has_gateway(dataplane, family);
        put_all(host, enables.then(|| setting(FORWARD[family as usize], "1")));
        let is_ours = match facts.forwarding[family as usize] {
            Forwarding::Off => enables,
            // Others may need forwarding after our last network, and then its limit stays too.
            Forwarding::ByUs => enables || facts.other_engine || dataplane.host.forward_all,
            Forwarding::ByOthers => false,
        };
        put_all(host, is_ours.then_some(Object::Forwarding(family)));
        if is_ours && !dataplane.host.forward_all {
            put(host, Object::Table(Table::Host, Integrity::Intact));
            put(host, element(Set::Confined, vec![Field::Protocol(number)]));
        }
    }
    // Docker and Kubernetes rely on filtering bridged frames, also if they start after us.
    for (path, is_disabled) in BRIDGE_FILTER.into_iter().zip(facts.bridge_filter_disabled) {
        let value = match facts.foreign_forward {
            true => is_disabled.then_some("1"),
            false => (!dataplane.networks.is_empty()).then_some("0"),
        };
        put_all(host, value.map(|value| setting(path, value)));
    }
}

/// Returns whether the host is the gateway of a subnet of this family.
fn has_gateway(dataplane: &Dataplane, family: Family) -> bool {
    let routed = |kind: &Kind| matches!(kind, Kind::Overlay(_) | Kind::Bridge(_) | Kind::Ovs(_));
    let networks = dataplane.networks.values().filter(|network| routed(&network.kind));
    networks.flat_map(|network| &network.subnets).any(|subnet| Family::of(subnet.gateway) == family)
}
