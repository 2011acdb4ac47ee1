//! Lookups and changes in the objects of one namespace.

use std::collections::BTreeSet;

use super::{
    Key, Object, Objects,
    link::{Link, LinkOrder},
};

pub fn put(objects: &mut Objects, object: Object) {
    objects.insert(object.key(), object);
}

pub fn link<'a>(objects: &'a Objects, name: &str) -> Option<&'a Link> {
    [LinkOrder::First, LinkOrder::Second, LinkOrder::Third].into_iter().find_map(|order| {
        match objects.get(&Key::Link(order, name.to_owned())) {
            Some(Object::Link(_, link)) => Some(link),
            Some(_) | None => None,
        }
    })
}

pub fn links(objects: &Objects) -> impl Iterator<Item = (&String, &Link)> {
    let from_first = objects.range(Key::Link(LinkOrder::First, String::new())..);
    from_first.map_while(|(_, object)| match object {
        Object::Link(name, link) => Some((name, link)),
        _ => None,
    })
}

pub fn link_names(objects: &Objects, condition: impl Fn(&Link) -> bool) -> Vec<String> {
    links(objects).filter(|(_, link)| condition(link)).map(|(name, _)| name.clone()).collect()
}

pub fn parameters(objects: &Objects) -> BTreeSet<String> {
    let paths = objects.keys().filter_map(|key| match key {
        Key::Sysctl(path) => Some(path.clone()),
        _ => None,
    });
    paths.collect()
}

/// Removes a link as the kernel does: its addresses, FDB entries, neighbours and routes are removed
/// too, and the ports of a bridge are detached.
pub fn remove_link(objects: &mut Objects, name: &str) {
    objects.retain(|_, object| match object {
        Object::Link(other, _) => other != name,
        other => !other.rests_on(name),
    });
    for object in objects.values_mut() {
        if let Object::Link(_, link) = object
            && link.master.as_deref() == Some(name)
        {
            link.master = None;
            link.port = None;
        }
    }
}
