//! The map of a sparse file in GNU's format 1.0, which precedes its content: the number of pieces,
//! then the offset and size of each, one number per line, padded to whole blocks.

use crate::{BLOCK, Error, number, padding};

/// A part of a file that is no hole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Piece {
    pub offset: u64,
    pub size: u64,
}

pub fn encode_map(pieces: &[Piece]) -> Vec<u8> {
    let mut map = format!("{}\n", pieces.len()).into_bytes();
    for Piece { offset, size } in pieces {
        map.extend(format!("{offset}\n{size}\n").bytes());
    }
    map.extend(padding(map.len() as u64));
    map
}

/// Reads a map of at most `most` pieces, and no block after it.
pub fn read_map<E: From<Error>>(
    most: usize,
    mut next_block: impl FnMut() -> Result<[u8; BLOCK], E>,
) -> Result<Vec<Piece>, E> {
    let (mut numbers, mut line) = (Vec::<u64>::new(), Vec::new());
    while line.len() <= BLOCK {
        for byte in next_block()? {
            if byte != b'\n' {
                line.push(byte);
                continue;
            }
            numbers.push(number(&line).ok_or(Error::Map)?);
            line.clear();
            let count = numbers[0];
            if count > most as u64 {
                return Err(Error::TooManyHoles.into());
            }
            if numbers.len() as u64 == 2 * count + 1 {
                return Ok(pieces(&numbers[1..])?);
            }
        }
    }
    Err(Error::Map.into())
}

/// Converts offsets and sizes that alternate.
pub fn pieces(numbers: &[u64]) -> Result<Vec<Piece>, Error> {
    let (pairs, []) = numbers.as_chunks() else { return Err(Error::Map) };
    Ok(pairs.iter().map(|&[offset, size]| Piece { offset, size }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(map: &[u8], most: usize) -> Result<Vec<Piece>, Error> {
        let mut blocks = map.as_chunks().0.iter().copied();
        let pieces = read_map(most, || Ok(blocks.next().expect("the map has ended")))?;
        assert_eq!(blocks.len(), 0);
        Ok(pieces)
    }

    #[test]
    fn maps_of_several_blocks_are_read_back() {
        let pieces = Vec::from_iter((0..300).map(|at| Piece { offset: at << 40, size: at }));
        assert!(encode_map(&pieces[..2]).starts_with(b"2\n0\n0\n1099511627776\n1\n\0"));
        for count in 0..=pieces.len() {
            assert_eq!(read(&encode_map(&pieces[..count]), count).unwrap(), pieces[..count]);
        }
        assert_eq!(read(&encode_map(&pieces), 299), Err(Error::TooManyHoles));
    }

    #[test]
    fn malformed_maps_are_refused() {
        for start in ["1\n0\nx\n", "1\n-1\n1\n", "\n", "2\n0\n1\n"] {
            let mut map = start.as_bytes().to_vec();
            map.resize(2 * BLOCK, 0);
            assert_eq!(read(&map, 9), Err(Error::Map), "{start:?}");
        }
    }
}
