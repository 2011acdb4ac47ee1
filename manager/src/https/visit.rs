//! Requests to the host of a route through its public name. They follow no redirect, and their
//! errors repeat nothing of an answer but its status.

use std::{
    collections::BTreeSet,
    io::{self, ErrorKind},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper_util::rt::TokioIo;
use rustls::{
    DigitallySignedStruct, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{self, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, lookup_host},
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;
use weft_model::{
    State,
    acme::PROBE_TOKEN,
    error::chain,
    spec::{HTTP_PORT, HTTPS_PORT, Route},
};

const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// Covers the 5 s that the resolver waits for a dead first server.
const RESOLVE_WITHIN: Duration = Duration::from_secs(6);
const ADDRESSES_MAX: usize = 32;
const BODY_MAX: usize = 1024;

/// A host with its addresses.
pub(crate) struct Visit<'a> {
    state: &'a State,
    host: String,
    addresses: BTreeSet<IpAddr>,
}

impl<'a> Visit<'a> {
    pub(crate) async fn of(state: &'a State, host: &str) -> Result<Self, String> {
        let host = host.replace('*', "weft-check");
        // The dot skips /etc/hosts, where a server's own name often has a loopback address.
        let absolute =
            if host.parse::<IpAddr>().is_ok() { host.clone() } else { format!("{host}.") };
        let lookup = async {
            match lookup_host((absolute, 0)).await {
                Ok(found) => Ok(found),
                Err(_) => lookup_host((host.clone(), 0)).await,
            }
        };
        let found = timeout(RESOLVE_WITHIN, lookup).await;
        let found = found.map_err(|_| "the leader's name servers do not answer")?;
        let found = found.map_err(|_| "the name is not found in DNS; point it to the nodes")?;
        let addresses = found.take(ADDRESSES_MAX).map(|address| address.ip()).collect();
        Ok(Self { state, host, addresses })
    }

    /// Checks that every address leads to an edge of this cluster.
    pub(crate) async fn cluster(&self) -> Result<(), String> {
        let id = self.state.cluster().map(|it| it.id.to_string()).unwrap_or_default();
        self.challenge(PROBE_TOKEN, &id).await
    }

    /// Checks that every address answers an HTTP-01 challenge.
    pub(crate) async fn challenge(&self, token: &str, answer: &str) -> Result<(), String> {
        let path = &format!("/.well-known/acme-challenge/{token}");
        let fetch = |stream: TcpStream| async move {
            match self.request(stream, Method::GET, path).await? {
                (_, body) if body == answer => Ok(()),
                (status, _) => {
                    Err(io::Error::other(format!("the answer ({status}) lacks the token")))
                }
            }
        };
        self.each(HTTP_PORT, fetch).await.map(drop)
    }

    /// Checks that a task answers at every address, behind `certificate` if there is one.
    pub(crate) async fn route(
        &self,
        route: &Route,
        certificate: Option<&CertificateDer<'static>>,
    ) -> Result<(), String> {
        let path = if route.path.is_empty() { "/" } else { &route.path };
        let direct = self.directly(path, certificate).await;
        let has_proxies =
            self.state.cluster().is_some_and(|cluster| !cluster.spec.trusted_proxies.is_empty());
        let answers = match direct {
            Err(why) if has_proxies => self.through_proxy(path).await.ok_or(why)?,
            direct => direct?,
        };
        // A program need not implement HEAD.
        let failed = |it: &StatusCode| it.is_server_error() && *it != StatusCode::NOT_IMPLEMENTED;
        match answers.into_iter().map(|(status, _)| status).find(failed) {
            Some(status @ StatusCode::BAD_GATEWAY) => Err(format!(
                "the answer is {status}; check that the tasks speak HTTP on 0.0.0.0:{}",
                route.port
            )),
            Some(status) => Err(format!("the answer is {status}")),
            None => Ok(()),
        }
    }

    async fn directly(
        &self,
        path: &str,
        certificate: Option<&CertificateDer<'static>>,
    ) -> Result<Vec<(StatusCode, Bytes)>, String> {
        if certificate.is_some() {
            return self.over_tls(&Method::HEAD, path, certificate).await;
        }
        let fetch = self.each(HTTP_PORT, |stream| self.request(stream, Method::HEAD, path));
        Ok(tokio::try_join!(self.cluster(), fetch)?.1)
    }

    /// A proxy that ends TLS has a certificate of its own, so the cluster is known by its answer.
    async fn through_proxy(&self, path: &str) -> Option<Vec<(StatusCode, Bytes)>> {
        let id = self.state.cluster()?.id.to_string();
        let probe = format!("/.well-known/acme-challenge/{PROBE_TOKEN}");
        let answers = self.over_tls(&Method::GET, &probe, None).await.ok()?;
        answers.iter().all(|(_, body)| *body == id).then_some(())?;
        self.over_tls(&Method::HEAD, path, None).await.ok()
    }

    async fn over_tls(
        &self,
        method: &Method,
        path: &str,
        certificate: Option<&CertificateDer<'static>>,
    ) -> Result<Vec<(StatusCode, Bytes)>, String> {
        let fetch = |stream: TcpStream| async move {
            let name = ServerName::try_from(self.host.clone()).map_err(io::Error::other)?;
            let stream = Pinned::connector(certificate).connect(name, stream).await?;
            self.request(stream, method.clone(), path).await
        };
        self.each(HTTPS_PORT, fetch).await
    }

    async fn each<T, F: Future<Output = io::Result<T>>>(
        &self,
        port: u16,
        fetch: impl Fn(TcpStream) -> F,
    ) -> Result<Vec<T>, String> {
        let fetch = &fetch;
        let results = join_all(self.addresses.iter().copied().map(|address| async move {
            let answer = async { fetch(TcpStream::connect((address, port)).await?).await };
            timeout(ANSWER_WITHIN, answer).await.unwrap_or(Err(ErrorKind::TimedOut.into()))
        }));
        let results = results.await;
        let (any, mut answers) = (results.iter().any(Result::is_ok), Vec::new());
        // A leader without IPv6 cannot judge such addresses.
        let unrouted = [ErrorKind::NetworkUnreachable, ErrorKind::AddrNotAvailable];
        for (address, result) in self.addresses.iter().zip(results) {
            match result {
                Ok(answer) => answers.push(answer),
                Err(error) if any && address.is_ipv6() && unrouted.contains(&error.kind()) => {}
                Err(error) => return Err(self.explain(*address, port, &error)),
            }
        }
        Ok(answers)
    }

    fn explain(&self, address: IpAddr, port: u16, error: &io::Error) -> String {
        let which = match self.state.nodes().find(|it| it.description.ips().any(|ip| ip == address))
        {
            Some(node) if node.is_edge() => format!("node {}", node.description.hostname),
            Some(node) => format!("node {}, which serves no routes", node.description.hostname),
            None => "no known address of a node".to_owned(),
        };
        let why = error.raw_os_error().map_or_else(|| chain(error), |_| error.kind().to_string());
        format!("the name points to {address} ({which}), where port {port} fails: {why}")
    }

    async fn request(
        &self,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        method: Method,
        path: &str,
    ) -> io::Result<(StatusCode, Bytes)> {
        let request = Request::builder().method(method).uri(path).header(header::HOST, &self.host);
        let request = request.header(header::USER_AGENT, "weft").body(Empty::<Bytes>::new());
        let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream));
        let (mut sender, connection) = handshake.await.map_err(io::Error::other)?;
        let _connection = AbortOnDropHandle::new(weft_proto::task::spawn(connection));
        let response = sender.send_request(request.map_err(io::Error::other)?).await;
        let (parts, body) = response.map_err(io::Error::other)?.into_parts();
        let body = Limited::new(body, BODY_MAX).collect().await;
        Ok((parts.status, body.map(|body| body.to_bytes()).unwrap_or_default()))
    }
}

/// Accepts exactly one certificate. The managers need not trust the authority that clients do.
#[derive(Debug)]
struct Pinned(Option<CertificateDer<'static>>, WebPkiSupportedAlgorithms);

impl Pinned {
    /// Without a certificate, any is accepted.
    fn connector(certificate: Option<&CertificateDer<'static>>) -> tokio_rustls::TlsConnector {
        let builder = super::tls_client();
        let algorithms = builder.crypto_provider().signature_verification_algorithms;
        let verifier = Arc::new(Self(certificate.cloned(), algorithms));
        let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
        Arc::new(builder.with_no_client_auth()).into()
    }
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let other = || rustls::Error::General("the server has another certificate".to_owned());
        self.0
            .as_ref()
            .is_none_or(|own| own == leaf)
            .then(ServerCertVerified::assertion)
            .ok_or_else(other)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, leaf, signature, &self.1)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, leaf, signature, &self.1)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.1.supported_schemes()
    }
}
