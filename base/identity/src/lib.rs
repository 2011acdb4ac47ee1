//! Authentication and encryption for both sides of every connection.
//!
//! Nodes only speak TLS 1.3 to each other. Every node has a certificate of the cluster's own CA,
//! whose subject contains the node, its role and its cluster; the server gets them as a [`Peer`]
//! with each request. A joining node has no certificate yet: it connects without one, and verifies
//! the server by the digest of the root certificate in its join token.
//!
//! Identities can be replaced at run time: a [`LiveIdentity`] is read at each handshake, so that a
//! renewed certificate or a new root is used by the next connection, and existing connections
//! continue.
//!
//! Reading order: [`token`], [`peer`], [`identity`], [`store`], [`live`], [`config`], [`accept`],
//! [`connect`], [`purpose`], [`detour`].

#![forbid(unsafe_code)]

pub mod accept;
pub mod address;
mod authority;
mod backoff;
mod base36;
pub mod bootstrap;
pub mod budget;
mod checked;
pub mod config;
pub mod connect;
pub mod connection;
pub mod detour;
mod dial;
pub mod identity;
pub mod live;
mod member;
mod pasted;
pub mod peer;
pub mod pem;
mod private;
pub mod purpose;
mod race;
pub mod registry;
pub mod renewal;
pub mod request;
pub mod roots;
pub mod seal;
pub mod serve;
mod spared;
pub mod store;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
pub mod token;
mod trial;
mod trust;
pub mod unix;
mod user_token;
mod verify;
pub mod wireguard;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

pub use accept::{AcceptLimits, Incoming, Listener, incoming};
pub use address::HostPort;
pub use bootstrap::bootstrap_client_config;
pub use config::{anonymous_client_config, client_config, server_config};
pub use connect::{anonymous_channel, bootstrap_channel, channel, session_channel};
pub use connection::{Connection, peer_of};
pub use detour::{Detours, Opening, Pipe};
pub use dial::{
    ConnectError, Proxy, connect_error, connect_tcp, is_clock_error, is_other_root, limit_segments,
};
pub use identity::{Identity, IdentityError};
pub use live::{LiveIdentity, PrivatePaths};
pub use member::{member_channel, member_channel_with, member_client_config};
pub use peer::{Peer, PeerError, Role};
pub use private::{answers, who_answers};
pub use purpose::{Purpose, connect_for};
pub use registry::{ConnectionInfo, Registry};
pub use renewal::renew_at;
pub use request::NodeKey;
pub use roots::{Signer, root_id};
pub use seal::{Cipher, NotOpened};
pub use spared::{SPARED_PORTS, spared_channel};
pub use token::{JoinToken, TokenFormatError, ca_digest};
pub use trial::{TrialError, try_connection};
pub use trust::{IssuedError, issued_by};
pub use unix::{
    UnixConnected, bind_unix, inner_channel, stream_channel, unix_channel, unix_incoming,
};
pub use user_token::UserToken;

/// ALPN name of HTTP/2 (RFC 7301, RFC 9113 section 3.1).
pub const ALPN_H2: &[u8] = b"h2";

/// Returns the cryptography provider of the whole program. It is always given explicitly, because
/// the automatic choice panics if a process has two.
#[expect(deprecated, reason = "the other provider, aws-lc-rs, is banned: see deny.toml")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
