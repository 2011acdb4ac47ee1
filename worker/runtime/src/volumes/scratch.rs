//! Temporary directories beside the volumes, and the replacement of a volume by one of them.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::{
    DATA, Error, RECORD, Record, Removed, Volumes, announce, failed,
    fill::is_empty,
    moving::{OLD_COPY, STEM_MAX},
    random_name, sync,
};

/// File beside the record of a volume, with the name of the volume whose archive was restored there.
const ORIGIN: &str = "restored-from";

/// Has the layout of a volume. Dropping it removes it, and blocks; after a crash the next daemon
/// does that.
pub struct Scratch(Removed);

impl Scratch {
    pub fn path(&self) -> &Path {
        &self.0.0
    }

    pub fn data(&self) -> PathBuf {
        self.path().join(DATA)
    }
}

impl Volumes {
    pub fn scratch(&self) -> Result<Scratch, Error> {
        // No name of a volume begins with a dot.
        let new = Scratch(Removed(self.directory.join(format!(".{}.new", random_name()))));
        let data = new.data();
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&data);
        created.map(|()| new).map_err(failed("create", &data))
    }

    /// Checks that a volume is missing, or has its files in the state directory.
    pub fn check_replaceable(&self, name: &str) -> Result<(), Error> {
        match self.get(name) {
            Err(Error::NotFound { .. }) => return Ok(()),
            volume => volume?.check_local()?,
        }
        let device = fs::metadata(&self.directory).map_err(failed("read", &self.directory))?.dev();
        let is_elsewhere = |path: &PathBuf| {
            path.symlink_metadata().is_ok_and(|meta| meta.is_symlink() || meta.dev() != device)
        };
        let elsewhere = [self.directory.join(name), self.data(name)].into_iter().find(is_elsewhere);
        elsewhere.map_or(Ok(()), |path| Err(Error::Mounted { path }))
    }

    /// Gives a volume the synced files of `new` in one step, and leaves the former ones there. The
    /// labels are for a volume that does not exist yet.
    ///
    /// Former files of which `new` is no backup become another volume, whose name is returned.
    /// `origin` is the volume that the new files are from.
    pub fn replace_files(
        &self,
        name: &str,
        new: &Scratch,
        origin: &str,
        labels: &BTreeMap<String, String>,
        generation: u64,
    ) -> Result<Option<String>, Error> {
        let (path, old) = (self.directory.join(name), self.lock(name)?);
        self.check_replaceable(name)?;
        let record = Record::load(&path.join(RECORD))?;
        let mut record = record.unwrap_or_else(|| Record::new(labels, &BTreeMap::new()));
        // The new files have the protection of those that they replace.
        let earlier = if std::mem::take(&mut record.given_up) { 0 } else { record.generation };
        record.generation = generation.max(earlier);
        record.save(&new.path().join(RECORD))?;
        let note = new.path().join(ORIGIN);
        fs::write(&note, origin).map_err(failed("write", &note))?;
        // A copy that is refreshed each night must not leave a volume each time. What a service has
        // written since is kept as an old copy, which expires.
        let is_repeated =
            origin != name && fs::read_to_string(path.join(ORIGIN)).is_ok_and(|it| it == origin);
        let is_related = origin == name || (is_repeated && record.generation == 0);
        let has_files = |data: PathBuf| !is_empty(&data).unwrap_or(false);
        let keeps =
            old.is_some() && has_files(self.data(name)) && !(is_related && has_files(new.data()));
        let kept = keeps.then(|| format!("{name:.STEM_MAX$}.replaced-{:.12}", random_name()));
        crate::failpoint!("volume.restore.unpacked");
        // Before the exchange, because a daemon that starts deletes all temporary directories.
        let other =
            kept.as_ref().map_or_else(|| new.path().to_owned(), |it| self.directory.join(it));
        fs::rename(new.path(), &other).map_err(failed("create", &other))?;
        let how = if path.exists() { RenameFlags::EXCHANGE } else { RenameFlags::empty() };
        let renamed = renameat_with(CWD, &other, CWD, &path, how).map_err(Into::into);
        renamed.and_then(|()| sync(&self.directory)).map_err(failed("replace", &path))?;
        let volume = self.get(name)?;
        if old.is_none() {
            announce("create", &volume);
        }
        announce("restore", &volume);
        if let Some(kept) = &kept {
            announce("create", &self.get(kept)?);
            if is_repeated && has_files(self.data(name)) {
                fs::write(other.join(OLD_COPY), "").map_err(failed("mark", &other))?;
            }
        }
        Ok(kept)
    }
}
