//! Applies untrusted changes below a directory that nobody else writes to.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::{ffi::OsStrExt, fs::FileExt};

use rustix::fs::{self, AtFlags, FallocateFlags, FileType, Mode, OFlags};
use rustix::io::Errno;

use crate::attributes::{Attributes, Handle, Time};
use crate::change::{Change, Special};
use crate::content::{self, BLOCK};
use crate::error::{Error, Result, failed, invalid};
use crate::path;
use crate::space::{self, Size};

/// Bytes after which free space is checked again.
const STRIDE: u64 = 4 << 20;
/// Up to this many files are synced one by one. Syncing the file system is faster for more, but
/// also waits for the writes of other programs.
const FEW: usize = 128;

/// How the result gets to the disk.
pub(crate) enum Syncing {
    Never,
    Files(Vec<OwnedFd>),
    FileSystem,
}

pub(crate) struct Writer<'a> {
    root: &'a OwnedFd,
    parents: Vec<Parent>,
    file: Option<(File, Vec<u8>)>,
    syncing: Syncing,
    unchecked: u64,
}

struct Parent {
    directory: OwnedFd,
    path: Vec<u8>,
    modified: Time,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(root: &'a OwnedFd, syncing: Syncing) -> Self {
        Self { root, parents: Vec::new(), file: None, syncing, unchecked: 0 }
    }

    pub(crate) fn apply(&mut self, change: Change<'_>) -> Result<()> {
        self.spend(if let Change::Data { bytes, .. } = change { bytes.len() } else { 0 })?;
        match change {
            Change::Directory(path, attributes) => self.enter(path, &attributes)?,
            Change::Remove(path) => self.at(path, "remove", remove)?,
            Change::Create(path) => {
                self.file = Some((self.at(path, "create", create)?, path.to_vec()))
            }
            Change::Patch(path) => {
                self.file = Some((self.at(path, "open", reopen)?, path.to_vec()))
            }
            Change::Data { offset, bytes } => {
                self.write(|file| file.write_all_at(bytes, offset))?
            }
            Change::Hole { offset, length } => self.write(|file| punch(file, offset, length))?,
            Change::Close { size, attributes } => self.close(size, &attributes)?,
            Change::Special(path, special, attributes) => {
                let made = self.at(path, "create", |parent, name| make(parent, name, &special))?;
                set(&attributes, Handle::Path(made.as_fd()), path)?;
                self.sync_later(None);
            }
            Change::HardLink { path, first } => {
                check(first)?;
                let root = self.root;
                if self.at(path, "link", |parent, name| link(root, first, parent, name))? {
                    self.sync_later(None);
                }
            }
        }
        Ok(())
    }

    pub(crate) fn finish(mut self) -> Result<()> {
        if self.file.is_some() || self.parents.is_empty() {
            return Err(invalid("it ends too early"));
        }
        self.leave_until(None)?;
        let synced = match &self.syncing {
            Syncing::Never => Ok(()),
            Syncing::Files(files) => files.iter().try_for_each(fs::fsync),
            Syncing::FileSystem => fs::syncfs(self.root),
        };
        synced.map_err(failed("sync", b""))
    }

    fn enter(&mut self, path: &[u8], attributes: &Attributes) -> Result<()> {
        let directory = match self.parents.is_empty() && path.is_empty() {
            true => self.root.try_clone().map_err(failed("open", path))?,
            false => self.at(path, "create", directory)?,
        };
        if self.parents.len() > path::MAX_DEPTH {
            return Err(Error::TooDeep);
        }
        set(attributes, Handle::Open(directory.as_fd()), path)?;
        self.parents.push(Parent { directory, path: path.to_vec(), modified: attributes.modified });
        Ok(())
    }

    /// Calls `work` with the directory and the name of a path.
    fn at<T>(
        &mut self,
        path: &[u8],
        action: &'static str,
        work: impl FnOnce(&OwnedFd, &[u8]) -> io::Result<T>,
    ) -> Result<T> {
        check(path)?;
        let (parent, name) = path::split(path);
        self.leave_until(Some(parent))?;
        match self.parents.last().filter(|_| self.file.is_none()) {
            Some(parent) => work(&parent.directory, name).map_err(failed(action, path)),
            None => Err(invalid(format!("{:?} is out of order", path::shown(path)))),
        }
    }

    fn leave_until(&mut self, path: Option<&[u8]>) -> Result<()> {
        while let Some(left) = self.parents.pop_if(|parent| Some(&parent.path[..]) != path) {
            let handle = Handle::Open(left.directory.as_fd());
            left.modified.apply(handle).map_err(failed("set the time of", &left.path))?;
            self.sync_later(Some(left.directory));
        }
        Ok(())
    }

    fn write(&self, work: impl FnOnce(&File) -> io::Result<()>) -> Result<()> {
        let (file, path) = self.file.as_ref().ok_or_else(|| invalid("data belongs to no file"))?;
        work(file).map_err(failed("write", path))
    }

