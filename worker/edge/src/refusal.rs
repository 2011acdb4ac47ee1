//! The errors that the edge answers itself. Their texts repeat nothing of the request.

use http::StatusCode;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the request must name exactly one valid host")]
    Host,
    #[error("the length of the request is ambiguous")]
    Length,
    #[error("the path is ambiguous")]
    Path,
    #[error("the body of the request is incomplete")]
    BrokenUpload,
    #[error("the body of the request arrives too slowly")]
    SlowUpload,
    #[error("the headers of the request are too large")]
    Headers,
    #[error("CONNECT is not supported")]
    Connect,
    #[error("this address may not use the route")]
    Address,
    #[error("the route needs a user name and password")]
    Password,
    #[error("the load balancer must name its client with the PROXY protocol")]
    NoClient,
    #[error("the route has a password, and needs HTTPS")]
    Insecure,
    #[error("no route for this host and path")]
    NoRoute,
    #[error("the service has no task that is ready")]
    NoTask,
    #[error("the service accepts no connection on the port of the route")]
    Unreachable,
    #[error("the service sent no valid response")]
    BadResponse,
    #[error("the service has not answered within the timeout of the route")]
    Timeout,
}

impl Refusal {
    pub fn status(self) -> StatusCode {
        match self {
            Self::Host | Self::Length | Self::Path | Self::BrokenUpload => StatusCode::BAD_REQUEST,
            Self::SlowUpload => StatusCode::REQUEST_TIMEOUT,
            Self::Headers => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            Self::Connect => StatusCode::METHOD_NOT_ALLOWED,
            Self::Address | Self::NoClient | Self::Insecure => StatusCode::FORBIDDEN,
            Self::Password => StatusCode::UNAUTHORIZED,
            Self::NoRoute => StatusCode::NOT_FOUND,
            Self::NoTask => StatusCode::SERVICE_UNAVAILABLE,
            Self::Unreachable | Self::BadResponse => StatusCode::BAD_GATEWAY,
            Self::Timeout => StatusCode::GATEWAY_TIMEOUT,
        }
    }

    /// Returns whether the bytes that follow the request cannot be trusted to start another.
    pub fn ends_connection(self) -> bool {
        self.status().is_client_error() && !matches!(self, Self::NoRoute | Self::Password)
    }
}
