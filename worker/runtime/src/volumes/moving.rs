//! Volumes that arrive from another node, and the old copies of those that have left.
//!
//! ```text
//! STATE/volumes/@incoming/MOVE/NAME/_data        the copy so far
//!                                   volume.json  written when the copy is complete
//!               NAME.moved-MOVE/old-copy         marks a volume that expires
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, DirBuilder, File},
    io,
    ops::Range,
    os::unix::fs::DirBuilderExt as _,
    path::PathBuf,
    time::{Duration, SystemTime},
};

use weft_model::{id::MoveId, object::NodeVolumes};

use super::{
    DATA, Error, Locked, RECORD, Record, Volume, Volumes, announce, copy, failed, fill::is_empty,
    random_name, sync,
};

/// No volume can have this name, and unlike one with a dot it outlasts a restart.
const INCOMING: &str = "@incoming";
pub(super) const OLD_COPY: &str = "old-copy";
const MOVED: &str = NodeVolumes::MOVED;
const OLD_COPY_KEPT: Duration = Duration::from_secs(24 * 3_600);
/// Length to which a name is cut to make room for a suffix.
pub(super) const STEM_MAX: usize = 230;

impl Volume {
    pub(super) fn is_old_copy(&self) -> bool {
        self.mountpoint.with_file_name(OLD_COPY).exists()
    }
}

impl Volumes {
    fn incoming(&self, id: MoveId) -> PathBuf {
        self.directory.join(INCOMING).join(id.to_string())
    }

    /// Returns the nearest existing directory on the file system of new volumes.
    pub fn disk(&self) -> PathBuf {
        self.directory.ancestors().find(|path| path.exists()).unwrap_or(&self.directory).to_owned()
    }

