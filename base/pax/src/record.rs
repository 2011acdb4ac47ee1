//! Records of an extended header: `LENGTH KEY=VALUE\n`, where the length counts the whole record.

use crate::{Error, number};

/// Start of the key of an extended attribute.
pub const ATTRIBUTE: &[u8] = b"SCHILY.xattr.";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
}

impl<'a> Record<'a> {
    /// Returns the records of a header, in their order.
    pub fn parse_all(mut header: &'a [u8]) -> Result<Vec<Self>, Error> {
        let mut records = Vec::new();
        while !header.is_empty() {
            records.push(Self::take(&mut header).ok_or(Error::Record)?);
        }
        Ok(records)
    }

    pub fn encode(self) -> Vec<u8> {
        let digits = |number: usize| number.ilog10() as usize + 1;
        let rest = self.key.len() + self.value.len() + b" =\n".len();
        let length = rest + digits(rest + digits(rest));
        [length.to_string().as_bytes(), b" ", self.key, b"=", self.value, b"\n"].concat()
    }

    fn take(header: &mut &'a [u8]) -> Option<Self> {
        let space = header.iter().position(|byte| *byte == b' ')?;
        let length: usize = number(&header[..space])?;
        let text = header.split_off(..length)?.get(space + 1..)?.strip_suffix(b"\n")?;
        let equals = text.iter().position(|byte| *byte == b'=')?;
        Some(Self { key: &text[..equals], value: &text[equals + 1..] })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_may_have_any_bytes_and_length() {
        assert_eq!(Record { key: b"path", value: b"a\nb" }.encode(), b"12 path=a\nb\n");
        // The length gets another digit three times.
        for length in 0..1100 {
            let value = Vec::from_iter(b"\n= \xff".iter().copied().cycle().take(length));
            let record = Record { key: b"k", value: &value };
            assert_eq!(Record::parse_all(&record.encode().repeat(2)), Ok(vec![record; 2]));
        }
    }

    #[test]
    fn malformed_records_are_refused() {
        for bad in [
            &b"12 path=a"[..],
            b"x",
            b"5 a=b\n",
            b"99999999999999999999 a=b\n",
            b"0 a=b\n",
            b"6 abc\n",
        ] {
            assert_eq!(Record::parse_all(bad), Err(Error::Record), "{bad:?}");
        }
    }
}
