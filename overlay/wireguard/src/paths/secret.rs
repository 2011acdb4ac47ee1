//! Authentication of messages, with secrets that two nodes derive from their WireGuard keys.
//!
//! A key rotation waits for the node's peers, but not for relays. A message therefore has two tags:
//! one for the current keys, and one for the last keys that the other node has proved to know.

use std::collections::BTreeSet;

use boringtun::x25519::{PublicKey, StaticSecret};
use ring::hmac;

use crate::Key;

/// Separates these secrets from those that WireGuard derives from the same keys.
const LABEL: &[u8] = b"weft paths 1";
/// Length of an HMAC-SHA256.
const TAG: usize = 32;
/// Number of stamps that are remembered, because routes overtake each other.
const WINDOW: usize = 128;

/// The secrets that this node shares with one other.
#[derive(Debug, Default)]
pub struct Secret {
    /// One for each pair of keys; that of the current keys is the first.
    known: Vec<hmac::Key>,
    proven: Option<hmac::Key>,
    stamps: BTreeSet<u64>,
    /// Largest stamp that was forgotten.
    floor: u64,
}

impl Secret {
    pub fn set_keys(&mut self, own: &[Key], theirs: &[Key]) {
        let pairs = own.iter().flat_map(|own| theirs.iter().map(move |theirs| (own, theirs)));
        self.known = pairs.filter_map(|(own, theirs)| derive(own, theirs)).collect();
    }

    /// Returns a message with its tags; `None` without keys.
    pub fn sign(&self, from: u64, to: u64, message: &[u8]) -> Option<Vec<u8>> {
        let (current, signed) = (self.known.first()?, covered(from, to, message));
        let tags = [current, self.proven.as_ref().unwrap_or(current)];
        let [first, second] = tags.map(|key| hmac::sign(key, &signed));
        Some([message, first.as_ref(), second.as_ref()].concat())
    }

    /// Returns the message without its tags if one of them is right, and the secret that made it.
    pub fn verify<'a>(&self, from: u64, to: u64, bytes: &'a [u8]) -> Option<(&'a [u8], hmac::Key)> {
        let (message, tags) = bytes.split_at(bytes.len().checked_sub(2 * TAG)?);
        let signed = covered(from, to, message);
        let made = |tag| {
            let mut keys = self.known.iter().chain(&self.proven);
            keys.find(|key| hmac::verify(key, &signed, tag).is_ok())
        };
        Some((message, tags.chunks(TAG).find_map(made)?.clone()))
    }

    /// Accepts a verified message, unless its stamp was seen before.
    pub fn accept(&mut self, stamp: u64, key: hmac::Key) -> bool {
        if stamp <= self.floor || !self.stamps.insert(stamp) {
            return false;
        }
        if self.stamps.last() == Some(&stamp) {
            self.proven = Some(key);
        }
        if self.stamps.len() > WINDOW {
            self.floor = self.stamps.pop_first().unwrap_or(self.floor);
        }
        true
    }
}

/// Returns `None` for a public key with which anyone could compute the secret.
fn derive(own: &Key, theirs: &Key) -> Option<hmac::Key> {
    let shared = StaticSecret::from(own.0).diffie_hellman(&PublicKey::from(theirs.0));
    let secret = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, LABEL), shared.as_bytes());
    shared.was_contributory().then(|| hmac::Key::new(hmac::HMAC_SHA256, secret.as_ref()))
}

/// The numbers keep a message from being reflected to its sender.
fn covered(from: u64, to: u64, message: &[u8]) -> Vec<u8> {
    [&from.to_be_bytes()[..], &to.to_be_bytes(), message].concat()
}
