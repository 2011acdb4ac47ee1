//! Sparse files: the pieces of content that an archive has of them.

use weft_pax::number;
use weft_pax::sparse::{Piece, pieces, read_map};

use super::header::{BLOCK, Header, unsigned};
use super::pax::Pax;
use super::{Error, header::MAX_EXTENSION};

/// Pieces of a sparse file and its total length.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Sparse {
    pub pieces: Vec<Piece>,
    pub length: u64,
}

/// The next block of the archive, or `None` at its end.
type NextBlock = Result<Option<[u8; BLOCK]>, Error>;

const BAD: Error = Error::Pax(weft_pax::Error::Map);

impl Sparse {
    /// Reads GNU's old format, with the map in the header and in blocks after it.
    pub(super) fn gnu(
        header: &Header<'_>,
        mut blocks: impl FnMut() -> NextBlock,
    ) -> Result<Sparse, Error> {
        let (first, mut more, length) = header.gnu_sparse()?;
        let mut numbers = Vec::new();
        let mut add = |map: &[u8]| -> Result<(), Error> {
            let (entries, _) = map.as_chunks::<24>();
            for entry in entries.iter().filter(|entry| entry[0] != 0) {
                numbers.push(unsigned(&entry[..12], "sparse map")?);
                numbers.push(unsigned(&entry[12..], "sparse map")?);
            }
            if numbers.len() > MAX_EXTENSION { Err(BAD) } else { Ok(()) }
        };
        add(first)?;
        while more {
            let block = blocks()?.ok_or(Error::Truncated)?;
            add(&block[..504])?;
            more = block[504] != 0;
        }
        Ok(Sparse { pieces: pieces(&numbers)?, length })
    }

    /// Reads the PAX formats 0.0, 0.1 and 1.0. Subtracts the length of a map at the start of the
    /// content from `size`.
    pub(super) fn pax(
        pax: &Pax,
        size: &mut u64,
        mut blocks: impl FnMut() -> NextBlock,
    ) -> Result<Option<Sparse>, Error> {
        let length: Option<u64> = match pax.number("GNU.sparse.realsize")? {
            None => pax.number("GNU.sparse.size")?,
            length => length,
        };
        let Some(length) = length else { return Ok(None) };
        let pieces = match pax.get("GNU.sparse.map") {
            Some(b"") => Vec::new(),
            Some(map) => {
                let numbers: Option<Vec<u64>> =
                    map.split(|byte| *byte == b',').map(number).collect();
                pieces(&numbers.ok_or(BAD)?)?
            }
            None => read_map(MAX_EXTENSION / 2, || {
                *size = size.checked_sub(BLOCK as u64).ok_or(BAD)?;
                blocks()?.ok_or(Error::Truncated)
            })?,
        };
        Ok(Some(Sparse { pieces, length }))
    }

    /// Checks that the pieces are in order, inside the file, and as long as the content.
    pub(super) fn check(&self, size: u64) -> Result<(), Error> {
        let end = self.pieces.iter().try_fold(0, |end, piece| {
            (piece.offset >= end).then(|| piece.offset.checked_add(piece.size))?
        });
        // The sum cannot overflow if the end did not.
        let sum = || self.pieces.iter().map(|piece| piece.size).sum::<u64>();
        if end.is_some_and(|end| end <= self.length) && sum() == size { Ok(()) } else { Err(BAD) }
    }
}
