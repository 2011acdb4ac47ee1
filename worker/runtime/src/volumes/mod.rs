//! Volumes of this node.
//!
//! ```text
//! STATE/volumes/NAME/_data        the files
//!                    volume.json  labels, options, time of creation, generation
//!                    fill         files of the image that are being moved to _data
//!                    users.json   for a tmpfs: the processes that have it mounted
//!                    mounts/      for a volume of a plugin: the mount of each container
//! ```
//!
//! A volume whose options name a device is mounted over `_data` by each container in its own mount
//! namespace, so that nothing is left on the host after a crash, and removing a volume cannot remove
//! the device's files.

mod copy;
mod fill;
mod host_paths;
mod mark;
mod moving;
mod of_plugins;
mod own_disk;
mod record;
mod scratch;
mod summary;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use weft_model::Rejected;
use weft_model::spec::{Field, Invalid, Mount, check_volume_name};

pub(crate) use copy::attributes as copy_attributes;
pub use host_paths::HOST_PATHS;
pub use mark::{bound, copies};
pub use of_plugins::PluginMount;
pub use own_disk::OWN_DISK;
pub use record::Record;
pub use scratch::Scratch;

/// Label of volumes that were created without a name (Docker's).
pub const ANONYMOUS: &str = "com.docker.volume.anonymous";
const DIRECTORY: &str = "volumes";
const DATA: &str = "_data";
const RECORD: &str = "volume.json";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "it belongs to no stack or to another, or has options, and so is closed to users without the right --use volume/NAME"
    )]
    Foreign,
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// Docker's text.
    #[error("get {name}: no such volume")]
    NotFound { name: String },
    #[error("cannot {action} {path:?}")]
    Io {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to mount {device:?}")]
    Mount {
        device: String,
        #[source]
        source: io::Error,
    },
    #[error("failed to copy the image's files from {path:?}; volume-nocopy turns it off")]
    Fill {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("another file system is mounted at {path:?}: unmount it first")]
    Mounted { path: PathBuf },
    #[error(
        "volume {name} is missing on its node; restore it and run `weft volume bind {name} NODE`, \
         or start without its data: weft volume forget {name}"
    )]
    Lost { name: String },
    #[error(
        "volume {name} on this node is not the one that its tasks have used; to use it anyway: \
         weft volume bind {name} NODE"
    )]
    Outdated { name: String },
    #[error(
        "the disk of the volumes is not mounted at {path:?}; to go on without it, remove {marker:?}"
    )]
    DiskAbsent { path: PathBuf, marker: PathBuf },
    #[error("the files of volume {name} belong to a plugin or another file system")]
    NotLocal { name: String },
    #[error("volume {name} is not mounted by its plugin")]
    NotMounted { name: String },
}

impl From<Error> for Rejected {
    fn from(error: Error) -> Self {
        if let Error::Invalid(invalid) = error {
            return invalid.into();
        }
        let why = weft_model::error::chain(&error);
        Self::Forbidden { what: "volume".to_owned(), why, hint: String::new() }
    }
}

/// Returns the conversion of a failed action on a file.
pub fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Io { action, path: path.to_owned(), source }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    pub name: String,
    /// Directory with the files.
    pub mountpoint: PathBuf,
    pub labels: BTreeMap<String, String>,
    /// `type`, `device` and `o`, as for mount(8).
    pub options: BTreeMap<String, String>,
    pub created: SystemTime,
    /// ID of its last binding.
    pub id: weft_model::object::VolumeId,
    /// Generation of its last binding; 0: it was never bound.
    pub generation: u64,
    /// Whether the copy of that generation has stopped counting.
    pub given_up: bool,
    /// Name of its plugin; empty: a local volume.
    pub driver: String,
    /// Whether its plugin has it on all nodes.
    pub global: bool,
}

impl Volume {
    /// Whether it was created without a name.
    pub fn is_anonymous(&self) -> bool {
        self.labels.contains_key(ANONYMOUS)
    }

    /// Whether its files are in memory, and last only while a container runs.
    pub fn is_tmpfs(&self) -> bool {
        self.driver.is_empty() && self.options.get("type").is_some_and(|kind| kind == "tmpfs")
    }

    /// Checks that its files are in `mountpoint`, also while no container has it.
    pub fn check_local(&self) -> Result<(), Error> {
        let is_local = self.driver.is_empty() && self.options.is_empty();
        if is_local { Ok(()) } else { Err(Error::NotLocal { name: self.name.clone() }) }
    }

