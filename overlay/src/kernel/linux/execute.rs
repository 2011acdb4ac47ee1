//! Executes operations in order, many in one system call.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use weft_wire::Config;

use super::{LinuxKernel, Sockets};
use crate::kernel::nft::transaction;
use crate::kernel::route::link::RawLink;
use crate::kernel::route::{address, child, link, neighbour, policy};
use crate::kernel::socket::Socket;
use crate::kernel::wire::Message;
use crate::kernel::{KernelError, conntrack, netns, sysctl, tap, wireguard};
use crate::kernel_state::{Link, LinkKind, Netns, Object};
use crate::names;
use crate::op::{Op, Verb};

/// Longest wait for carriers in one execution; normally they appear within a millisecond.
const CARRIER_PATIENCE: Duration = Duration::from_millis(100);
/// Polling interval, on kernels before 6.8.
const CARRIER_POLL: Duration = Duration::from_millis(1);

type Results = Vec<Result<(), KernelError>>;

/// Requests that are not sent yet, all for one namespace, each with the index of its operation.
#[derive(Default)]
struct Pending {
    netns: Option<Netns>,
    messages: Vec<(usize, Message)>,
}

pub(super) fn execute(kernel: &mut LinuxKernel, ops: &[Op]) -> Results {
    let mut results: Results = vec![Ok(()); ops.len()];
    let mut pending = Pending::default();
    let mut next = 0;
    while let Some(op) = ops.get(next) {
        let same_class = |other: &&Op| class(&other.object) == class(&op.object);
        let count = ops[next..].iter().take_while(same_class).count();
        let run = next..next + count;
        if class(&op.object) != Class::Route {
            flush(kernel, &mut pending, &mut results);
        }
        match class(&op.object) {
            Class::Nft => nft(kernel, ops, run, &mut results),
            Class::Sysctl => sysctls(kernel, ops, run, &mut results),
            Class::Flows => flows(kernel, ops, run, &mut results),
            Class::Tunnel => {
                for index in run {
                    results[index] = tunnel(kernel, &ops[index]);
                }
            }
            Class::Switch => {
                let outcome = kernel.switches.execute(&ops[run.clone()]);
                run.zip(outcome).for_each(|(index, result)| results[index] = result);
            }
            Class::Route => {
                for index in run {
                    route(kernel, index, &ops[index], &mut pending, &mut results);
                }
            }
        }
        next += count;
    }
    flush(kernel, &mut pending, &mut results);
    name_conflicts(kernel, ops, &mut results);
    wait_for_carrier(kernel, ops, &results);
    results
}

/// Replaces the error of a link that conflicts with an existing device by one that names the
/// device.
fn name_conflicts(kernel: &mut LinuxKernel, ops: &[Op], results: &mut Results) {
    let mut links = None;
    for (op, result) in ops.iter().zip(results) {
        let (Object::Link(name, link), Err(KernelError::Refused { errno, .. })) =
            (&op.object, &*result)
        else {
            continue;
        };
        let (taken, port_taken) =
            (matches!(*errno, libc::EEXIST | libc::EADDRINUSE), *errno == libc::EADDRINUSE);
        if op.netns != Netns::Host || op.verb == Verb::Remove || !taken {
            continue;
        }
        let links =
            links.get_or_insert_with(|| link::dump(&mut kernel.host.route).unwrap_or_default());
        if let Some(conflict) =
            links.iter().find_map(|other| conflict(name, link, other, port_taken))
        {
            *result = Err(conflict);
        }
    }
}

/// Returns the conflict between a link and an existing device. `port_taken` says that the error is
/// about the UDP port, which two VXLAN devices can share only with the same options.
fn conflict(name: &str, link: &Link, other: &RawLink, port_taken: bool) -> Option<KernelError> {
    let conflict_with = |why| Some(KernelError::Conflict { name: other.name.clone(), why });
    if other.name == name {
        return conflict_with("it has this name but was not created by Weft".to_owned());
    }
    let (LinkKind::Vxlan { vni, port, .. }, Some((its_vni, _, its_port, _))) =
        (&link.kind, other.vxlan)
    else {
        return None;
    };
    if (*vni, *port) == (its_vni, its_port) {
        return conflict_with(format!(
            "it uses the same VXLAN identifier {vni} and UDP port {port}"
        ));
    }
    if port_taken && *port == its_port {
        return conflict_with(format!("it uses UDP port {port} with different options"));
    }
    None
}

