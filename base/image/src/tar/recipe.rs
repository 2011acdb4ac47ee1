//! Recipes: instructions to rebuild the archive of a layer from its files.
//!
//! A recipe is a zstd stream of records. `R`, a length and bytes are literal data, such as headers
//! and padding. `F`, a path's length, the path, its generation, an offset and a size refer to a
//! part of a file. Numbers are LEB128.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;

use super::dir::open_plain;
use crate::digest::Digest;

/// Compression level. Level 1 already makes headers 20 times smaller.
const LEVEL: i32 = 1;
const MAX_PATH: u64 = 1 << 16;

/// Part of a file's content.
pub(super) struct Content<'a> {
    pub path: &'a [u8],
    /// Number of earlier files with this path that were replaced.
    pub generation: u32,
    pub offset: u64,
    pub size: u64,
}

/// Returns the path of a replaced file's content.
pub(super) fn kept(dir: &Path, path: &[u8], generation: u32) -> PathBuf {
    dir.join(format!("{}-{generation}", Digest::of(path).hex()))
}

/// Writer of a recipe. Bytes written to it become literal data.
pub(crate) struct Writer<W: Write> {
    output: zstd::Encoder<'static, W>,
    raw: Vec<u8>,
}

impl<W: Write> Writer<W> {
    pub(crate) fn new(output: W) -> io::Result<Writer<W>> {
        Ok(Writer { output: zstd::Encoder::new(output, LEVEL)?, raw: Vec::new() })
    }

    pub(super) fn content(&mut self, content: &Content<'_>) -> io::Result<()> {
        self.end_raw()?;
        self.output.write_all(b"F")?;
        write_number(&mut self.output, content.path.len() as u64)?;
        self.output.write_all(content.path)?;
        write_number(&mut self.output, content.generation.into())?;
        write_number(&mut self.output, content.offset)?;
        write_number(&mut self.output, content.size)
    }

    fn end_raw(&mut self) -> io::Result<()> {
        if !self.raw.is_empty() {
            self.output.write_all(b"R")?;
            write_number(&mut self.output, self.raw.len() as u64)?;
            self.output.write_all(&self.raw)?;
            self.raw.clear();
        }
        Ok(())
    }

    pub(crate) fn finish(mut self) -> io::Result<W> {
        self.end_raw()?;
        self.output.finish()
    }
}

impl<W: Write> Write for Writer<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.raw.extend_from_slice(bytes);
        if self.raw.len() > 1 << 16 {
            self.end_raw()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write_number(output: &mut impl Write, mut number: u64) -> io::Result<()> {
    while number >= 0x80 {
        output.write_all(&[number as u8 | 0x80])?;
        number >>= 7;
    }
    output.write_all(&[number as u8])
}

fn read_number(input: &mut impl Read) -> io::Result<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let mut byte = [0];
        input.read_exact(&mut byte)?;
        number |= u64::from(byte[0] & 0x7f) << shift;
        if byte[0] < 0x80 {
            return Ok(number);
        }
    }
    Err(bad("a number is too long"))
}

fn bad(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("bad recipe: {what}"))
}

/// Writes the archive to `output`. The caller has to check its digest.
pub(crate) fn rebuild(
    recipe: impl Read,
    files: &OwnedFd,
    kept_files: &Path,
    output: &mut impl Write,
) -> io::Result<()> {
    let mut recipe = BufReader::new(zstd::Decoder::new(recipe)?);
    let replaced = kept_files.exists();
    let mut buffer = vec![0; 1 << 17];
    let mut kind = [0];
    while recipe.read(&mut kind)? == 1 {
        let length = read_number(&mut recipe)?;
        match kind[0] {
            b'R' => copy(&mut recipe, length, &mut buffer, output)?,
            b'F' if length <= MAX_PATH => {
                let mut path = vec![0; length as usize];
                recipe.read_exact(&mut path)?;
                let generation = u32::try_from(read_number(&mut recipe)?);
                let kept = kept(kept_files, &path, generation.map_err(|_| bad("generation"))?);
                let offset = read_number(&mut recipe)?;
                let size = read_number(&mut recipe)?;
                let failed = |error: io::Error| {
                    let path = String::from_utf8_lossy(&path);
                    io::Error::new(error.kind(), format!("{path:?}: {error}"))
                };
                let mut file = if replaced && kept.exists() {
                    File::open(kept).map_err(failed)?
                } else {
                    open_plain(files, &path, OFlag::O_RDONLY | OFlag::O_NOFOLLOW).map_err(failed)?
                };
                if offset > 0 {
                    file.seek(SeekFrom::Start(offset))?;
                }
                copy(&mut file, size, &mut buffer, output).map_err(failed)?;
            }
            _ => return Err(bad("unknown record")),
        }
    }
    Ok(())
}

fn copy(
    input: &mut impl Read,
    mut size: u64,
    buffer: &mut [u8],
    output: &mut impl Write,
) -> io::Result<()> {
    while size > 0 {
        let wanted = size.min(buffer.len() as u64) as usize;
        match input.read(&mut buffer[..wanted])? {
            0 => {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "file was truncated"));
            }
            count => {
                output.write_all(&buffer[..count])?;
                size -= count as u64;
            }
        }
    }
    Ok(())
}
