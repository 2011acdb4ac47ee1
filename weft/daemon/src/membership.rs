//! The membership file with the node's ID, cluster, addresses and managers. It is the commit point
//! of joining: a node is a member if and only if the file or its copy exists, whatever else is in
//! the directory.

mod public;

use std::{
    fs::{self, File},
    io,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::Context as _;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use weft_identity::{
    Cipher, Identity, PrivatePaths, Proxy,
    store::{self, StoreError},
};
use weft_model::{
    ClusterId, NodeId,
    object::{NodeAddresses, SecretKey},
    spec::Role,
};
use weft_proto::file;

use super::datakeys::{DataKeys, KeysError};

pub use public::Public;

const FILE: &str = "member.json";
/// Copy of the membership file, used if the original is damaged or missing.
const COPY: &str = "member.copy";
const IDENTITY: &str = "identity";
const RAFT: &str = "raft";
/// Name of the membership file while a node that has left deletes its other files.
const LEFT: &str = "member.left";

/// Membership information stored on this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub node: NodeId,
    pub cluster: ClusterId,
    pub number: u64,
    /// Last known role.
    pub role: Role,
    /// Address of this host for control connections.
    pub address: SocketAddr,
    /// Address of this host for overlay traffic.
    pub data_path: IpAddr,
    /// Addresses that are announced in place of those two.
    #[serde(default, skip_serializing_if = "Public::is_none")]
    pub public: Public,
    /// Last known private addresses of the managers.
    #[serde(default, skip_serializing_if = "PrivatePaths::is_empty")]
    pub private_paths: PrivatePaths,
    /// Last known addresses of the managers.
    pub managers: Vec<SocketAddr>,
    /// How `address` was chosen.
    #[serde(default)]
    pub address_chosen: AddressSource,
    /// How `data_path` was chosen.
    #[serde(default)]
    pub data_path_chosen: AddressSource,
    /// Listen address that was given when the node joined, if it is not that of the daemon.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listen: Option<SocketAddr>,
    #[serde(default, skip_serializing_if = "Closure::is_open")]
    pub closure: Closure,
    /// The managers' extra port, if the node has joined through it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extra_port: Option<u16>,
    /// Where the user has said that managers are, as `HOST:PORT`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub contacts: Vec<String>,
    /// The name that `--public-addr` has given, with its port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public_name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<Proxy>,
}

/// The last results of the tests behind the fields of these names in the node's description.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Closure {
    pub closed: bool,
    pub no_vxlan: bool,
    #[serde(default)]
    pub was_open: bool,
    /// Whether the node has joined with another IP version than the cluster's plain networks use.
    #[serde(default)]
    pub other_family: bool,
}

impl Closure {
    fn is_open(&self) -> bool {
        !self.closed && !self.other_family
    }
}

impl Member {
    /// Returns the addresses on the host's interfaces.
    pub fn local(&self) -> NodeAddresses {
        NodeAddresses { address: self.address, data_path: self.data_path }
    }

    /// Returns the addresses by which the other nodes know this one.
    pub fn announced(&self) -> NodeAddresses {
        self.public.announced(self.local())
    }

    /// Returns the entry with which this node reaches itself at its public address.
    pub fn own_path(&self) -> Option<(SocketAddr, (NodeId, SocketAddr))> {
        Some((self.public.address?, (self.node, self.address)))
    }

    /// Updates the address of this node's own manager.
    pub fn manager_moved(&mut self, former: SocketAddr, address: SocketAddr) {
        let own = self.managers.iter_mut().filter(|manager| **manager == former);
        own.for_each(|manager| *manager = address);
    }
}

/// How an address was chosen, to find a replacement when the host no longer has it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressSource {
    /// Interface that had the address; empty if unknown.
    pub link: String,
    /// Whether the user specified the address or the interface.
    pub by_user: bool,
    /// The address itself, to which the node returns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub original: Option<IpAddr>,
    /// Addresses that the interface had beside the one that the user specified.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub passed_over: Vec<IpAddr>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct MembershipFile {
    #[serde(flatten)]
    member: Member,
    /// See [`DataKeys::to_text`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    data_keys: Option<String>,
}

/// State of a member's files at startup.
#[derive(Debug)]
pub enum StoredMember {
    /// Membership and certificate.
    Open(Member, Identity),
    /// A manager whose certificate and store are encrypted with the unlock key.
    Locked(Member),
}

