//! Compares the desired with the observed state, and returns ordered operations. Pure.
//!
//! Removals come first, dependants before what they depend on; then additions in the opposite
//! order. The consequences of removing a link are known here (its FDB entries and addresses are
//! removed too), so one plan is enough to repair anything.

use std::collections::BTreeSet;

use crate::compile::{InnerEnd, Wanted};
use crate::kernel::state::{
    self, KernelState, Key, Link, LinkKind, LinkOrder, Netns, Object, Objects, Op, Rank, Table,
    Update, Verb, satisfies,
};
use crate::names::ALIAS_PREFIX;

mod flows;
mod wire;

pub(crate) use flows::lost_connections;

#[cfg(test)]
mod tests;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completeness {
    /// Complete: our objects that are not desired are removed.
    Complete,
    /// Possibly incomplete, as before the first message of a manager: unknown objects are kept.
    Partial,
}

/// Plans the operations from `observed` to `wanted`. Namespaces that were not observed are not
/// changed.
pub fn plan(wanted: &Wanted, observed: KernelState, completeness: Completeness) -> Vec<Op> {
    let nothing = Objects::new();
    let mut removals = Vec::new();
    let mut changes = Vec::new();
    for (netns, seen) in &observed.namespaces {
        let want = wanted.state.namespaces.get(netns).unwrap_or(&nothing);
        changes.extend(flows::stale_connections(netns, want, seen, completeness));
        changes.extend(flows::stale_bindings(netns, want, seen, completeness));
        changes.extend(flows::unmarked(netns, want, seen));
    }
    let mut world = observed;
    forget_tunnel_contents(&mut world, wanted, completeness);
    let existing_foreign_links = existing_foreign_links(&world, wanted);
    ignore_unmarked(&mut world, wanted);
    remove_links(&mut world, wanted, completeness, &mut removals);
    for (netns, seen) in &world.namespaces {
        let want = wanted.state.namespaces.get(netns).unwrap_or(&nothing);
        let existing_foreign_links = |key: &Key| match key {
            Key::Link(_, name) => *netns == Netns::Host && existing_foreign_links.contains(name),
            _ => false,
        };
        let missing = missing_tables(want, seen);
        let gone =
            |key: &Key| matches!(key, Key::Element(set, _) if missing.contains(&set.table()));
        if completeness == Completeness::Complete {
            let extra = seen.iter().filter(|(key, _)| !want.contains_key(key) && !gone(key));
            let extra = extra.filter(|(_, object)| object.needs_removal(want));
            removals.extend(extra.map(|(_, object)| Op::remove(netns.clone(), object.clone())));
        }
        for (key, object) in want.iter().filter(|(key, _)| !existing_foreign_links(key)) {
            let old = seen.get(key).filter(|_| !gone(key));
            let merged = wire::merged(object, old, completeness);
            let object = merged.as_ref().unwrap_or(object);
            change(netns, object, old, wanted, &world, &mut removals, &mut changes);
        }
    }
    drop_unsupported(&mut changes, &world, wanted);
    removals.sort_by(|a, b| b.object.key().cmp(&a.object.key()).then(a.netns.cmp(&b.netns)));
    changes.sort_by(|a, b| rank(&a.object).cmp(&rank(&b.object)).then(a.netns.cmp(&b.netns)));
    removals.into_iter().chain(changes).collect()
}

/// Forgets what is removed together with the tunnel's namespace. Its devices are removed
/// explicitly: another process may hold the namespace open, and they occupy ports of the host.
fn forget_tunnel_contents(world: &mut KernelState, wanted: &Wanted, completeness: Completeness) {
    let host = wanted.state.namespaces.get(&Netns::Host);
    let stays = host.is_some_and(|host| host.contains_key(&Key::Namespace));
    if let Some(inside) = world.namespaces.get_mut(&Netns::Tunnel).filter(|_| !stays)
        && completeness == Completeness::Complete
    {
        inside.retain(|_, object| matches!(object, Object::Link(..)));
    }
}

