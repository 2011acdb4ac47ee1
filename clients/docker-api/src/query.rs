//! The API version and the parameters in a URL.

use std::{fmt::Display, str::FromStr};

use jiff::Timestamp;
use percent_encoding::percent_decode_str;
use serde_json::Value;
use weft_docker_types::{
    text::escape::shown,
    values::{self, Since},
};

use crate::error::{Error, Result};

/// Newest and oldest supported version, as the number after `1.`.
pub const VERSION: u32 = 44;
pub const MIN_VERSION: u32 = 24;

/// Splits `/v1.41/info` into the version and `/info`. Without one, the newest version applies.
pub fn split_version(path: &str) -> (u32, &str) {
    let split = || {
        let rest = path.strip_prefix("/v1.")?;
        let (version, path) = rest.split_at(rest.find('/')?);
        Some((version.parse().ok()?, path))
    };
    split().unwrap_or((VERSION, path))
}

pub fn check_version(version: u32) -> Result<()> {
    let reason = match version {
        MIN_VERSION..=VERSION => return Ok(()),
        ..MIN_VERSION => format!("too old. Minimum supported API version is 1.{MIN_VERSION}"),
        _ => format!("too new. Maximum supported API version is 1.{VERSION}"),
    };
    Err(Error::invalid(format!("client version 1.{version} is {reason}")))
}

pub fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Parses UNIX seconds, an RFC 3339 time or a duration before now.
pub fn time(text: &str) -> std::result::Result<Timestamp, String> {
    // Parsed as a duration, seconds keep all nine decimal places.
    if let Ok(exact) = format!("PT{text}S").parse() {
        return Timestamp::from_duration(exact).map_err(|error| error.to_string());
    }
    match values::since(text)? {
        Since::At(time) => Ok(time),
        Since::Ago(span) => Timestamp::now().checked_sub(span).map_err(|error| error.to_string()),
    }
}

#[derive(Debug, Clone)]
pub struct Query(Vec<(String, String)>);

impl Query {
    pub fn new(text: &str) -> Self {
        let text = text.replace('+', " ");
        let pairs = text.split('&').filter_map(|pair| pair.split_once('='));
        Self(pairs.map(|(key, value)| (decode(key), decode(value))).collect())
    }

    pub fn all(&self, key: &str) -> Vec<String> {
        self.0.iter().filter(|(name, _)| name == key).map(|(_, value)| value.clone()).collect()
    }

    /// Returns a parameter; empty if it is missing.
    pub fn text(&self, key: &str) -> &str {
        self.0.iter().find(|(name, _)| name == key).map_or("", |(_, value)| value)
    }

    pub fn flag(&self, key: &str) -> bool {
        let value = self.text(key).trim().to_ascii_lowercase();
        !matches!(value.as_str(), "" | "0" | "no" | "false" | "none")
    }

    /// Returns a flag that allows a loss. [`Self::flag`], like Docker, takes any unknown word for true.
    pub fn consent(&self, key: &str) -> Result<bool> {
        let read = |text: &str| match text.trim().to_ascii_lowercase().as_str() {
            "yes" | "y" | "on" => Ok(true),
            "no" | "n" | "off" | "none" | "null" | "undefined" => Ok(false),
            other => values::boolean(other),
        };
        Ok(self.parsed(key, read)?.unwrap_or(false))
    }

    /// Returns a flag that is set unless the client says otherwise.
    pub fn flag_or_true(&self, key: &str) -> bool {
        self.text(key).is_empty() || self.flag(key)
    }

    pub fn parsed<T, E: Display>(
        &self,
        key: &str,
        parse: impl Fn(&str) -> std::result::Result<T, E>,
    ) -> Result<Option<T>> {
        let text = self.text(key);
        let invalid = |why| Error::invalid(format!("invalid {key} {:?}: {why}", shown(text)));
        (!text.is_empty()).then(|| parse(text).map_err(invalid)).transpose()
    }

    pub fn number<T: FromStr<Err: Display>>(&self, key: &str) -> Result<Option<T>> {
        self.parsed(key, str::parse)
    }

    /// Returns the version of the object that an update is based on.
    pub fn object_version(&self) -> Result<u64> {
        self.number("version")?.ok_or_else(|| Error::invalid("the parameter version is missing"))
    }

    /// Returns the filters, given as `{"id": {"x": true}}` or `{"id": ["x"]}`.
    pub fn filters(&self) -> Result<Vec<(String, String)>> {
        Ok(self.parsed("filters", filters)?.unwrap_or_default())
    }
}

fn filters(text: &str) -> serde_json::Result<Vec<(String, String)>> {
    let by_key: Option<serde_json::Map<String, Value>> = serde_json::from_str(text)?;
    let mut pairs = Vec::new();
    for (key, values) in by_key.into_iter().flatten() {
        let values: Vec<String> = match values {
            Value::Object(set) => set.keys().cloned().collect(),
            Value::Null => Vec::new(),
            list => serde_json::from_value(list)?,
        };
        pairs.extend(values.into_iter().map(|value| (key.clone(), value)));
    }
    Ok(pairs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_is_optional() {
        assert_eq!(split_version("/v1.24/images/a/b/json"), (24, "/images/a/b/json"));
        assert_eq!(split_version("/volumes/v1.2"), (VERSION, "/volumes/v1.2"));
        assert!(check_version(23).is_err() && check_version(45).is_err());
    }

    #[test]
    fn filters_are_sets_or_lists() {
        for text in [r#"filters={"label":{"a%3Db+c":true}}"#, r#"filters={"label":["a=b%20c"]}"#] {
            assert_eq!(Query::new(text).filters().unwrap(), [("label".into(), "a=b c".into())]);
        }
        assert!(Query::new(r#"filters={"label":1}"#).filters().is_err());
    }

    #[test]
    fn unknown_word_is_no_consent() {
        let found = ["v=True", "v=off", "v=", "v=flase"].map(|it| Query::new(it).consent("v").ok());
        assert_eq!(found, [Some(true), Some(false), Some(false), None]);
    }

    #[test]
    fn times_keep_their_nanoseconds() {
        assert_eq!(time("1700000000.000000001").unwrap().subsec_nanosecond(), 1);
        assert!(time("10m").unwrap() < Timestamp::now());
        assert!(time("soon").is_err());
    }
}
