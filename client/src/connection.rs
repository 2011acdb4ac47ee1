//! Where a daemon is, and the files that prove the identity of a client.

use std::path::PathBuf;

/// Default socket of the local daemon.
pub const DEFAULT_HOST: &str = "unix:///run/weft/weft.sock";

#[derive(Debug, Clone)]
pub struct Connection {
    /// `unix:///PATH`, `tcp://HOST:PORT` or `ssh://USER@HOST`.
    pub host: String,
    /// PEM files, required for `tcp://`.
    pub tls_ca: Option<PathBuf>,
    pub tls_cert: Option<PathBuf>,
    pub tls_key: Option<PathBuf>,
    /// Takes the place of the three files.
    pub identity: Option<weft_identity::Identity>,
    /// The node for calls about containers and local networks, if the daemon is a manager.
    pub node: Option<String>,
}
