//! Writes changes as the tar archive of a layer.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::{ffi::OsStrExt, fs::MetadataExt};

use nix::libc;
use tar::{Builder, EntryType, Header};

use super::{Kind, Trees, handle, locate};
use crate::tar::{
    dir::{join, split},
    xattr,
};

impl Trees {
    /// Writes an archive of the changes, with a whiteout for each deleted file.
    pub fn pack(&self, output: impl Write) -> io::Result<()> {
        let changes = self.changes()?;
        let mut archive = Archive { builder: Builder::new(output), linked: HashMap::new() };
        for change in &changes {
            if change.kind == Kind::Deleted {
                archive.whiteout(&change.path)?;
            } else if let Some(file) = locate(&self.container, &change.path)? {
                archive.add(OsStr::from_bytes(&change.path), &file)?;
            } else {
                self.check_present()?;
            }
        }
        archive.builder.into_inner()?.flush()
    }
}

struct Archive<'a, W: Write> {
    builder: Builder<W>,
    /// First path of each file with several links, by device and inode.
    linked: HashMap<(u64, u64), &'a OsStr>,
}

impl<'a, W: Write> Archive<'a, W> {
    fn whiteout(&mut self, path: &[u8]) -> io::Result<()> {
        let (dir, name) = split(path);
        let path = join(dir, &[b".wh.", name].concat());
        let mut header = Header::new_gnu();
        header.set_size(0);
        self.builder.append_data(&mut header, OsStr::from_bytes(&path), io::empty())
    }

    fn add(&mut self, path: &'a OsStr, file: &File) -> io::Result<()> {
        let meta = file.metadata()?;
        let Some(mut header) = header(&meta)? else { return Ok(()) };
        if meta.is_symlink() {
            return self.builder.append_link(&mut header, path, nix::fcntl::readlinkat(file, "")?);
        }
        if meta.is_file() && meta.nlink() > 1 {
            let first = *self.linked.entry((meta.dev(), meta.ino())).or_insert(path);
            if first != path {
                header.set_entry_type(EntryType::Link);
                return self.builder.append_link(&mut header, path, first);
            }
        }
        // Devices and FIFOs must not be opened.
        if !meta.is_file() && !meta.is_dir() {
            return self.builder.append_data(&mut header, path, io::empty());
        }
        let file = File::open(handle(file))?;
        let key = |name: &[u8]| format!("SCHILY.xattr.{}", String::from_utf8_lossy(name));
        let records = xattr::all_allowed(&file)?.into_iter();
        let records: Vec<_> = records.map(|(name, value)| (key(&name), value)).collect();
        self.builder
            .append_pax_extensions(records.iter().map(|(key, value)| (&**key, &**value)))?;
        let size = if meta.is_file() { meta.len() } else { 0 };
        header.set_size(size);
        // The file may grow or shrink while it is read.
        self.builder.append_data(&mut header, path, file.chain(io::repeat(0)).take(size))
    }
}

/// Returns a header without path and content, or `None` for a socket, which tar cannot store.
fn header(meta: &Metadata) -> io::Result<Option<Header>> {
    let mut header = Header::new_gnu();
    header.set_entry_type(match meta.mode() & libc::S_IFMT {
        libc::S_IFREG => EntryType::Regular,
        libc::S_IFDIR => EntryType::Directory,
        libc::S_IFLNK => EntryType::Symlink,
        libc::S_IFCHR => EntryType::Char,
        libc::S_IFBLK => EntryType::Block,
        libc::S_IFIFO => EntryType::Fifo,
        _ => return Ok(None),
    });
    header.set_size(0);
    header.set_mode(meta.mode() & 0o7777);
    header.set_uid(meta.uid().into());
    header.set_gid(meta.gid().into());
    header.set_mtime(meta.mtime().try_into().unwrap_or(0));
    header.set_device_major(libc::major(meta.rdev()))?;
    header.set_device_minor(libc::minor(meta.rdev()))?;
    Ok(Some(header))
}
