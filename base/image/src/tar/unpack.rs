//! Unpacking of a layer in the format of overlayfs.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, openat, readlinkat};
use nix::sys::stat::{Mode, SFlag, fstatat, makedev, mkdirat, mknodat};
use nix::unistd::{linkat, symlinkat};
use weft_pax::sparse::Piece;

use super::attributes::{
    IMPLIED_MODE, set_attributes, set_directory_attributes, set_special_attributes,
};
use super::dir::{clean, is_within, join, open_in, open_plain, split};
use super::overlay::{Whiteouts, make_opaque};
use super::recipe::{Content, Writer, kept};
use super::room::Room;
use super::{Error, Kind, Limits, Member, Reader};

/// Maximum number of symbolic links to follow, as in the kernel.
const MAX_LINKS: u32 = 40;
const WHITEOUT: &[u8] = b".wh.";
const OPAQUE: &[u8] = b".wh..wh..opq";

#[derive(Debug, Default)]
pub(crate) struct Unpacked {
    /// Length of the archive in bytes.
    pub archive_size: u64,
    /// Total size of all files in bytes.
    pub size: u64,
    pub entries: u64,
    /// Directories without an entry, sorted; the root is "".
    pub implied: BTreeSet<Vec<u8>>,
}

struct Dir {
    /// Path as written in the entry.
    path: Vec<u8>,
    /// Path without symbolic links.
    real: Vec<u8>,
    fd: OwnedFd,
}

struct Unpacker<'a, R, W: Write> {
    reader: Reader<R, Writer<W>>,
    root: &'a OwnedFd,
    room: Room<'a>,
    /// Directory for the contents of replaced files.
    kept: &'a Path,
    generations: HashMap<Vec<u8>, u32>,
    whiteouts: Whiteouts,
    /// Entries of directories by real path. Their attributes are set at the end: earlier,
    /// set-group-ID bits and default ACLs would pass to new files, and new files would change the
    /// times.
    directories: BTreeMap<Vec<u8>, Member>,
    implied: BTreeSet<Vec<u8>>,
    size: u64,
    /// Number of symbolic links followed for this entry.
    links: u32,
    /// Directory of the last entry, which is mostly that of the next one, too.
    last: Option<Rc<Dir>>,
    buffer: Vec<u8>,
}

/// Unpacks an archive into the empty directory `root`. The thread's umask must be 0.
pub(crate) fn unpack<R: Read, W: Write>(
    archive: R,
    recipe: W,
    root: &OwnedFd,
    kept: &Path,
    limits: Limits,
) -> Result<Unpacked, Error> {
    let recipe = Writer::new(recipe).map_err(Error::Recipe)?;
    let mut unpacker = Unpacker {
        reader: Reader::new(archive, recipe, limits),
        root,
        room: Room::new(root, limits.reserve),
        kept,
        generations: HashMap::new(),
        whiteouts: Whiteouts::default(),
        directories: BTreeMap::new(),
        implied: BTreeSet::from([Vec::new()]),
        size: 0,
        links: 0,
        last: None,
        buffer: vec![0; 1 << 17],
    };
    while let Some(member) = unpacker.reader.next()? {
        unpacker.entry(member)?;
    }
    let archive_size = unpacker.reader.finish()?;
    unpacker.whiteouts.finish(root).map_err(Error::unpack(b"whiteouts"))?;
    for (path, member) in unpacker.directories.iter().rev() {
        set_directory_attributes(root, path, member).map_err(Error::unpack(path))?;
    }
    let entries = unpacker.reader.entries;
    unpacker.reader.rest.finish().and_then(|mut file| file.flush()).map_err(Error::Recipe)?;
    Ok(Unpacked { archive_size, size: unpacker.size, entries, implied: unpacker.implied })
}

