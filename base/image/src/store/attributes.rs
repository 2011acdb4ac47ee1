//! Owners and modes of implied directories, which have no entry in their layer.
//!
//! A layer with `a/b/file` and no entry for `a` gets a directory `a` owned by root. This directory
//! would hide the owner and mode that a lower layer gives to `a`. One more layer on top, with only
//! such directories, restores them. Most images do not need it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use nix::fcntl::{OFlag, openat};
use nix::sys::stat::{Mode, futimens, mkdirat};
use nix::sys::time::TimeSpec;

use super::{Error, Store};
use crate::tar::dir::{open_plain, split};
use crate::tar::{is_opaque, xattr};
use crate::{digest::Digest, tar::attributes::IMPLIED_MODE};

struct Layer {
    files: OwnedFd,
    implied: BTreeSet<Vec<u8>>,
}

#[derive(PartialEq)]
struct Attributes {
    uid: u32,
    gid: u32,
    mode: u32,
    xattrs: Vec<(Vec<u8>, Vec<u8>)>,
}

const IMPLIED: Attributes = Attributes { uid: 0, gid: 0, mode: IMPLIED_MODE, xattrs: Vec::new() };

/// Creates the layer at `to` if the image needs it. `layers` starts with the lowest.
pub(super) fn make(store: &Store, layers: &[Digest], to: &Path) -> Result<(), Error> {
    let mut opened = Vec::new();
    for id in layers.iter().rev() {
        let path = store.layer_dir(id).join("files");
        let files = File::open(&path).map_err(Error::io("open", &path))?.into();
        opened.push(Layer { files, implied: store.implied(id)? });
    }
    fill(&opened, to).map_err(Error::io("set the attributes of directories at", to))
}

/// Fills the layer at `to`. `layers` starts with the top one.
fn fill(layers: &[Layer], to: &Path) -> io::Result<()> {
    let mut directories = BTreeMap::new();
    for path in candidates(layers) {
        if let Some((directory, true)) = find_described(layers, path)?
            && attributes(&directory)? != IMPLIED
        {
            directories.insert(path.to_owned(), Some(directory));
        }
    }
    // An overlay needs a lower layer, even if the image has none.
    if directories.is_empty() && !layers.is_empty() {
        return Ok(());
    }
    // The new layer also has the parent directories, which need their original attributes.
    let paths: Vec<Vec<u8>> = directories.keys().cloned().collect();
    for path in paths {
        let mut path = &path[..];
        while !path.is_empty() {
            path = split(path).0;
            if !directories.contains_key(path) {
                let directory = find_described(layers, path)?.map(|(directory, _)| directory);
                directories.insert(path.to_owned(), directory);
            }
        }
    }
    fs::create_dir(to)?;
    let root = OwnedFd::from(File::open(to)?);
    for path in directories.keys().filter(|path| !path.is_empty()) {
        let (up, name) = split(path);
        let up = open_plain(&root, up, OFlag::O_PATH | OFlag::O_DIRECTORY)?;
        mkdirat(&up, name, Mode::S_IRWXU)?;
    }
    // The deepest directories come first, because a new entry changes the time of its directory.
    for (path, like) in directories.iter().rev() {
        let new = open_plain(&root, path, OFlag::O_RDONLY | OFlag::O_DIRECTORY)?;
        let wanted = like.as_ref().map_or(Ok(IMPLIED), attributes)?;
        fchown(&new, Some(wanted.uid), Some(wanted.gid))?;
        new.set_permissions(Permissions::from_mode(wanted.mode))?;
        wanted.xattrs.iter().try_for_each(|(name, value)| xattr::set(&new, name, value))?;
        if let Some(like) = like {
            let time = like.metadata()?;
            let time = TimeSpec::new(time.mtime(), time.mtime_nsec());
            futimens(&new, &time, &time)?;
        }
    }
    Ok(())
}

/// Returns the implied directories that another layer may describe. Thousands can be implied, so
/// each is looked up only in the layers that have its parent.
fn candidates(layers: &[Layer]) -> Vec<&[u8]> {
    let mut holders: BTreeMap<&[u8], Vec<&Layer>> = BTreeMap::new();
    // A parent sorts before its children.
    for path in layers.iter().flat_map(|layer| &layer.implied).collect::<BTreeSet<_>>() {
        let parent = holders.get(split(path).0).cloned();
        let mut found = parent.unwrap_or_else(|| layers.iter().collect());
        found.retain(|layer| {
            layer.implied.contains(path)
                || !open_plain(&layer.files, path, OFlag::O_PATH)
                    .is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        });
        holders.insert(path, found);
    }
    holders.retain(|path, found| found.iter().any(|layer| !layer.implied.contains(*path)));
    holders.into_keys().collect()
}

/// Returns the topmost directory of a path that has an entry, and whether an implied one covers it.
fn find_described(layers: &[Layer], path: &[u8]) -> io::Result<Option<(File, bool)>> {
    let mut covered = false;
    for layer in layers {
        let (found, ends) = find_in_layer(layer, path)?;
        match found {
            Some(_) if layer.implied.contains(path) => covered = true,
            Some(directory) => return Ok(Some((directory, covered))),
            None => {}
        }
        if ends {
            break;
        }
    }
    Ok(None)
}

/// Returns a layer's directory at a path, and whether the layer hides the path in the layers below.
fn find_in_layer(layer: &Layer, path: &[u8]) -> io::Result<(Option<File>, bool)> {
    let mut at = File::from(layer.files.try_clone()?);
    let mut ends = false;
    for name in path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()) {
        ends |= is_opaque(&at)?;
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        match openat(&at, name, flags, Mode::empty()) {
            Ok(next) => at = next.into(),
            Err(nix::errno::Errno::ENOENT) => return Ok((None, ends)),
            // A whiteout, a file or a link replaces the directory.
            Err(nix::errno::Errno::ENOTDIR | nix::errno::Errno::ELOOP) => return Ok((None, true)),
            Err(errno) => return Err(errno.into()),
        }
    }
    Ok((Some(at), ends))
}

fn attributes(directory: &File) -> io::Result<Attributes> {
    let meta = directory.metadata()?;
    let xattrs = xattr::all_allowed(directory)?;
    Ok(Attributes { uid: meta.uid(), gid: meta.gid(), mode: meta.mode() & 0o7777, xattrs })
}
