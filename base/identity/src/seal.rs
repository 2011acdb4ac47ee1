//! Encryption of the files of managers.
//!
//! A sealed record consists of a mark, a random nonce, and the text, encrypted and authenticated
//! with AES-256-GCM. Each record has its own key, derived from the data key and the place of the
//! record. A record therefore cannot be opened in another place, and the limit for random nonces
//! under one key (NIST SP 800-38D, section 8.3) is never reached.

use std::{borrow::Cow, fmt, sync::Arc};

use arc_swap::ArcSwap;
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hmac, rand,
};
use thiserror::Error;
use weft_model::object::SecretKey;

use super::base36;

/// Place of a backup, so that no other encrypted file is accepted as one.
pub const BACKUP: &str = "backup";
/// First byte of a sealed record. MessagePack never uses it, and no text starts with it.
const MARK: u8 = 0xc1;
/// Prefix of an unlock key in text form.
const PREFIX: &str = "WFTKEY-1-";
/// Number of digits for 32 bytes: 36^50 > 2^256.
const DIGITS: usize = 50;

/// Error for a record that cannot be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum NotOpened {
    /// Encrypted with another key or for another place, or modified since.
    #[error("it is damaged, or encrypted with another key")]
    Key,
    /// Not encrypted, although it should be; it may have been replaced.
    #[error("it is not encrypted, but should be")]
    Clear,
}

pub fn draw() -> SecretKey {
    SecretKey(random())
}

fn random<const N: usize>() -> [u8; N] {
    let random = rand::generate(&rand::SystemRandom::new());
    random.expect("the kernel gives random bytes").expose()
}

pub fn is_sealed(bytes: &[u8]) -> bool {
    bytes.first() == Some(&MARK)
}

/// Encrypts a record for `place`.
pub fn seal(key: &SecretKey, place: &str, text: &[u8]) -> Vec<u8> {
    let nonce: [u8; NONCE_LEN] = random();
    let mut sealed = Vec::with_capacity(1 + NONCE_LEN + text.len() + AES_256_GCM.tag_len());
    sealed.push(MARK);
    sealed.extend(nonce);
    sealed.extend(text);
    let nonce = Nonce::assume_unique_for_key(nonce);
    let tag = key_of(key, place)
        .seal_in_place_separate_tag(nonce, Aad::empty(), &mut sealed[1 + NONCE_LEN..])
        .expect("a record is shorter than 64 GiB");
    sealed.extend(tag.as_ref());
    sealed
}

/// Decrypts a record that [`seal`] encrypted for `place`.
pub fn open(key: &SecretKey, place: &str, sealed: &[u8]) -> Result<Vec<u8>, NotOpened> {
    let (_, rest) = sealed.split_first().filter(|_| is_sealed(sealed)).ok_or(NotOpened::Clear)?;
    let (nonce, text) = rest.split_first_chunk::<NONCE_LEN>().ok_or(NotOpened::Key)?;
    let (nonce, mut text) = (Nonce::assume_unique_for_key(*nonce), text.to_vec());
    let opened = key_of(key, place).open_in_place(nonce, Aad::empty(), &mut text);
    let length = opened.map_err(|_| NotOpened::Key)?.len();
    text.truncate(length);
    Ok(text)
}

/// Returns the HMAC-SHA256 of `text`, which also serves as a derived key.
pub fn keyed_digest(key: &[u8], text: &[u8]) -> [u8; 32] {
    let digest = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text);
    digest.as_ref().try_into().expect("a digest of SHA-256 has 32 bytes")
}

fn key_of(key: &SecretKey, place: &str) -> LessSafeKey {
    let key = UnboundKey::new(&AES_256_GCM, &keyed_digest(&key.0, place.as_bytes()));
    LessSafeKey::new(key.expect("a digest of SHA-256 has the length of a key"))
}

/// Returns the text form of an unlock key, for operators.
pub fn key_text(key: &SecretKey) -> String {
    format!("{PREFIX}{}", base36::encode(&key.0, DIGITS))
}

/// Parses the text form of an unlock key; `None` if it is invalid.
pub fn key_of_text(text: &str) -> Option<SecretKey> {
    let digits =
        super::pasted::trim(text).strip_prefix(PREFIX).filter(|digits| digits.len() == DIGITS)?;
    base36::decode(digits).ok().map(SecretKey)
}

