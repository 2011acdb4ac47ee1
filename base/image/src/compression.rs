//! Compressed layers and archives. The first bytes tell the format, because media types and file
//! names can be wrong.

use std::io::{self, BufRead, BufReader, Read};

use flate2::bufread::GzDecoder;
use liblzma::stream::{CONCATENATED, Stream};

/// Number of bytes that tell the format.
const MAGIC_LENGTH: u64 = 10;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// Largest window of a decoder as a power of 2: 512 MiB, as in Docker's zstd.
const WINDOW_LOG_MAX: u32 = 29;

#[derive(Clone, Copy)]
enum Format {
    Gzip,
    Zstd,
    Bzip2,
    Xz,
}

impl Format {
    fn detect(start: &[u8]) -> Option<Format> {
        match start {
            [0x1f, 0x8b, ..] => Some(Format::Gzip),
            // Some tools begin with a skippable frame.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
                Some(Format::Zstd)
            }
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Some(Format::Xz),
            // A file name may begin with these letters too, so the mark of a block must follow.
            [b'B', b'Z', b'h', b'1'..=b'9', block @ ..]
                if block.starts_with(b"1AY&SY") || block.starts_with(b"\x17rE8P\x90") =>
            {
                Some(Format::Bzip2)
            }
            _ => None,
        }
    }
}

pub(crate) fn is_compressed(start: &[u8]) -> bool {
    Format::detect(start).is_some()
}

/// Returns the plain bytes of an archive, whether it is compressed or not.
pub fn decompress<'a>(mut archive: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    // A stream may return its first bytes one at a time.
    let mut start = Vec::new();
    archive.by_ref().take(MAGIC_LENGTH).read_to_end(&mut start)?;
    let format = Format::detect(&start);
    let archive = BufReader::with_capacity(1 << 16, io::Cursor::new(start).chain(archive));
    Ok(match format {
        None => Box::new(archive),
        Some(Format::Gzip) => Box::new(Gzip(Some(GzDecoder::new(archive)))),
        Some(Format::Zstd) => {
            let mut decoder = zstd::Decoder::with_buffer(archive)?;
            decoder.window_log_max(WINDOW_LOG_MAX)?;
            Box::new(decoder)
        }
        Some(Format::Bzip2) => Box::new(bzip2::bufread::MultiBzDecoder::new(archive)),
        Some(Format::Xz) => {
            let stream = Stream::new_stream_decoder(1 << WINDOW_LOG_MAX, CONCATENATED)?;
            Box::new(liblzma::bufread::XzDecoder::new_stream(archive, stream))
        }
    })
}

/// Reader of all members of a gzip file. Like Docker's `unpigz`, it ignores other data after them,
/// such as the zeros with which bsdtar fills its last block.
struct Gzip<R>(Option<GzDecoder<R>>);

impl<R: BufRead> Read for Gzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.0 {
            let count = member.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            let input = member.get_mut();
            let next = input.fill_buf()?;
            if !next.is_empty() && next.iter().zip(&GZIP_MAGIC).all(|(byte, magic)| byte == magic) {
                self.0 = self.0.take().map(|member| GzDecoder::new(member.into_inner()));
            } else {
                // A download checks its digest at the end.
                io::copy(input, &mut io::sink())?;
                self.0 = None;
            }
        }
        Ok(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(mut reader: impl Read) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        reader.read_to_end(&mut bytes).map(|_| bytes)
    }

    fn compressed(data: &[u8]) -> [Vec<u8>; 4] {
        [
            all(flate2::read::GzEncoder::new(data, flate2::Compression::fast())),
            zstd::encode_all(data, 1),
            all(bzip2::read::BzEncoder::new(data, bzip2::Compression::fast())),
            all(liblzma::read::XzEncoder::new(data, 0)),
        ]
        .map(Result::unwrap)
    }

    fn plain(bytes: &[u8]) -> io::Result<Vec<u8>> {
        all(decompress(bytes)?)
    }

    #[test]
    fn all_members_of_each_format_are_read() {
        let [empty, first, second] = [&b""[..], b"one ", b"two"].map(compressed);
        for ((empty, first), second) in empty.iter().zip(&first).zip(&second) {
            let whole = [&empty[..], first, empty, second].concat();
            assert_eq!(plain(&whole).unwrap(), b"one two");
            assert!(plain(&whole[..whole.len() - 2]).is_err());
        }
    }

    #[test]
    fn data_after_gzip_is_ignored() {
        let [gzip, ..] = compressed(b"one");
        for after in [&[0; 10240][..], b"\n", b"\x1fx"] {
            assert_eq!(plain(&[&gzip[..], after].concat()).unwrap(), b"one");
        }
    }

    #[test]
    fn other_data_is_unchanged() {
        for bytes in [&b""[..], b"\x1f", b"BZh1 is the name of a file"] {
            assert_eq!(plain(bytes).unwrap(), bytes);
        }
    }
}
