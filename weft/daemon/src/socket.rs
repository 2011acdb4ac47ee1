//! Listener socket of the cluster port.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
};

use nix::sys::socket::{setsockopt, sockopt::Ipv6V6Only};
use tokio::net::{TcpListener, TcpSocket};
use weft_identity::limit_segments;

/// Maximum number of pending connections, as in tokio's own listeners.
const BACKLOG: u32 = 1024;

/// Listens on an address. `[::]` also accepts IPv4, regardless of the host's default
/// (`net.ipv6.bindv6only`), and falls back to 0.0.0.0 if the kernel has no IPv6.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let (socket, address) = match address {
        SocketAddr::V4(_) => (TcpSocket::new_v4()?, address),
        SocketAddr::V6(v6) => match TcpSocket::new_v6() {
            Ok(socket) => {
                setsockopt(&socket, Ipv6V6Only, &false)?;
                (socket, address)
            }
            Err(error) if is_missing(&error) && v6.ip().is_unspecified() => {
                (TcpSocket::new_v4()?, (Ipv4Addr::UNSPECIFIED, v6.port()).into())
            }
            Err(error) => return Err(error),
        },
    };
    limit_segments(&socket)?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

fn is_missing(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::EAFNOSUPPORT)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn listens_on_both_address_families() {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).expect("the test needs root");
        let up = std::process::Command::new("ip").args(["link", "set", "lo", "up"]).status();
        assert!(up.expect("ip is installed").success());
        let listener = listen("[::]:0".parse().unwrap()).unwrap();
        let port = listener.local_addr().unwrap().port();
        TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        TcpStream::connect(("::1", port)).await.unwrap();
        assert!(listen(SocketAddr::new([127, 0, 0, 1].into(), port)).is_err(), "the port is taken");
    }
}
