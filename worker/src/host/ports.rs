//! The ports that programs of the host use.

use std::net::{IpAddr, TcpListener, UdpSocket};

use weft_model::spec::Protocol;

pub(crate) fn is_taken(protocol: Protocol, host: IpAddr, port: u16) -> bool {
    match protocol {
        Protocol::Tcp => TcpListener::bind((host, port)).is_err(),
        Protocol::Udp => UdpSocket::bind((host, port)).is_err(),
        // Checked only when the port is published.
        Protocol::Sctp => false,
    }
}
