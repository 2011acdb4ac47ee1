//! Executes operations in order, many in one system call.

mod routing;
mod verify;

use weft_wire::Config;

use self::routing::{Pending, flush, route};
use self::verify::{name_conflicts, wait_for_carrier};
use super::{LinuxKernel, Sockets};
use crate::kernel::nft::transaction;
use crate::kernel::state::{Backend, Flows, Netns, Object, Op, Verb, address};
use crate::kernel::{KernelError, conntrack, netns, sysctl};

type Results = Vec<Result<(), KernelError>>;

pub(super) fn execute(kernel: &mut LinuxKernel, ops: &[Op]) -> Results {
    let mut results: Results = vec![Ok(()); ops.len()];
    let mut pending = Pending::default();
    let mut next = 0;
    while let Some(op) = ops.get(next) {
        let backend = op.object.backend();
        let count = ops[next..].iter().take_while(|op| op.object.backend() == backend).count();
        let run = next..next + count;
        if backend != Backend::Route {
            flush(kernel, &mut pending, &mut results);
        }
        match backend {
            Backend::Nft => nft(kernel, ops, run, &mut results),
            Backend::Sysctl => sysctls(kernel, ops, run, &mut results),
            Backend::Conntrack => flows(kernel, ops, run, &mut results),
            Backend::Tunnel => {
                for index in run {
                    results[index] = tunnel(kernel, &ops[index]);
                }
            }
            Backend::Switch => {
                let outcome = kernel.switches.execute(&ops[run.clone()]);
                run.zip(outcome).for_each(|(index, result)| results[index] = result);
            }
            Backend::Route => {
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
                Object::Flows(Flows::Balanced { vip, backend, udp_only }) => {
                    departed.backends.push((vip, backend, udp_only))
                }
                Object::Flows(Flows::Datagrams { host, port }) => {
                    departed.bindings.push((host, port))
                }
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