/// Drops changes that depend on a link that neither exists nor is created, such as a veth that
/// waits for its sandbox.
fn drop_unsupported(changes: &mut Vec<Op>, world: &KernelState, wanted: &Wanted) {
    let made: BTreeSet<(Netns, String)> = changes
        .iter()
        .filter_map(|op| match &op.object {
            Object::Link(name, _) => Some((op.netns.clone(), name.clone())),
            _ => None,
        })
        .collect();
    changes.retain(|op| {
        op.object.links().into_iter().all(|name| {
            let there =
                world.namespaces.get(&op.netns).is_some_and(|w| state::link(w, name).is_some());
            there
                || made.contains(&(op.netns.clone(), name.to_owned()))
                || wanted.borrowed.contains(name)
        })
    });
}

/// Returns the order of an addition: by kind, then by namespace, so that the executor sends each
/// group at once.
fn rank(object: &Object) -> (Rank, Option<LinkOrder>) {
    match object {
        Object::Link(_, link) => (Rank::Link, Some(link.kind.order())),
        other => (other.rank(), None),
    }
}

/// Forgets links that have one of our names but not our mark, with their dependants: they belong to
/// someone else. Creating a link of the same name fails with `EEXIST`, which is reported. On a
/// borrowed link, our own objects are still ours.
fn ignore_unmarked(world: &mut KernelState, wanted: &Wanted) {
    for (netns, objects) in &mut world.namespaces {
        let ours =
            |link: &Link| link.kind == LinkKind::Loopback || link.alias.starts_with(ALIAS_PREFIX);
        for name in state::link_names(objects, |link| !ours(link)) {
            if *netns == Netns::Host && wanted.borrowed.contains(&name) {
                objects.retain(|_, object| !is_owned_by_others(object, &name));
            } else {
                state::remove_link(objects, &name);
            }
        }
    }
}

/// Returns the links that are created only if missing, and exist as someone else's.
fn existing_foreign_links(world: &KernelState, wanted: &Wanted) -> BTreeSet<String> {
    let host = world.namespaces.get(&Netns::Host);
    let strange = |name: &&String| {
        let link = host.and_then(|host| state::link(host, name));
        link.is_some_and(|link| !link.alias.starts_with(ALIAS_PREFIX))
    };
    wanted.if_missing.iter().filter(strange).cloned().collect()
}

/// Returns whether an object is a borrowed link, or was added to it by its owner.
fn is_owned_by_others(object: &Object, borrowed: &str) -> bool {
    match object {
        Object::Link(name, _) => name == borrowed,
        other => !other.is_ours_on_borrowed_link() && other.rests_on(borrowed),
    }
}

/// Plans the removal of links that are not desired or of the wrong kind, and applies the
/// consequences.
fn remove_links(
    world: &mut KernelState,
    wanted: &Wanted,
    completeness: Completeness,
    ops: &mut Vec<Op>,
) {
    let mut removed: BTreeSet<(Netns, String)> = BTreeSet::new();
    for (netns, objects) in &world.namespaces {
        let want = wanted.state.namespaces.get(netns);
        for (name, link) in state::links(objects) {
            let desired = want.and_then(|want| state::link(want, name));
            let wrong = desired.is_some_and(|desired| desired.kind != link.kind);
            let unwanted = desired.is_none() && completeness == Completeness::Complete;
            if link.kind != LinkKind::Loopback && (wrong || unwanted) {
                removed.insert((netns.clone(), name.clone()));
            }
        }
    }
    removed.extend(broken_veths(world, wanted));
    removed.extend(broken_links(world, wanted, &removed));
    for (outer, end) in &wanted.pairs {
        if removed.contains(&(Netns::Sandbox(end.sandbox.clone()), end.ifname.clone())) {
            removed.insert((Netns::Host, outer.clone()));
        }
    }
    // The host comes first.
    let mut outer_ends = BTreeSet::new();
    for (netns, name) in removed {
        let Some(objects) = world.namespaces.get_mut(&netns) else { continue };
        let Some(link) = state::link(objects, &name).cloned() else { continue };
        // A port whose link is created anew is removed first, or it keeps the state of the old
        // link.
        let port = objects.get(&Key::SwitchPort(name.clone()));
        ops.extend(port.map(|port| Op::remove(netns.clone(), port.clone())));
        state::remove_link(objects, &name);
        outer_ends.extend((link.kind == LinkKind::Veth).then(|| name.clone()));
        // An internal link is removed with its bridge, and an inner end with the outer one.
        if link.kind == LinkKind::Internal
            || matches!(&link.kind, LinkKind::Inner { outer } if outer_ends.contains(outer))
        {
            continue;
        }
        if let LinkKind::Stub { peer } = &link.kind {
            state::remove_link(objects, peer);
        }
        if let Some(end) = wanted.pairs.get(&name).filter(|_| netns == Netns::Host)
            && let Some(inside) = world.namespaces.get_mut(&Netns::Sandbox(end.sandbox.clone()))
        {
            state::remove_link(inside, &end.ifname);
        }
        if link.kind == LinkKind::PointToPointLink {
            remove_point_to_point(world, &link.alias);
        }
        ops.push(Op::remove(netns, Object::Link(name, link)));
    }
}

