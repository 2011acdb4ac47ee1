//! Packs a file or directory for a config. Another checkout of the same files gives the same bytes.

use std::{
    collections::BTreeMap,
    fs::{self, Metadata},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use tar::{Builder, EntryType, Header};
use weft_model::secret::{ARCHIVE_ROOT, CONTAINER_BYTES_MAX};

/// Room for the end of the archive, and for mount points.
const RESERVE: u64 = 64 << 10;
const LEVEL: i32 = 12;

/// A mount point, which cannot be created later in files that are read-only.
pub(super) struct Hole {
    pub is_file: bool,
    /// Whether no task sees what the project has there.
    pub is_hidden: bool,
}

pub(super) fn pack(root: &Path, holes: &BTreeMap<PathBuf, Hole>) -> io::Result<Vec<u8>> {
    let mut archive = Builder::new(Vec::new());
    let mut open = Vec::new();
    if root.try_exists()? {
        open.push((root.canonicalize()?, PathBuf::new()));
    } else {
        archive.append_data(
            &mut header(EntryType::Directory, None, 0),
            ARCHIVE_ROOT,
            io::empty(),
        )?;
    }
    while let Some((path, inner)) = open.pop() {
        let named = |error: io::Error| io::Error::other(format!("{}: {error}", path.display()));
        let (found, name) = (path.symlink_metadata().map_err(named)?, entry_name(&inner));
        if archive.get_ref().len() as u64 + found.len() + RESERVE > CONTAINER_BYTES_MAX as u64 {
            return Err(io::Error::other(format!(
                "it has more than {} MiB",
                CONTAINER_BYTES_MAX >> 20
            )));
        }
        if found.is_symlink() {
            archive.append_link(
                &mut header(EntryType::Symlink, None, 0),
                name,
                path.read_link()?,
            )?;
        } else if found.is_file() {
            let bytes = fs::read(&path).map_err(named)?;
            archive.append_data(
                &mut header(EntryType::Regular, Some(&found), bytes.len()),
                name,
                &bytes[..],
            )?;
        } else if found.is_dir() {
            archive.append_data(
                &mut header(EntryType::Directory, Some(&found), 0),
                name,
                io::empty(),
            )?;
            let names = fs::read_dir(&path).map_err(named)?.map(|entry| Ok(entry?.file_name()));
            let mut names = names.collect::<io::Result<Vec<_>>>()?;
            names.retain(|it| {
                it != ".git" && holes.get(&inner.join(it)).is_none_or(|it| !it.is_hidden)
            });
            names.sort();
            open.extend(names.iter().map(|it| (path.join(it), inner.join(it))));
        } else if inner.parent().is_none() {
            return Err(io::Error::other("it is neither a file nor a directory"));
        }
    }
    for (inner, hole) in
        holes.iter().filter(|(inner, it)| it.is_hidden || !root.join(inner).exists())
    {
        let kind = if hole.is_file { EntryType::Regular } else { EntryType::Directory };
        archive.append_data(&mut header(kind, None, 0), entry_name(inner), io::empty())?;
    }
    compress(&archive.into_inner()?)
}

/// Must always give the same bytes; other bytes would replace the tasks that use the config.
/// `zstd::encode_all` does not, because it writes the size into the frame.
fn compress(mut archive: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = zstd::Encoder::new(Vec::new(), LEVEL)?;
    io::copy(&mut archive, &mut encoder)?;
    encoder.finish()
}

/// Returns whether an archive of [`pack`] has more than directories and empty files, such as mount points.
pub(super) fn has_content(packed: &[u8]) -> bool {
    let Ok(decoder) = zstd::Decoder::new(packed) else { return false };
    let mut archive = tar::Archive::new(decoder);
    archive
        .entries()
        .is_ok_and(|entries| entries.map_while(Result::ok).any(|entry| entry.size() > 0))
}

fn entry_name(inner: &Path) -> PathBuf {
    Path::new(ARCHIVE_ROOT).components().chain(inner.components()).collect()
}

/// Only a file that others may not read keeps its owner and mode.
fn header(kind: EntryType, found: Option<&Metadata>, size: usize) -> Header {
    let (mode, user, group) = match found {
        Some(it) if it.mode() & 0o004 == 0 => (it.mode() & 0o777, it.uid(), it.gid()),
        Some(it) if it.mode() & 0o100 == 0 => (0o644, 0, 0),
        _ => (0o755, 0, 0),
    };
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(size as u64);
    header.set_mode(mode);
    header.set_uid(user.into());
    header.set_gid(group.into());
    header
}
