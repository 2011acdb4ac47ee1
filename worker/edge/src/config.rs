//! What the daemon tells the edge, and what it learns from it. Different releases exchange these
//! types, so a new field needs a default.

use std::{collections::BTreeMap, fmt, net::SocketAddr, os::unix::fs::MetadataExt};

use ipnet::IpNet;
use rustls::{
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::CertifiedKey,
};
use serde::{Deserialize, Serialize};

#[expect(deprecated, reason = "the other provider, aws-lc-rs, is banned: see deny.toml")]
pub(crate) fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Config {
    pub routes: Vec<Route>,
    pub certificates: Vec<Certificate>,
    /// Key authorizations of ACME's HTTP-01 challenges, by token.
    pub challenges: BTreeMap<String, String>,
    /// The name of the abstract Unix socket that gets connections for the cluster port. Each starts
    /// with a line that has the client's address and port.
    pub cluster: Option<String>,
    /// Peers whose `X-Forwarded-For` and `X-Forwarded-Proto` count.
    pub trusted_proxies: Vec<IpNet>,
    /// Peers that begin each connection with the PROXY protocol.
    pub balancers: Vec<IpNet>,
    /// Whether balancers should stop using this node.
    pub draining: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Route {
    /// A name in lower case. A leading `*` stands for one label.
    pub host: String,
    /// A prefix of whole segments.
    pub path: String,
    /// The tasks that may get new requests.
    pub tasks: Vec<SocketAddr>,
    /// Whether requests without TLS are redirected to HTTPS.
    pub redirect: bool,
    /// The URL to which all requests are redirected, with the rest of their path.
    pub location: Option<String>,
    /// Identifies the tasks in counts, because addresses are reused.
    pub task_ids: BTreeMap<SocketAddr, String>,
    pub guard: Option<Guard>,
    /// Longest time from the end of a request to the head of its response.
    pub timeout: Option<std::time::Duration>,
}

/// The restrictions of a route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Guard {
    /// Replaces [`Route::tasks`], so that an edge that ignores the guard has no task to expose.
    pub tasks: Vec<SocketAddr>,
    /// Empty: all clients.
    pub allow: Vec<IpNet>,
    pub passwords: Option<Passwords>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Passwords {
    pub salt: String,
    /// SHA-256 of the salt followed by `USER:PASSWORD`.
    pub hashes: Vec<[u8; 32]>,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Certificate {
    /// The server names for which it is used, written like [`Route::host`].
    pub hosts: Vec<String>,
    /// PEM. Sections of other kinds are ignored, as in `key`.
    pub chain: String,
    pub key: String,
}

impl Certificate {
    /// Returns why the edge cannot use this certificate.
    pub fn check(&self) -> Result<(), String> {
        self.load().map(drop)
    }

    pub(crate) fn load(&self) -> Result<CertifiedKey, String> {
        let (chain, key) = (self.chain.as_bytes(), self.key.as_bytes());
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain).collect();
        let chain = chain.ok().filter(|it| !it.is_empty()).ok_or("no certificate in PEM format")?;
        let key = PrivateKeyDer::from_pem_slice(key)
            .map_err(|_| "no unencrypted private key in PEM format")?;
        CertifiedKey::from_der(chain, key, &provider()).map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => {
                "the key does not belong to the first certificate".to_owned()
            }
            other => other.to_string(),
        })
    }
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificate").field("hosts", &self.hosts).finish_non_exhaustive()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub pid: u32,
    /// The result of [`program`] in that process.
    pub program: String,
    pub http: SocketAddr,
    pub https: SocketAddr,
    /// Clients wait until this is true.
    pub configured: bool,
    pub connections: u64,
    /// Connections that were closed at once, because there were too many.
    #[serde(default)]
    pub refused: u64,
    /// Why the certificate of a host is not used.
    pub unusable: BTreeMap<String, String>,
}

/// Identifies the file that this process runs, so that two builds of one version differ.
pub fn program() -> String {
    let file = std::fs::metadata("/proc/self/exe");
    let (device, inode) = file.map(|file| (file.dev(), file.ino())).unwrap_or_default();
    format!("{} {device}:{inode}", env!("CARGO_PKG_VERSION"))
}
