//! Unpacks an untrusted archive.

use std::io::{self, BufReader, Read};
use std::path::Path;

use serde_bytes::Bytes;
use tar::EntryType;
use weft_pax::padding;
use weft_pax::sparse::{Piece, read_map};
use zstd::zstd_safe::{get_error_name, zstd_sys::ZSTD_ErrorCode};

use super::header::{Header, RECORD};
use super::{CHECKSUM, DATA, MANIFEST, MAX_RANGES, Manifest, VERSION};
use crate::change::{Change, Special};
use crate::content::BLOCK;
use crate::error::{Error, Result, invalid};
use crate::progress::{Counts, Progress};
use crate::writer::{Syncing, Writer};
use crate::{frame, space, walk};

const ZSTD: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// Bytes of a foreign tar file that are searched for the entries of a backup.
const SEARCHED: u64 = 64 << 20;

/// An archive, compressed or not, whose manifest has been read.
pub struct Reader<'a> {
    input: Input<'a>,
    manifest: Manifest,
}

impl<'a> Reader<'a> {
    pub fn new(mut bytes: impl Read + 'a) -> Result<Self> {
        let mut magic = [0; 4];
        bytes.read_exact(&mut magic).map_err(unreadable)?;
        let bytes = io::Cursor::new(magic).chain(bytes);
        let bytes: Box<dyn Read> = match magic {
            ZSTD => Box::new(zstd::Decoder::new(bytes).map_err(Error::Stream)?),
            _ => Box::new(bytes),
        };
        let mut input = Input { bytes: BufReader::new(bytes), hasher: blake3::Hasher::new() };
        let first = match input.block() {
            Err(Error::Truncated) if magic != ZSTD && !MANIFEST.starts_with(&magic) => {
                Err(Error::NotAnArchive)
            }
            block => block,
        }?;
        let header = match first.starts_with(MANIFEST) {
            true => Header::decode(&first, &[]),
            false => Err(Error::NotAnArchive),
        };
        if header.is_err() && has_own_entry(first.chain(&mut input.bytes)) {
            return Err(Error::Repacked);
        }
        let json = input.text(&header?)?;
        let manifest: Manifest = serde_json::from_slice(&json).map_err(invalid)?;
        if manifest.version != VERSION {
            return Err(Error::Version(manifest.version));
        }
        Ok(Self { input, manifest })
    }

    /// Returns what the archive says about itself. Only [`Self::unpack`] verifies the checksum.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Checks the free space, fills an empty directory, and syncs it. After an error the directory
    /// contains anything.
    pub fn unpack(self, directory: &Path, progress: &Progress) -> Result<Counts> {
        let root = walk::open_root(directory)?;
        space::check(&root, self.manifest.size)?;
        let (writer, buffer) = (Writer::new(&root, Syncing::FileSystem), vec![0; BLOCK]);
        Unpacker { input: self.input, writer, buffer, counts: Counts::default(), progress }.run()
    }
}

/// Returns whether a tar file that another program wrote has the manifest or checksum of a backup.
fn has_own_entry(bytes: impl Read) -> bool {
    tar::Archive::new(bytes.take(SEARCHED)).entries().is_ok_and(|entries| {
        let mut entries = entries.raw(true).map_while(io::Result::ok);
        entries.any(|it| [MANIFEST, CHECKSUM].iter().any(|name| it.path_bytes().ends_with(name)))
    })
}

struct Unpacker<'a> {
    input: Input<'a>,
    writer: Writer<'a>,
    buffer: Vec<u8>,
    counts: Counts,
    progress: &'a Progress,
}

