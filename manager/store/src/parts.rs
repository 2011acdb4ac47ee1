//! Opening and checking a store's files, before the library runs on them.

use std::path::Path;

use weft_identity::Cipher;

use crate::fence::{Boot, Fence};
use crate::files::Files;
use crate::identity::{self, RandomIds};
use crate::log::disk::{DiskLog, WeakLog};
use crate::log::memory::MemoryLog;
use crate::log::{self, LogStore};
use crate::machine::Work;
use crate::snapshot::Snapshots;
use crate::{Backend, IdentityError, OpenError, StoreConfig};

pub(super) const LOG_DIR: &str = "log";
const SNAPSHOT_DIR: &str = "snapshots";

pub(super) struct Opened {
    pub(super) files: Files,
    pub(super) snapshots: Snapshots,
    pub(super) log: LogStore,
    pub(super) work: Work,
    /// Tells whether the log is still open. Empty for a disk in memory, which has no lock.
    pub(super) log_in_use: WeakLog,
}

/// An opened store whose start was counted.
pub(super) struct Parts {
    pub(super) opened: Opened,
    pub(super) group: String,
    pub(super) boot: Boot,
    pub(super) fence: Fence,
}

impl Opened {
    /// Opens the files. Reading the log back takes a while on a disk.
    pub(super) fn open(backend: &Backend, cipher: &Cipher) -> Result<Self, OpenError> {
        match backend {
            Backend::Disk(dir) => Self::on_disk(dir, cipher),
            Backend::Memory(disk) => {
                let files = Files::Memory(disk.clone());
                let log = log::Backend::Memory(MemoryLog::open(disk));
                let place = files.place("");
                let log = LogStore::new(log, cipher.clone())
                    .map_err(|source| OpenError::Storage { place, source })?;
                let snapshots = Snapshots::new(files.clone(), cipher.clone());
                let (work, log_in_use) = (Work::InPlace, WeakLog::default());
                Ok(Opened { files, snapshots, log, work, log_in_use })
            }
        }
    }

    fn on_disk(dir: &Path, cipher: &Cipher) -> Result<Self, OpenError> {
        let storage = |source| OpenError::Storage { place: dir.display().to_string(), source };
        let files = Files::Disk(dir.to_owned()).open().map_err(storage)?;
        let images = Files::Disk(dir.join(SNAPSHOT_DIR)).open().map_err(storage)?;
        let log = DiskLog::open(&dir.join(LOG_DIR)).map_err(storage)?;
        let log_in_use = log.weak();
        let log = LogStore::new(log::Backend::Disk(log), cipher.clone()).map_err(storage)?;
        let snapshots = Snapshots::new(images, cipher.clone());
        let work = Work::OnBlockingThreads;
        Ok(Opened { files, snapshots, log, work, log_in_use })
    }

    /// Returns whether anything was ever written to the log.
    pub(super) fn is_used(&self) -> Result<bool, OpenError> {
        let summary = self.log.summary();
        let place = self.files.place("");
        let summary = summary.map_err(|source| OpenError::Storage { place, source })?;
        Ok(summary.vote.is_some())
    }
}

impl Parts {
    pub(super) fn open(
        config: &StoreConfig,
        backend: &Backend,
        draws: RandomIds,
    ) -> Result<Self, OpenError> {
        let opened = Opened::open(backend, &config.cipher)?;
        let files = &opened.files;
        if !identity::exists(files)? && opened.is_used()? {
            return Err(IdentityError::Missing { path: files.place("identity") }.into());
        }
        let (group, boot) = identity::start(files, &config.cluster_id, config.number, draws)?;
        let fence = identity::read_peers(files)?;
        Ok(Parts { opened, group, boot, fence })
    }
}
