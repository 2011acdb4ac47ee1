//! Limits of all HTTP/2 servers, set one by one because tonic leaves some of them unlimited.

use std::time::Duration;

use tonic::transport::Server;

/// Maximum concurrent requests on a connection. (The default of tonic is unlimited, which also
/// removes hyper's own limit.)
pub const MAX_STREAMS: u32 = 128;
/// Maximum size of all header fields of a request, in bytes.
pub const MAX_HEADER_BYTES: u32 = 16 * 1024;
/// Maximum number of streams that the client opened and reset before they were accepted
/// (CVE-2023-44487).
pub const MAX_PENDING_RESETS: usize = 20;
/// Maximum number of streams that the server reset because of client errors (the mirror image of
/// the same attack).
pub const MAX_LOCAL_RESETS: usize = 1024;
/// Maximum number of bytes in flight on a stream before its reader has taken any.
pub const STREAM_WINDOW: u32 = 1 << 20;
/// Maximum number of bytes in flight on a connection: enough for all of its streams, so that
/// stalled readers do not block others.
pub const CONNECTION_WINDOW: u32 = STREAM_WINDOW * MAX_STREAMS;

/// Returns a tonic server with these limits, which sends keep-alive pings on silent connections.
///
/// The age of a connection is not limited: those over TLS end with the certificate of the peer
/// ([`super::connection`]), and those over unix sockets may carry long watches.
pub fn server() -> Server {
    unix_server()
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
}

/// Like [`server`], for a worker. Its pings may wait behind a whole window of data at a manager that
/// connects it to a node on a slow line.
pub fn patient_server() -> Server {
    server().http2_keepalive_timeout(Some(Duration::from_secs(60)))
}

/// Returns a server for unix sockets, without keep-alive: the kernel reports when the other end is
/// gone, and a stopped process (Ctrl-Z) may continue later.
pub fn unix_server() -> Server {
    Server::builder()
        .max_concurrent_streams(MAX_STREAMS)
        .http2_max_header_list_size(MAX_HEADER_BYTES)
        .http2_max_pending_accept_reset_streams(Some(MAX_PENDING_RESETS))
        .http2_max_local_error_reset_streams(Some(MAX_LOCAL_RESETS))
        .initial_stream_window_size(Some(STREAM_WINDOW))
        .initial_connection_window_size(Some(CONNECTION_WINDOW))
}

/// Interval of the keep-alive pings on a silent connection.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
