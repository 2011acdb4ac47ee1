//! A client for registries that speak the OCI distribution protocol.
//!
//! A [`Client`] belongs to the process, a [`Repository`] to one pull or push: it holds the
//! caller's credentials, the tokens got with them and the open connections.

mod blob;
mod cache;
pub(crate) mod challenge;
mod connect;
mod endpoint;
mod error;
mod failure;
mod host;
mod proxy;
mod rate_limit;
mod read;
mod signature;
mod tls;
mod token;
mod transport;
mod upload;
mod url;

use std::{
    collections::HashMap,
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::Duration,
};

use http::Uri;
use parking_lot::Mutex;
use rustls::RootCertStore;

pub use blob::Blob;
pub use error::Error;
pub use read::{MAX_CONFIG, MAX_MANIFEST, RawManifest};
pub use tls::any_certificate;
pub use upload::{Mount, Upload};

pub use self::proxy::tunnel_for;
use self::{endpoint::Endpoint, proxy::Proxies, rate_limit::RateLimit};
use crate::{
    auth::Credentials,
    name::{DOCKER_HUB, ImageName},
    text::without_secrets,
};

#[derive(Debug, Clone)]
pub struct Settings {
    /// Directory that has a subdirectory `HOST:PORT` with certificates for each host that needs
    /// them.
    pub certificates: PathBuf,
    /// Hosts whose certificate is not checked and that may use plain HTTP, as `HOST`, `HOST:PORT`
    /// or `ADDRESS/BITS`, which also covers names with such an address. Loopback addresses are always
    /// insecure.
    pub insecure: Vec<String>,
    /// Addresses of mirrors to try before Docker Hub: `https://mirror.example`.
    pub mirrors: Vec<String>,
    /// Directory in which manifests are kept, so that each is downloaded once.
    pub manifests: Option<PathBuf>,
    /// Maximum time to wait for the next data of a response.
    pub timeout: Duration,
    /// Delay before a failed request is retried; it doubles with each retry.
    pub retry_delay: Duration,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            certificates: "/etc/docker/certs.d".into(),
            insecure: Vec::new(),
            mirrors: Vec::new(),
            manifests: None,
            timeout: Duration::from_secs(30),
            retry_delay: Duration::from_millis(500),
        }
    }
}

impl Settings {
    /// Returns the settings if the addresses of their mirrors are valid.
    pub fn checked(self) -> Result<Settings, Error> {
        self.mirrors.iter().try_for_each(|address| mirror(address).map(drop))?;
        Ok(self)
    }
}

/// Client for all registries. Cheap to clone.
#[derive(Clone)]
pub struct Client(Arc<Shared>);

struct Shared {
    settings: Settings,
    proxies: Proxies,
    roots: OnceLock<RootCertStore>,
    /// Rate limits by host. They apply to all requests of this machine.
    rate_limits: Mutex<HashMap<String, Arc<RateLimit>>>,
}

impl Shared {
    fn roots(&self) -> &RootCertStore {
        self.roots.get_or_init(tls::system_roots)
    }

    fn rate_limit(&self, host: &str) -> Arc<RateLimit> {
        let mut all = self.rate_limits.lock();
        all.entry(host.to_owned()).or_default().clone()
    }
}

/// A repository, accessed with the credentials of one caller.
pub struct Repository {
    name: ImageName,
    /// Mirrors to try before the registry itself. Only Docker Hub has them.
    mirrors: Vec<Endpoint>,
    registry: Endpoint,
    is_plugin: bool,
}

impl Client {
    /// Creates a client that uses the proxies of `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.
    pub fn new(settings: Settings) -> Client {
        let proxies = Proxies::new(|name| std::env::var(name).ok());
        let (roots, rate_limits) = Default::default();
        Client(Arc::new(Shared { settings, proxies, roots, rate_limits }))
    }

    /// Returns a handle to a repository. The credentials are sent only to the registry and its
    /// token service, never to a mirror.
    pub fn repository(
        &self,
        name: &ImageName,
        credentials: Option<Credentials>,
    ) -> Result<Repository, Error> {
        let mut mirrors = Vec::new();
        if name.host == DOCKER_HUB {
            for address in &self.0.settings.mirrors {
                mirrors.push(Endpoint::mirror(self.0.clone(), &mirror(address)?));
            }
        }
        let host = host::server(&name.host);
        let registry = Endpoint::new(self.0.clone(), host, None, credentials);
        Ok(Repository { name: name.clone(), mirrors, registry, is_plugin: false })
    }

    /// Checks credentials with a registry. Returns an identity token if the registry issues one,
    /// which the caller stores instead of the password.
    pub async fn login(
        &self,
        host: &str,
        credentials: Credentials,
    ) -> Result<Option<Credentials>, Error> {
        let host = host::server(host);
        Endpoint::new(self.0.clone(), host, None, Some(credentials)).login().await
    }
}

impl Repository {
    pub fn name(&self) -> &ImageName {
        &self.name
    }

    /// Marks the repository as that of a plugin, for which Docker Hub issues other tokens.
    #[must_use]
    pub fn of_plugin(self) -> Repository {
        Repository { is_plugin: true, ..self }
    }
}

fn mirror(address: &str) -> Result<Uri, Error> {
    if let Some((_, host)) = address.rsplit_once('@') {
        let text = format!("invalid registry-mirror {host:?}: the address must not have a login");
        return Err(Error::Settings(text));
    }
    let is_valid = |uri: &Uri| {
        matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.host().is_some_and(|host| !host.is_empty())
            && uri.query().is_none()
    };
    let scheme = if address.contains("://") { "" } else { "https://" };
    format!("{scheme}{address}").parse().ok().filter(is_valid).ok_or_else(|| {
        Error::Settings(format!(
            "invalid registry-mirror {:?}: expected an address like https://mirror.example:5000",
            without_secrets(address, &[])
        ))
    })
}

#[cfg(test)]
mod tests;