/// Data keys of a manager. Clones share them, so that a change applies to all readers and writers
/// of its files at once.
#[derive(Clone)]
pub struct Cipher(Arc<ArcSwap<Vec<Option<SecretKey>>>>);

impl Default for Cipher {
    /// No encryption.
    fn default() -> Self {
        Self(Arc::new(ArcSwap::from_pointee(vec![None])))
    }
}

impl fmt::Debug for Cipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Cipher({} keys)", self.0.load().len())
    }
}

impl Cipher {
    /// Encrypts with the first of `keys` from now on, and decrypts with any of them. `None` stands
    /// for no encryption.
    pub fn set(&self, keys: Vec<Option<SecretKey>>) {
        self.0.store(Arc::new(keys));
    }

    pub fn keys(&self) -> Vec<Option<SecretKey>> {
        self.0.load().to_vec()
    }

    pub fn encrypts(&self) -> bool {
        self.0.load().first().is_some_and(Option::is_some)
    }

    /// Returns the record in the form in which it is stored.
    pub fn seal<'a>(&self, place: &str, text: &'a [u8]) -> Cow<'a, [u8]> {
        match self.0.load().first() {
            Some(Some(key)) => Cow::Owned(seal(key, place, text)),
            Some(None) | None => Cow::Borrowed(text),
        }
    }

    /// Returns the original record from its stored form.
    pub fn open<'a>(&self, place: &str, stored: &'a [u8]) -> Result<Cow<'a, [u8]>, NotOpened> {
        let keys = self.0.load();
        if !is_sealed(stored) {
            return match keys.contains(&None) {
                true => Ok(Cow::Borrowed(stored)),
                false => Err(NotOpened::Clear),
            };
        }
        let mut opened = keys.iter().flatten().filter_map(|key| open(key, place, stored).ok());
        opened.next().map(Cow::Owned).ok_or(NotOpened::Key)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn record_needs_its_key_and_place(text: Vec<u8>, at: prop::sample::Index, bit in 0_u8..8) {
            let key = draw();
            let mut sealed = seal(&key, "log 1 2", &text);
            prop_assert_eq!(open(&key, "log 1 2", &sealed), Ok(text.clone()));
            prop_assert_eq!(open(&key, "log 1 3", &sealed), Err(NotOpened::Key));
            prop_assert_eq!(open(&draw(), "log 1 2", &sealed), Err(NotOpened::Key));
            prop_assert!(open(&key, "log 1 2", &sealed[..at.index(sealed.len())]).is_err());
            let at = at.index(sealed.len());
            sealed[at] ^= 1 << bit;
            prop_assert!(open(&key, "log 1 2", &sealed).is_err());
        }

        #[test]
        fn unlock_key_is_printed_and_parsed(key: [u8; 32]) {
            let text = key_text(&SecretKey(key));
            prop_assert_eq!(key_of_text(&format!("\u{feff} {text}\r\n")), Some(SecretKey(key)));
            prop_assert_eq!(key_of_text(&text[1..]), None);
            prop_assert_eq!(key_of_text(&text[..text.len() - 1]), None);
        }
    }

    #[test]
    fn cipher_only_opens_records_of_its_current_keys() {
        let cipher = Cipher::default();
        assert_eq!(cipher.seal("a", b"clear"), &b"clear"[..]);
        let (first, second) = (draw(), draw());
        cipher.set(vec![Some(first), None]);
        let old = cipher.seal("a", b"text").into_owned();
        assert!(!old.windows(4).any(|part| part == b"text"));
        assert_eq!(cipher.open("a", b"clear").unwrap(), &b"clear"[..]);
        cipher.clone().set(vec![Some(second), Some(first)]);
        assert_eq!(cipher.open("a", &old).unwrap(), &b"text"[..]);
        assert_eq!(cipher.open("a", b"clear"), Err(NotOpened::Clear));
        cipher.set(vec![Some(second)]);
        assert_eq!(cipher.open("a", &old), Err(NotOpened::Key));
    }

    #[test]
    fn debug_output_hides_keys() {
        let key = SecretKey([77; 32]);
        let cipher = Cipher::default();
        cipher.set(vec![Some(key)]);
        assert!(!format!("{key:?} {cipher:?}").contains("77"));
    }
}