/// Removes both ends of a point-to-point link, in whatever namespaces.
fn remove_point_to_point(world: &mut KernelState, alias: &str) {
    let is_end = |link: &Link| link.kind == LinkKind::PointToPointLink && link.alias == alias;
    for objects in world.namespaces.values_mut() {
        state::link_names(objects, is_end)
            .iter()
            .for_each(|name| state::remove_link(objects, name));
    }
}

/// Returns the outer ends whose inner end is missing: the pair is created anew.
fn broken_veths(world: &KernelState, wanted: &Wanted) -> Vec<(Netns, String)> {
    let host = world.namespaces.get(&Netns::Host);
    let is_broken = |outer: &String, sandbox: &String, ifname: &String| {
        let inside = world.namespaces.get(&Netns::Sandbox(sandbox.clone()))?;
        let there = state::link(host?, outer).is_some();
        (there && state::link(inside, ifname).is_none()).then(|| (Netns::Host, outer.clone()))
    };
    let pairs = wanted.pairs.iter();
    pairs.filter_map(|(outer, end)| is_broken(outer, &end.sandbox, &end.ifname)).collect()
}

/// Returns the ends of point-to-point links whose other end is missing: the link is created anew.
fn broken_links(
    world: &KernelState,
    wanted: &Wanted,
    removed: &BTreeSet<(Netns, String)>,
) -> Vec<(Netns, String)> {
    let end = |end: &InnerEnd| (Netns::Sandbox(end.sandbox.clone()), end.ifname.clone());
    let lost = |(netns, name): &(Netns, String)| {
        let missing = world.namespaces.get(netns).is_some_and(|o| state::link(o, name).is_none());
        missing || removed.contains(&(netns.clone(), name.clone()))
    };
    let pairs = wanted.point_to_point.iter().map(|(a, b)| (end(a), end(b)));
    let broken = pairs.filter(|(a, b)| lost(a) || lost(b));
    broken.flat_map(|(a, b)| [a, b]).collect()
}

/// Returns the desired tables that are not intact: their elements are removed with them.
fn missing_tables(want: &Objects, seen: &Objects) -> BTreeSet<Table> {
    let tables = want.values().filter_map(|object| match object {
        Object::Table(table, _) => {
            let intact = seen.get(&object.key()).is_some_and(|old| satisfies(object, old));
            (!intact).then_some(*table)
        }
        _ => None,
    });
    tables.collect()
}

/// Plans one desired object, given the existing object under its key.
fn change(
    netns: &Netns,
    object: &Object,
    old: Option<&Object>,
    wanted: &Wanted,
    world: &KernelState,
    removals: &mut Vec<Op>,
    changes: &mut Vec<Op>,
) {
    let add = || Op::add(netns.clone(), object.clone());
    match (object, old) {
        // A parameter that does not exist here (no IPv6, no br_netfilter) cannot be set. A
        // parameter of a link that is about to be created does not exist yet either, and is set
        // afterwards.
        (Object::Sysctl(path, _), None) if !of_new_link(path, netns, wanted, world) => {}
        (Object::Link(name, link), None) => {
            changes.extend(new_link(netns, name, link, wanted, world));
        }
        (_, None) => changes.push(add()),
        (_, Some(old)) => match object.update(old) {
            None => {}
            Some(Update::Change) => changes.push(Op::change(netns.clone(), object.clone())),
            Some(Update::ChangeWith(object)) => changes.push(Op::change(netns.clone(), object)),
            Some(Update::Add) => changes.push(add()),
            Some(Update::Recreate) => {
                removals.push(Op::remove(netns.clone(), old.clone()));
                changes.push(add());
            }
        },
    }
}

