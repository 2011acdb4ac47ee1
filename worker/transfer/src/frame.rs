//! Values in a stream: a length of four bytes, then MessagePack.

use std::io::{self, BufRead};

use serde::{Deserialize, Serialize};

pub(crate) const LARGEST: usize = 4 << 20;

pub(crate) fn append(buffer: &mut Vec<u8>, value: &impl Serialize) -> io::Result<()> {
    let start = buffer.len();
    buffer.extend_from_slice(&[0; 4]);
    rmp_serde::encode::write(buffer, value).map_err(io::Error::other)?;
    let length = u32::try_from(buffer.len() - start - 4).map_err(io::Error::other)?;
    buffer[start..start + 4].copy_from_slice(&length.to_be_bytes());
    Ok(())
}

/// Returns `None` at the end of the stream.
pub(crate) fn read<'a, T: Deserialize<'a>>(
    stream: &mut impl BufRead,
    buffer: &'a mut Vec<u8>,
) -> io::Result<Option<T>> {
    let mut length = [0; 4];
    match stream.read_exact(&mut length[..1]) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        result => result?,
    }
    stream.read_exact(&mut length[1..])?;
    let length = u32::from_be_bytes(length) as usize;
    if length > LARGEST {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "a message is too large"));
    }
    if buffer.len() < length {
        *buffer = vec![0; length];
    }
    stream.read_exact(&mut buffer[..length])?;
    let mut decoder = rmp_serde::Deserializer::from_read_ref(&buffer[..length]);
    decoder.set_max_depth(16);
    let value = T::deserialize(&mut decoder);
    value.map(Some).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}
