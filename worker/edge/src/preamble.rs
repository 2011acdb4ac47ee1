//! Reads the header of the PROXY protocol, versions 1 and 2, and nothing that follows it.

use std::{io, net::IpAddr};

use ppp::{v1, v2};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    net::TcpStream,
};

/// The longest line of version 1.
const LINE_MAX: usize = 107;
/// The part of version 2 that ends with the length of the rest.
const FIXED: usize = 16;

/// Returns the client that a balancer names. It names none for its own health checks, and if it does
/// not use the protocol.
pub async fn client(stream: &mut TcpStream) -> io::Result<Option<IpAddr>> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    let address = match first {
        [b'P'] => of_text(stream).await?,
        [b'\r'] => of_binary(stream).await?,
        _ => None,
    };
    Ok(address.map(|address| address.to_canonical()))
}

async fn of_text(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<IpAddr>> {
    let mut line = Vec::new();
    while !line.ends_with(b"\n") && line.len() < LINE_MAX {
        line.push(stream.read_u8().await?);
    }
    Ok(match v1::Header::try_from(&line[..]).map_err(io::Error::other)?.addresses {
        v1::Addresses::Tcp4(ends) => Some(ends.source_address.into()),
        v1::Addresses::Tcp6(ends) => Some(ends.source_address.into()),
        v1::Addresses::Unknown => None,
    })
}

async fn of_binary(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<IpAddr>> {
    let mut bytes = vec![0; FIXED];
    stream.read_exact(&mut bytes).await?;
    let length = u16::from_be_bytes([bytes[FIXED - 2], bytes[FIXED - 1]]);
    stream.take(length.into()).read_to_end(&mut bytes).await?;
    let header = v2::Header::try_from(&bytes[..]).map_err(io::Error::other)?;
    Ok(match (header.command, header.addresses) {
        (v2::Command::Proxy, v2::Addresses::IPv4(ends)) => Some(ends.source_address.into()),
        (v2::Command::Proxy, v2::Addresses::IPv6(ends)) => Some(ends.source_address.into()),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_request_stays_in_the_stream_and_a_broken_header_is_an_error() {
        let mut text = &b"PROXY TCP6 2001:db8::7 2001:db8::1 4711 443\r\nGET"[..];
        assert_eq!(of_text(&mut text).await.unwrap(), "2001:db8::7".parse().ok());
        assert_eq!(text, b"GET");
        assert!(of_text(&mut &b"POST / HTTP/1.1\r\n"[..]).await.is_err());
        assert!(of_text(&mut &[b'P'; 200][..]).await.is_err());

        let whole =
            b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x07\x0a\0\0\x01\x12\x67\0\x50GET";
        let mut binary = &whole[..];
        assert_eq!(of_binary(&mut binary).await.unwrap(), "192.0.2.7".parse().ok());
        assert_eq!(binary, b"GET");
        assert!(of_binary(&mut &whole[..20]).await.is_err());
    }
}
