//! Point-to-point links between two sandboxes.

use super::InnerEnd;
use crate::dataplane::{Dataplane, PointToPointEnd, PointToPointLink};
use crate::kernel::state::{Link, LinkKind, Object, Objects, Setting, put};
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
    links
        .map(|link| {
            let end = |end: &PointToPointEnd| InnerEnd {
                sandbox: end.sandbox.clone(),
                ifname: end.ifname.clone(),
            };
            let mut ends = [end(&link.ends[0]), end(&link.ends[1])];
            // The order in which changes are executed: the end that is created comes before the one
            // that is only configured.
            ends.sort_by(|a, b| (&a.sandbox, &a.ifname).cmp(&(&b.sandbox, &b.ifname)));
            let [first, second] = ends;
            (first, second)
        })
        .collect()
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
    let link = Link {
        kind: LinkKind::PointToPointLink,
        alias: names::point_to_point_alias(name),
        // Without addresses both ends would derive the same MAC: let the kernel choose.
        mac: (!end.addresses.is_empty()).then_some(mac),
        mtu: mtu::ETHERNET,
        master: None,
        port: None,
        up: true,
    };
    put(inside, Object::Link(end.ifname.clone(), link));
    for net in &end.addresses {
        put(inside, Object::Address(end.ifname.clone(), *net));
    }
    let conf = |name: &str| format!("net/ipv6/conf/{}/{name}", end.ifname);
    put(inside, Object::Sysctl(conf("accept_ra"), Setting::Is("0".to_owned())));
    if end.addresses.iter().any(|net| net.addr().is_ipv6()) {
        put(inside, Object::Sysctl(conf("disable_ipv6"), Setting::Is("0".to_owned())));
    }
}
