//! Operations of rtnetlink, sent in batches.

use super::{LinuxKernel, Results, sockets};
use crate::kernel::route::{child, link};
use crate::kernel::socket::Socket;
use crate::kernel::state::{Link, LinkKind, Netns, Object, Op, Verb};
use crate::kernel::wire::Message;
use crate::kernel::{KernelError, tap, wireguard};
use crate::names;

/// Requests that are not sent yet, all for one namespace, each with the index of its operation.
#[derive(Default)]
pub(super) struct Pending {
    netns: Option<Netns>,
    messages: Vec<(usize, Message)>,
}

/// Sends the pending requests.
pub(super) fn flush(kernel: &mut LinuxKernel, pending: &mut Pending, results: &mut Results) {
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
pub(super) fn route(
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
    let link = match op.object.links().last() {
        Some(name) => index_of(kernel, &op.netns, name, pending, results),
        None => Ok(0),
    };
    let invalid = || KernelError::InvalidOperation { op: op.to_string() };
    let message = link.and_then(|link| op.object.request(&op.verb, link).ok_or_else(invalid));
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
