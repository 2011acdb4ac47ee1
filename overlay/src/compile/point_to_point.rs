//! Point-to-point links between two sandboxes.

use super::InnerEnd;
use crate::dataplane::{Dataplane, PointToPointEnd, PointToPointLink};
use crate::kernel::state::{Link, LinkKind, Object, Objects, put, setting};
use crate::mtu;
use crate::names;

/// Returns the point-to-point links with an end in a sandbox, if the sandbox of the other end
/// exists too.
pub(super) fn of<'a>(
    key: &'a str,
    dataplane: &'a Dataplane,
) -> impl Iterator<Item = (&'a String, &'a PointToPointLink)> {
    let whole = |link: &PointToPointLink| {
        link.ends.iter().all(|end| dataplane.sandboxes.contains_key(&end.sandbox))
    };
    dataplane
        .point_to_point
        .iter()
        .filter(move |(_, link)| whole(link) && link.ends.iter().any(|end| end.sandbox == key))
}

/// Returns both ends of every point-to-point link whose sandboxes are known.
pub(super) fn pairs(dataplane: &Dataplane) -> Vec<(InnerEnd, InnerEnd)> {
    let known = |end: &PointToPointEnd| dataplane.sandboxes.contains_key(&end.sandbox);
    let links = dataplane.point_to_point.values().filter(|link| link.ends.iter().all(known));
    let pairs = links.map(|link| {
        let mut ends =
            link.ends.clone().map(|it| InnerEnd { sandbox: it.sandbox, ifname: it.ifname });
        // The order in which changes are executed: the end that is created comes before the one
        // that is only configured.
        ends.sort();
        ends.into()
    });
    pairs.collect()
}

/// Adds the ends inside one sandbox.
pub(super) fn compile(inside: &mut Objects, key: &str, dataplane: &Dataplane) {
    for (name, link) in of(key, dataplane) {
        for end in link.ends.iter().filter(|end| end.sandbox == key) {
            put_end(inside, name, end);
        }
    }
}

fn put_end(inside: &mut Objects, name: &str, end: &PointToPointEnd) {
    let mac = names::mac_for(end.addresses.iter().map(|net| net.addr()));
    // Without addresses both ends would derive the same MAC: let the kernel choose.
    let mac = (!end.addresses.is_empty()).then_some(mac);
    let alias = names::point_to_point_alias(name);
    let link = Link { mac, ..Link::new(LinkKind::PointToPointLink, alias, mtu::ETHERNET) };
    put(inside, Object::Link(end.ifname.clone(), link));
    for net in &end.addresses {
        put(inside, Object::Address(end.ifname.clone(), *net));
    }
    let conf = |name: &str| format!("net/ipv6/conf/{}/{name}", end.ifname);
    put(inside, setting(conf("accept_ra"), "0"));
    if end.addresses.iter().any(|net| net.addr().is_ipv6()) {
        put(inside, setting(conf("disable_ipv6"), "0"));
    }
}
