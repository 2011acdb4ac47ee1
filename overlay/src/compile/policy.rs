//! Filters between the members of an overlay. They are on the host's end of each port, where a
//! container cannot change them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::{Focus, address_in, by_family, element, put_all};
use crate::dataplane::{Allowed, Dataplane, NetworkKey, Port};
use crate::kernel::state::{Field, Objects, Set, put};

/// Adds the filters of the port whose end in the host is `outer`.
pub(super) fn compile(
    host: &mut Objects,
    dataplane: &Dataplane,
    on: NetworkKey,
    outer: &str,
    port: &Port,
) {
    let filtered =
        |set| [Set::Filtered, set].map(|set| element(set, vec![Field::Name(outer.into())]));
    if dataplane.ingress.networks.contains_key(&on) {
        put_all(host, filtered(Set::IngressPorts));
    }
    for to in port.addresses.iter().map(|net| net.addr()) {
        let Some(allowed) = dataplane.protected.get(&to) else { continue };
        put_all(host, filtered(Set::Protected));
        allow(host, to, allowed);
    }
}

/// Adds the filters of packets to protected members on other nodes.
pub(super) fn elsewhere(host: &mut Objects, dataplane: &Dataplane, focus: &Focus) {
    for (&to, allowed) in
        dataplane.protected_elsewhere.iter().filter(|(to, _)| focus.has_address(to))
    {
        put(host, address_in(to, Set::Guarded4, Set::Guarded6));
        allow(host, to, allowed);
    }
}

fn allow(host: &mut Objects, to: IpAddr, allowed: &BTreeSet<Allowed>) {
    for Allowed { from, port } in allowed.iter().filter(|it| it.from.is_ipv4() == to.is_ipv4()) {
        let mut key = vec![(*from).into(), to.into()];
        let set = match port {
            None => by_family(to, Set::Trusted4, Set::Trusted6),
            Some((protocol, number)) => {
                key.extend([Field::Protocol(protocol.number()), Field::Port(*number)]);
                by_family(to, Set::Openings4, Set::Openings6)
            }
        };
        put(host, element(set, key));
    }
}
