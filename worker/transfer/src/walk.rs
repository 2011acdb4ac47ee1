//! The entries below a directory, ordered by name. Everything is opened through the descriptor of
//! its parent, so no change of the directory can lead outside of it.

use std::fs::File;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::rc::Rc;

use rustix::fs::{self, AtFlags, FileType, Mode, OFlags, RawDir, SeekFrom, Stat};
use rustix::io::Errno;

use crate::attributes::{Attributes, Handle};
use crate::change::Special;
use crate::error::{Error, Result, failed};
use crate::names::Names;
use crate::path;

/// Memory for the names of all open directories. One with more names is read several times.
const NAME_MEMORY: usize = 10 << 20;
const MIN_NAME_MEMORY: usize = 64 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Directory,
    File,
    Special,
    /// Of no use without the process that listens.
    Socket,
    Device,
}

pub(crate) struct Entry {
    pub path: Vec<u8>,
    pub stat: Stat,
    /// The directory itself, or the parent of any other entry.
    directory: Rc<OwnedFd>,
}

impl Entry {
    pub(crate) fn kind(&self) -> Kind {
        kind(&self.stat)
    }

    pub(crate) fn size(&self) -> u64 {
        self.stat.st_size.cast_unsigned()
    }

    pub(crate) fn allocated(&self) -> u64 {
        self.stat.st_blocks.cast_unsigned() * 512
    }

    /// Returns about the bytes of a file without its holes.
    pub(crate) fn data(&self) -> u64 {
        if self.kind() == Kind::File { self.size().min(self.allocated()) } else { 0 }
    }

    /// Returns the device and inode of a file with several names.
    pub(crate) fn shared_inode(&self) -> Option<(u64, u64)> {
        let is_shared = self.stat.st_nlink > 1 && self.kind() != Kind::Directory;
        is_shared.then_some((self.stat.st_dev, self.stat.st_ino))
    }

    pub(crate) fn directory_attributes(&self) -> Result<Attributes> {
        self.attributes(Handle::Open(self.directory.as_fd()))
    }

    /// Returns `None` if the file is gone.
    pub(crate) fn open_file(&mut self) -> Result<Option<(File, Attributes)>> {
        let Some(pinned) = self.pin()? else { return Ok(None) };
        let open = |flags| fs::open(path::of(&pinned), flags | OFlags::CLOEXEC, Mode::empty());
        let file = open(OFlags::NOATIME).or_else(|_| open(OFlags::RDONLY));
        let file = File::from(file.map_err(failed("open", &self.path))?);
        let attributes = self.attributes(Handle::Open(file.as_fd()))?;
        Ok(Some((file, attributes)))
    }

    /// Returns `None` if the entry is gone.
    pub(crate) fn read_special(&mut self) -> Result<Option<(Special, Attributes)>> {
        let Some(pinned) = self.pin()? else { return Ok(None) };
        let special = match FileType::from_raw_mode(self.stat.st_mode) {
            FileType::Symlink => {
                let target = fs::readlinkat(&pinned, "", []).map_err(failed("read", &self.path))?;
                Special::Symlink(target.into_bytes().into())
            }
            FileType::Fifo => Special::Fifo,
            _ => Special::Whiteout,
        };
        Ok(Some((special, self.attributes(Handle::Path(pinned.as_fd()))?)))
    }

    /// Holds the inode without opening it, and renews `stat`. The name may belong to a FIFO or a
    /// device by now, and opening those blocks or has effects on the host.
    fn pin(&mut self) -> Result<Option<OwnedFd>> {
        let found = open(&self.directory, &self.path, OFlags::PATH)?;
        Ok(found.filter(|(_, stat)| kind(stat) == self.kind()).map(|(pinned, stat)| {
            self.stat = stat;
            pinned
        }))
    }

    fn attributes(&self, handle: Handle<'_>) -> Result<Attributes> {
        Attributes::read(handle, &self.stat).map_err(failed("read the attributes of", &self.path))
    }
}

fn kind(stat: &Stat) -> Kind {
    match FileType::from_raw_mode(stat.st_mode) {
        FileType::Directory => Kind::Directory,
        FileType::RegularFile => Kind::File,
        FileType::Symlink | FileType::Fifo => Kind::Special,
        FileType::CharacterDevice if stat.st_rdev == 0 => Kind::Special,
        FileType::Socket => Kind::Socket,
        _ => Kind::Device,
    }
}