/// Waits until links that were just enabled carry packets. Until then the kernel drops what is sent
/// on them: a container that is already reported as attached would lose its first packet, and with
/// it a second.
fn wait_for_carrier(kernel: &mut LinuxKernel, ops: &[Op], results: &Results) {
    let end = Instant::now() + CARRIER_PATIENCE;
    let mut bridges = BTreeSet::new();
    for (op, _) in
        ops.iter().zip(results).filter(|(op, result)| result.is_ok() && op.verb != Verb::Remove)
    {
        match &op.object {
            Object::Link(
                name,
                Link {
                    kind: LinkKind::Inner { .. } | LinkKind::PointToPointLink, up: true, ..
                },
            ) => {
                wait_for_one(kernel, &op.netns, name, end);
            }
            Object::Link(name, Link { kind: LinkKind::Veth, up: true, master, .. }) => {
                wait_for_one(kernel, &op.netns, name, end);
                bridges.extend(master);
            }
            _ => {}
        }
    }
    // A bridge has a carrier once one of its ports has one.
    for bridge in bridges {
        wait_for_one(kernel, &Netns::Host, bridge, end);
    }
}

fn wait_for_one(kernel: &mut LinuxKernel, netns: &Netns, name: &str, end: Instant) {
    let Ok(sockets) = sockets(kernel, netns) else { return };
    let Some(index) = sockets.indexes.index(name) else { return };
    while link::has_carrier(&mut sockets.route, index) == Ok(false) && Instant::now() < end {
        std::thread::sleep(CARRIER_POLL);
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Nft,
    Sysctl,
    Flows,
    Switch,
    Tunnel,
    Route,
}

fn class(object: &Object) -> Class {
    match object {
        Object::Table(..) | Object::Element(_) | Object::ForwardAccept(..) => Class::Nft,
        Object::Sysctl(..) => Class::Sysctl,
        Object::Flows { .. } | Object::Datagrams { .. } => Class::Flows,
        Object::Switch { .. } | Object::SwitchPort { .. } => Class::Switch,
        Object::Namespace | Object::Secret { .. } | Object::Peer(_) | Object::Wire(_) => {
            Class::Tunnel
        }
        Object::Rule(_)
        | Object::ProhibitRoute { .. }
        | Object::Link(..)
        | Object::Address(..)
        | Object::Fdb(_)
        | Object::Neighbour { .. }
        | Object::Route { .. } => Class::Route,
    }
}

/// Groups the operations of a run by namespace, in the order of their first operation.
fn by_place(ops: &[Op], run: std::ops::Range<usize>) -> Vec<(Netns, Vec<usize>)> {
    let mut groups: Vec<(Netns, Vec<usize>)> = Vec::new();
    for index in run {
        match groups.iter_mut().find(|(netns, _)| *netns == ops[index].netns) {
            Some((_, group)) => group.push(index),
            None => groups.push((ops[index].netns.clone(), vec![index])),
        }
    }
    groups
}

fn sockets<'a>(kernel: &'a mut LinuxKernel, netns: &Netns) -> Result<&'a mut Sockets, KernelError> {
    match netns {
        Netns::Host => Ok(&mut kernel.host),
        Netns::Tunnel => match &mut kernel.tunnel {
            Some(space) => Ok(&mut space.sockets),
            None => Err(KernelError::NoTunnel),
        },
        Netns::Sandbox(key) => match kernel.sandboxes.get_mut(key) {
            Some(inside) => Ok(&mut inside.sockets),
            None => Err(KernelError::NoSandbox { key: key.clone() }),
        },
    }
}

