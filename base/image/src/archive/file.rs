//! An archive in a file, whose layers are read one by one and without a store.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tar::{Archive, EntryType};

use super::list::{Listed, resolve, symlink_target, text};
use super::{DOCKER_LIST, Error, INDEX, blob_path, diff_ids, json, oci};
use crate::compression::{decompress, is_compressed};
use crate::config::ImageConfig;
use crate::digest::Digest;
use crate::name::ImageName;
use crate::platform::Platform;
use crate::registry::MAX_CONFIG;
use crate::tar::Error::Read as Unreadable;

/// The default level of zstd, which is faster than the uplink of most callers.
const LEVEL: i32 = 3;

/// An image in an archive.
pub struct Packed {
    pub config: Vec<u8>,
    pub platform: Platform,
    pub names: Vec<ImageName>,
    /// By diff ID. Whoever unpacks a layer checks that.
    pub layers: BTreeMap<Digest, Section>,
}

/// A part of a file.
#[derive(Clone)]
pub struct Section {
    file: Arc<File>,
    start: u64,
    pub size: u64,
}

struct SectionReader {
    section: Section,
    position: Arc<AtomicU64>,
}

#[derive(Default)]
struct Members {
    files: BTreeMap<String, Section>,
    links: BTreeMap<String, String>,
}

impl Packed {
    /// Returns the images of an archive; of one for several platforms, that for `platform`. A pipe or
    /// a compressed archive is first copied to the file from `scratch`. Blocks.
    pub fn all_in(
        archive: File,
        platform: &Platform,
        scratch: impl FnOnce() -> io::Result<File>,
    ) -> Result<Vec<Self>, Error> {
        let members = Members::of(plain(archive, scratch).map_err(Unreadable)?)?;
        if members.files.contains_key(DOCKER_LIST) {
            let list: Vec<Listed> = json(DOCKER_LIST, &members.document(DOCKER_LIST)?)?;
            let image = |it: &Listed| members.image(&it.config, it.layers(), it.names());
            return list.iter().map(image).collect();
        }
        if !members.files.contains_key(INDEX) {
            return Err(Error::NoImages);
        }
        let index = json(INDEX, &members.document(INDEX)?)?;
        let image = |root| {
            let (_, manifest) = oci::find(&|it| members.document(&blob_path(it)), root, platform)?;
            let layers = Vec::from_iter(manifest.layers.iter().map(|it| blob_path(&it.digest)));
            members.image(
                &blob_path(&manifest.config.digest),
                &layers,
                Vec::from_iter(oci::name(root)),
            )
        };
        oci::roots(&index, platform)?.into_iter().map(image).collect()
    }

    pub fn id(&self) -> Digest {
        Digest::of(&self.config)
    }
}

fn plain(mut archive: File, scratch: impl FnOnce() -> io::Result<File>) -> io::Result<File> {
    let is_file = archive.metadata()?.is_file();
    if is_file {
        archive.rewind()?;
    }
    if is_file && !is_compressed_at(&archive, 0)? {
        return Ok(archive);
    }
    let mut copy = scratch()?;
    io::copy(&mut decompress(archive)?, &mut copy)?;
    copy.rewind().map(|()| copy)
}

fn is_compressed_at(file: &File, offset: u64) -> io::Result<bool> {
    let mut start = [0; 16];
    file.read_at(&mut start, offset).map(|count| is_compressed(&start[..count]))
}

impl Members {
    fn of(file: File) -> Result<Self, Error> {
        let length = file.metadata().map_err(Unreadable)?.len();
        let (file, mut all) = (Arc::new(file), Self::default());
        for entry in Archive::new(&*file).entries_with_seek().map_err(Unreadable)? {
            let entry = entry.map_err(|error| match error.raw_os_error() {
                Some(_) => Unreadable(error).into(),
                None => Error::NotTar,
            })?;
            let Some(path) = text(&entry.path_bytes()) else { continue };
            let link = entry.link_name_bytes().unwrap_or_default();
            let (start, size) = (entry.raw_file_position(), entry.size());
            match entry.header().entry_type() {
                EntryType::Symlink => {
                    all.links.extend(symlink_target(&path, &link).map(|to| (path, to)))
                }
                EntryType::Link => all.links.extend(text(&link).map(|to| (path, to))),
                EntryType::Regular if start.saturating_add(size) > length => {
                    return Err(Error::NotTar);
                }
                EntryType::Regular => {
                    all.files.insert(path, Section { file: Arc::clone(&file), start, size });
                }
                _ => {}
            }
        }
        Ok(all)
    }

    fn section(&self, path: &str) -> Result<Section, Error> {
        self.files
            .get(&resolve(&self.links, path))
            .cloned()
            .ok_or_else(|| Error::Missing(path.into()))
    }

    fn document(&self, path: &str) -> Result<Vec<u8>, Error> {
        let Section { file, start, size } = self.section(path)?;
        if size > MAX_CONFIG as u64 {
            return Err(Unreadable(io::Error::other(format!("{path} is too large"))).into());
        }
        let mut bytes = vec![0; size as usize];
        file.read_exact_at(&mut bytes, start).map_err(Unreadable)?;
        Ok(bytes)
    }

    fn image(&self, path: &str, layers: &[String], names: Vec<ImageName>) -> Result<Packed, Error> {
        let config = self.document(path)?;
        let platform = json::<ImageConfig>(path, &config)?.platform().normalized();
        let layers = diff_ids(path, &config, layers.len())?.into_iter().zip(layers);
        let layers = layers.map(|(diff_id, path)| Ok((diff_id, self.section(path)?)));
        Ok(Packed { config, platform, names, layers: layers.collect::<Result<_, Error>>()? })
    }
}

impl Section {
    /// Returns a reader of the bytes, with zstd unless they are compressed already, and a counter of
    /// those that it has taken from the file.
    pub fn compressed(&self) -> io::Result<(Box<dyn Read + Send>, Arc<AtomicU64>)> {
        let position = Arc::default();
        let reader = SectionReader { section: self.clone(), position: Arc::clone(&position) };
        if is_compressed_at(&self.file, self.start)? {
            return Ok((Box::new(reader), position));
        }
        Ok((Box::new(zstd::stream::read::Encoder::new(reader, LEVEL)?), position))
    }
}

impl Read for SectionReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (Section { file, start, size }, at) =
            (&self.section, self.position.load(Ordering::Relaxed));
        let count = (size - at).min(buffer.len() as u64);
        file.read_exact_at(&mut buffer[..count as usize], start + at)?;
        self.position.store(at + count, Ordering::Relaxed);
        Ok(count as usize)
    }
}
