//! Writes an archive.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::path::Path;

use tar::EntryType;
use weft_pax::padding;
use weft_pax::sparse::{Piece, encode_map};

use super::header::{Header, RECORD};
use super::{CHECKSUM, DATA, MANIFEST, MAX_RANGES, Manifest};
use crate::attributes::{Attributes, Time};
use crate::change::Special;
use crate::content::{self, BLOCK};
use crate::error::{Error, Result, failed, invalid};
use crate::links::Links;
use crate::progress::{Counts, Progress};
use crate::walk::{self, Entry, Kind, Walk};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    None,
    Zstd,
}

/// Writes the archive of a directory. It is well-formed even if files change meanwhile.
pub fn write(
    directory: &Path,
    scratch: &Path,
    manifest: &Manifest,
    compression: Compression,
    output: impl Write,
    progress: &Progress,
) -> Result<Counts> {
    let pack = |output: &mut dyn Write| {
        let (hasher, counts) = Default::default();
        let (links, buffer) = (Links::new(scratch), vec![0; BLOCK]);
        Packer { output: Hashed(output, hasher), links, buffer, counts, progress }
            .pack(directory, manifest)
    };
    let mut output = BufWriter::with_capacity(4 * BLOCK, output);
    let counts = match compression {
        Compression::None => pack(&mut output)?,
        Compression::Zstd => {
            let mut encoder = zstd::Encoder::new(&mut output, 3).map_err(Error::Stream)?;
            encoder.include_checksum(true).map_err(Error::Stream)?;
            let counts = pack(&mut encoder)?;
            encoder.finish().map_err(Error::Stream)?;
            counts
        }
    };
    output.flush().map_err(Error::Stream)?;
    Ok(counts)
}

struct Hashed<'a>(&'a mut dyn Write, blake3::Hasher);

impl Hashed<'_> {
    fn put(&mut self, bytes: &[u8]) -> Result<()> {
        self.1.update(bytes);
        self.0.write_all(bytes).map_err(Error::Stream)
    }
}

struct Packer<'a> {
    output: Hashed<'a>,
    links: Links,
    buffer: Vec<u8>,
    counts: Counts,
    progress: &'a Progress,
}

impl Packer<'_> {
    fn pack(mut self, directory: &Path, manifest: &Manifest) -> Result<Counts> {
        let opened = walk::open_root(directory)?;
        let (root, mut walk) = Walk::new(&opened)?;
        self.text(MANIFEST, &serde_json::to_string_pretty(manifest).map_err(invalid)?)?;
        self.entry(root)?;
        while let Some(entry) = walk.next_entry()? {
            self.counts.files += u64::from(self.entry(entry)?);
            self.progress.report(self.counts)?;
        }
        walk::check_in_place(&opened, directory)?;
        self.text(CHECKSUM, &self.output.1.finalize().to_hex())?;
        self.output.put(&[0; 2 * RECORD])?;
        Ok(self.counts)
    }

    fn text(&mut self, name: &[u8], text: &str) -> Result<()> {
        let modified = Time(Time::now().0, 0);
        let attributes = Attributes { user: 0, group: 0, mode: 0o600, modified, extended: vec![] };
        let stored = text.len() as u64 + 1;
        let header = Header { stored, ..Header::new(EntryType::Regular, name.into(), attributes) };
        self.output.put(&[&header.encode(), text.as_bytes(), b"\n", padding(stored)].concat())
    }

    /// Returns whether the entry is in the archive.
    fn entry(&mut self, mut entry: Entry) -> Result<bool> {
        let path = [DATA, &entry.path].concat();
        if let Some(first) = self.links.first_name(&entry)? {
            let header = Header::new(EntryType::Link, path, Attributes::basic(&entry.stat));
            self.output.put(&Header { link: [DATA, &first].concat(), ..header }.encode())?;
            return Ok(true);
        }
        match entry.kind() {
            Kind::Directory => {
                let header = Header::new(EntryType::Directory, path, entry.directory_attributes()?);
                self.output.put(&header.encode())?;
            }
            Kind::File => {
                let Some((file, attributes)) = entry.open_file()? else { return Ok(false) };
                self.file(&entry, &file, Header::new(EntryType::Regular, path, attributes))?;
            }
            Kind::Special => {
                let Some((special, attributes)) = entry.read_special()? else { return Ok(false) };
                let (kind, link) = match special {
                    Special::Symlink(target) => (EntryType::Symlink, target.into_vec()),
                    Special::Fifo => (EntryType::Fifo, Vec::new()),
                    Special::Whiteout => (EntryType::Char, Vec::new()),
                };
                self.output
                    .put(&Header { link, ..Header::new(kind, path, attributes) }.encode())?;
            }
            kind @ (Kind::Socket | Kind::Device) => {
                self.counts.skipped += u64::from(kind == Kind::Device);
                return Ok(false);
            }
        }
        self.links.note(&entry).map(|()| true)
    }

    fn file(&mut self, entry: &Entry, file: &File, mut header: Header) -> Result<()> {
        let size = entry.size();
        let ranges = ranges(file, size).map_err(failed("read", &entry.path))?;
        let data: u64 = ranges.iter().map(|range| range.end - range.start).sum();
        let mut list = Vec::new();
        if data < size {
            header.sparse = Some(size);
            let pieces =
                ranges.iter().map(|it| Piece { offset: it.start, size: it.end - it.start });
            // An empty piece gives the file its size.
            list = encode_map(&Vec::from_iter(pieces.chain([Piece { offset: size, size: 0 }])));
        }
        header.stored = list.len() as u64 + data;
        self.output.put(&header.encode())?;
        self.output.put(&list)?;
        for mut range in ranges {
            while !range.is_empty() {
                let block = content::take_block(file, &mut range, &mut self.buffer);
                let block = block.map_err(failed("read", &entry.path))?;
                self.output.put(block)?;
                self.counts.bytes += block.len() as u64;
                self.progress.report(self.counts)?;
            }
        }
        self.output.put(padding(data))
    }
}

fn ranges(file: &File, size: u64) -> io::Result<Vec<Range<u64>>> {
    let (mut ranges, mut end) = (Vec::new(), 0);
    while let Some(range) = content::next_range(file, end, size)? {
        end = if ranges.len() + 2 < MAX_RANGES { range.end } else { size };
        ranges.push(range.start..end);
    }
    Ok(ranges)
}