    fn close(&mut self, size: u64, attributes: &Attributes) -> Result<()> {
        self.write(
            |file| if file.metadata()?.len() == size { Ok(()) } else { file.set_len(size) },
        )?;
        if let Syncing::Files(_) = self.syncing {
            self.write(content::start_writing)?;
        }
        if let Some((file, path)) = self.file.take() {
            set(attributes, Handle::Open(file.as_fd()), &path)?;
            self.sync_later(Some(file.into()));
        }
        Ok(())
    }

    /// `None` stands for an inode that cannot be synced by itself.
    fn sync_later(&mut self, file: Option<OwnedFd>) {
        match (&mut self.syncing, file) {
            (Syncing::Files(files), Some(file)) if files.len() < FEW => files.push(file),
            (Syncing::Files(_), _) => self.syncing = Syncing::FileSystem,
            (Syncing::Never | Syncing::FileSystem, _) => {}
        }
    }

    /// Keeps a source that is larger than it said from filling the disk.
    fn spend(&mut self, bytes: usize) -> Result<()> {
        self.unchecked += bytes.max(4096) as u64;
        if self.unchecked < STRIDE {
            return Ok(());
        }
        self.unchecked = 0;
        if bytes == BLOCK && !matches!(self.syncing, Syncing::Never) {
            self.write(content::start_writing)?;
        }
        space::check(self.root, Size::default())
    }
}

fn check(path: &[u8]) -> Result<()> {
    match path::is_plain(path) {
        true => Ok(()),
        false => Err(invalid(format!("{:?} is not a path in a volume", path::shown(path)))),
    }
}

fn set(attributes: &Attributes, handle: Handle<'_>, path: &[u8]) -> Result<()> {
    attributes.apply(handle).map_err(failed("set the owner or attributes of", path))
}

fn remove(parent: &OwnedFd, name: &[u8]) -> io::Result<()> {
    match fs::unlinkat(parent, name, AtFlags::empty()) {
        Err(Errno::ISDIR) => {
            std::fs::remove_dir_all(path::of(parent).join(OsStr::from_bytes(name)))
        }
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

fn replace<T>(
    parent: &OwnedFd,
    name: &[u8],
    create: impl Fn() -> rustix::io::Result<T>,
) -> io::Result<T> {
    match create() {
        Err(Errno::EXIST) => remove(parent, name).and_then(|()| Ok(create()?)),
        created => Ok(created?),
    }
}

fn directory(parent: &OwnedFd, name: &[u8]) -> io::Result<OwnedFd> {
    match path::open(parent, name, OFlags::DIRECTORY) {
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => {
            replace(parent, name, || fs::mkdirat(parent, name, Mode::RWXU))?;
            Ok(path::open(parent, name, OFlags::DIRECTORY)?)
        }
        opened => Ok(opened?),
    }
}

fn create(parent: &OwnedFd, name: &[u8]) -> io::Result<File> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
    replace(parent, name, || path::open(parent, name, flags)).map(File::from)
}

fn reopen(parent: &OwnedFd, name: &[u8]) -> io::Result<File> {
    let mode = fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)?.st_mode;
    if !FileType::from_raw_mode(mode).is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    Ok(path::open(parent, name, OFlags::WRONLY)?.into())
}

fn punch(file: &File, offset: u64, length: u32) -> io::Result<()> {
    let length = u64::from(length).min(BLOCK as u64);
    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    // Only whole sectors of the file system are freed, and the last block may end within one.
    let is_last = offset.saturating_add(length) >= file.metadata()?.len();
    match fs::fallocate(file, flags, offset, if is_last { BLOCK as u64 } else { length }) {
        Err(Errno::NOTSUP) => file.write_all_at(&vec![0; length as usize], offset),
        punched => Ok(punched?),
    }
}

fn make(parent: &OwnedFd, name: &[u8], special: &Special) -> io::Result<OwnedFd> {
    replace(parent, name, || match special {
        Special::Symlink(target) => fs::symlinkat(&target[..], parent, name),
        Special::Fifo => fs::mknodat(parent, name, FileType::Fifo, Mode::RUSR, 0),
        Special::Whiteout => fs::mknodat(parent, name, FileType::CharacterDevice, Mode::RUSR, 0),
    })?;
    Ok(path::open(parent, name, OFlags::PATH)?)
}

/// Returns whether the link is new.
fn link(root: &OwnedFd, first: &[u8], parent: &OwnedFd, name: &[u8]) -> io::Result<bool> {
    let (way, first) = path::split(first);
    let mut origin = root.try_clone()?;
    for step in path::names(way).filter(|step| !step.is_empty()) {
        origin = path::open(&origin, step, OFlags::DIRECTORY | OFlags::PATH)?;
    }
    let inode = |directory: &OwnedFd, name: &[u8]| {
        fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW).map(|it| (it.st_dev, it.st_ino))
    };
    if inode(parent, name) == Ok(inode(&origin, first)?) {
        return Ok(false);
    }
    replace(parent, name, || fs::linkat(&origin, first, parent, name, AtFlags::empty()))?;
    Ok(true)
}
