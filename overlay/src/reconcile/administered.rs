//! Hides from the plan what containers with `NET_ADMIN` have changed in their own namespaces.
//!
//! Their addresses, routes, link settings and parameters are written when they are first desired, and
//! not repaired. A new daemon takes an interface that exists for one that was set up.

use std::collections::BTreeMap;

use crate::kernel::state::{self, LinkKind, Object, Objects};
use crate::names::MAIN_TABLE;

#[derive(Debug, Default)]
pub(super) struct Administered(BTreeMap<String, Record>);

#[derive(Debug)]
struct Record {
    written: Objects,
    planned: Objects,
}

impl Administered {
    /// The changes of a container that has shared the namespace outlive it.
    pub(super) fn contains(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    pub(super) fn hide_changes(&mut self, key: &str, want: &Objects, seen: &mut Objects) {
        let is_ours = |name: &str| {
            let (wanted, found) = (state::link(want, name)?, state::link(seen, name)?);
            ((&wanted.kind, &wanted.alias) == (&found.kind, &found.alias)).then_some(found.up)
        };
        let is_up: BTreeMap<&str, _> =
            state::links(want).map(|(name, _)| (name.as_str(), is_ours(name))).collect();
        let exists = |name: &str| is_up.get(name).is_some_and(Option::is_some);
        let own = want.iter().filter(|(_, it)| !matches!(it, Object::Element(_)));
        let planned: Objects = own.map(|(key, it)| (key.clone(), it.clone())).collect();
        let record = self.0.entry(key.to_owned()).or_insert_with(|| {
            let is_set_up =
                state::links(want).any(|(name, it)| it.kind != LinkKind::Loopback && exists(name));
            Record {
                written: if is_set_up { planned.clone() } else { Objects::new() },
                planned: Objects::new(),
            }
        });
        let is_theirs = |object: &Object| match object {
            Object::Link(name, _) | Object::Address(name, _) => exists(name),
            Object::Route(route) if route.table == MAIN_TABLE => exists(&route.link),
            Object::Sysctl(path, _) => {
                is_up.keys().all(|name| exists(name) || !path.contains(&format!("/{name}/")))
            }
            // The kernel refuses these until the link is up again.
            other => other.links().iter().any(|name| is_up.get(name) == Some(&Some(false))),
        };
        let is_known = |key: &_| record.written.contains_key(key) || planned.contains_key(key);
        seen.retain(|key, it| {
            !matches!(it, Object::Address(..) | Object::Neighbour(_)) || is_known(key)
        });
        let kept =
            planned.iter().filter(|(key, it)| record.written.get(key) == Some(it) && is_theirs(it));
        seen.extend(kept.map(|(key, it)| (key.clone(), it.clone())));
        record.planned = planned;
    }

    /// Records that the last plan of a sandbox was applied.
    pub(super) fn settle(&mut self, key: &str) {
        if let Some(record) = self.0.get_mut(key) {
            record.written.clone_from(&record.planned);
        }
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&str) -> bool) {
        self.0.retain(|key, _| keep(key));
    }
}
