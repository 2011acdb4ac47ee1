//! The daemon's side of published ports.
//!
//! The daemon binds the sockets in its own network namespace and passes them to the container's
//! shim, which keeps the ports while no daemon runs and forwards what reaches the sockets
//! (`shim/src/proxy.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};

use nix::errno::Errno;
use nix::sys::socket::{Backlog, SockaddrStorage, bind, listen, setsockopt, sockopt};

use super::shim::Shim;
use super::{Error, HostPort, Protocol};

/// Connections waiting to be accepted, for each port (the kernel's default limit).
const BACKLOG: i32 = 4096;
/// Sockets in one message to the shim, which accepts as many. A unix socket carries up to 253
/// (SCM_MAX_FD).
const BATCH: usize = 64;

/// Changes that turn the shim's ports into the requested ones.
#[derive(Debug, PartialEq, Eq)]
struct Plan {
    close: Vec<HostPort>,
    open: Vec<HostPort>,
    /// Ports whose target changes.
    retarget: Vec<HostPort>,
}

impl Plan {
    fn new(have: &[HostPort], wanted: &[HostPort]) -> Self {
        let have: BTreeMap<_, _> = have.iter().map(|port| (port.key(), *port)).collect();
        let wanted: BTreeMap<_, _> = wanted.iter().map(|port| (port.key(), *port)).collect();
        let gone = have.iter().filter(|(key, _)| !wanted.contains_key(key));
        let new = wanted.iter().filter(|(key, _)| !have.contains_key(key));
        let other = wanted.iter().filter(|(key, port)| have.get(key).is_some_and(|h| h != *port));
        Self {
            close: gone.map(|(_, port)| *port).collect(),
            open: new.map(|(_, port)| *port).collect(),
            retarget: other.map(|(_, port)| *port).collect(),
        }
    }

    /// Whether a port to close may conflict with one to open: `0.0.0.0:80` uses the port on every
    /// address.
    fn collides(&self) -> bool {
        let number = |port: &HostPort| (port.protocol, port.listen.port());
        let going: BTreeSet<_> = self.close.iter().map(number).collect();
        self.open.iter().any(|port| going.contains(&number(port)))
    }
}

/// Publishes exactly these ports.
pub(super) async fn publish(shim: &mut Shim, wanted: &[HostPort]) -> Result<(), Error> {
    let have = shim.ports().await?;
    crate::failpoint!("container.publish.asked");
    let plan = Plan::new(&have, wanted);
    let early = plan.collides();
    if early {
        close(shim, &plan.close).await?;
    }
    if let Err(error) = open(shim, &plan.open).await {
        // Closes those that were opened before the failure; the shim ignores the others.
        close(shim, &plan.open).await?;
        return Err(error);
    }
    crate::failpoint!("container.publish.opened");
    for batch in plan.retarget.chunks(BATCH) {
        shim.publish(batch, &[]).await?;
    }
    if !early {
        close(shim, &plan.close).await?;
    }
    crate::failpoint!("container.publish.closed");
    Ok(())
}

/// Publishes those of the ports that are available, and returns the ones that are in use. Ports on
/// addresses that this host lacks are skipped.
pub(super) async fn publish_available(
    shim: &mut Shim,
    wanted: &[HostPort],
) -> Result<Vec<HostPort>, Error> {
    let plan = Plan::new(&shim.ports().await?, wanted);
    close(shim, &plan.close).await?;
    for batch in plan.retarget.chunks(BATCH) {
        shim.publish(batch, &[]).await?;
    }
    let mut in_use: Vec<HostPort> = Vec::new();
    for port in plan.open {
        match open(shim, &[port]).await {
            Err(Error::PortInUse { source, .. }) => {
                in_use.extend((source.kind() == io::ErrorKind::AddrInUse).then_some(port));
            }
            other => other?,
        }
    }
    // Its other addresses would keep the owner of a port from binding it again after a restart.
    let number = |port: &HostPort| (port.protocol, port.listen.port());
    let taken: BTreeSet<_> = in_use.iter().map(number).collect();
    let lost = wanted.iter().filter(|port| taken.contains(&number(port)));
    let lost: Vec<_> = lost.copied().collect();
    close(shim, &lost).await?;
    Ok(in_use)
}