fn open(parent: &OwnedFd, path: &[u8], flags: OFlags) -> Result<Option<(OwnedFd, Stat)>> {
    let opened = path::open(parent, path::split(path).1, flags);
    match opened.and_then(|opened| fs::fstat(&opened).map(|stat| (opened, stat))) {
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
        Err(Errno::XDEV) => Err(Error::Mounted { path: path::shown(path) }),
        result => result.map(Some).map_err(failed("open", path)),
    }
}

pub(crate) fn open_root(root: &Path) -> Result<OwnedFd> {
    let opened = fs::open(root, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty());
    opened.map_err(failed("open", root.as_os_str().as_bytes()))
}

/// Checks that a walk has not read a directory that was put aside to be deleted.
pub(crate) fn check_in_place(root: &OwnedFd, path: &Path) -> Result<()> {
    match (fs::fstat(root), fs::stat(path)) {
        (Ok(read), Ok(now)) if (read.st_dev, read.st_ino) == (now.st_dev, now.st_ino) => Ok(()),
        _ => Err(Error::Replaced),
    }
}

pub(crate) struct Walk {
    levels: Vec<Level>,
}

impl Walk {
    /// Returns the root, and the walk below it.
    pub(crate) fn new(root: &OwnedFd) -> Result<(Entry, Self)> {
        let own = path::open(root, b".", OFlags::DIRECTORY).map_err(failed("open", b""))?;
        let stat = fs::fstat(&own).map_err(failed("read", b""))?;
        let mut walk = Self { levels: Vec::new() };
        Ok((walk.enter(Vec::new(), own, stat)?, walk))
    }

    pub(crate) fn next_entry(&mut self) -> Result<Option<Entry>> {
        while let Some(level) = self.levels.last_mut() {
            let Some(name) = level.next_name().map_err(failed("list", &level.path))? else {
                self.levels.pop();
                continue;
            };
            let path = path::join(&level.path, &name);
            let stat = match fs::statat(&level.directory, &name[..], AtFlags::SYMLINK_NOFOLLOW) {
                Err(Errno::NOENT) => continue,
                stat => stat.map_err(failed("read", &path))?,
            };
            if kind(&stat) != Kind::Directory {
                return Ok(Some(Entry { path, stat, directory: level.directory.clone() }));
            }
            if let Some((directory, stat)) = open(&level.directory, &path, OFlags::DIRECTORY)? {
                return self.enter(path, directory, stat).map(Some);
            }
        }
        Ok(None)
    }

    fn enter(&mut self, path: Vec<u8>, directory: OwnedFd, stat: Stat) -> Result<Entry> {
        if self.levels.len() > path::MAX_DEPTH {
            return Err(Error::TooDeep);
        }
        let left = |parent: &Level| {
            parent.limit.saturating_sub(parent.names.memory()).max(parent.limit / 4)
        };
        let directory = Rc::new(directory);
        self.levels.push(Level {
            directory: directory.clone(),
            path: path.clone(),
            names: Names::default(),
            more_from: Some(Box::default()),
            limit: self.levels.last().map_or(NAME_MEMORY, left).max(MIN_NAME_MEMORY),
        });
        Ok(Entry { path, stat, directory })
    }
}

struct Level {
    directory: Rc<OwnedFd>,
    path: Vec<u8>,
    names: Names,
    /// The first of the names that are still to be read.
    more_from: Option<Box<[u8]>>,
    limit: usize,
}

impl Level {
    fn next_name(&mut self) -> rustix::io::Result<Option<Box<[u8]>>> {
        if self.names.is_empty()
            && let Some(first) = self.more_from.take()
        {
            self.read_from(&first)?;
            self.names.sort();
        }
        Ok(self.names.pop())
    }

    /// Reads as many of the names from `first` on as the limit allows.
    fn read_from(&mut self, first: &[u8]) -> rustix::io::Result<()> {
        fs::seek(&self.directory, SeekFrom::Start(0))?;
        let mut buffer = [MaybeUninit::uninit(); 32 << 10];
        let mut entries = RawDir::new(&self.directory, &mut buffer);
        self.names.clear();
        while let Some(entry) = entries.next() {
            let entry = match entry {
                Err(Errno::NOENT) => break,
                entry => entry?,
            };
            let name = entry.file_name().to_bytes();
            let is_later = self.more_from.as_deref().is_some_and(|end| name >= end);
            if matches!(name, b"." | b"..") || name < first || is_later {
                continue;
            }
            self.names.push(name);
            if self.names.memory() > self.limit {
                self.more_from = Some(self.names.drop_last_quarter());
            }
        }
        Ok(())
    }
}
