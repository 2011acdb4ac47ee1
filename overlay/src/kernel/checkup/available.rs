//! Checks whether the kernel has WireGuard.

use nix::sched::{CloneFlags, unshare};

use crate::kernel::{
    KernelError,
    route::link,
    socket::Socket,
    state::{Link, LinkKind},
    wireguard::{family, refusal},
};

/// Checks whether this kernel has WireGuard, by creating a device in a temporary namespace. If
/// WireGuard is a module, this loads it.
pub fn wireguard_available() -> Result<(), KernelError> {
    let thread = std::thread::Builder::new().name("weft-wireguard".to_owned()).spawn(try_out);
    let thread = thread.map_err(|error| KernelError::io("starting a thread", &error))?;
    let panicked = |_| KernelError::errno("checking for WireGuard", libc::EIO);
    thread.join().map_err(panicked)?
}

fn try_out() -> Result<(), KernelError> {
    unshare(CloneFlags::CLONE_NEWNET)
        .map_err(|errno| KernelError::errno("unshare", errno as i32))?;
    let mut route = Socket::open(libc::NETLINK_ROUTE)?;
    let create = link::create("wg", &Link::bare(LinkKind::WireGuard))
        .ok_or_else(|| refusal(libc::EINVAL))?;
    route.answer("rtnetlink", create)?.map_err(refusal)?;
    family(&mut Socket::open(libc::NETLINK_GENERIC)?).map(drop)
}
