//! The local store of images.
//!
//! ```text
//! layers/DIFF-ID/files/       the layer in the format of overlayfs
//!                recipe       instructions to rebuild the layer's archive: see `tar::recipe`
//!                kept/        file contents that a later entry of the same layer replaced
//!                layer.json   sizes
//!                implied      directories without an entry, each ending with NUL
//! images/ID/config, manifest  original bytes
//!           image.json        layers, size
//!           attributes/       a top layer, if implied directories need one
//! names.json                  name → ID
//! ```
//!
//! Layers and images are created in a directory `.*.new` and renamed when they are complete. They
//! can be used before they are on the disk: see [`Store::sync`].

mod attributes;
mod durable;
mod evict;
mod layers;
mod names;
mod remove;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

pub use layers::{Hold, Layer};
pub use remove::Removed;

use crate::config::ImageConfig;
use crate::digest::Digest;
use crate::name::ImageName;
use crate::tar::{self, Limits};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {action} {path}: {source}")]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    #[error("cannot unpack layer {layer}: {source}")]
    Unpack { layer: String, source: tar::Error },
    #[error("the layer's digest is {found}, not {expected}: it was damaged in transit")]
    WrongDigest { expected: Digest, found: Digest },
    #[error("layer {layer} is damaged on this disk: {reason}; remove the image and pull it again")]
    Damaged { layer: Digest, reason: String },
    /// The caller has to fetch the layer again.
    #[error("layer {0} is not in the store")]
    MissingLayer(Digest),
    #[error("invalid image config: {0}")]
    Config(#[source] serde_json::Error),
    #[error("No such image: {0}")]
    NotFound(String),
    #[error("{0:?} matches several image IDs; use more digits")]
    Ambiguous(String),
    #[error(
        "image {0} is used by a container; remove the container first, or only the name with -f"
    )]
    InUse(String),
    #[error("image {id} has several names ({}); remove them one by one, or all with -f", .names.join(", "))]
    SeveralNames { id: String, names: Vec<String> },
}

impl Error {
    /// Whether a layer did not fit on the disk.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Unpack { source: tar::Error::DiskFull { .. }, .. })
    }

    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
        move |source| Error::Io { action, path: path.to_owned(), source }
    }
}

/// An image whose layers are all unpacked.
#[derive(Debug, Clone, Copy)]
pub struct NewImage<'a> {
    pub config: &'a [u8],
    pub manifest: Option<&'a [u8]>,
    /// Names to add. If a name has a tag and a digest, only the digest is used; an image pulled by
    /// tag gets two names.
    pub names: &'a [ImageName],
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Image {
    /// The config's digest.
    pub id: Digest,
    /// Names with a tag.
    pub tags: Vec<ImageName>,
    /// Names with a digest, from registries.
    pub digests: Vec<ImageName>,
    /// Time of creation from the config, in RFC 3339 format.
    pub created: Option<String>,
    /// Total size of all files in bytes.
    pub size: u64,
    /// Diff IDs, lowest layer first.
    pub layers: Vec<Digest>,
}

/// Contents of `image.json`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Record {
    created: Option<String>,
    size: u64,
    layers: Vec<Digest>,
    /// Whether the image was only pulled or built for a deployment, so that it can be had again.
    #[serde(default)]
    pulled: bool,
    /// Boot ID of the machine, until the image is synced to the disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unsynced: Option<String>,
}

/// The images of one machine. Only one process may have a store open.
#[derive(Debug)]
pub struct Store {
    dir: PathBuf,
    /// The store's directory. It stays open, so that `syncfs` reports every failed write.
    disk: File,
    pub(crate) limits: Limits,
    reserve: Reserve,
    state: Mutex<State>,
}

/// Returns the bytes of the disk that new layers must leave free.
struct Reserve(Box<dyn Fn() -> u64 + Send + Sync>);

impl std::fmt::Debug for Reserve {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", (self.0)())
    }
}

#[derive(Debug, Default)]
struct State {
    images: BTreeMap<Digest, Record>,
    names: BTreeMap<ImageName, Digest>,
    /// Layers that must not be removed, with the number of their [`Hold`]s.
    held: HashMap<Digest, usize>,
}