    /// Returns the directory to which a move copies a volume.
    pub fn stage(&self, id: MoveId, name: &str) -> Result<PathBuf, Error> {
        weft_model::spec::check_volume_name(name)?;
        let data = self.incoming(id).join(name).join(DATA);
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&data)
            .map_err(failed("create", &data))?;
        // All directories up to that of the state may be new.
        data.ancestors().take(6).try_for_each(sync).map_err(failed("sync", &data))?;
        Ok(data)
    }

    /// Marks a copy as complete. It becomes the volume when a binding has this generation.
    pub fn seal(
        &self,
        id: MoveId,
        name: &str,
        labels: &BTreeMap<String, String>,
        generation: u64,
    ) -> Result<(), Error> {
        let mut record = Record::new(labels, &BTreeMap::new());
        record.generation = generation;
        record.save(&self.incoming(id).join(name).join(RECORD))
    }

    /// Returns whether a volume of this name has data that no service has left behind.
    pub fn is_in_the_way(&self, name: &str) -> bool {
        self.get(name).is_ok_and(|it| {
            let has_files = !is_empty(&it.mountpoint).unwrap_or(false);
            !it.options.is_empty() || !it.driver.is_empty() || (it.generation == 0 && has_files)
        })
    }

    /// Puts the complete copy of this generation in place, if there is one. Another volume of the
    /// name is renamed.
    pub fn take_in(&self, name: &str, generation: u64) -> Result<(), Error> {
        for (id, directory) in self.staged()? {
            let staged = directory.join(name);
            let Some(held) = id.and_then(|_| File::open(&staged).ok()) else { continue };
            // The move and the first task both get here.
            held.lock().map_err(failed("lock", &staged))?;
            if Record::load(&staged.join(RECORD))?.is_none_or(|it| it.generation != generation) {
                continue;
            }
            match self.lock(name)? {
                Some(other) if is_empty(other.data()).unwrap_or(false) => other.remove()?,
                Some(other) => {
                    drop(self.rename(other, &format!(".replaced-{:.12}", random_name()))?)
                }
                None => {}
            }
            let path = self.directory.join(name);
            fs::rename(&staged, &path)
                .and_then(|()| sync(&self.directory))
                .map_err(failed("create", &path))?;
            announce("create", &self.get(name)?);
        }
        Ok(())
    }

    /// Returns the directories of moves; without an ID, those that are being deleted.
    fn staged(&self) -> Result<Vec<(Option<MoveId>, PathBuf)>, Error> {
        let path = self.directory.join(INCOMING);
        let of =
            |it: fs::DirEntry| (it.file_name().to_str().and_then(|id| id.parse().ok()), it.path());
        match fs::read_dir(&path).and_then(|all| all.map(|entry| entry.map(of)).collect()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            all => all.map_err(failed("list", &path)),
        }
    }

    /// Deletes what other moves than these have copied.
    pub fn discard_staged(&self, except: &BTreeSet<MoveId>) -> Result<(), Error> {
        for (id, path) in self.staged()? {
            if id.is_some_and(|id| except.contains(&id)) {
                continue;
            }
            // A copy that has lost some of its files must not pass for complete.
            let going = path.with_extension("old");
            fs::rename(&path, &going)
                .and_then(|()| copy::remove(&going))
                .map_err(failed("remove", &path))?;
        }
        Ok(())
    }

    /// Turns a volume that has moved away into an old copy, unless it has another generation.
    pub fn retire(&self, id: MoveId, name: &str, generations: Range<u64>) -> Result<(), Error> {
        let volume = self.lock(name)?.filter(|it| generations.contains(&it.volume.generation));
        let Some(volume) = volume else { return Ok(()) };
        let mark = self.rename(volume, &format!("{MOVED}{}", id.short()))?.join(OLD_COPY);
        File::create(&mark).map(drop).map_err(failed("create", &mark))
    }

    fn rename(&self, volume: Locked, suffix: &str) -> Result<PathBuf, Error> {
        let name = format!("{:.STEM_MAX$}{suffix}", volume.volume.name);
        let path = self.directory.join(&name);
        fs::rename(&volume.path, &path)
            .and_then(|()| sync(&self.directory))
            .map_err(failed("rename", &volume.path))?;
        announce("destroy", &volume.volume);
        announce("create", &self.get(&name)?);
        Ok(path)
    }

    /// Deletes the old copies that have had their day, or of which there is a later one. One that is
    /// in use becomes an ordinary volume, and one that is needed outlasts its day.
    pub fn expire(
        &self,
        now: SystemTime,
        is_used: impl Fn(&str) -> bool,
        is_needed: impl Fn(&str) -> bool,
    ) -> Result<(), Error> {
        let mark = |name: &str| self.directory.join(name).join(OLD_COPY);
        let since = |name: String| Some((fs::metadata(mark(&name)).ok()?.modified().ok()?, name));
        let old: BTreeSet<_> = self.list()?.into_iter().filter_map(|it| since(it.name)).collect();
        let mut stems = BTreeSet::new();
        for (since, name) in old.iter().rev() {
            let is_latest = stems.insert(name.rsplit_once('-').map(|(stem, _)| stem));
            if is_used(name) {
                fs::remove_file(mark(name)).map_err(failed("remove", &mark(name)))?;
            } else if !is_latest || (*since + OLD_COPY_KEPT <= now && !is_needed(name)) {
                self.lock(name)?.map_or(Ok(()), Locked::remove)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_counts_only_with_its_generation_and_the_old_one_lasts_a_day() {
        let state = tempfile::tempdir().unwrap();
        let (volumes, id) = (Volumes::new(state.path()), MoveId::from_bytes([1; 32]));
        let names = || Vec::from_iter(volumes.list().unwrap().into_iter().map(|it| it.name));
        fs::write(volumes.stage(id, "data").unwrap().join("table"), "orders").unwrap();
        volumes.take_in("data", 7).unwrap();
        volumes.seal(id, "data", &BTreeMap::new(), 7).unwrap();
        volumes.take_in("data", 8).unwrap();
        assert!(names().is_empty());

        volumes.remove_leftovers();
        volumes.take_in("data", 7).unwrap();
        volumes.retire(id, "data", 3..7).unwrap();
        assert_eq!(fs::read(volumes.data("data").join("table")).unwrap(), b"orders");

        volumes.retire(id, "data", 7..9).unwrap();
        volumes.expire(SystemTime::now() + OLD_COPY_KEPT / 2, |_| false, |_| false).unwrap();
        volumes.expire(SystemTime::now() + OLD_COPY_KEPT, |_| false, |_| true).unwrap();
        assert_eq!(names(), ["data.moved-010101010101"]);
        volumes.expire(SystemTime::now() + OLD_COPY_KEPT, |_| false, |_| false).unwrap();
        assert!(names().is_empty());
    }
}
