//! The backup file of a cluster.

use serde::{Deserialize, Serialize};
use weft_identity::{NotOpened, seal};
use weft_model::{
    NodeId, State,
    object::{Cluster, SecretKey},
    schema,
};

use crate::store::codec::{self, Kind};

const BACKUP: Kind = Kind { what: "the backup", magic: *b"WEFTBKUP", format: 1 };

/// Everything that the managers store.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Backup {
    /// Release that wrote the backup.
    pub version: String,
    /// Manager that wrote the backup; a restored cluster starts with it.
    pub node: NodeId,
    /// All objects, including the certificate authority's key.
    pub state: State,
}

/// The part of a backup that has the same form in every release.
#[derive(Deserialize)]
struct Head {
    version: String,
    state: StateHead,
}

#[derive(Deserialize)]
struct StateHead {
    #[serde(default)]
    level: schema::Level,
}

/// The file is not a backup, or this release cannot restore it.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("{0}")]
    Unreadable(String),
    #[error(
        "the backup was written by Weft {}, and this is {}",
        weft_model::spec::escape(version, 40),
        schema::VERSION
    )]
    Newer { version: String },
    #[error("the backup is encrypted: its key is needed")]
    Locked,
    #[error("the unlock key does not decrypt the backup: {0}")]
    Key(NotOpened),
}

impl From<codec::CodecError> for BackupError {
    fn from(error: codec::CodecError) -> Self {
        Self::Unreadable(error.to_string())
    }
}

/// Returns the key of a cluster's backups: its unlock key, or else one that stays the same until the
/// root certificate is rotated, so that the owner saves it once.
pub fn key(cluster: &Cluster) -> SecretKey {
    let own = || seal::keyed_digest(cluster.root_key.as_bytes(), seal::BACKUP.as_bytes());
    cluster.spec.autolock.unwrap_or_else(|| SecretKey(own()))
}

impl Backup {
    pub fn new(node: NodeId, state: State) -> Self {
        Self { version: schema::VERSION.to_owned(), node, state }
    }

    /// Encodes the file, encrypted with [`key`].
    pub fn to_bytes(&self) -> Result<Vec<u8>, BackupError> {
        let no_cluster = || BackupError::Unreadable("the state has no cluster".to_owned());
        let key = key(self.state.cluster().ok_or_else(no_cluster)?);
        let bytes = codec::seal(BACKUP, &codec::encode(BACKUP.what, self)?);
        Ok(seal::seal(&key, seal::BACKUP, &bytes))
    }

    /// Reads the file. An encrypted backup needs the unlock key that the cluster had at the time.
    ///
    /// # Errors
    /// The file is damaged, is not a backup, or comes from a later release with features that this
    /// one lacks.
    pub fn from_bytes(
        bytes: &[u8],
        key: Option<&SecretKey>,
        retired_fields: &[&str],
    ) -> Result<Self, BackupError> {
        let opened;
        let bytes = if seal::is_sealed(bytes) {
            let key = key.ok_or(BackupError::Locked)?;
            opened = seal::open(key, seal::BACKUP, bytes).map_err(BackupError::Key)?;
            &opened
        } else {
            bytes
        };
        let body = codec::unseal(BACKUP, bytes)?;
        let Head { version, state } = codec::decode(BACKUP.what, body)?;
        if state.level > schema::LEVEL {
            return Err(BackupError::Newer { version });
        }
        Ok(codec::decode_whole(BACKUP.what, body, retired_fields)?)
    }
}
