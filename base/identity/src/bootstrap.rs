//! First connection of a node that only has a join token.
//!
//! Every manager sends the root certificate in its chain. The joining node only trusts the root
//! with the digest in its token, and verifies the manager's certificate with it as usual. An
//! attacker in the middle can replay the root, which is public, but has no certificate signed by
//! it. The handshake then fails before anything is sent, in particular the secret. (The
//! alternative, to fetch the root first over an unverified connection, needs a second connection,
//! and trusts an unverified server for a moment.)

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::time_provider::{DefaultTimeProvider, TimeProvider};

use super::config::{client, finish};
use super::token::ca_digest_of_der;
use super::{
    checked::ServerCheck,
    trust::{Refused, Trust, refuse},
};

/// Returns the client configuration for a node without a certificate, which only trusts the root
/// with this digest.
pub fn bootstrap_client_config(ca_digest: [u8; 32]) -> Arc<ClientConfig> {
    bootstrap_client_config_with_clock(ca_digest, Arc::new(DefaultTimeProvider))
}

/// Like [`bootstrap_client_config`], with `clock` to check the validity of certificates.
pub fn bootstrap_client_config_with_clock(
    ca_digest: [u8; 32],
    clock: Arc<dyn TimeProvider>,
) -> Arc<ClientConfig> {
    let check: Box<ServerCheck> = Box::new(move |leaf, rest, name, now| {
        let root = rest.iter().find(|certificate| ca_digest_of_der(certificate) == ca_digest);
        let root = root.ok_or_else(|| refuse(Refused::OtherRoot))?;
        let trust = Trust::new(std::slice::from_ref(root)).map_err(refuse)?;
        trust.check_manager(leaf, rest, name, now).map(drop)
    });
    finish(client(clock, check).with_no_client_auth())
}