fn nft(kernel: &mut LinuxKernel, ops: &[Op], run: std::ops::Range<usize>, results: &mut Results) {
    for (netns, group) in by_place(ops, run) {
        let skeletons = kernel.skeletons.clone();
        let outcome = match sockets(kernel, &netns) {
            Ok(sockets) => {
                let chosen: Vec<&Op> = group.iter().map(|index| &ops[*index]).collect();
                transaction::execute(&mut sockets.netfilter, &skeletons, &chosen)
            }
            Err(error) => vec![Err(error); group.len()],
        };
        for (index, result) in group.into_iter().zip(outcome) {
            results[index] = result;
        }
    }
}

fn sysctls(
    kernel: &mut LinuxKernel,
    ops: &[Op],
    run: std::ops::Range<usize>,
    results: &mut Results,
) {
    for (netns, group) in by_place(ops, run) {
        let write = |index: &usize| match &ops[*index].object {
            Object::Sysctl(path, setting) => sysctl::write(path, setting),
            _ => Ok(()),
        };
        let outcome: Result<Results, KernelError> = match &netns {
            Netns::Host => Ok(group.iter().map(write).collect()),
            Netns::Tunnel => match &kernel.tunnel {
                Some(space) => {
                    space.netns.enter(&kernel.home, || group.iter().map(write).collect())
                }
                None => Err(KernelError::NoTunnel),
            },
            Netns::Sandbox(key) => match kernel.sandboxes.get(key) {
                Some(inside) => {
                    inside.netns.enter(&kernel.home, || group.iter().map(write).collect())
                }
                None => Err(KernelError::NoSandbox { key: key.clone() }),
            },
        };
        let outcome = outcome.unwrap_or_else(|error| vec![Err(error); group.len()]);
        for (index, result) in group.into_iter().zip(outcome) {
            results[index] = result;
        }
    }
}

fn flows(kernel: &mut LinuxKernel, ops: &[Op], run: std::ops::Range<usize>, results: &mut Results) {
    for (netns, group) in by_place(ops, run) {
        let mut departed = conntrack::Departed::default();
        for index in &group {
            match ops[*index].object {
                Object::Flows { vip, backend, udp_only } => {
                    departed.backends.push((vip, backend, udp_only))
                }
                Object::Datagrams { host, port } => departed.bindings.push((host, port)),
                _ => {}
            }
        }
        let outcome = sockets(kernel, &netns).and_then(|sockets| {
            if !departed.bindings.is_empty() {
                let addresses = address::dump(&mut sockets.route)?;
                departed.own = addresses.into_iter().map(|(_, net)| net.addr()).collect();
            }
            conntrack::forget(&mut sockets.netfilter, &departed)
        });
        group.into_iter().for_each(|index| results[index] = outcome.clone());
    }
}

/// Executes an operation on the tunnel that uses neither rtnetlink nor nftables.
fn tunnel(kernel: &mut LinuxKernel, op: &Op) -> Result<(), KernelError> {
    let path = kernel.tunnel_file();
    match (&op.object, &op.verb) {
        (Object::Namespace, Verb::Remove) => {
            kernel.tunnel = None;
            netns::unmount(&path)
        }
        (Object::Namespace, _) => {
            netns::make(&path)?;
            super::tunnel::reopen(&mut kernel.tunnel, &path, &kernel.home, &mut kernel.host)
        }
        (Object::Wire(_), Verb::Remove) => kernel.wire.configure(&Config::default()),
        (Object::Wire(config), _) => kernel.wire.configure(config),
        _ => kernel.tunnel.as_mut().ok_or(KernelError::NoTunnel)?.execute(op),
    }
}