impl<R: Read, W: Write> Unpacker<'_, R, W> {
    fn entry(&mut self, member: Member) -> Result<(), Error> {
        let path = clean(&member.path);
        let (up, name) = split(&path);
        if name.is_empty() {
            if member.kind != Kind::Directory {
                return Err(Error::entry(&member.path, "only a directory can be the root"));
            }
            self.implied.remove(name);
            self.directories.insert(Vec::new(), member);
            return Ok(());
        }
        self.room.begin(&member.path, member.size)?;
        self.links = 0;
        let dir = self.open_dir(up)?;
        if name == OPAQUE {
            // Overlayfs, and so Docker, ignores the mark in the root.
            if dir.real.is_empty() {
                return Ok(());
            }
            let dir = open_plain(self.root, &dir.real, OFlag::O_RDONLY | OFlag::O_DIRECTORY);
            return dir.and_then(|dir| make_opaque(&dir)).map_err(Error::unpack(&path));
        }
        if let Some(hidden) = name.strip_prefix(WHITEOUT) {
            return self.hide(&dir, hidden, &path);
        }
        if member.kind == Kind::CharDevice && member.device == (0, 0) {
            return self.hide(&dir, name, &path);
        }
        // Nobody can create devices in a user namespace. Docker leaves them out, too.
        let is_device = matches!(member.kind, Kind::CharDevice | Kind::BlockDevice);
        if is_device && crate::user_namespace::is_inside() {
            return Ok(());
        }
        let real = join(&dir.real, name);
        let file = match self.create(&dir, name, &member) {
            Err(Error::Unpack { source, .. }) if source.kind() == io::ErrorKind::AlreadyExists => {
                if self.remove_existing(&dir, name, member.kind).map_err(Error::unpack(&path))? {
                    None
                } else {
                    self.create(&dir, name, &member)?
                }
            }
            made => made?,
        };
        match (member.kind, file) {
            (Kind::Directory, _) => {
                self.implied.remove(&real);
                self.directories.insert(real, member);
                Ok(())
            }
            // A hard link has the attributes of its target.
            (Kind::HardLink, _) => Ok(()),
            (_, Some(file)) => self.fill(file, &real, &member),
            (_, None) => {
                set_special_attributes(&dir.fd, name, &member).map_err(Error::unpack(&path))
            }
        }
    }

    /// Opens a directory, and creates it if it does not exist yet.
    fn open_dir(&mut self, path: &[u8]) -> Result<Rc<Dir>, Error> {
        if let Some(last) = self.last.as_ref().filter(|last| last.path == path) {
            return Ok(last.clone());
        }
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY;
        let (fd, real) = match open_plain(self.root, path, flags) {
            Ok(fd) => (fd, path.to_owned()),
            Err(error) => match Errno::from_raw(error.raw_os_error().unwrap_or_default()) {
                Errno::ELOOP | Errno::ENOENT | Errno::ENOTDIR if !path.is_empty() => {
                    let (up, name) = split(path);
                    let parent = self.open_dir(up)?;
                    return self.open_missing_dir(&parent, name, path);
                }
                _ => return Err(Error::unpack(path)(error)),
            },
        };
        Ok(self.last.insert(Rc::new(Dir { path: path.to_owned(), real, fd: fd.into() })).clone())
    }

    /// Opens a directory whose path has a missing part, a link or a whiteout.
    fn open_missing_dir(
        &mut self,
        parent: &Dir,
        name: &[u8],
        path: &[u8],
    ) -> Result<Rc<Dir>, Error> {
        let failed = |errno: Errno| Error::unpack(path)(errno.into());
        let real = join(&parent.real, name);
        let mode = Mode::from_bits_truncate(IMPLIED_MODE);
        match mkdirat(&parent.fd, name, mode) {
            Ok(()) => {
                self.implied.insert(real.clone());
                self.reader.check_entries(self.implied.len() as u64)?;
            }
            Err(Errno::EEXIST) => {
                if let Ok(target) = readlinkat(&parent.fd, name) {
                    let real = self.follow(&parent.real, target.as_bytes())?;
                    let fd = self.open_dir(&real)?.fd.try_clone().map_err(Error::unpack(path))?;
                    let dir = Rc::new(Dir { path: path.to_owned(), real, fd });
                    return Ok(self.last.insert(dir).clone());
                }
                let hidden = self.whiteouts.remove(&parent.fd, &parent.real, name);
                if hidden.map_err(Error::unpack(path))? {
                    mkdirat(&parent.fd, name, mode).map_err(failed)?;
                    // Not implied: the owner and mode of lower layers are removed too.
                    set_opaque(parent, name).map_err(Error::unpack(path))?;
                }
            }
            Err(errno) => return Err(failed(errno)),
        }
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        let fd = openat(&parent.fd, name, flags, Mode::empty()).map_err(failed)?;
        Ok(self.last.insert(Rc::new(Dir { path: path.to_owned(), real, fd })).clone())
    }

    /// Returns the real path of a link's target, as a process in the container would find it.
    fn follow(&mut self, from: &[u8], target: &[u8]) -> Result<Vec<u8>, Error> {
        self.links += 1;
        if self.links > MAX_LINKS {
            return Err(Error::unpack(target)(Errno::ELOOP.into()));
        }
        let mut at = if target.starts_with(b"/") { Vec::new() } else { from.to_owned() };
        for part in target.split(|byte| *byte == b'/') {
            at = match part {
                b"" | b"." => continue,
                b".." => split(&at).0.to_owned(),
                name => self.open_dir(&join(&at, name))?.real.clone(),
            };
        }
        Ok(at)
    }

    /// Adds a whiteout. It hides files of lower layers, never those of the same layer.
    fn hide(&mut self, dir: &Dir, name: &[u8], path: &[u8]) -> Result<(), Error> {
        if matches!(name, b"" | b"." | b"..") {
            return Err(Error::entry(path, "a whiteout without a name"));
        }
        // Internal files of aufs, such as `.wh..wh.plnk`.
        if name.starts_with(WHITEOUT) {
            return Ok(());
        }
        match self.whiteouts.make(&dir.fd, &dir.real, name) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                self.implied.remove(&join(&dir.real, name));
                let opaque = set_opaque(dir, name);
                let is_directory = |error: &io::Error| {
                    !matches!(error.raw_os_error(), Some(nix::libc::ENOTDIR | nix::libc::ELOOP))
                };
                opaque.or_else(|e| if is_directory(&e) { Err(e) } else { Ok(()) })
            }
            made => made,
        }
        .map_err(Error::unpack(path))
    }

    fn create(&self, dir: &Dir, name: &[u8], member: &Member) -> Result<Option<File>, Error> {
        let mode = Mode::from_bits_truncate(member.mode & 0o777);
        let node = |kind| {
            let device = makedev(member.device.0, member.device.1);
            mknodat(&dir.fd, name, kind, mode, device)
        };
        let made = match member.kind {
            Kind::File => {
                let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_CLOEXEC;
                let file = openat(&dir.fd, name, flags, mode).map(|fd| Some(File::from(fd)));
                return file.map_err(|errno| Error::unpack(&member.path)(errno.into()));
            }
            Kind::HardLink => return self.link(dir, name, member).map(|()| None),
            Kind::Symlink => symlinkat(member.link.as_slice(), &dir.fd, name),
            Kind::CharDevice => node(SFlag::S_IFCHR),
            Kind::BlockDevice => node(SFlag::S_IFBLK),
            Kind::Fifo => node(SFlag::S_IFIFO),
            Kind::Directory => mkdirat(&dir.fd, name, Mode::from_bits_truncate(IMPLIED_MODE)),
        };
        made.map(|()| None).map_err(|errno| Error::unpack(&member.path)(errno.into()))
    }

    fn link(&self, dir: &Dir, name: &[u8], member: &Member) -> Result<(), Error> {
        let target = clean(&member.link);
        let (up, base) = split(&target);
        let linked = open_in(self.root, up, OFlag::O_PATH | OFlag::O_DIRECTORY)
            .and_then(|up| Ok(linkat(&up, base, &dir.fd, name, AtFlags::empty())?));
        match linked {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(Error::entry(&member.path, "hard link to a file that the layer does not have"))
            }
            linked => linked.map_err(Error::unpack(&member.path)),
        }
    }

    /// Writes content and attributes of a new file.
    fn fill(&mut self, mut file: File, real: &[u8], member: &Member) -> Result<(), Error> {
        let whole = [Piece { offset: 0, size: member.size }];
        let pieces = member.sparse.as_ref().map_or(&whole[..], |sparse| &sparse.pieces);
        let generation = self.generations.get(real).copied().unwrap_or_default();
        for Piece { offset, size } in pieces.iter().copied().filter(|piece| piece.size > 0) {
            if offset > 0 {
                file.seek(SeekFrom::Start(offset)).map_err(Error::unpack(real))?;
            }
            let mut left = size;
            while left > 0 {
                let wanted = left.min(self.buffer.len() as u64) as usize;
                let count = self.reader.content(&mut self.buffer[..wanted])?;
                self.room.take(real, count as u64, left)?;
                file.write_all(&self.buffer[..count]).map_err(Error::unpack(real))?;
                left -= count as u64;
            }
            let content = Content { path: real, generation, offset, size };
            self.reader.rest.content(&content).map_err(Error::Recipe)?;
        }
        self.size += member.size;
        if let Some(sparse) = &member.sparse {
            file.set_len(sparse.length).map_err(Error::unpack(real))?;
        }
        let special = member.mode & 0o7000 != 0;
        set_attributes(&file, member, special).map_err(Error::unpack(real))
    }

    /// Removes a file of an earlier entry with the same name. Returns true if it is a directory,
    /// which stays.
    fn remove_existing(&mut self, dir: &Dir, name: &[u8], kind: Kind) -> io::Result<bool> {
        if self.whiteouts.remove(&dir.fd, &dir.real, name)? {
            if kind != Kind::Directory {
                return Ok(false);
            }
            // The whiteout has removed the directory of lower layers, so its files must stay
            // hidden.
            mkdirat(&dir.fd, name, Mode::from_bits_truncate(IMPLIED_MODE))?;
            set_opaque(dir, name)?;
            return Ok(true);
        }
        let stat = fstatat(&dir.fd, name, AtFlags::AT_SYMLINK_NOFOLLOW)?;
        let is_directory = stat.st_mode & SFlag::S_IFMT.bits() == SFlag::S_IFDIR.bits();
        if is_directory && kind == Kind::Directory {
            return Ok(true);
        }
        let real = join(&dir.real, name);
        let path = PathBuf::from(format!("/proc/self/fd/{}", dir.fd.as_raw_fd()));
        let path = path.join(std::ffi::OsStr::from_bytes(name));
        fs::create_dir_all(self.kept)?;
        self.keep(&path, &real)?;
        if is_directory {
            fs::remove_dir_all(&path)?;
            self.directories.retain(|path, _| !is_within(path, &real));
            self.implied.retain(|path| !is_within(path, &real));
            self.whiteouts.forget(&real);
        } else if path.symlink_metadata().is_ok() {
            fs::remove_file(&path)?;
        }
        self.last = None;
        Ok(false)
    }

    /// Keeps the contents of replaced files, because the recipe needs them.
    fn keep(&mut self, path: &Path, real: &[u8]) -> io::Result<()> {
        let kind = path.symlink_metadata()?.file_type();
        if kind.is_dir() {
            for child in fs::read_dir(path)? {
                let child = child?;
                self.keep(&child.path(), &join(real, child.file_name().as_bytes()))?;
            }
        } else if kind.is_file() {
            let generation = self.generations.entry(real.to_owned()).or_default();
            fs::rename(path, kept(self.kept, real, *generation))?;
            *generation += 1;
        }
        Ok(())
    }
}

fn set_opaque(dir: &Dir, name: &[u8]) -> io::Result<()> {
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    make_opaque(&openat(&dir.fd, name, flags, Mode::empty())?)
}
