//! Keys of WireGuard.

use std::fmt;

use boringtun::x25519::{PublicKey, StaticSecret};
use serde::{Deserialize, Serialize};

/// A Curve25519 key, private or public.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key(pub [u8; 32]);

impl Key {
    pub fn public(&self) -> Self {
        Self(PublicKey::from(&StaticSecret::from(self.0)).to_bytes())
    }
}

/// Hides the key: half of them are private.
impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}