/// Membership storage. Clones share the same state.
#[derive(Clone, Debug)]
pub struct MembershipStore {
    state_dir: PathBuf,
    /// Encrypts the certificate's key and the Raft store.
    cipher: Cipher,
    stored: Arc<Mutex<Stored>>,
}

/// Membership and keys as stored on disk. Locked while files are written.
#[derive(Debug, Default)]
struct Stored {
    /// Last saved membership.
    member: Option<Member>,
    keys: DataKeys,
}

impl MembershipStore {
    pub fn new(state_dir: &Path) -> Self {
        let (cipher, stored) = (Cipher::default(), Arc::default());
        Self { state_dir: state_dir.to_owned(), cipher, stored }
    }

    pub fn raft(&self) -> PathBuf {
        self.state_dir.join(RAFT)
    }

    pub fn identity(&self) -> PathBuf {
        self.state_dir.join(IDENTITY)
    }

    pub fn is_member(&self) -> bool {
        let has = |file| self.state_dir.join(file).exists();
        has(FILE) || (has(COPY) && has(IDENTITY))
    }

    /// Loads the membership and the certificate, if the node is a member. `unlock` decrypts those
    /// of a locked manager.
    pub fn load(&self, unlock: Option<SecretKey>) -> anyhow::Result<Option<StoredMember>> {
        let Some(MembershipFile { member, data_keys }) = self.load_member()? else {
            return Ok(None);
        };
        let keys = match DataKeys::from_text(data_keys.as_deref(), unlock) {
            Ok(keys) => keys,
            Err(KeysError::Locked) => return Ok(Some(StoredMember::Locked(member))),
            Err(error) => return Err(error.into()),
        };
        self.cipher.set(keys.keys());
        *self.stored() = Stored { member: Some(member.clone()), keys };
        let identity = store::load(&self.identity(), &self.cipher)?.ok_or_else(|| {
            let path = self.identity().join(store::FILE);
            StoreError::Io { action: "read", path, source: io::ErrorKind::NotFound.into() }
        })?;
        Ok(Some(StoredMember::Open(member, identity)))
    }

    fn load_member(&self) -> anyhow::Result<Option<MembershipFile>> {
        match (self.read(FILE), self.read(COPY)) {
            (Ok(Some(content)), copy) => {
                if copy.ok().flatten().as_ref() != Some(&content) {
                    self.save_copy(&text(&content)?);
                }
                Ok(Some(content))
            }
            (Ok(None), Ok(None)) => Ok(None),
            // A copy without a certificate is no membership.
            (Ok(None), Ok(Some(_))) if !self.identity().exists() => Ok(None),
            (damaged, Ok(Some(content))) => {
                let reason =
                    damaged.err().map_or_else(|| "missing".to_owned(), |error| error.to_string());
                tracing::error!(file = FILE, reason, "file was damaged; restored it from its copy");
                file::replace(&self.state_dir.join(FILE), &text(&content)?)?;
                Ok(Some(content))
            }
            (Err(error), _) | (_, Err(error)) => Err(error),
        }
    }

