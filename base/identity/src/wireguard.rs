//! WireGuard keys in the form of wg(8), for the devices of users.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use weft_model::{object::SecretKey, tunnel::PublicKey};
use x25519_dalek::{X25519_BASEPOINT_BYTES, x25519};

pub fn public_key(private: &SecretKey) -> PublicKey {
    PublicKey(x25519(private.0, X25519_BASEPOINT_BYTES))
}

pub fn encode(key: &[u8; 32]) -> String {
    STANDARD.encode(key)
}

/// Parses a public key. Refuses points of low order, which anybody can pass for (RFC 7748, 6.1).
pub fn parse_public(text: &str) -> Option<PublicKey> {
    let key: [u8; 32] = STANDARD.decode(text.trim()).ok()?.try_into().ok()?;
    (x25519([1; 32], key) != [0; 32]).then_some(PublicKey(key))
}
