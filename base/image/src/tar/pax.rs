//! Extended headers of PAX: records that replace fields of the next header.

use std::collections::BTreeMap;
use std::str::FromStr;

use nix::sys::time::TimeSpec;

use super::Error;

#[derive(Debug, Default)]
pub(super) struct Pax(BTreeMap<Vec<u8>, Vec<u8>>);

const BAD: Error = Error::Header("bad extended record");

impl Pax {
    /// Reads records of `LENGTH KEY=VALUE\n`, where the length counts the whole record.
    pub(super) fn parse(mut bytes: &[u8]) -> Result<Pax, Error> {
        let mut records = BTreeMap::new();
        // Sparse format 0.0 repeats two keys, one pair for each piece.
        let mut map = Vec::new();
        while !bytes.is_empty() {
            let space = bytes.iter().position(|byte| *byte == b' ').ok_or(BAD)?;
            let length: usize = parse(&bytes[..space]).ok_or(BAD)?;
            let record = bytes.get(space + 1..length).ok_or(BAD)?;
            let record = record.strip_suffix(b"\n").ok_or(BAD)?;
            let equals = record.iter().position(|byte| *byte == b'=').ok_or(BAD)?;
            let (key, value) = (&record[..equals], &record[equals + 1..]);
            if key == b"GNU.sparse.offset" || key == b"GNU.sparse.numbytes" {
                map.push(value.to_owned());
            }
            records.insert(key.to_owned(), value.to_owned());
            bytes = &bytes[length..];
        }
        if !map.is_empty() {
            records.insert(b"GNU.sparse.map".to_vec(), map.join(&b','));
        }
        Ok(Pax(records))
    }

    pub(super) fn get(&self, key: &str) -> Option<&[u8]> {
        self.0.get(key.as_bytes()).map(Vec::as_slice)
    }

    /// Returns the value that replaces a field of the header. An empty one does not.
    pub(super) fn field(&self, key: &str) -> Option<&[u8]> {
        self.get(key).filter(|value| !value.is_empty())
    }

    pub(super) fn number<T: FromStr>(&self, key: &str) -> Result<Option<T>, Error> {
        self.field(key).map(|value| parse(value).ok_or(BAD)).transpose()
    }

    pub(super) fn mtime(&self) -> Result<Option<TimeSpec>, Error> {
        self.field("mtime").map(|value| time(value).ok_or(BAD)).transpose()
    }

    /// Returns names and values of the extended attributes.
    pub(super) fn xattrs(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let named = self.0.iter().filter_map(|(key, value)| {
            Some((key.strip_prefix(b"SCHILY.xattr.")?.to_owned(), value.clone()))
        });
        named.collect()
    }
}

pub(super) fn parse<T: FromStr>(digits: &[u8]) -> Option<T> {
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// Parses seconds with an optional fraction, also before 1970.
fn time(text: &[u8]) -> Option<TimeSpec> {
    let text = std::str::from_utf8(text).ok()?;
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = fraction.bytes().chain(std::iter::repeat(b'0')).take(9);
    let nanos = digits
        .into_iter()
        .try_fold(0, |n, digit| digit.is_ascii_digit().then(|| n * 10 + i64::from(digit - b'0')))?;
    let whole: i64 = seconds.parse().ok()?;
    Some(match seconds.starts_with('-') && nanos > 0 {
        true => TimeSpec::new(whole.checked_sub(1)?, 1_000_000_000 - nanos),
        false => TimeSpec::new(whole, nanos),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_parsed() {
        let pax = Pax::parse(b"12 path=a\nb\n20 SCHILY.xattr.u=1\n").unwrap();
        assert_eq!(pax.get("path"), Some(&b"a\nb"[..]));
        assert_eq!(pax.xattrs(), [(b"u".to_vec(), b"1".to_vec())]);
        for bad in [
            &b"12 path=a"[..],
            b"x",
            b"5 a=b\n",
            b"99999999999999999999 a=b\n",
            b"0 a=b\n",
            b"6 abc\n",
        ] {
            assert!(Pax::parse(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn times_with_fractions_are_parsed() {
        for (text, seconds, nanos) in [
            ("0", 0, 0),
            ("1.5", 1, 500_000_000),
            ("-1.25", -2, 750_000_000),
            ("3.0000000019", 3, 1),
        ] {
            assert_eq!(time(text.as_bytes()), Some(TimeSpec::new(seconds, nanos)), "{text}");
        }
        assert!(["", "x", "1.x", "1e3"].iter().all(|text| time(text.as_bytes()).is_none()));
    }
}