    /// Returns the name of its driver as users see it.
    pub fn driver_name(&self) -> &str {
        if self.driver.is_empty() { "local" } else { &self.driver }
    }

    /// Returns the bytes of all files. Blocks.
    pub fn size(&self) -> u64 {
        copy::size(&self.mountpoint)
    }
}

/// The volumes below a state directory. All methods block.
#[derive(Clone, Debug)]
pub struct Volumes {
    directory: PathBuf,
}

impl Volumes {
    /// Checks that a confined container may have a volume. A new anonymous one has no owner.
    pub(crate) fn check_owner(
        &self,
        name: &str,
        container: &BTreeMap<String, String>,
        mount: &BTreeMap<String, String>,
    ) -> Result<(), Error> {
        let (volume, stack) = (self.get(name)?, weft_model::stack::name);
        let is_own = stack(&volume.labels) == stack(container)
            || stack(mount).is_none() && volume.is_anonymous();
        if is_own && volume.options.is_empty() && volume.driver.is_empty() {
            Ok(())
        } else {
            Err(Error::Foreign)
        }
    }

    pub fn new(state_dir: &Path) -> Self {
        Self { directory: state_dir.join(DIRECTORY) }
    }

    pub fn data(&self, name: &str) -> PathBuf {
        self.directory.join(name).join(DATA)
    }

    /// Returns the path of the file that describes a volume.
    pub fn record_path(&self, name: &str) -> PathBuf {
        self.directory.join(name).join(RECORD)
    }

    /// Creates a volume, or returns the existing one of that name, whatever its options.
    pub fn create(
        &self,
        name: &str,
        labels: &BTreeMap<String, String>,
        options: &BTreeMap<String, String>,
    ) -> Result<Volume, Error> {
        check_volume_name(name)?;
        check_options(options)?;
        loop {
            // A removal that is going on ends first.
            if let Some(found) = self.lock(name)? {
                return Ok(found.volume);
            }
            self.create_new(name, &Record::new(labels, options))?;
        }
    }

    /// Creates a volume, unless one has the name.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn create_new(&self, name: &str, record: &Record) -> Result<(), Error> {
        self.check_disk()?;
        let new = self.scratch()?;
        let data = new.data();
        // The umask of this process may have removed permissions.
        fs::set_permissions(&data, fs::Permissions::from_mode(0o755))
            .map_err(failed("set the mode of", &data))?;
        record.save(&new.path().join(RECORD))?;
        // The directory of all volumes may be new too.
        self.directory.parent().map_or(Ok(()), sync).map_err(failed("create", &self.directory))?;
        let path = self.directory.join(name);
        match fs::rename(new.path(), &path) {
            // Another call was first.
            Err(_) if path.exists() => Ok(()),
            renamed => {
                renamed.and_then(|()| sync(&self.directory)).map_err(failed("create", &path))?;
                announce("create", &self.get(name)?);
                Ok(())
            }
        }
    }

    pub fn get(&self, name: &str) -> Result<Volume, Error> {
        let missing = || Error::NotFound { name: name.to_owned() };
        check_volume_name(name).map_err(|_| missing())?;
        let path = self.directory.join(name);
        let record = Record::load(&path.join(RECORD))?.ok_or_else(missing)?;
        Ok(record.volume(name, path.join(DATA)))
    }

    /// Returns all volumes by name.
    pub fn list(&self) -> Result<Vec<Volume>, Error> {
        let entries = match fs::read_dir(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(failed("list", &self.directory))?,
        };
        let mut all = Vec::new();
        for entry in entries {
            let entry = entry.map_err(failed("list", &self.directory))?;
            match entry.file_name().to_str().map(|name| self.get(name)) {
                // Removed meanwhile, or not a volume.
                Some(Err(Error::NotFound { .. })) | None => {}
                Some(volume) => all.push(volume?),
            }
        }
        all.sort_by(|a: &Volume, b| a.name.cmp(&b.name));
        Ok(all)
    }

    /// Removes what calls that a crash interrupted have left.
    pub fn remove_leftovers(&self) {
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        for entry in entries {
            let (path, partial) = (entry.path(), entry.path().join(fill::NEW_FILL));
            if entry.file_name().to_str().is_some_and(is_leftover) {
                tracing::info!(path = %path.display(), "removing the leftover of a volume");
                drop(Removed(path));
            } else if partial.exists()
                // A container that an earlier daemon is creating may still be copying.
                && let Ok(held) = File::open(&path)
                && held.try_lock().is_ok()
            {
                drop(Removed(partial));
            }
        }
    }

    /// Locks a volume, so that it is neither filled nor removed by others. Returns `None` if there is
    /// no such volume.
    pub fn lock(&self, name: &str) -> Result<Option<Locked>, Error> {
        let path = self.directory.join(name);
        loop {
            let volume = match self.get(name) {
                Err(Error::NotFound { .. }) => return Ok(None),
                volume => volume?,
            };
            let held = match File::open(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                held => held.map_err(failed("open", &path))?,
            };
            held.lock().map_err(failed("lock", &path))?;
            let number = |meta: io::Result<fs::Metadata>| meta.ok().map(|meta| meta.ino());
            // Another volume may have the name by now.
            if number(held.metadata()) == number(fs::metadata(&path)) {
                return Ok(Some(Locked { volume, path, _held: held }));
            }
        }
    }
}

