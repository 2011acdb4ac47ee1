//! Errors of registry requests.

use std::{error::Error as StdError, io, time::Duration};

use http::StatusCode;

use super::text::printable;
use crate::digest::Digest;

/// Failure of a request to a registry.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("cannot find the host {host}: check the name and the DNS servers of this machine")]
    UnknownHost { host: String },
    #[error("cannot connect to {host}: {reason}")]
    Connect { host: String, reason: String },
    #[error(
        "the certificate of {host} is not trusted: {reason}. Add the certificate of its authority \
         as {directory}/ca.crt, or add it to `insecure-registry` in weft.toml on each node"
    )]
    Certificate { host: String, reason: String, directory: String },
    #[error(
        "{host} does not support HTTPS. To use it without encryption, list it as an insecure \
         registry: set insecure-registry = [\"{host}\"] in weft.toml on each node"
    )]
    NotTls { host: String },
    #[error("{host} did not respond for {} seconds", after.as_secs())]
    Timeout { host: String, after: Duration },
    #[error("{host} refused the login: wrong user name, password or token")]
    Login { host: String },
    #[error(
        "access to {what} denied: the repository does not exist, or the login is missing or lacks \
         permission"
    )]
    Denied { what: String },
    #[error("{what} not found in the registry")]
    NotFound { what: String },
    #[error("{host} limits the number of requests: {reason}. A login may raise the limit")]
    RateLimited { host: String, reason: String, wait: Option<Duration> },
    #[error("{host} answered {status}: {reason}")]
    Status { host: String, status: StatusCode, reason: String },
    #[error("damaged content from {host}: expected {expected}, got {found}")]
    Digest { host: String, expected: Digest, found: Digest },
    #[error("{what} is larger than the limit of {limit} bytes")]
    TooLarge { what: String, limit: usize },
    #[error("unexpected response from {host}: {reason}")]
    Protocol { host: String, reason: String },
    /// Invalid setting of this client.
    #[error("{0}")]
    Settings(String),
}

impl Error {
    /// Whether a broken upload or download is worth another attempt.
    pub(crate) fn is_temporary(&self) -> bool {
        self.is_retryable(true, Duration::ZERO)
    }

    /// Whether the same request may succeed after a delay of at most `longest`. `reached` tells
    /// whether the registry has answered before.
    pub(super) fn is_retryable(&self, reached: bool, longest: Duration) -> bool {
        match self {
            Error::Connect { .. } | Error::Timeout { .. } | Error::UnknownHost { .. } => reached,
            Error::RateLimited { wait, .. } => wait.is_none_or(|wait| wait <= longest),
            Error::Status { status, .. } => status.is_server_error(),
            _ => false,
        }
    }

    pub(super) fn protocol(host: &str, reason: impl Into<String>) -> Error {
        Error::Protocol { host: host.to_owned(), reason: printable(&reason.into()) }
    }

    /// Converts an error of the connection, according to its cause.
    pub(super) fn from_transport(
        host: &str,
        certificates: &str,
        error: &(dyn StdError + 'static),
    ) -> Error {
        let host = host.to_owned();
        let chain = causes(error);
        let tls = chain.iter().find_map(|cause| cause.downcast_ref::<rustls::Error>());
        match tls {
            Some(rustls::Error::InvalidCertificate(reason)) => {
                let directory = certificates.to_owned();
                return Error::Certificate { host, reason: reason.to_string(), directory };
            }
            Some(rustls::Error::InvalidMessage(_)) => return Error::NotTls { host },
            _ => {}
        }
        // The type of this error is private to hyper-util.
        if chain.iter().any(|cause| cause.to_string().starts_with("dns error")) {
            return Error::UnknownHost { host };
        }
        let reason = chain.last().map(|cause| cause.to_string()).unwrap_or_default();
        Error::Connect { host, reason: printable(&reason) }
    }
}

/// Returns the error and all its causes, including those inside an [`io::Error`].
fn causes<'a>(error: &'a (dyn StdError + 'static)) -> Vec<&'a (dyn StdError + 'static)> {
    let mut chain = Vec::new();
    let mut next = Some(error);
    while let Some(error) = next {
        chain.push(error);
        let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        next = match inner {
            Some(inner) => Some(inner),
            None => error.source(),
        };
    }
    chain
}

#[cfg(test)]
mod tests {
    use std::{
        future::{Ready, ready},
        net::SocketAddr,
        task::{Context, Poll},
    };

    use hyper_util::client::legacy::connect::{HttpConnector, dns::Name};
    use tower_service::Service;

    use super::*;

    #[derive(Clone)]
    struct FailingResolver;

    impl Service<Name> for FailingResolver {
        type Response = std::vec::IntoIter<SocketAddr>;
        type Error = io::Error;
        type Future = Ready<io::Result<Self::Response>>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, _: Name) -> Self::Future {
            ready(Err(io::Error::other("no such name")))
        }
    }

    #[tokio::test]
    async fn failed_name_resolution_is_an_unknown_host() {
        let to = "http://registry.invalid".parse().unwrap();
        let error = HttpConnector::new_with_resolver(FailingResolver).call(to).await.unwrap_err();
        let error = Error::from_transport("registry.invalid", "", &error);
        assert_eq!(error, Error::UnknownHost { host: "registry.invalid".to_owned() });
    }
}