async fn open(shim: &mut Shim, ports: &[HostPort]) -> Result<(), Error> {
    for batch in ports.chunks(BATCH) {
        let bound: Vec<(HostPort, OwnedFd)> = batch
            .iter()
            .filter_map(|port| match socket(port) {
                Ok(socket) => Some(Ok((*port, socket))),
                // A kernel without the protocol has no ports to reserve.
                Err(error) if error.raw_os_error() == Some(libc::EPROTONOSUPPORT) => None,
                Err(source) => {
                    let HostPort { protocol, listen, .. } = *port;
                    Some(Err(Error::PortInUse { listen, protocol, source }))
                }
            })
            .collect::<Result<_, _>>()?;
        crate::failpoint!("container.publish.bound");
        let (ports, sockets): (Vec<_>, Vec<_>) = bound.into_iter().unzip();
        let sockets: Vec<_> = sockets.iter().map(AsFd::as_fd).collect();
        shim.publish(&ports, &sockets).await?;
    }
    Ok(())
}

async fn close(shim: &mut Shim, ports: &[HostPort]) -> Result<(), Error> {
    for batch in ports.chunks(BATCH) {
        shim.unpublish(batch).await?;
    }
    Ok(())
}

/// Returns a bound socket, listening if the protocol requires it.
fn socket(port: &HostPort) -> io::Result<OwnedFd> {
    let family = if port.listen.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    let (kind, protocol) = match port.protocol {
        Protocol::Tcp => (libc::SOCK_STREAM, libc::IPPROTO_TCP),
        Protocol::Udp => (libc::SOCK_DGRAM, libc::IPPROTO_UDP),
        Protocol::Sctp => (libc::SOCK_STREAM, libc::IPPROTO_SCTP),
    };
    let kind = kind | libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK;
    // SAFETY: socket takes plain values, and a successful result is a new descriptor.
    let socket =
        unsafe { OwnedFd::from_raw_fd(Errno::result(libc::socket(family, kind, protocol))?) };
    if port.listen.is_ipv6() {
        setsockopt(&socket, sockopt::Ipv6V6Only, &true)?;
    }
    if port.protocol != Protocol::Udp {
        // Closing connections of an earlier owner must not block the port.
        setsockopt(&socket, sockopt::ReuseAddr, &true)?;
    }
    bind(socket.as_raw_fd(), &SockaddrStorage::from(port.listen))?;
    if port.protocol != Protocol::Udp {
        listen(&socket, Backlog::new(BACKLOG)?)?;
    }
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(listen: &str, target: &str) -> HostPort {
        HostPort::parse(&format!("tcp {listen} {target}")).expect("words")
    }

    #[test]
    fn ports_survive_formatting_and_parsing() {
        for words in [
            "tcp 0.0.0.0:80 10.0.0.2:8080",
            "tcp [::]:1 10.0.0.2:1 header",
            "sctp [::1]:1 [fd00::2]:2",
        ] {
            assert_eq!(HostPort::parse(words).expect("words").words(), words);
        }
        assert_eq!(HostPort::parse("icmp 0.0.0.0:80 10.0.0.2:8080"), None);
    }

    #[test]
    fn unchanged_ports_are_not_touched() {
        let [a, b, c] = ["0.0.0.0:1", "0.0.0.0:2", "0.0.0.0:3"].map(|l| port(l, "10.0.0.2:1"));
        let moved = port("0.0.0.0:2", "10.0.0.3:1");
        let plan = Plan::new(&[a, b], &[a, moved, c]);
        assert_eq!(plan, Plan { close: vec![], open: vec![c], retarget: vec![moved] });
        assert_eq!(Plan::new(&[a, b], &[]).close, [a, b]);
        let narrow = port("127.0.0.1:1", "10.0.0.2:1");
        assert!(Plan::new(&[a], &[narrow]).collides() && !Plan::new(&[b], &[narrow]).collides());
    }

    #[test]
    fn port_in_use_and_unknown_address_are_errors() {
        let first = socket(&port("127.0.0.1:0", "10.0.0.2:1")).expect("any port");
        let at: SockaddrStorage = nix::sys::socket::getsockname(first.as_raw_fd()).expect("name");
        let number = at.as_sockaddr_in().expect("IPv4").port();
        let again = socket(&port(&format!("127.0.0.1:{number}"), "10.0.0.2:1"));
        assert_eq!(again.expect_err("taken").raw_os_error(), Some(libc::EADDRINUSE));
        let away = socket(&port("192.0.2.1:1", "10.0.0.2:1")).expect_err("not here");
        assert_eq!(away.raw_os_error(), Some(libc::EADDRNOTAVAIL));
    }
}
