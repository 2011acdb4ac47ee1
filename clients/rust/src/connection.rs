//! Where a daemon is, and the files that prove the identity of a client.

use std::path::PathBuf;

/// Default socket of the local daemon.
pub const DEFAULT_HOST: &str = "unix:///run/weft/weft.sock";

/// Programs build this with a struct literal, so new settings go to [`ConnectOptions`].
#[derive(Debug, Clone)]
pub struct Connection {
    /// `unix:///PATH`, `tcp://HOST:PORT` or `ssh://USER@HOST`.
    pub host: String,
    /// PEM files, required for `tcp://`.
    pub tls_ca: Option<PathBuf>,
    pub tls_cert: Option<PathBuf>,
    pub tls_key: Option<PathBuf>,
    /// The node for calls about containers and local networks, if the daemon is a manager.
    pub node: Option<String>,
}

impl Connection {
    pub fn new(host: impl Into<String>) -> Self {
        Self { host: host.into(), tls_ca: None, tls_cert: None, tls_key: None, node: None }
    }
}

/// Further settings for [`crate::Client::connect_with`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ConnectOptions {
    /// Takes the place of the three files.
    pub identity: Option<weft_identity::Identity>,
    /// Whether other hosts can take the place of this one, which then gets less time.
    pub has_others: bool,
}
