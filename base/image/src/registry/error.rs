//! Errors of registry requests.

use std::{
    error::Error as StdError,
    io,
    time::{Duration, UNIX_EPOCH},
};

use http::StatusCode;
use rustls::{AlertDescription as Alert, CertificateError, pki_types::UnixTime};

use crate::{digest::Digest, text::printable};

/// Keys whose signatures can be checked.
const KEYS: &str = "an RSA key of at least 2048 bits, or a key on P-256, P-384, P-521 or Ed25519";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("cannot find the host {host}: check the name and the DNS servers of this machine")]
    UnknownHost { host: String },
    #[error("cannot connect to {host}: {reason}")]
    Connect { host: String, reason: String },
    #[error(
        "cannot reach {host} through the proxy {proxy}: {reason}. Check HTTPS_PROXY, HTTP_PROXY and \
         NO_PROXY of the daemon"
    )]
    Proxy { host: String, proxy: String, reason: String },
    #[error(
        "the certificate of {host} is not trusted: {reason}. {hint}, or add the registry to \
         `insecure-registry` in weft.toml on each node"
    )]
    Certificate { host: String, reason: String, hint: String },
    #[error("the TLS handshake with {host} failed: {reason}. {hint}")]
    Tls { host: String, reason: String, hint: String },
    #[error(
        "{host} does not support HTTPS. To use it without encryption, list it as an insecure \
         registry: set insecure-registry = [\"{host}\"] in weft.toml on each node"
    )]
    NotTls { host: String },
    #[error("{host} did not respond for {} seconds", after.as_secs())]
    Timeout { host: String, after: Duration },
    /// Here and below, `said` is the server's own message, and may be empty.
    #[error("{host} refused the login: wrong user name, password or token{}", aside(.said))]
    Login { host: String, said: String },
    #[error(
        "access to {what} denied: the repository does not exist, or the login is missing or lacks \
         permission{}", aside(.said)
    )]
    Denied { what: String, said: String },
    #[error("{what} not found in the registry")]
    NotFound { what: String },
    #[error("{host} limits the number of requests{}. A login may raise the limit", aside(.said))]
    RateLimited { host: String, said: String, wait: Option<Duration> },
    #[error("{host} answered {status}{}", aside(.said))]
    Status { host: String, status: StatusCode, said: String },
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

fn aside(said: &str) -> String {
    if said.is_empty() { String::new() } else { format!(" ({said})") }
}

impl Error {
    /// Whether the server has answered with an error, other than a refused login.
    pub(crate) fn is_answer(&self) -> bool {
        use Error::{Denied, NotFound, RateLimited, Status};
        matches!(self, Denied { .. } | NotFound { .. } | RateLimited { .. } | Status { .. })
    }

    /// Whether the same request may succeed after a delay of at most `longest`. `reached` tells
    /// whether the registry has answered before.
    pub(super) fn is_retryable(&self, reached: bool, longest: Duration) -> bool {
        match self {
            Error::Connect { .. }
            | Error::Proxy { .. }
            | Error::Timeout { .. }
            | Error::UnknownHost { .. } => reached,
            Error::RateLimited { wait, .. } => wait.is_none_or(|wait| wait <= longest),
            Error::Status { status, .. } => matches!(status.as_u16(), 408 | 500 | 502..=599),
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
        let reason = printable(&chain.last().map(|cause| cause.to_string()).unwrap_or_default());
        if let Some(failure) = chain.iter().find_map(|cause| cause.downcast_ref::<ProxyFailure>()) {
            return Error::Proxy { host, proxy: failure.proxy.clone(), reason };
        }
        let tls = chain.iter().find_map(|cause| cause.downcast_ref::<rustls::Error>());
        match tls {
            Some(rustls::Error::InvalidCertificate(error)) => {
                let (reason, hint) = explain(error, certificates);
                Error::Certificate { host, reason: printable(&reason), hint }
            }
            Some(rustls::Error::InvalidMessage(_)) => Error::NotTls { host },
            Some(rustls::Error::AlertReceived(
                Alert::CertificateRequired | Alert::BadCertificate | Alert::UnknownCA,
            )) => {
                let hint = format!(
                    "The server wants a client certificate that it trusts, as \
                     {certificates}/client.cert and client.key"
                );
                Error::Tls { host, reason, hint }
            }
            Some(rustls::Error::AlertReceived(_) | rustls::Error::PeerIncompatible(_)) => {
                let hint = format!(
                    "The server must offer TLS 1.3, or 1.2 with ECDHE and AES-GCM or ChaCha20, and \
                     have a certificate with {KEYS}; P-521 needs TLS 1.3. The server may also want a \
                     client certificate, as {certificates}/client.cert and client.key"
                );
                Error::Tls { host, reason, hint }
            }
            _ if chain.iter().any(|cause| cause.is::<LookupFailure>()) => {
                Error::UnknownHost { host }
            }
            _ => Error::Connect { host, reason },
        }
    }
}

/// Returns what is wrong with a certificate, and what to do about it.
fn explain(error: &CertificateError, directory: &str) -> (String, String) {
    let date = |time: &UnixTime| {
        // The last second that HTTP's dates can express.
        let seconds = time.as_secs().min(253_402_300_799);
        httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(seconds))
    };
    let add_authority = format!("Add the certificate of its authority as {directory}/ca.crt");
    match error {
        CertificateError::ExpiredContext { not_after, .. } => (
            format!("it expired on {}", date(not_after)),
            "Renew it, check the clock of this machine".to_owned(),
        ),
        CertificateError::NotValidYetContext { not_before, .. } => (
            format!("it is not valid yet, only from {}", date(not_before)),
            "Check the clock of this machine".to_owned(),
        ),
        CertificateError::NotValidForNameContext { .. } => {
            (error.to_string(), "Use a name from its subjectAltName".to_owned())
        }
        CertificateError::UnknownIssuer => {
            ("no known authority has signed it".to_owned(), add_authority)
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => (
            "it or its authority has an unsupported kind of key or signature".to_owned(),
            format!("Use certificates with {KEYS}"),
        ),
        CertificateError::Other(other) if other.0.is::<OldVersion>() => {
            (other.to_string(), "Issue one with a subjectAltName".to_owned())
        }
        CertificateError::Other(other) => (other.to_string(), add_authority),
        _ => (error.to_string(), add_authority),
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

/// A proxy that cannot be reached, or does not connect to the host.
#[derive(Debug, thiserror::Error)]
#[error("the proxy {proxy} failed")]
pub(super) struct ProxyFailure {
    /// Host and port, without the login.
    pub(super) proxy: String,
    pub(super) source: Box<dyn std::error::Error + Send + Sync>,
}

/// A name that cannot be resolved. hyper-util's own type for this is private.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(super) struct LookupFailure(pub(super) io::Error);

/// A certificate before version 3 of X.509, which cannot name its host.
#[derive(Debug, thiserror::Error)]
#[error("it has version {0} of X.509, which has no host names")]
pub(super) struct OldVersion(pub(super) u32);