/// Sends the pending requests.
fn flush(kernel: &mut LinuxKernel, pending: &mut Pending, results: &mut Results) {
    let (Some(netns), messages) = (pending.netns.take(), std::mem::take(&mut pending.messages))
    else {
        return;
    };
    let (indexes, messages): (Vec<usize>, Vec<Message>) = messages.into_iter().unzip();
    let answers = sockets(kernel, &netns).and_then(|sockets| {
        sockets.route.request(messages).map_err(|error| KernelError::io("rtnetlink", &error))
    });
    match answers {
        Ok(answers) => {
            for (index, answer) in indexes.into_iter().zip(answers) {
                if let (Err(errno), Ok(())) = (answer, &results[index]) {
                    results[index] = Err(KernelError::errno("rtnetlink", errno));
                }
            }
        }
        Err(error) => indexes.into_iter().for_each(|index| results[index] = Err(error.clone())),
    }
}

/// Queues the requests of one operation, and first sends those that it depends on.
fn route(
    kernel: &mut LinuxKernel,
    index: usize,
    op: &Op,
    pending: &mut Pending,
    results: &mut Results,
) {
    if pending.netns.as_ref().is_some_and(|netns| *netns != op.netns) {
        flush(kernel, pending, results);
    }
    pending.netns = Some(op.netns.clone());
    if let Object::Link(name, link) = &op.object {
        let messages = links(kernel, index, op, name, link, pending, results);
        return queue(messages, index, pending, results);
    }
    for name in references(&op.object) {
        if let Err(error) = index_of(kernel, &op.netns, &name, pending, results) {
            results[index] = Err(error);
            return;
        }
    }
    let message = sockets(kernel, &op.netns).and_then(|sockets| request(op, sockets));
    queue(message.map(|message| vec![message]), index, pending, results);
}

fn queue(
    messages: Result<Vec<Message>, KernelError>,
    index: usize,
    pending: &mut Pending,
    results: &mut Results,
) {
    match messages {
        Ok(messages) => {
            pending.messages.extend(messages.into_iter().map(|message| (index, message)))
        }
        Err(error) => results[index] = Err(error),
    }
}

/// Returns the links whose indexes an operation needs.
fn references(object: &Object) -> Vec<String> {
    use crate::kernel_state::Fdb;
    match object {
        Object::Address(link, _)
        | Object::Neighbour { link, .. }
        | Object::Route { link, .. }
        | Object::Fdb(
            Fdb::Tunnel { link, .. } | Fdb::Copy { link, .. } | Fdb::Behind { port: link, .. },
        ) => vec![link.clone()],
        Object::Table(..)
        | Object::Element(_)
        | Object::ForwardAccept(..)
        | Object::Rule(_)
        | Object::ProhibitRoute { .. }
        | Object::Switch { .. }
        | Object::Link(..)
        | Object::SwitchPort { .. }
        | Object::Sysctl(..)
        | Object::Namespace
        | Object::Secret { .. }
        | Object::Peer(_)
        | Object::Wire(_)
        | Object::Flows { .. }
        | Object::Datagrams { .. } => vec![],
    }
}

/// Returns the index of a link. If it is unknown, requests that may create the link are sent first.
fn index_of(
    kernel: &mut LinuxKernel,
    netns: &Netns,
    name: &str,
    pending: &mut Pending,
    results: &mut Results,
) -> Result<u32, KernelError> {
    if let Some(index) = sockets(kernel, netns)?.indexes.index(name) {
        return Ok(index);
    }
    flush(kernel, pending, results);
    pending.netns = Some(netns.clone());
    let sockets = sockets(kernel, netns)?;
    let index = link::find(&mut sockets.route, name)?;
    sockets.indexes.insert(name.to_owned(), index);
    Ok(index)
}