impl Store {
    /// Opens or creates a store, and removes leftovers of crashes and failed pulls.
    pub fn open(dir: &Path) -> Result<Store, Error> {
        for dir in [dir.join("layers"), dir.join("images")] {
            let made = DirBuilder::new().recursive(true).mode(0o700).create(&dir);
            made.map_err(Error::io("create directory", &dir))?;
        }
        let disk = File::open(dir).map_err(Error::io("open", dir))?;
        let (dir, state) = (dir.to_owned(), Mutex::default());
        let store =
            Store { dir, disk, limits: Limits::LAYER, reserve: Reserve(Box::new(|| 0)), state };
        store.remove_leftovers("layers")?;
        store.remove_leftovers("images")?;
        store.recover()?;
        let mut names = store.read_names()?;
        names.retain(|_, id| store.state().images.contains_key(id));
        store.state().names = names;
        store.remove_abandoned_layers(remove::ABANDONED_AFTER)?;
        Ok(store)
    }

    /// Sets the bytes of the disk that must stay free. `reserve` is asked for each new layer.
    #[must_use]
    pub fn with_reserve(self, reserve: impl Fn() -> u64 + Send + Sync + 'static) -> Store {
        Store { reserve: Reserve(Box::new(reserve)), ..self }
    }

    /// Adds an image, and returns its ID. A power cut before the next [`Store::sync`] removes it.
    ///
    /// # Errors
    /// `MissingLayer` if a layer was not unpacked or has been removed: see [`Store::hold`].
    pub fn commit(&self, image: &NewImage<'_>) -> Result<Digest, Error> {
        let id = self.add(image, false)?;
        self.keep(&id)?;
        Ok(id)
    }

    /// Like [`Store::commit`], for an image that [`Store::evict`] may remove.
    pub fn commit_pulled(&self, image: &NewImage<'_>) -> Result<Digest, Error> {
        self.add(image, true)
    }

    fn add(&self, image: &NewImage<'_>, pulled: bool) -> Result<Digest, Error> {
        let id = Digest::of(image.config);
        let config: ImageConfig = crate::json::from_slice(image.config).map_err(Error::Config)?;
        let _hold = self.hold(&config.rootfs.diff_ids);
        let mut record = Record {
            created: config.created,
            size: 0,
            layers: config.rootfs.diff_ids,
            pulled,
            unsynced: Some(layers::boot_id()),
        };
        for layer in record.layers.iter().collect::<BTreeSet<_>>() {
            record.size += self.layer(layer)?.size;
        }
        if !self.state().images.contains_key(&id) {
            let new = self.new_dir("images")?;
            write(&new.0.join("config"), image.config)?;
            image.manifest.map_or(Ok(()), |bytes| write(&new.0.join("manifest"), bytes))?;
            attributes::make(self, &record.layers, &new.0.join("attributes"))?;
            let json = serde_json::to_vec_pretty(&record).map_err(Error::Config)?;
            write(&new.0.join("image.json"), &json)?;
            let mut state = self.state();
            let path = self.image_dir(&id);
            match fs::rename(&new.0, &path) {
                // A concurrent call was first.
                Err(_) if state.images.contains_key(&id) => {}
                renamed => renamed.map_err(Error::io("create image", &path))?,
            }
            state.images.entry(id).or_insert(record);
        } else if let Some(bytes) = image.manifest
            && self.manifest_bytes(&id)?.is_none()
        {
            // The image was loaded from an archive without a manifest before.
            replace(&self.image_dir(&id).join("manifest"), bytes)?;
        }
        self.add_names(image.names, &id)?;
        self.touch(&id);
        Ok(id)
    }

    /// Changes the record of an image, if it exists: on the disk, then in memory.
    fn change_record(&self, id: &Digest, change: impl FnOnce(&mut Record)) -> Result<(), Error> {
        let mut state = self.state();
        let Some(record) = state.images.get_mut(id) else { return Ok(()) };
        let mut next = record.clone();
        change(&mut next);
        if next != *record {
            let json = serde_json::to_vec_pretty(&next).map_err(Error::Config)?;
            replace(&self.image_dir(id).join("image.json"), &json)?;
            *record = next;
        }
        Ok(())
    }

    /// Returns all images, newest first.
    pub fn images(&self) -> Vec<Image> {
        let state = self.state();
        let mut images: Vec<Image> = state.images.keys().filter_map(|id| state.image(id)).collect();
        images.sort_by(|a, b| b.created.cmp(&a.created).then(a.id.cmp(&b.id)));
        images
    }

