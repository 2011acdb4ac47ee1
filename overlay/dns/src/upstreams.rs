//! Upstream servers and how they are queried: `nameserver` and `options` of resolv.conf(5).

use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::limits::{UPSTREAM_ATTEMPTS, UPSTREAM_TIMEOUT};

/// Upstream servers, queried from the host's namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upstreams {
    /// Servers in the order in which they are queried.
    pub servers: Vec<SocketAddr>,
    /// Used if none of `servers` is reachable: the servers behind a stub that does not run.
    pub behind_stub: Vec<SocketAddr>,
    /// Time limit for an answer.
    pub timeout: Duration,
    /// Number of queries to each server.
    pub attempts: u32,
    /// Whether each query starts with the next server.
    pub rotate: bool,
}

impl Default for Upstreams {
    fn default() -> Self {
        Self {
            servers: Vec::new(),
            behind_stub: Vec::new(),
            timeout: UPSTREAM_TIMEOUT,
            attempts: UPSTREAM_ATTEMPTS,
            rotate: false,
        }
    }
}

impl From<Vec<SocketAddr>> for Upstreams {
    fn from(servers: Vec<SocketAddr>) -> Self {
        Self { servers, ..Self::default() }
    }
}
