//! Connections, direct or through the proxy set in the environment.

use std::{
    error::Error as StdError,
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::{FutureExt, TryFutureExt as _, future::BoxFuture};
use http::{HeaderValue, Uri};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::{
    client::{
        legacy::connect::{
            Connected, Connection, HttpConnector,
            dns::{GaiAddrs, GaiResolver, Name},
            proxy::SocksV5,
        },
        proxy::matcher::Intercept,
    },
    rt::TokioIo,
};
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tower_service::Service;

use super::{
    error::{LookupFailure, ProxyFailure},
    proxy::Proxies,
    url,
};

type BoxError = Box<dyn StdError + Send + Sync>;

const SOCKS_PORT: u16 = 1080;

/// Opens TCP connections to hosts or to their proxies.
#[derive(Clone)]
pub(super) struct Dialer {
    /// Connector with TLS for proxies with an `https` address, and plain TCP otherwise.
    tcp: HttpsConnector<HttpConnector<Resolver>>,
    proxies: Proxies,
    /// Addresses to use instead of looking up the host's name, if there are any.
    addresses: Vec<IpAddr>,
}

impl Dialer {
    pub(super) fn new(proxies: Proxies, tls: Arc<ClientConfig>, addresses: Vec<IpAddr>) -> Dialer {
        let mut tcp = HttpConnector::new_with_resolver(Resolver);
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(Duration::from_secs(15)));
        tcp.set_keepalive(Some(Duration::from_secs(30)));
        Dialer { tcp: HttpsConnector::from((tcp, tls)), proxies, addresses }
    }

    async fn dial(mut self, to: Uri) -> Result<Stream, BoxError> {
        let is_local = self.addresses.iter().any(IpAddr::is_loopback);
        if let Some(proxy) = self.proxies.find(&to).filter(|_| !is_local) {
            let connected = self.through(&proxy, to).await;
            let proxy = url::authority(proxy.uri());
            return connected.map_err(|source| ProxyFailure { proxy, source }.into());
        }
        let mut targets: Vec<Uri> = Vec::new();
        for ip in &self.addresses {
            targets.push(format!("http://{}/", SocketAddr::new(*ip, url::port(&to))).parse()?);
        }
        let last = match targets.pop() {
            Some(last) => last,
            None => without_tls(&to, url::port(&to))?,
        };
        for target in targets {
            if let Ok(io) = self.tcp.call(target).await {
                return Ok(Stream { io, proxied: false });
            }
        }
        Ok(Stream { io: self.tcp.call(last).await?, proxied: false })
    }

    async fn through(mut self, proxy: &Intercept, to: Uri) -> Result<Stream, BoxError> {
        if matches!(proxy.uri().scheme_str(), Some("socks5" | "socks5h")) {
            let mut socks = SocksV5::new(without_tls(proxy.uri(), SOCKS_PORT)?, self.tcp);
            if let Some((user, password)) = proxy.raw_auth() {
                socks = socks.with_auth(user.to_owned(), password.to_owned());
            }
            let to = without_tls(&to, url::port(&to))?;
            let io = socks.call(to).await.map_err(|error| error.to_string())?;
            return Ok(Stream { io, proxied: false });
        }
        let io = self.tcp.call(proxy.uri().clone()).await?;
        if !url::is_https(&to) {
            return Ok(Stream { io, proxied: true });
        }
        let to = format!("{}:{}", to.host().ok_or("no host")?, url::port(&to));
        let login = proxy.basic_auth().map(HeaderValue::as_bytes);
        Ok(Stream { io: weft_http::tunnel(io, &to, login).await?, proxied: false })
    }
}

impl Service<Uri> for Dialer {
    type Response = Stream;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Stream, BoxError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.tcp.poll_ready(context)
    }

    fn call(&mut self, to: Uri) -> Self::Future {
        self.clone().dial(to).boxed()
    }
}

/// The system's resolver, with an error that has a type.
#[derive(Clone)]
struct Resolver;

impl Service<Name> for Resolver {
    type Response = GaiAddrs;
    type Error = LookupFailure;
    type Future = BoxFuture<'static, Result<GaiAddrs, LookupFailure>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), LookupFailure>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        GaiResolver::new().call(name).map_err(LookupFailure).boxed()
    }
}

/// Returns the same host and port as an `http` address, because the layer above adds TLS.
fn without_tls(to: &Uri, default_port: u16) -> Result<Uri, BoxError> {
    let host = to.host().ok_or_else(|| io::Error::other("no host"))?;
    Ok(format!("http://{host}:{}/", to.port_u16().unwrap_or(default_port)).parse()?)
}

/// A connection, marked if a proxy forwards its plain HTTP requests.
pub(super) struct Stream {
    io: MaybeHttpsStream<TokioIo<TcpStream>>,
    proxied: bool,
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        self.io.connected().proxy(self.proxied)
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

impl Write for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, buffer)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(context, buffers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::Error;

    #[tokio::test]
    async fn failed_name_resolution_is_an_unknown_host() {
        // The resolver refuses an empty label without asking a server.
        let host = "registry..invalid";
        let to = format!("http://{host}").parse().unwrap();
        let error = HttpConnector::new_with_resolver(Resolver).call(to).await.unwrap_err();
        assert_eq!(
            Error::from_transport(host, "", &error),
            Error::UnknownHost { host: host.into() }
        );
    }
}