fn links(
    kernel: &mut LinuxKernel,
    index: usize,
    op: &Op,
    name: &str,
    link: &Link,
    pending: &mut Pending,
    results: &mut Results,
) -> Result<Vec<Message>, KernelError> {
    if op.verb == Verb::Remove {
        sockets(kernel, &op.netns)?.indexes.forget(name);
        return Ok(vec![link::delete(name)]);
    }
    // Checked before anything is created: a port without its bridge would be incomplete.
    let master = match &link.master {
        Some(master) => index_of(kernel, &op.netns, master, pending, results)?,
        None => 0,
    };
    match &op.verb {
        Verb::Add if child::parent(&link.kind).is_some() => {
            flush(kernel, pending, results);
            make_child(kernel, &op.netns, name, link)?;
            pending.netns = Some(op.netns.clone());
        }
        Verb::Add
            if matches!(
                link.kind,
                LinkKind::Tap | LinkKind::Tunnelled { .. } | LinkKind::WireGuard
            ) =>
        {
            flush(kernel, pending, results);
            make_tunnelled(kernel, &op.netns, name, link)?;
            pending.netns = Some(op.netns.clone());
        }
        Verb::Add => {
            let create = link::create(name, link);
            let create =
                create.ok_or_else(|| KernelError::InvalidOperation { op: op.to_string() })?;
            pending.messages.push((index, create));
        }
        Verb::AddPair { sandbox, name: inner_name, inner } => {
            let missing = || KernelError::NoSandbox { key: sandbox.clone() };
            let inside = kernel.sandboxes.get_mut(sandbox).ok_or_else(missing)?;
            inside.sockets.indexes.forget(inner_name);
            let far = inside.netns.fd();
            // The first end of a point-to-point link is created in its sandbox too. The request is
            // sent in the host, so that both namespace descriptors are ours.
            let own = match &op.netns {
                Netns::Host => None,
                Netns::Tunnel => return Err(KernelError::InvalidOperation { op: op.to_string() }),
                Netns::Sandbox(key) => {
                    let missing = || KernelError::NoSandbox { key: key.clone() };
                    Some(kernel.sandboxes.get(key).ok_or_else(missing)?.netns.fd())
                }
            };
            let pair = link::create_pair(name, link, inner_name, inner, far, own);
            if own.is_some() {
                flush(kernel, pending, results);
                pending.netns = Some(Netns::Host);
            }
            pending.messages.push((index, pair));
        }
        Verb::Change | Verb::Remove => {}
    }
    if op.verb != Verb::Change {
        sockets(kernel, &op.netns)?.indexes.forget(name);
        flush(kernel, pending, results);
        pending.netns = Some(op.netns.clone());
        // A link that could not be created is not configured either: an existing one may belong to
        // someone else.
        results[index].clone()?;
    }
    let number = index_of(kernel, &op.netns, name, pending, results)?;
    Ok(link::configure(number, link, master))
}

/// Creates a device of an encrypted network, or of the tunnel itself. The request is sent in the
/// namespace where its packets travel, and the device is created in the one where it belongs.
fn make_tunnelled(
    kernel: &mut LinuxKernel,
    netns: &Netns,
    name: &str,
    link: &Link,
) -> Result<(), KernelError> {
    if link.kind == LinkKind::Tap {
        return make_tap(&mut sockets(kernel, netns)?.route, name, link);
    }
    let LinuxKernel { home, host, tunnel, .. } = kernel;
    let space = tunnel.as_mut().ok_or(KernelError::NoTunnel)?;
    let (route, born) = match netns {
        Netns::Host => (&mut space.sockets.route, home.fd()),
        Netns::Tunnel | Netns::Sandbox(_) => (&mut host.route, space.netns.fd()),
    };
    let invalid = || KernelError::InvalidOperation { op: name.to_owned() };
    let create = link::create_in(name, link, born).ok_or_else(invalid)?;
    answered(route, create)?.map_err(|errno| match link.kind {
        LinkKind::WireGuard => wireguard::refusal(errno),
        _ => KernelError::errno("creating a VXLAN device in the tunnel's namespace", errno),
    })
}

/// Creates a persistent TAP device.
fn make_tap(route: &mut Socket, name: &str, link: &Link) -> Result<(), KernelError> {
    let device = tap::make(name)?;
    let index = link::find(route, name)?;
    let marked = answered(route, link::mark(index, &link.alias))?;
    marked.map_err(|errno| KernelError::errno("marking a TAP device", errno))?;
    device.keep()
}