pub struct Locked {
    volume: Volume,
    path: PathBuf,
    /// Open file whose lock ends when it is closed.
    _held: File,
}

impl Locked {
    pub fn volume(&self) -> &Volume {
        &self.volume
    }

    pub fn options(&self) -> &BTreeMap<String, String> {
        &self.volume.options
    }

    pub fn is_tmpfs(&self) -> bool {
        self.volume.is_tmpfs()
    }

    pub fn data(&self) -> &Path {
        &self.volume.mountpoint
    }

    /// Returns the bytes of all files.
    pub fn size(&self) -> u64 {
        self.volume.size()
    }

    /// Removes the volume.
    ///
    /// # Errors
    /// `Mounted` if that would remove files of another file system.
    pub fn remove(self) -> Result<(), Error> {
        let device = |path: &Path| fs::metadata(path).map(|meta| meta.dev()).ok();
        if device(&self.path) != device(self.data()) {
            return Err(Error::Mounted { path: self.data().to_owned() });
        }
        discard(&self.path)?;
        announce("destroy", &self.volume);
        Ok(())
    }
}

/// Removes the directory of a volume in one step.
fn discard(path: &Path) -> Result<(), Error> {
    let going = path.with_file_name(format!(".{}.new", random_name()));
    fs::rename(path, &going).map_err(failed("remove", path))?;
    let _removed = Removed(going);
    path.parent().map_or(Ok(()), sync).map_err(failed("remove", path))
}

/// A directory that is removed when this is dropped, unless it got another name.
struct Removed(PathBuf);

impl Drop for Removed {
    fn drop(&mut self) {
        if let Err(error) = copy::remove(&self.0) {
            tracing::warn!(path = %self.0.display(), %error, "failed to remove a volume's files");
        }
    }
}

fn announce(action: &str, volume: &Volume) {
    crate::events::publish("volume", action, &volume.name, &[("driver", volume.driver_name())]);
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Accepts the options of Docker's local driver.
fn check_options(options: &BTreeMap<String, String>) -> Result<(), Invalid> {
    let invalid = |name: &str, reason: &str| Err(Invalid::new(Field::VolumeOption, name, reason));
    for name in options.keys() {
        match name.as_str() {
            "type" | "device" | "o" => {}
            "size" => return invalid(name, "quotas are not supported"),
            _ => return invalid(name, "must be type, device or o"),
        }
    }
    let missing = |name: &str| options.get(name).is_none_or(String::is_empty);
    match ["type", "device"].into_iter().find(|name| missing(name)) {
        Some(name) if !options.is_empty() => invalid(name, "missing required option"),
        _ => Ok(()),
    }
}

pub fn random_name() -> String {
    let bytes: [u8; 32] = rand::random();
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Gives anonymous volumes a name and a label, by which [`anonymous`] finds them.
pub fn name_anonymous(mounts: &mut [Mount]) {
    for mount in mounts {
        if let Mount::Volume { name, labels, .. } = mount
            && name.is_empty()
        {
            *name = random_name();
            labels.insert(ANONYMOUS.to_owned(), String::new());
        }
    }
}

/// Returns the names of the volumes that were created for a container alone.
pub fn anonymous(mounts: &[Mount]) -> Vec<String> {
    let name = |mount: &Mount| match mount {
        Mount::Volume { name, labels, .. } if labels.contains_key(ANONYMOUS) => Some(name.clone()),
        _ => None,
    };
    mounts.iter().filter_map(name).collect()
}

/// Returns whether a name is that of a volume which is being created or removed. The directory may have the
/// files of other programs, such as `.snapshots`.
fn is_leftover(name: &str) -> bool {
    let random = name.strip_circumfix('.', ".new");
    random.is_some_and(crate::id::is_random)
}

#[cfg(test)]
mod tests;
