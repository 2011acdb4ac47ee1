//! A trial connection of a client, which finds out why a manager cannot be used.
//!
//! In TLS 1.3 the client has finished its handshake before the server checks its certificate. A
//! call that follows at once mostly sees a broken pipe in place of the server's reason.

use std::io;
use std::time::SystemTime;

use rustls::{AlertDescription, CertificateError};
use thiserror::Error;
use tokio::io::AsyncReadExt as _;
use tokio_rustls::TlsConnector;

use super::address::HostPort;
use super::config::client_config;
use super::dial::{CONNECT_TIMEOUT, ConnectError, dial};
use super::live::LiveIdentity;

/// Reason why a client cannot use a manager.
#[derive(Debug, Error)]
pub enum TrialError {
    #[error(transparent)]
    Connect(ConnectError),
    #[error("the server's certificate is not signed by this certificate authority")]
    OtherAuthority,
    #[error("the server is a worker, not a manager")]
    Worker,
    #[error("the server does not speak TLS as a manager does")]
    OtherProtocol,
    #[error("the client certificate has expired")]
    Expired(SystemTime),
    #[error("the client certificate is not valid yet")]
    NotYetValid(SystemTime),
    #[error("the client certificate is valid at this host's time, but not at the manager's")]
    Clocks,
    #[error("the manager does not accept the client certificate")]
    Rejected,
    #[error("the manager has closed the connection")]
    Closed(#[source] io::Error),
}

/// Connects to a manager, and waits for its verdict on the client's certificate.
pub async fn try_connection(live: &LiveIdentity, address: &HostPort) -> Result<(), TrialError> {
    let connector = TlsConnector::from(client_config(live));
    let mut stream = dial(&connector, address).await.map_err(of_server)?;
    // A server of HTTP/2 sends its settings unasked (RFC 9113, section 3.4).
    let Ok(Err(error)) = tokio::time::timeout(CONNECT_TIMEOUT, stream.read_u8()).await else {
        return Ok(());
    };
    let (own, now) = (live.subject(), SystemTime::now());
    Err(match tls_error(&error) {
        _ if own.not_after < now => TrialError::Expired(own.not_after),
        _ if own.not_before > now => TrialError::NotYetValid(own.not_before),
        Some(rustls::Error::AlertReceived(AlertDescription::CertificateExpired)) => {
            TrialError::Clocks
        }
        Some(rustls::Error::AlertReceived(_)) => TrialError::Rejected,
        Some(_) | None => TrialError::Closed(error),
    })
}

fn of_server(error: ConnectError) -> TrialError {
    let ConnectError::Tls { source, .. } = &error else { return TrialError::Connect(error) };
    match tls_error(source) {
        Some(rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        )) => TrialError::OtherAuthority,
        // The name in a node's certificate is its role.
        Some(rustls::Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        )) => TrialError::Worker,
        Some(rustls::Error::InvalidMessage(_) | rustls::Error::AlertReceived(_)) => {
            TrialError::OtherProtocol
        }
        Some(_) | None => TrialError::Connect(error),
    }
}

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}
