//! What is fixed at the start of the process.

use std::{ffi::OsString, net::SocketAddr, path::PathBuf, time::Duration};

/// The first argument of the process.
pub const VERB: &str = "edge";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// The directory of the control socket.
    pub run_dir: PathBuf,
    /// `[::]` includes IPv4.
    pub http: SocketAddr,
    pub https: SocketAddr,
}

impl Options {
    /// Returns the arguments after [`VERB`].
    pub fn arguments(&self) -> Vec<OsString> {
        let mut words = vec!["--run-dir".into(), self.run_dir.clone().into()];
        words.extend(["--http".into(), self.http.to_string().into()]);
        words.extend(["--https".into(), self.https.to_string().into()]);
        words
    }

    pub(crate) fn parse(words: &[OsString]) -> Option<Self> {
        let (mut run_dir, mut http, mut https) = (None, None, None);
        for pair in words.chunks(2) {
            let [flag, value] = pair else { return None };
            match flag.to_str()? {
                "--run-dir" => run_dir = Some(value.into()),
                "--http" => http = value.to_str()?.parse().ok(),
                "--https" => https = value.to_str()?.parse().ok(),
                _ => return None,
            }
        }
        Some(Self { run_dir: run_dir?, http: http?, https: https? })
    }
}

/// The limits that tests lower.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Time for the TLS handshake, and again for the headers of the first request.
    pub greeting: Duration,
    /// How long a client may keep the edge waiting after that.
    pub patience: Duration,
    pub connections: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            greeting: Duration::from_secs(10),
            // Longer than the minute for which load balancers keep idle connections.
            patience: Duration::from_secs(80),
            connections: 32_768,
        }
    }
}
