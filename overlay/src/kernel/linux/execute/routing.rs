//! Operations of rtnetlink, sent in batches.

use super::{LinuxKernel, Results, sandbox, sockets};
use crate::kernel::codec::Message;
use crate::kernel::route::{child, link};
use crate::kernel::socket::Socket;
use crate::kernel::state::{Link, LinkKind, Netns, Object, Op, Verb};
use crate::kernel::{KernelError, sysctl, tap, wireguard};
use crate::names;

pub(super) fn execute(kernel: &mut LinuxKernel, ops: &[Op]) -> Results {
    let results = vec![Ok(()); ops.len()];
    let mut batch = Batch { kernel, netns: &Netns::Host, pending: Vec::new(), results };
    for (number, op) in ops.iter().enumerate() {
        if let Err(error) = batch.queue(number, op) {
            batch.results[number] = Err(error);
        }
    }
    batch.flush();
    batch.results
}

struct Batch<'a> {
    kernel: &'a mut LinuxKernel,
    /// Namespace of the pending requests.
    netns: &'a Netns,
    /// Requests that are not sent yet, each with the number of its operation.
    pending: Vec<(usize, Message)>,
    results: Results,
}

impl<'a> Batch<'a> {
    fn flush(&mut self) {
        if self.pending.is_empty() {
            return;
        }
        let (numbers, messages): (Vec<usize>, Vec<Message>) = self.pending.drain(..).unzip();
        let answers = sockets(self.kernel, self.netns).and_then(|sockets| {
            sockets.route.request(messages).map_err(|error| KernelError::io("rtnetlink", &error))
        });
        match answers {
            Ok(answers) => {
                for (number, answer) in numbers.into_iter().zip(answers) {
                    if let (Err(errno), Ok(())) = (answer, &self.results[number]) {
                        self.results[number] = Err(KernelError::errno("rtnetlink", errno));
                    }
                }
            }
            Err(error) => numbers.into_iter().for_each(|n| self.results[n] = Err(error.clone())),
        }
    }

    /// Directs the next requests to a namespace.
    fn switch_to(&mut self, netns: &'a Netns) {
        if self.netns != netns {
            self.flush();
            self.netns = netns;
        }
    }

    /// Queues the requests of one operation, and first sends those that it depends on.
    fn queue(&mut self, number: usize, op: &'a Op) -> Result<(), KernelError> {
        self.switch_to(&op.netns);
        if let Object::Link(name, link) = &op.object {
            return self.queue_link(number, op, name, link);
        }
        let index = op.object.links().last().map_or(Ok(0), |name| self.index_of(name))?;
        let request = op.object.request(&op.verb, index).ok_or_else(|| invalid(op))?;
        self.pending.push((number, request));
        Ok(())
    }

    /// Returns the index of a link. If it is unknown, requests that may create it are sent first.
    fn index_of(&mut self, name: &str) -> Result<u32, KernelError> {
        if sockets(self.kernel, self.netns)?.indexes.index(name).is_none() {
            self.flush();
        }
        sockets(self.kernel, self.netns)?.index(name)
    }

