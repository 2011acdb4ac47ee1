//! The TLS handshake, whose server name selects a certificate or the cluster port.

use std::{fmt, io, sync::Arc};

use rustls::{
    ServerConfig,
    crypto::ring,
    server::{Acceptor, ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::server::{StartHandshake, TlsStream};

use crate::shared::Shared;

pub const HTTP2: &[u8] = b"h2";
/// The server name with which nodes call a manager.
const MANAGER: &str = "weft-manager";
const MAX_HELLO: usize = 32 << 10;

pub enum Greeted {
    Client(Box<TlsStream<TcpStream>>),
    /// With the bytes that were read.
    Node(TcpStream, Vec<u8>),
}

pub fn settings(shared: Arc<Shared>) -> Result<Arc<ServerConfig>, rustls::Error> {
    let mut settings = ServerConfig::builder_with_provider(Arc::new(crate::config::provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(Certificates(shared)));
    settings.alpn_protocols = vec![HTTP2.to_vec(), b"http/1.1".to_vec(), b"http/1.0".to_vec()];
    settings.ticketer = ring::Ticketer::new()?;
    Ok(Arc::new(settings))
}

pub async fn greet(mut stream: TcpStream, settings: Arc<ServerConfig>) -> io::Result<Greeted> {
    let (mut acceptor, mut hello) = (Acceptor::default(), Vec::with_capacity(2048));
    let accepted = loop {
        let known = hello.len();
        if known >= MAX_HELLO || stream.read_buf(&mut hello).await? == 0 {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut new = &hello[known..];
        while !new.is_empty() && acceptor.read_tls(&mut new)? > 0 {}
        match acceptor.accept() {
            Ok(Some(accepted)) => break accepted,
            Ok(None) => {}
            Err((error, mut alert)) => {
                let mut answer = Vec::new();
                alert.write_all(&mut answer)?;
                stream.write_all(&answer).await?;
                return Err(io::Error::other(error));
            }
        }
    };
    if accepted.client_hello().server_name() == Some(MANAGER) {
        return Ok(Greeted::Node(stream, hello));
    }
    let stream = StartHandshake::from_parts(accepted, stream).into_stream(settings).await?;
    Ok(Greeted::Client(Box::new(stream)))
}

struct Certificates(Arc<Shared>);

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.table.load().certificate(hello.server_name()?.trim_end_matches('.'))
    }
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Certificates")
    }
}
