//! Tar archives of plain file trees, for both ends of `weft cp`. Unlike layers, they are unpacked over
//! files that exist.

use std::fs::{self, Metadata, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

#[cfg(target_os = "linux")]
use nix::sys::statfs::{PROC_SUPER_MAGIC, SYSFS_MAGIC, statfs};
use tar::{Archive, Builder, Header};

const GZIP: [u8; 2] = [0x1f, 0x8b];

/// Whether copies keep the owners of their originals.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Owners {
    Keep,
    Drop,
}

/// Returns the name of a path in an archive: its last component, or `.` for the contents of a directory.
pub fn entry_name(path: &str) -> &str {
    match path.trim_end_matches('/').rsplit('/').next() {
        None | Some("" | "..") => ".",
        Some(name) => name,
    }
}

/// Writes an archive with `source` under the given name. Sockets, pipes and devices are left out.
pub fn pack(source: &Path, name: &str, owners: Owners, to: impl Write) -> io::Result<()> {
    let mut archive = Builder::new(to);
    let mut pending = vec![(source.to_owned(), Path::new(name).to_owned())];
    let mut has_skipped = false;
    while let Some((path, name)) = pending.pop() {
        let failed = |error: io::Error| io::Error::new(error.kind(), format!("{path:?}: {error}"));
        let meta = match append(&mut archive, &path, &name, owners) {
            // A running program has removed it.
            Err(error) if error.kind() == io::ErrorKind::NotFound && path != source => {
                has_skipped = true;
                continue;
            }
            other => other.map_err(failed)?,
        };
        if meta.is_dir() && !belongs_to_kernel(&path) {
            for entry in fs::read_dir(&path).map_err(failed)? {
                let entry = entry.map_err(failed)?;
                pending.push((entry.path(), name.join(entry.file_name())));
            }
        }
    }
    // A mount keeps a directory that was deleted, which then has no links.
    if has_skipped && !fs::metadata(source).is_ok_and(|meta| meta.nlink() > 0) {
        return Err(io::Error::other(format!("{source:?} was removed during the copy")));
    }
    archive.into_inner()?.flush()
}

#[cfg(target_os = "linux")]
fn belongs_to_kernel(dir: &Path) -> bool {
    statfs(dir).is_ok_and(|fs| [PROC_SUPER_MAGIC, SYSFS_MAGIC].contains(&fs.filesystem_type()))
}

#[cfg(not(target_os = "linux"))]
fn belongs_to_kernel(_: &Path) -> bool {
    false
}

fn append(
    archive: &mut Builder<impl Write>,
    path: &Path,
    name: &Path,
    owners: Owners,
) -> io::Result<Metadata> {
    let meta = fs::symlink_metadata(path)?;
    let mut header = Header::new_gnu();
    header.set_metadata(&meta);
    header.set_mode(meta.mode() & 0o7777);
    if owners == Owners::Drop {
        header.set_uid(0);
        header.set_gid(0);
    }
    if meta.is_symlink() {
        archive.append_link(&mut header, name, fs::read_link(path)?)?;
    } else if meta.is_dir() {
        archive.append_data(&mut header, name, io::empty())?;
    } else if meta.is_file() {
        let flags = nix::libc::O_NOFOLLOW | nix::libc::O_NONBLOCK;
        let file = OpenOptions::new().read(true).custom_flags(flags).open(path)?;
        if !file.metadata()?.is_file() {
            return Err(io::Error::other("replaced while it was read"));
        }
        // The header has the size already, even if the file grows or shrinks.
        archive.append_data(&mut header, name, file.chain(io::repeat(0)).take(meta.len()))?;
    }
    Ok(meta)
}

/// Unpacks a plain or gzip archive into a directory. Nothing is written outside of it.
pub fn unpack(from: impl Read, directory: &Path, owners: Owners) -> io::Result<()> {
    if !fs::metadata(directory)?.is_dir() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    let mut from = BufReader::new(from);
    let plain: Box<dyn Read + '_> = if from.fill_buf()?.starts_with(&GZIP) {
        Box::new(flate2::bufread::MultiGzDecoder::new(from))
    } else {
        Box::new(from)
    };
    let mut archive = Archive::new(plain);
    archive.set_preserve_ownerships(owners == Owners::Keep);
    // A set-user-ID bit must not pass to another owner.
    archive.set_preserve_permissions(owners == Owners::Keep);
    archive.unpack(directory)?;
    io::copy(&mut archive.into_inner(), &mut io::sink()).map(drop)
}
