//! Single HTTP requests, with the TLS settings of each host and a timeout for silent servers.

use std::{
    collections::HashMap,
    error::Error as StdError,
    net::IpAddr,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full, combinators::UnsyncBoxBody};
use hyper::body::Incoming;
use hyper_rustls::HttpsConnector;
use hyper_util::{client::legacy, rt::TokioExecutor};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::{
    Error, Shared,
    connect::Dialer,
    host, tls,
    url::{authority, is_https},
};

pub(super) type Body = UnsyncBoxBody<Bytes, Box<dyn StdError + Send + Sync>>;
type HttpClient = legacy::Client<HttpsConnector<Dialer>, Body>;

pub(super) fn full(bytes: Bytes) -> Body {
    Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
}

/// Connections to a registry and to the hosts that it refers to. As in Docker, the registry's
/// certificates and its being insecure also apply to these: its token service and its storage.
pub(super) struct Transport {
    shared: Arc<Shared>,
    /// Host and port of the registry.
    home: String,
    /// Addresses of the registry's name that make it insecure. Only these are then connected to, so
    /// that a second answer of DNS cannot lead elsewhere.
    insecure_addresses: OnceCell<Vec<IpAddr>>,
    clients: Mutex<HashMap<String, HttpClient>>,
}

impl Transport {
    pub(super) fn new(shared: Arc<Shared>, home: &str) -> Transport {
        let (insecure_addresses, clients) = Default::default();
        Transport { shared, home: home.to_ascii_lowercase(), insecure_addresses, clients }
    }

    /// Whether the registry needs no trusted certificate.
    pub(super) async fn is_insecure(&self) -> bool {
        host::is_insecure(&self.home, &self.shared.settings.insecure)
            || !self.insecure_addresses().await.is_empty()
    }

    async fn insecure_addresses(&self) -> &[IpAddr] {
        let list = &self.shared.settings.insecure;
        let look_up = || async {
            let has_proxy = ["https", "http"].iter().any(|scheme| {
                let uri = format!("{scheme}://{}/", self.home).parse::<Uri>();
                uri.is_ok_and(|uri| self.shared.proxies.find(&uri).is_some())
            });
            // Behind a proxy, DNS often has no answer and takes long to say so.
            let is_futile = has_proxy && !list.iter().any(|entry| entry.contains('/'));
            if is_futile || host::is_insecure(&self.home, list) {
                return Vec::new();
            }
            host::insecure_addresses(host::without_port(&self.home), list).await
        };
        self.insecure_addresses.get_or_init(look_up).await
    }

    /// Sends one request and returns the response, with any status. Fails if for the time `timeout`
    /// no response arrives and the count of bytes in `sent` does not change.
    pub(super) async fn exchange(
        &self,
        mut request: Request<Body>,
        timeout: Duration,
        sent: Option<&AtomicU64>,
    ) -> Result<Response<Incoming>, Error> {
        let uri = request.uri().clone();
        let host = authority(&uri);
        let agent = HeaderValue::from_static(concat!("weft/", env!("CARGO_PKG_VERSION")));
        request.headers_mut().insert(header::USER_AGENT, agent);
        let client = self.client(&host).await?;
        let is_local = self.addresses_of(&host).await.iter().any(IpAddr::is_loopback);
        if let Some(login) = self.shared.proxies.authorization(&uri).filter(|_| !is_local) {
            request.headers_mut().insert(header::PROXY_AUTHORIZATION, login);
        }
        let mut answer = client.request(request);
        let progress = || sent.map(|sent| sent.load(Ordering::Relaxed));
        let answer = loop {
            let before = progress();
            match tokio::time::timeout(timeout, &mut answer).await {
                Ok(answer) => break answer,
                Err(_) if progress() == before => {
                    return Err(Error::Timeout { host, after: timeout });
                }
                Err(_) => {}
            }
        };
        let answer = answer.map_err(|error| {
            let certificates = self.shared.settings.certificates.join(&host);
            Error::from_transport(&host, &certificates.display().to_string(), &error)
        })?;
        if answer.status() == StatusCode::PROXY_AUTHENTICATION_REQUIRED
            && let Some(proxy) = self.shared.proxies.find(&uri).filter(|_| !is_https(&uri))
        {
            let reason = "proxy authorization required".to_owned();
            return Err(Error::Proxy { host, proxy: authority(proxy.uri()), reason });
        }
        Ok(answer)
    }

    /// Returns the next piece of a response's body, `None` at its end.
    pub(super) async fn next(
        &self,
        host: &str,
        body: &mut Incoming,
    ) -> Result<Option<Bytes>, Error> {
        let after = self.shared.settings.timeout;
        loop {
            match tokio::time::timeout(after, body.frame()).await {
                Err(_) => return Err(Error::Timeout { host: host.to_owned(), after }),
                Ok(None) => return Ok(None),
                Ok(Some(Err(error))) => return Err(Error::from_transport(host, "", &error)),
                Ok(Some(Ok(frame))) => {
                    if let Ok(data) = frame.into_data() {
                        return Ok(Some(data));
                    }
                }
            }
        }
    }

    /// Returns the complete body of a response. Fails if it has more than `limit` bytes.
    pub(super) async fn read(
        &self,
        host: &str,
        body: &mut Incoming,
        what: &str,
        limit: usize,
    ) -> Result<Bytes, Error> {
        let mut all = Vec::new();
        while let Some(data) = self.next(host, body).await? {
            if all.len() + data.len() > limit {
                return Err(Error::TooLarge { what: what.to_owned(), limit });
            }
            all.extend_from_slice(&data);
        }
        Ok(all.into())
    }

    /// Returns the only addresses that may be used for a host; none if DNS decides.
    async fn addresses_of(&self, host: &str) -> Vec<IpAddr> {
        let is_home = host::without_port(host) == host::without_port(&self.home);
        if is_home { self.insecure_addresses().await.to_vec() } else { Vec::new() }
    }

    async fn client(&self, host: &str) -> Result<HttpClient, Error> {
        let is_insecure =
            self.is_insecure().await || host::is_insecure(host, &self.shared.settings.insecure);
        let addresses = self.addresses_of(host).await;
        let mut clients = self.clients.lock();
        if let Some(client) = clients.get(host) {
            return Ok(client.clone());
        }
        let roots = (!is_insecure).then(|| self.shared.roots());
        let tls = Arc::new(tls::settings(&self.directories(host), roots)?);
        let dialer = Dialer::new(self.shared.proxies.clone(), tls.clone(), addresses);
        let connector = HttpsConnector::from((dialer, tls));
        let client = legacy::Client::builder(TokioExecutor::new()).build(connector);
        clients.insert(host.to_owned(), client);
        Ok(clients[host].clone())
    }

    /// Returns the directories with certificates for a host, its own first.
    fn directories(&self, host: &str) -> Vec<PathBuf> {
        let mut names = Vec::new();
        for name in [host, &self.home] {
            let short = name.strip_suffix(":443").unwrap_or(name);
            let long = (host::without_port(short) == short).then(|| format!("{short}:443"));
            for name in [short.to_owned()].into_iter().chain(long) {
                if !names.contains(&name) {
                    names.push(name);
                }
            }
        }
        names.iter().map(|name| self.shared.settings.certificates.join(name)).collect()
    }
}