    pub fn image(&self, id: &Digest) -> Result<Image, Error> {
        self.state().image(id).ok_or_else(|| Error::NotFound(id.to_string()))
    }

    /// Returns the original bytes of the config, whose digest is the image's ID.
    pub fn config_bytes(&self, id: &Digest) -> Result<Vec<u8>, Error> {
        self.image(id)?;
        let path = self.image_dir(id).join("config");
        fs::read(&path).map_err(Error::io("read", &path))
    }

    pub fn config(&self, id: &Digest) -> Result<ImageConfig, Error> {
        let bytes = self.config_bytes(id)?;
        // A stored image may have any value under a name in another letter case.
        let exact = |error| serde_json::from_slice(&bytes).map_err(|_| Error::Config(error));
        crate::json::from_slice(&bytes).or_else(exact)
    }

    /// Returns the registry's manifest. Images from `docker save` have none.
    pub fn manifest_bytes(&self, id: &Digest) -> Result<Option<Vec<u8>>, Error> {
        self.image(id)?;
        read_if_exists(&self.image_dir(id).join("manifest"))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // A panic cannot leave the state half changed.
        self.state.lock()
    }

    pub(crate) fn image_dir(&self, id: &Digest) -> PathBuf {
        self.dir.join("images").join(id.hex())
    }

    /// Creates a temporary directory, which is removed when the result is dropped, unless it was
    /// renamed.
    fn new_dir(&self, kind: &str) -> Result<NewDir, Error> {
        let path = self.new_path(kind);
        let made = DirBuilder::new().mode(0o700).create(&path);
        made.map_err(Error::io("create directory", &path))?;
        Ok(NewDir(path))
    }

    fn new_path(&self, kind: &str) -> PathBuf {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        loop {
            let number = NEXT.fetch_add(1, Ordering::Relaxed);
            let path = self.dir.join(kind).join(format!(".{}-{number}.new", std::process::id()));
            // A leftover may be from an earlier process with the same ID.
            if !path.exists() {
                return path;
            }
        }
    }

    fn remove_leftovers(&self, kind: &str) -> Result<(), Error> {
        for path in
            self.paths(kind)?.iter().filter(|path| path.extension().is_some_and(|e| e == "new"))
        {
            // A mount point or an immutable file must not keep the daemon from starting.
            if let Err(error) = fs::remove_dir_all(path) {
                tracing::warn!(%error, path = %path.display(), "failed to delete unused image files");
            }
        }
        Ok(())
    }

    /// Returns the complete layers or images.
    fn entries(&self, kind: &str) -> Result<Vec<(Digest, PathBuf)>, Error> {
        let paths = self.paths(kind)?.into_iter();
        let named = paths.filter_map(|path| {
            let name = path.file_name()?.to_str()?;
            Some((format!("sha256:{name}").parse().ok()?, path))
        });
        Ok(named.collect())
    }

    fn paths(&self, kind: &str) -> Result<Vec<PathBuf>, Error> {
        let dir = self.dir.join(kind);
        let paths = fs::read_dir(&dir).and_then(|all| all.map(|e| Ok(e?.path())).collect());
        paths.map_err(Error::io("read", &dir))
    }
}

impl State {
    fn image(&self, id: &Digest) -> Option<Image> {
        let Record { created, size, layers, .. } = self.images.get(id)?.clone();
        let names = self.names.iter().filter(|(_, named)| *named == id);
        let (tags, digests) = names.map(|(name, _)| name.clone()).partition(|n| n.tag.is_some());
        Some(Image { id: *id, tags, digests, created, size, layers })
    }
}

struct NewDir(PathBuf);

impl Drop for NewDir {
    fn drop(&mut self) {
        // If this fails, the directory is removed when the store is opened next.
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn read_if_exists(path: &Path) -> Result<Option<Vec<u8>>, Error> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        bytes => bytes.map(Some).map_err(Error::io("read", path)),
    }
}

fn write(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    fs::write(path, bytes).map_err(Error::io("write", path))
}

/// Replaces a file atomically, and syncs it to the disk.
fn replace(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    weft_os::file::replace(path, bytes).map_err(Error::io("write", path))
}

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
