//! Keys that encrypt a manager's files. The membership file stores them, encrypted with the
//! cluster's unlock key if autolock is enabled, otherwise in plain text.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};
use weft_identity::{NotOpened, seal};
use weft_model::{Cluster, object::SecretKey};

/// Context for [`seal::seal`], so that no other encrypted text is accepted as data keys.
const PLACE: &str = "data keys";

/// Data keys and the key that encrypts them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataKeys {
    /// The first key is used for writing. The others remain while a file uses them.
    /// `None` means unencrypted.
    keys: Vec<Option<SecretKey>>,
    /// Version of the cluster object that `unlock` is from. Replaying the log yields older
    /// versions.
    version: u64,
    #[serde(skip)]
    unlock: Option<SecretKey>,
}

impl Default for DataKeys {
    /// Keys of a worker, or of a manager whose files are not encrypted.
    fn default() -> Self {
        Self { keys: vec![None], version: 0, unlock: None }
    }
}

/// Error reading the data keys from the membership file.
#[derive(Debug, thiserror::Error)]
pub enum KeysError {
    /// The keys are encrypted and no unlock key was given.
    #[error("the data keys are locked")]
    Locked,
    #[error("wrong unlock key")]
    Wrong(#[source] NotOpened),
    /// The text was not written by [`DataKeys::to_text`].
    #[error("the data keys are damaged")]
    Damaged,
}

impl DataKeys {
    pub fn new(unlock: Option<SecretKey>, version: u64) -> Self {
        Self { keys: vec![Some(seal::draw())], version, unlock }
    }

    /// Returns keys with a new data key and another unlock key.
    pub fn rotated(&self, unlock: Option<SecretKey>, version: u64) -> Self {
        let keys = std::iter::once(Some(seal::draw())).chain(self.keys.iter().copied()).collect();
        Self { keys, version, unlock }
    }

    /// Returns the keys for the cluster's current settings, or `None` if nothing changes.
    pub fn for_cluster(&self, cluster: &Cluster) -> Option<Self> {
        let (wanted, version) = (cluster.spec.autolock, cluster.meta.version);
        if version <= self.version || (wanted.is_none() && !self.encrypts()) {
            return None;
        }
        Some(match wanted == self.unlock {
            true => Self { version, ..self.clone() },
            false => self.rotated(wanted, version),
        })
    }

    /// Returns the keys of a worker, whose files are not encrypted, or `None` if nothing changes.
    pub fn for_worker(&self) -> Option<Self> {
        let keys = || std::iter::once(None).chain(self.keys.iter().copied()).collect();
        self.encrypts().then(|| Self { keys: keys(), version: 0, unlock: None })
    }

    pub fn without_former(&self) -> Option<Self> {
        (self.keys.len() > 1).then(|| Self { keys: self.keys[..1].to_vec(), ..self.clone() })
    }

    pub fn encrypts(&self) -> bool {
        self.keys.first().is_some_and(Option::is_some)
    }

    /// Returns the keys for [`weft_identity::Cipher::set`].
    pub fn keys(&self) -> Vec<Option<SecretKey>> {
        self.keys.clone()
    }

    pub fn unlock(&self) -> Option<SecretKey> {
        self.unlock
    }

    /// Formats the keys for the membership file; `None` if there is nothing to store.
    pub fn to_text(&self) -> Option<String> {
        if *self == Self::default() {
            return None;
        }
        let text = serde_json::to_vec(self).expect("keys and numbers are JSON");
        Some(STANDARD.encode(match &self.unlock {
            Some(key) => seal::seal(key, PLACE, &text),
            None => text,
        }))
    }

    /// Parses the output of [`Self::to_text`].
    pub fn from_text(text: Option<&str>, unlock: Option<SecretKey>) -> Result<Self, KeysError> {
        let Some(text) = text else { return Ok(Self::default()) };
        let bytes = STANDARD.decode(text).map_err(|_| KeysError::Damaged)?;
        let (bytes, unlock) = if seal::is_sealed(&bytes) {
            let key = unlock.ok_or(KeysError::Locked)?;
            (seal::open(&key, PLACE, &bytes).map_err(KeysError::Wrong)?, Some(key))
        } else {
            (bytes, None)
        };
        let read: Self = serde_json::from_slice(&bytes).map_err(|_| KeysError::Damaged)?;
        Ok(Self { unlock, ..read })
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use weft_manager::{ca::Authority, manager::new_cluster};
    use weft_model::{ClusterId, Time};

    use super::*;

    #[test]
    fn locked_keys_require_the_unlock_key() {
        let (unlock, other) = (seal::draw(), seal::draw());
        let keys = DataKeys::new(Some(unlock), 3);
        let text = keys.to_text().unwrap();
        assert_eq!(DataKeys::from_text(Some(&text), Some(unlock)).unwrap(), keys);
        assert!(matches!(DataKeys::from_text(Some(&text), None), Err(KeysError::Locked)));
        let wrong = DataKeys::from_text(Some(&text), Some(other));
        assert!(matches!(wrong, Err(KeysError::Wrong(_))), "{wrong:?}");
        assert!(matches!(DataKeys::from_text(Some("e30="), None), Err(KeysError::Damaged)));
        let clear = DataKeys::new(None, 3);
        assert_eq!(DataKeys::from_text(clear.to_text().as_deref(), Some(other)).unwrap(), clear);
        assert_eq!(DataKeys::default().to_text(), None);
    }

    #[test]
    fn new_unlock_key_rotates_the_data_key_and_old_versions_are_ignored() {
        let keys = DataKeys::new(None, 3);
        let id = ClusterId::from_bytes([1; 32]);
        let authority = Authority::create(&id.to_string(), SystemTime::now()).unwrap();
        let mut cluster = new_cluster(id, &authority, Default::default(), Time(1));
        cluster.meta.version = 2;
        cluster.spec.autolock = Some(seal::draw());
        assert_eq!(keys.for_cluster(&cluster), None);
        cluster.meta.version = 4;
        let next = keys.for_cluster(&cluster).unwrap();
        assert_eq!(
            (next.unlock, next.version, next.keys[1]),
            (cluster.spec.autolock, 4, keys.keys[0])
        );
        assert_ne!(next.keys[0], keys.keys[0]);
        let settled = next.without_former().unwrap();
        assert_eq!((settled.keys.len(), settled.without_former()), (1, None));
        assert_eq!(settled.for_cluster(&cluster), None);
        // A store without data keys stays unencrypted until autolock is enabled.
        let old = DataKeys::default();
        assert_eq!(old.for_cluster(&cluster).unwrap().keys[1], None);
        cluster.spec.autolock = None;
        assert_eq!(old.for_cluster(&cluster), None);
        assert_eq!(old.for_worker(), None);
        let worker = settled.for_worker().unwrap().without_former().unwrap();
        assert_eq!(worker, DataKeys::default());
    }
}