/// Creates a device on a host device, in the host or in a sandbox.
fn make_child(
    kernel: &mut LinuxKernel,
    netns: &Netns,
    name: &str,
    link: &Link,
) -> Result<(), KernelError> {
    let (born, target) = match netns {
        Netns::Host | Netns::Tunnel => (name.to_owned(), None),
        Netns::Sandbox(key) => {
            let missing = || KernelError::NoSandbox { key: key.clone() };
            let inside = kernel.sandboxes.get(key).ok_or_else(missing)?;
            (names::temporary_ifname(key, name), Some(inside.netns.fd()))
        }
    };
    let host = &mut kernel.host;
    let parent = child::parent(&link.kind).unwrap_or_default();
    // Looked up again: a parent that was removed and created anew has another index.
    let parent = link::find(&mut host.route, parent)?;
    let create = child::create(&born, link, parent, target);
    let refusal = |errno| child::refusal(link, errno);
    answered(&mut host.route, create)?.map_err(refusal)?;
    match netns {
        Netns::Host | Netns::Tunnel => Ok(()),
        Netns::Sandbox(_) => rename(&mut sockets(kernel, netns)?.route, &born, name, refusal),
    }
}

/// Renames a device, or removes it if that fails.
fn rename(
    route: &mut Socket,
    born: &str,
    name: &str,
    refusal: impl Fn(i32) -> KernelError,
) -> Result<(), KernelError> {
    let index = link::find(route, born)?;
    let renamed = answered(route, link::rename(index, name))?;
    if renamed.is_err() {
        // The error of the rename is more useful than that of the removal, which the next look
        // retries.
        let _ = answered(route, link::delete(born))?;
    }
    renamed.map_err(refusal)
}

/// Sends one request, and returns the kernel's answer.
fn answered(route: &mut Socket, request: Message) -> Result<Result<(), i32>, KernelError> {
    let answers = route.request(vec![request]);
    let answers = answers.map_err(|error| KernelError::io("rtnetlink", &error))?;
    Ok(answers.into_iter().find(Result::is_err).unwrap_or(Ok(())))
}

/// Returns the request of an operation on any object except a link; the indexes it needs are known.
fn request(op: &Op, sockets: &Sockets) -> Result<Message, KernelError> {
    let indexes = &sockets.indexes;
    let remove = op.verb == Verb::Remove;
    Ok(match &op.object {
        Object::Rule(rule) if remove => policy::delete_rule(rule),
        Object::Rule(rule) => policy::add_rule(rule),
        Object::ProhibitRoute { table, net } if remove => policy::delete_prohibit(*table, *net),
        Object::ProhibitRoute { table, net } => policy::add_prohibit(*table, *net),
        Object::Address(link, net) if remove => address::delete(indexes.need(link)?, *net),
        Object::Address(link, net) => address::add(indexes.need(link)?, *net),
        Object::Fdb(row) if remove => neighbour::delete_row(row, indexes)?,
        Object::Fdb(row) => neighbour::write_row(row, indexes)?,
        Object::Neighbour { link, address, .. } if remove => {
            neighbour::delete(indexes.need(link)?, *address)
        }
        Object::Neighbour { link, address, mac } => {
            neighbour::add(indexes.need(link)?, *address, *mac)
        }
        Object::Route { table, net, via, link, .. } if remove => {
            policy::delete_route(*table, *net, *via, indexes.need(link)?)
        }
        Object::Route { table, net, via, link, source } => {
            policy::add_route(*table, *net, *via, indexes.need(link)?, *source)
        }
        Object::Table(..)
        | Object::Element(_)
        | Object::ForwardAccept(..)
        | Object::Switch { .. }
        | Object::Link(..)
        | Object::SwitchPort { .. }
        | Object::Sysctl(..)
        | Object::Namespace
        | Object::Secret { .. }
        | Object::Peer(_)
        | Object::Wire(_)
        | Object::Flows { .. }
        | Object::Datagrams { .. } => {
            return Err(KernelError::InvalidOperation { op: op.to_string() });
        }
    })
}
