//! Ends the TCP sockets of connections whose backend has left (sock_diag(7)). Unlike a reset, this
//! needs no packet to arrive, but reaches only clients in the same namespace.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use crate::dataplane::Protocol;
use crate::kernel::KernelError;
use crate::kernel::codec::{Message, get_ip};
use crate::kernel::socket::Socket;
use crate::kernel::uapi::{NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
/// Mask of the state ESTABLISHED. In the later ones, a client has seen the end or has closed.
const ESTABLISHED: u32 = 1 << 1;
/// Offset of `struct inet_diag_sockid` in an answer, and its length.
const ID_AT: usize = 4;
const ID: usize = 48;

/// Connections by the client's address and the address that it has connected to.
pub(crate) type Connections = BTreeSet<(SocketAddr, SocketAddr)>;

/// Ends sockets in the calling thread's namespace with ECONNABORTED, by their local and remote end.
/// A kernel without `CONFIG_INET_DIAG_DESTROY` refuses that, and the sockets stay.
pub(crate) fn abort(
    is_broken: impl Fn(&(SocketAddr, SocketAddr)) -> bool,
) -> Result<(), KernelError> {
    let mut socket = Socket::open(libc::NETLINK_SOCK_DIAG)?;
    // Sockets of IPv6 also have connections over IPv4.
    for (family, length) in [(libc::AF_INET as u8, 4), (libc::AF_INET6 as u8, 16)] {
        let question = request(SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, family, &[0; ID]);
        // The listed ID has a cookie, so the request cannot hit another socket with the same port.
        let requests = socket.dump("TCP sockets", &question, |message, rows| {
            if let Some(id) = message.body.get(ID_AT..ID_AT + ID)
                && ends(id, length).is_some_and(|ends| is_broken(&ends))
            {
                rows.push(request(SOCK_DESTROY, NLM_F_ACK, family, id));
            }
        })?;
        socket.request(requests).map_err(|error| KernelError::io("ending TCP sockets", &error))?;
    }
    Ok(())
}

/// Encodes `struct inet_diag_req_v2`.
fn request(kind: u16, flags: u16, family: u8, id: &[u8]) -> Message {
    let head = [family, Protocol::Tcp.number(), 0, 0];
    let fixed = [&head[..], &ESTABLISHED.to_ne_bytes()[..], id].concat();
    Message::new(kind, NLM_F_REQUEST | flags, &fixed)
}

/// Returns the local and the remote end in an ID whose addresses have this length.
fn ends(id: &[u8], length: usize) -> Option<(SocketAddr, SocketAddr)> {
    let end = |port: usize, address: usize| {
        let port = u16::from_be_bytes(id.get(port..port + 2)?.try_into().ok()?);
        let address: IpAddr = get_ip(id.get(address..address + length)?)?;
        Some(SocketAddr::new(address.to_canonical(), port))
    };
    end(0, 4).zip(end(2, 20))
}