impl Unpacker<'_> {
    fn run(mut self) -> Result<Counts> {
        loop {
            let before = self.input.hasher.clone();
            let header = self.input.header()?;
            if header.path == CHECKSUM {
                if self.input.text(&header)? != format!("{}\n", before.finalize()).as_bytes() {
                    return Err(invalid("the checksum does not match"));
                }
                self.input.end()?;
                return self.writer.finish().map(|()| self.counts);
            }
            self.entry(header)?;
            self.progress.report(self.counts)?;
        }
    }

    fn entry(&mut self, header: Header) -> Result<()> {
        let Header { kind, path, link, stored, sparse, attributes } = header;
        let path = inside(&path)?;
        self.counts.files += u64::from(!path.is_empty());
        let change = match kind {
            EntryType::Regular => {
                self.writer.apply(Change::Create(path))?;
                let pieces = match sparse {
                    Some(_) => read_map(MAX_RANGES, || self.input.block())?,
                    None => vec![Piece { offset: 0, size: stored }],
                };
                for Piece { offset, size } in pieces {
                    self.copy(offset, size)?;
                }
                self.input.skip_padding()?;
                Change::Close { size: sparse.unwrap_or(stored), attributes }
            }
            EntryType::Directory => Change::Directory(path, attributes),
            EntryType::Link => Change::HardLink { path, first: inside(&link)? },
            EntryType::Symlink => Change::Special(path, Special::Symlink(link.into()), attributes),
            EntryType::Fifo => Change::Special(path, Special::Fifo, attributes),
            EntryType::Char => Change::Special(path, Special::Whiteout, attributes),
            _ => return Err(invalid("an entry has an unknown type")),
        };
        self.writer.apply(change)
    }

    fn copy(&mut self, start: u64, length: u64) -> Result<()> {
        let end = start.checked_add(length).ok_or_else(|| invalid("a file is too large"))?;
        for offset in (start..end).step_by(BLOCK) {
            let block = &mut self.buffer[..(end - offset).min(BLOCK as u64) as usize];
            self.input.fill(block)?;
            self.writer.apply(Change::Data { offset, bytes: Bytes::new(block) })?;
            self.counts.bytes += block.len() as u64;
            self.progress.report(self.counts)?;
        }
        Ok(())
    }
}

fn inside(path: &[u8]) -> Result<&Bytes> {
    path.strip_prefix(DATA).map(Bytes::new).ok_or_else(|| invalid("an entry is outside of data/"))
}

struct Input<'a> {
    bytes: BufReader<Box<dyn Read + 'a>>,
    hasher: blake3::Hasher,
}

impl Input<'_> {
    fn header(&mut self) -> Result<Header> {
        let header = Header::decode(&self.block()?, &[])?;
        if header.kind != EntryType::XHeader {
            return Ok(header);
        }
        let records = self.text(&header)?;
        Header::decode(&self.block()?, &records)
    }

    fn text(&mut self, header: &Header) -> Result<Vec<u8>> {
        if header.stored > frame::LARGEST as u64 {
            return Err(invalid("a header is too large"));
        }
        let mut text = vec![0; header.stored as usize];
        self.fill(&mut text)?;
        self.skip_padding().map(|()| text)
    }

    /// Reads to the end, which makes zstd verify its own checksum. Tapes add zeros.
    fn end(&mut self) -> Result<()> {
        let mut rest = Vec::new();
        self.bytes
            .by_ref()
            .take(frame::LARGEST as u64)
            .read_to_end(&mut rest)
            .map_err(unreadable)?;
        if rest.len() == frame::LARGEST || rest.iter().any(|byte| *byte != 0) {
            return Err(invalid("more data follows the end of the archive"));
        }
        if rest.len() < 2 * RECORD { Err(Error::Truncated) } else { Ok(()) }
    }

    fn block(&mut self) -> Result<[u8; RECORD]> {
        let mut block = [0; RECORD];
        self.fill(&mut block).map(|()| block)
    }

    fn skip_padding(&mut self) -> Result<()> {
        let (expected, mut found) = (padding(self.hasher.count()), [0; RECORD]);
        self.fill(&mut found[..expected.len()])?;
        if found.starts_with(expected) { Ok(()) } else { Err(invalid("an entry is too long")) }
    }

    fn fill(&mut self, buffer: &mut [u8]) -> Result<()> {
        self.bytes.read_exact(buffer).map_err(unreadable)?;
        self.hasher.update(buffer);
        Ok(())
    }
}

fn unreadable(error: io::Error) -> Error {
    // The zstd crate keeps only the name of an error's code.
    let window = ZSTD_ErrorCode::ZSTD_error_frameParameter_windowTooLarge as usize;
    match error.kind() {
        io::ErrorKind::UnexpectedEof => Error::Truncated,
        _ if error.to_string() == get_error_name(window.wrapping_neg()) => Error::LongWindow,
        // The kinds of the errors of decompression.
        io::ErrorKind::Other | io::ErrorKind::InvalidData | io::ErrorKind::InvalidInput => {
            invalid(error)
        }
        _ => Error::Stream(error),
    }
}
