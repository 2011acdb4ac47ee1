//! The small files of a store: identity, peers and snapshots.
//!
//! A file is written to a temporary name, synced and renamed, and then the directory is synced:
//! after a power failure there is the old file or the new one, never a partial one. The same
//! operations exist in memory for the simulation.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use weft_proto::file;

use crate::directory::{list_dir, make_private_dir, sync_dir};
use crate::log::memory::MemoryDisk;

/// Suffix of a file's twin, whose blocks are used for the next content.
const TWIN: &str = ".twin";

/// A directory without subdirectories.
#[derive(Clone, Debug)]
pub(crate) enum Files {
    Disk(PathBuf),
    Memory(MemoryDisk),
}

impl Files {
    /// Opens or creates the directory, and removes unfinished files.
    pub(crate) fn open(self) -> io::Result<Self> {
        if let Files::Disk(dir) = &self {
            make_private_dir(dir)?;
            for name in list_dir(dir)?.iter().filter(|name| name.ends_with(file::UNFINISHED)) {
                fs::remove_file(dir.join(name))?;
            }
        }
        Ok(self)
    }

    /// Returns the path of a file, for messages.
    pub(crate) fn place(&self, name: &str) -> String {
        match self {
            Files::Disk(dir) => dir.join(name).display().to_string(),
            Files::Memory(_) => format!("memory/{name}"),
        }
    }

    /// Reads a file; `None` if it does not exist.
    pub(crate) fn read(&self, name: &str) -> io::Result<Option<Bytes>> {
        match self {
            Files::Disk(dir) => match fs::read(dir.join(name)) {
                Ok(bytes) => Ok(Some(Bytes::from(bytes))),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                Err(error) => Err(error),
            },
            Files::Memory(disk) => disk.read_file(name),
        }
    }

    /// Replaces a file atomically; durable when it returns.
    pub(crate) fn write(&self, name: &str, bytes: &Bytes) -> io::Result<()> {
        match self {
            Files::Disk(dir) => file::replace(&dir.join(name), bytes),
            Files::Memory(disk) => disk.write_file(name, bytes.clone()),
        }
    }

    /// Like [`Self::write`], but works without free disk space if [`Self::keep_twin`] has created a
    /// twin: overwrites the twin and swaps the names.
    pub(crate) fn write_over_twin(&self, name: &str, bytes: &Bytes) -> io::Result<()> {
        match self {
            Files::Disk(dir) if dir.join(twin_of(name)).exists() => {
                // Some file systems cannot swap names, or never overwrite a block in place.
                write_and_swap(dir, name, bytes).or_else(|_| self.write(name, bytes))
            }
            Files::Disk(_) | Files::Memory(_) => self.write(name, bytes),
        }
    }

    /// Creates a file's twin if it is missing.
    pub(crate) fn keep_twin(&self, name: &str) -> io::Result<()> {
        match self {
            Files::Disk(dir) if !dir.join(twin_of(name)).exists() => match self.read(name)? {
                Some(bytes) => self.write(&twin_of(name), &bytes),
                None => Ok(()),
            },
            Files::Disk(_) | Files::Memory(_) => Ok(()),
        }
    }

    /// Reads a file's twin: its content before the last [`Self::write_over_twin`], or a copy.
    pub(crate) fn read_twin(&self, name: &str) -> io::Result<Option<Bytes>> {
        self.read(&twin_of(name))
    }

    /// Like [`Self::write`], for a change that the twin must never undo.
    pub(crate) fn write_with_twin(&self, name: &str, bytes: &Bytes) -> io::Result<()> {
        if let Files::Disk(_) = self {
            self.remove(&twin_of(name))?;
        }
        self.write(name, bytes)?;
        self.keep_twin(name)
    }

    pub(crate) fn remove(&self, name: &str) -> io::Result<()> {
        match self {
            Files::Disk(dir) => match fs::remove_file(dir.join(name)) {
                Ok(()) => sync_dir(dir),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                Err(error) => Err(error),
            },
            Files::Memory(disk) => disk.remove_file(name),
        }
    }

    /// Returns the names of all files, sorted.
    pub(crate) fn list(&self) -> io::Result<Vec<String>> {
        match self {
            Files::Disk(dir) => list_dir(dir),
            Files::Memory(disk) => disk.list_files(),
        }
    }
}

fn twin_of(name: &str) -> String {
    format!("{name}{TWIN}")
}

/// A power failure may leave the twin damaged, but not the file.
fn write_and_swap(dir: &Path, name: &str, bytes: &Bytes) -> io::Result<()> {
    let twin = dir.join(twin_of(name));
    let mut file = OpenOptions::new().write(true).open(&twin)?;
    file.write_all(bytes)?;
    file.set_len(bytes.len() as u64)?;
    file.sync_all()?;
    let place = dir.join(name);
    renameat2(AT_FDCWD, &twin, AT_FDCWD, &place, RenameFlags::RENAME_EXCHANGE)?;
    sync_dir(dir)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn files_are_replaced_atomically_and_private() {
        let dir = tempfile::tempdir().expect("a directory");
        let home = dir.path().join("store");
        let files = Files::Disk(home.clone()).open().expect("opens");
        for text in ["first, longer", "second"] {
            files.write("a", &Bytes::from(text)).expect("writes");
            assert_eq!(files.read("a").expect("reads"), Some(Bytes::from(text)));
        }
        let mode = |path: &Path| fs::metadata(path).expect("exists").permissions().mode() & 0o777;
        assert_eq!((mode(&home), mode(&home.join("a"))), (0o700, 0o600));
        assert_eq!(files.list().expect("lists"), ["a"]);
        files.remove("a").expect("removes");
        files.remove("a").expect("removing twice is no error");
        assert_eq!(files.read("a").expect("reads"), None);
    }

    #[test]
    fn a_file_with_a_twin_reuses_its_blocks() {
        use std::os::unix::fs::MetadataExt as _;
        let dir = tempfile::tempdir().expect("a directory");
        let files = Files::Disk(dir.path().into()).open().expect("opens");
        files.write_over_twin("a", &Bytes::from("alone")).expect("writes");
        files.keep_twin("a").expect("writes");
        let inode = |name: &str| fs::metadata(dir.path().join(name)).expect("is there").ino();
        let mut inodes = [inode("a"), inode("a.twin")];
        for text in ["a longer text", "short", "the last"] {
            // Damaged, as after a power failure.
            fs::write(dir.path().join("a.twin"), "gar").expect("writes");
            files.write_over_twin("a", &Bytes::from(text)).expect("writes");
            assert_eq!(files.read("a").expect("reads"), Some(Bytes::from(text)));
            inodes.reverse();
            assert_eq!([inode("a"), inode("a.twin")], inodes, "they have changed names");
            files.keep_twin("a").expect("it has one");
        }
        assert_eq!(files.list().expect("lists"), ["a", "a.twin"]);
    }

    #[test]
    fn an_unfinished_file_is_removed() {
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(dir.path().join("a.new"), "half").expect("writes");
        let files = Files::Disk(dir.path().into()).open().expect("opens");
        assert_eq!(files.list().expect("lists"), Vec::<String>::new());
    }
}