    fn read(&self, name: &str) -> anyhow::Result<Option<MembershipFile>> {
        let path = self.state_dir.join(name);
        match fs::read(&path) {
            Ok(text) => {
                let read = serde_json::from_slice(&text);
                read.with_context(|| format!("{} is damaged", path.display()))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    /// Saves the membership atomically.
    ///
    /// # Errors
    /// If it cannot be written; the previous membership is kept.
    pub fn save(&self, member: &Member) -> io::Result<()> {
        let mut stored = self.stored();
        self.write(member, &stored.keys)?;
        stored.member = Some(member.clone());
        Ok(())
    }

    /// Sets the data keys for everything written from now on. A member stores them first.
    ///
    /// # Errors
    /// If they cannot be written; the previous keys stay in use.
    pub fn set_data_keys(&self, keys: DataKeys) -> io::Result<()> {
        let mut stored = self.stored();
        if let Some(member) = &stored.member {
            self.write(member, &keys)?;
        }
        self.cipher.set(keys.keys());
        stored.keys = keys;
        Ok(())
    }

    pub fn data_keys(&self) -> DataKeys {
        self.stored().keys.clone()
    }

    pub fn cipher(&self) -> Cipher {
        self.cipher.clone()
    }

    /// Saves the certificate and its key.
    ///
    /// # Errors
    /// If they cannot be written; the previous ones are kept.
    pub fn save_identity(&self, identity: &Identity) -> Result<(), StoreError> {
        let _stored = self.stored();
        file::blocking(|| store::save(&self.identity(), identity, &self.cipher))
    }

    /// Rewrites the certificate's key with the current data key.
    pub fn encrypt_identity(&self) -> io::Result<()> {
        let _stored = self.stored();
        let directory = self.identity();
        let identity = store::load(&directory, &self.cipher).map_err(io::Error::other)?;
        identity.map_or(Ok(()), |identity| {
            file::blocking(|| store::save(&directory, &identity, &self.cipher))
                .map_err(io::Error::other)
        })
    }

    /// Clears the loaded data keys, but not those on disk.
    pub fn lock(&self) {
        *self.stored() = Stored::default();
        self.cipher.set(DataKeys::default().keys());
    }

    fn write(&self, member: &Member, keys: &DataKeys) -> io::Result<()> {
        let text = text(&MembershipFile { member: member.clone(), data_keys: keys.to_text() })?;
        file::replace(&self.state_dir.join(FILE), &text)?;
        self.save_copy(&text);
        Ok(())
    }

    /// Errors are only logged: the copy is optional, and the next start retries.
    fn save_copy(&self, text: &[u8]) {
        let path = self.state_dir.join(COPY);
        if let Err(error) = file::replace(&path, text) {
            tracing::warn!(path = %path.display(), %error, "failed to write the copy of the membership");
            // The old copy may contain unencrypted data keys.
            if let Err(error) = ignore_missing(fs::remove_file(&path)) {
                tracing::error!(path = %path.display(), %error, "failed to remove the former copy");
            }
        }
    }

    fn stored(&self) -> MutexGuard<'_, Stored> {
        self.stored.lock()
    }

    /// Deletes the cluster data, starting with the membership.
    pub fn erase(&self) -> anyhow::Result<()> {
        // After a crash between the two steps, the node is still a member.
        ignore_missing(fs::remove_file(self.state_dir.join(COPY)))?;
        ignore_missing(fs::rename(self.state_dir.join(FILE), self.state_dir.join(LEFT)))?;
        File::open(&self.state_dir)?.sync_all()?;
        self.clear()
    }

    /// Removes leftovers of an interrupted join or leave. A Raft store stays unless the node has
    /// left: its membership may only have been moved away.
    pub fn clear_leftovers(&self) -> anyhow::Result<()> {
        if self.raft().exists() && !self.state_dir.join(LEFT).exists() {
            tracing::warn!(
                "{FILE} is missing; the Raft store is kept until this node enters a cluster"
            );
            return Ok(());
        }
        self.clear()
    }

    /// Returns whether the state directory has the record of a membership.
    pub fn exists(&self) -> bool {
        self.state_dir.join(FILE).exists()
    }

    /// Removes all files of a cluster from a node that is not a member.
    pub fn clear(&self) -> anyhow::Result<()> {
        ignore_missing(fs::remove_file(self.state_dir.join(COPY)))?;
        self.erase_raft()?;
        ignore_missing(fs::remove_dir_all(self.identity()))?;
        ignore_missing(fs::remove_file(self.state_dir.join(LEFT)))?;
        self.lock();
        Ok(())
    }

    /// Removes the Raft store.
    pub fn erase_raft(&self) -> io::Result<()> {
        ignore_missing(fs::remove_dir_all(self.raft()))
    }
}

fn text(content: &MembershipFile) -> io::Result<Vec<u8>> {
    serde_json::to_vec_pretty(content).map_err(io::Error::other)
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_without_a_membership_is_removed_only_if_the_node_has_left() {
        let state = tempfile::tempdir().unwrap();
        let membership = MembershipStore::new(state.path());
        fs::create_dir(membership.raft()).unwrap();
        membership.clear_leftovers().unwrap();
        assert!(membership.raft().exists());
        fs::write(state.path().join(LEFT), "").unwrap();
        membership.clear_leftovers().unwrap();
        assert_eq!(fs::read_dir(state.path()).unwrap().count(), 0);
    }
}