    fn queue_link(
        &mut self,
        number: usize,
        op: &'a Op,
        name: &str,
        link: &Link,
    ) -> Result<(), KernelError> {
        if op.verb == Verb::Remove {
            sockets(self.kernel, &op.netns)?.indexes.forget(name);
            self.pending.push((number, link::delete(name)));
            return Ok(());
        }
        // Checked before anything is created: a port without its bridge would be incomplete.
        let master = link.master.as_ref().map_or(Ok(0), |master| self.index_of(master))?;
        match (&op.verb, &link.kind) {
            (Verb::Add, kind) if child::parent(kind).is_some() => {
                self.flush();
                make_child(self.kernel, &op.netns, name, link)?;
            }
            (Verb::Add, LinkKind::Tap | LinkKind::Tunnelled { .. } | LinkKind::WireGuard) => {
                self.flush();
                make_tunnelled(self.kernel, &op.netns, name, link)?;
            }
            (Verb::Add, _) => {
                self.pending.push((number, link::create(name, link).ok_or_else(|| invalid(op))?));
            }
            (Verb::AddPair { sandbox: key, name: inner_name, inner }, _) => {
                sockets(self.kernel, &Netns::Sandbox(key.clone()))?.indexes.forget(inner_name);
                let far = sandbox(self.kernel, key)?.netns.fd();
                // The first end of a point-to-point link is created in its sandbox too. The request
                // is sent in the host, so that both namespace descriptors are ours.
                let own = match &op.netns {
                    Netns::Host => None,
                    Netns::Tunnel => return Err(invalid(op)),
                    Netns::Sandbox(key) => Some(sandbox(self.kernel, key)?.netns.fd()),
                };
                let pair = link::create_pair(name, link, inner_name, inner, far, own);
                self.switch_to(&Netns::Host);
                self.pending.push((number, pair));
            }
            (Verb::Change | Verb::Remove, _) => {}
        }
        if op.verb != Verb::Change {
            sockets(self.kernel, &op.netns)?.indexes.forget(name);
            self.flush();
            self.switch_to(&op.netns);
            // A link that could not be created is not configured either: an existing one may belong
            // to someone else.
            self.results[number].clone()?;
        }
        let requests = link::configure(self.index_of(name)?, link, master);
        self.pending.extend(requests.into_iter().map(|request| (number, request)));
        Ok(())
    }
}

fn invalid(op: &Op) -> KernelError {
    KernelError::InvalidOperation { op: op.to_string() }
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
        make_tap(&mut sockets(kernel, netns)?.route, name, link)?;
        return disable_ipv6(name);
    }
    let LinuxKernel { home, host, tunnel, .. } = kernel;
    let space = tunnel.as_mut().ok_or(KernelError::NoTunnel)?;
    let (route, born) = match netns {
        Netns::Host => (&mut space.sockets.route, home.fd()),
        Netns::Tunnel | Netns::Sandbox(_) => (&mut host.route, space.netns.fd()),
    };
    let invalid = || KernelError::InvalidOperation { op: name.to_owned() };
    let create = link::create_in(name, link, born).ok_or_else(invalid)?;
    route.answer("rtnetlink", create)?.map_err(|errno| match link.kind {
        LinkKind::WireGuard => wireguard::refusal(errno),
        _ => KernelError::errno("creating a VXLAN device in the tunnel's namespace", errno),
    })?;
    if *netns == Netns::Host { disable_ipv6(name) } else { Ok(()) }
}

/// Keeps a device of the host from reporting its multicast groups when it comes up. The other nodes
/// would count the reports as spoofed, because its MAC is not that of a member.
fn disable_ipv6(name: &str) -> Result<(), KernelError> {
    let path = format!("net/ipv6/conf/{name}/disable_ipv6");
    // A device has no such parameter without IPv6 in the kernel, or with too small an MTU.
    if sysctl::read(&path).is_none() {
        return Ok(());
    }
    sysctl::write(&path, "1")
}

/// Creates a persistent TAP device.
fn make_tap(route: &mut Socket, name: &str, link: &Link) -> Result<(), KernelError> {
    let device = tap::make(name)?;
    let index = link::find(route, name)?;
    let marked = route.answer("rtnetlink", link::mark(index, &link.alias))?;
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
            (names::temporary_ifname(key, name), Some(sandbox(kernel, key)?.netns.fd()))
        }
    };
    let host = &mut kernel.host;
    let parent = child::parent(&link.kind).unwrap_or_default();
    // Looked up again: a parent that was removed and created anew has another index.
    let parent = link::find(&mut host.route, parent)?;
    let create = link::creation(link::described(child::device(&born, link, parent), link, target));
    let refusal = |errno| child::refusal(link, errno);
    host.route.answer("rtnetlink", create)?.map_err(refusal)?;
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
    let renamed = route.answer("rtnetlink", link::rename(index, name))?;
    if renamed.is_err() {
        // The error of the rename is more useful than that of the removal, which the next look
        // retries.
        let _ = route.answer("rtnetlink", link::delete(born))?;
    }
    renamed.map_err(refusal)
}