/// Returns whether a parameter belongs to a link that this plan creates.
fn of_new_link(path: &str, netns: &Netns, wanted: &Wanted, world: &KernelState) -> bool {
    let Some(inside) = world.namespaces.get(netns) else { return false };
    let Some(want) = wanted.state.namespaces.get(netns) else { return false };
    state::links(want).any(|(name, _)| {
        path.contains(&format!("/conf/{name}/")) && state::link(inside, name).is_none()
    })
}

/// Plans a new link. Inner ends are created together with their outer ends and only need to be
/// configured; a veth whose sandbox was not observed has to wait for it.
fn new_link(
    netns: &Netns,
    name: &str,
    link: &Link,
    wanted: &Wanted,
    world: &KernelState,
) -> Option<Op> {
    let object = Object::Link(name.to_owned(), link.clone());
    match link.kind {
        LinkKind::Bridge
        | LinkKind::Vxlan { .. }
        | LinkKind::Tunnelled { .. }
        | LinkKind::Tap
        | LinkKind::WireGuard
        | LinkKind::Vlan { .. }
        | LinkKind::Macvlan { .. }
        | LinkKind::Ipvlan { .. } => Some(Op::add(netns.clone(), object)),
        // The first of the two in order creates both.
        LinkKind::Stub { ref peer } => Some(match *name < **peer {
            true => Op::add(netns.clone(), object),
            false => Op::change(netns.clone(), object),
        }),
        LinkKind::Inner { .. } => Some(Op::change(netns.clone(), object)),
        LinkKind::Internal => {
            let host = wanted.state.namespaces.get(netns)?;
            let made = host.contains_key(&Key::Switch(name.to_owned()));
            made.then(|| Op::change(netns.clone(), object))
        }
        LinkKind::PointToPointLink => new_point_to_point(netns, name, object, wanted, world),
        LinkKind::Loopback | LinkKind::Foreign => None,
        LinkKind::Veth => {
            let end = wanted.pairs.get(name)?;
            let sandbox = Netns::Sandbox(end.sandbox.clone());
            world.namespaces.get(&sandbox)?;
            let inner = state::link(wanted.state.namespaces.get(&sandbox)?, &end.ifname)?.clone();
            let verb =
                Verb::AddPair { sandbox: end.sandbox.clone(), name: end.ifname.clone(), inner };
            Some(Op { netns: netns.clone(), verb, object })
        }
    }
}

/// Plans a point-to-point link: its first end creates it if both sandboxes were observed, and the
/// second end is only configured.
fn new_point_to_point(
    netns: &Netns,
    name: &str,
    object: Object,
    wanted: &Wanted,
    world: &KernelState,
) -> Option<Op> {
    let Netns::Sandbox(key) = netns else { return None };
    let this = InnerEnd { sandbox: key.clone(), ifname: name.to_owned() };
    let (first, second) = wanted.point_to_point.iter().find(|(a, b)| *a == this || *b == this)?;
    let reached = |end: &InnerEnd| world.namespaces.get(&Netns::Sandbox(end.sandbox.clone()));
    let (_, there) = (reached(first)?, reached(second)?);
    // Both ends are removed together: if one still exists, the kernel has not finished, or it
    // belongs to someone else.
    if *first != this {
        return Some(Op::change(netns.clone(), object));
    }
    if state::link(there, &second.ifname).is_some() {
        return None;
    }
    let far = wanted.state.namespaces.get(&Netns::Sandbox(second.sandbox.clone()))?;
    let inner = state::link(far, &second.ifname)?.clone();
    let verb =
        Verb::AddPair { sandbox: second.sandbox.clone(), name: second.ifname.clone(), inner };
    Some(Op { netns: netns.clone(), verb, object })
}
