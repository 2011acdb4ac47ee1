//! The address of a page, such as `services/web?tasks=2`.

use std::{collections::BTreeMap, fmt};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Address {
    /// The kind of objects; empty for the overview.
    pub kind: String,
    /// Name or ID of one of them; empty for their list.
    pub name: String,
    pub query: BTreeMap<String, String>,
}

impl Address {
    pub fn new(kind: &str, name: &str) -> Self {
        Self { kind: kind.to_owned(), name: name.to_owned(), query: BTreeMap::new() }
    }

    pub fn parse(path: &str, query: &str) -> Self {
        let text = |part| percent_decode_str(part).decode_utf8_lossy().into_owned();
        let (kind, name) =
            path.trim_end_matches('/').split_once('/').unwrap_or((path.trim_end_matches('/'), ""));
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let query = pairs.map(|(key, value)| (text(key), text(value))).collect();
        Self { kind: text(kind).to_lowercase(), name: text(name), query }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let escaped = |text| utf8_percent_encode(text, ESCAPED);
        write!(out, "{}", escaped(&self.kind))?;
        if !self.name.is_empty() {
            write!(out, "/{}", escaped(&self.name))?;
        }
        for (index, (key, value)) in self.query.iter().enumerate() {
            write!(
                out,
                "{}{}={}",
                if index == 0 { '?' } else { '&' },
                escaped(key),
                escaped(value)
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_queries_stay_text() {
        let mut address = Address::new("stacks", "a/b?c#ü %2F");
        address.query.extend([("q".into(), "x&y=z+".into()), ("tasks".into(), "2".into())]);
        let text = address.to_string();
        let (path, query) = text.split_once('?').unwrap();
        assert_eq!(Address::parse(path, query), address);
    }
}
