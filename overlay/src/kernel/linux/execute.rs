//! Executes operations in order, many in one system call.

mod routing;
mod tables;
mod verify;

use weft_wireguard::Config;

use self::verify::{name_conflicts, wait_for_carrier};
use super::{Inside, LinuxKernel, Sockets};
use crate::kernel::state::{Backend, Flows, Netns, Object, Op, Verb, address};
use crate::kernel::{KernelError, conntrack, forwarding, netns, sysctl};

type Results = Vec<Result<(), KernelError>>;

pub(super) fn execute(kernel: &mut LinuxKernel, ops: &[Op]) -> Results {
    let mut results = Vec::with_capacity(ops.len());
    for run in ops.chunk_by(|a, b| a.object.backend() == b.object.backend()) {
        results.extend(match run[0].object.backend() {
            Backend::Route => routing::execute(kernel, run),
            Backend::Nft => by_namespace(run, |netns, ops| nft(kernel, netns, ops)),
            Backend::Sysctl => by_namespace(run, |netns, ops| sysctls(kernel, netns, ops)),
            Backend::Conntrack => by_namespace(run, |netns, ops| flows(kernel, netns, ops)),
            Backend::Switch => kernel.switches.execute(run),
            Backend::Tunnel => run.iter().map(|op| tunnel(kernel, op)).collect(),
        });
    }
    name_conflicts(kernel, ops, &mut results);
    wait_for_carrier(kernel, ops, &results);
    results
}

/// Executes the operations of each namespace together, in the order of their first operation.
fn by_namespace(
    ops: &[Op],
    mut execute: impl FnMut(&Netns, &[&Op]) -> Result<Results, KernelError>,
) -> Results {
    let mut groups: Vec<(&Netns, Vec<usize>)> = Vec::new();
    for (index, op) in ops.iter().enumerate() {
        match groups.iter_mut().find(|(netns, _)| **netns == op.netns) {
            Some((_, group)) => group.push(index),
            None => groups.push((&op.netns, vec![index])),
        }
    }
    let mut results = vec![Ok(()); ops.len()];
    for (netns, group) in groups {
        let chosen: Vec<&Op> = group.iter().map(|index| &ops[*index]).collect();
        let outcome = execute(netns, &chosen).unwrap_or_else(|error| vec![Err(error); group.len()]);
        group.into_iter().zip(outcome).for_each(|(index, result)| results[index] = result);
    }
    results
}

fn sandbox<'a>(kernel: &'a LinuxKernel, key: &str) -> Result<&'a Inside, KernelError> {
    kernel.sandboxes.get(key).ok_or_else(|| KernelError::NoSandbox { key: key.to_owned() })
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

fn nft(kernel: &mut LinuxKernel, netns: &Netns, ops: &[&Op]) -> Result<Results, KernelError> {
    let skeletons = match netns {
        Netns::Sandbox(key) => sandbox(kernel, key)?.skeletons.clone(),
        Netns::Host | Netns::Tunnel => kernel.skeletons.clone(),
    };
    Ok(tables::execute(&mut sockets(kernel, netns)?.netfilter, &skeletons, ops))
}

fn sysctls(kernel: &LinuxKernel, netns: &Netns, ops: &[&Op]) -> Result<Results, KernelError> {
    let write = |op: &&Op| match &op.object {
        Object::Sysctl(path, setting) => sysctl::write(path, &setting.text()),
        _ => Ok(()),
    };
    let handle = match netns {
        Netns::Host => {
            let run_dir = &kernel.run_dir;
            let in_host = |op: &&Op| match (&op.object, &op.verb) {
                (Object::Forwarding(family), Verb::Remove) => forwarding::release(run_dir, *family),
                (Object::Forwarding(family), _) => forwarding::claim(run_dir, *family),
                (Object::Sysctl(path, to), _) => {
                    forwarding::note(run_dir, path, &to.text()).and_then(|()| write(op))
                }
                _ => Ok(()),
            };
            return Ok(ops.iter().map(in_host).collect());
        }
        Netns::Tunnel => &kernel.tunnel.as_ref().ok_or(KernelError::NoTunnel)?.netns,
        Netns::Sandbox(key) => &sandbox(kernel, key)?.netns,
    };
    handle.enter(&kernel.home, || ops.iter().map(write).collect())
}

fn flows(kernel: &mut LinuxKernel, netns: &Netns, ops: &[&Op]) -> Result<Results, KernelError> {
    let (mut departed, mut tasks) = (conntrack::Departed::default(), Vec::new());
    let mut unmarked = Vec::new();
    for op in ops {
        match op.object {
            Object::Flows(Flows::Unmarked { subnet }) => unmarked.push(subnet),
            Object::Flows(Flows::Balanced { vip, backend, draining }) => {
                departed.backends.push((vip, backend, draining))
            }
            Object::Flows(Flows::Direct { task }) => tasks.push(task),
            Object::Flows(Flows::Datagrams { host, port }) => departed.bindings.push((host, port)),
            _ => {}
        }
    }
    let sockets = sockets(kernel, netns)?;
    conntrack::mark_overlays(&mut sockets.netfilter, &unmarked)?;
    if !departed.bindings.is_empty() {
        let addresses = address::dump(&mut sockets.route)?;
        departed.own = addresses.into_iter().map(|(_, net)| net.addr()).collect();
    }
    let broken = conntrack::forget(&mut sockets.netfilter, &departed)?;
    // A client that only reads would wait forever. If neither way reaches it, it gets its reset
    // when it next sends.
    let tell_clients = || {
        let _ = conntrack::abort(|ends| broken.contains(ends) || tasks.contains(&ends.1.ip()));
        if let Err(error) = conntrack::provoke_resets(&broken) {
            tracing::warn!(%error, "failed to reset the connections of a task that is gone");
        }
    };
    match netns {
        _ if broken.is_empty() && tasks.is_empty() => {}
        Netns::Sandbox(key) => sandbox(kernel, key)?.netns.enter(&kernel.home, tell_clients)?,
        Netns::Host => tell_clients(),
        Netns::Tunnel => {}
    }
    Ok(vec![Ok(()); ops.len()])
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
