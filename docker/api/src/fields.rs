//! Reads request bodies as Go does: keys in any letter case, and `null` for anything.
//!
//! Reading a field removes it. A field that is left over with a value is an error, so no setting
//! is ever dropped in silence. Its presence alone means nothing: clients send every field they know.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use weft_docker_types::{
    protobuf::{ProtoDuration, duration},
    text::escape::shown,
};
use weft_image::json;

use crate::error::Error;

/// Maximum number of problems in an error message.
const MAX_ERRORS: usize = 10;

#[derive(Default)]
struct Report {
    errors: Vec<String>,
    warnings: Vec<String>,
}

/// The unread fields of an object. A wrong field is reported at the end and reads as missing.
pub struct Fields<'a> {
    /// Path of the object, with a final dot unless it is the body itself.
    path: String,
    unread: Map<String, Value>,
    /// Whether the keys are data, such as names of networks, whose letter case matters.
    is_map: bool,
    report: &'a mut Report,
}

/// Converts a body, and returns the result with the warnings.
pub fn read<T>(
    body: Value,
    read: impl FnOnce(&mut Fields<'_>) -> T,
) -> Result<(T, Vec<String>), Error> {
    let unread = match body {
        Value::Object(fields) => fields,
        Value::Null => Map::new(),
        _ => return Err(Error::invalid("the request body must be a JSON object")),
    };
    let mut report = Report::default();
    let value =
        Fields { path: String::new(), unread, is_map: false, report: &mut report }.read_all(read);
    match report.errors.is_empty() {
        true => Ok((value, report.warnings)),
        false => Err(Error::invalid(report.errors.join("; "))),
    }
}

/// Returns whether a value is Go's zero value, which asks for nothing.
pub fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(set) => !set,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_zero),
    }
}

fn wrong_type(error: impl std::fmt::Display) -> String {
    weft_docker_types::text::escape::without_password(&error.to_string())
}

impl Fields<'_> {
    fn read_all<T>(mut self, read: impl FnOnce(&mut Fields<'_>) -> T) -> T {
        let result = read(&mut self);
        for (key, value) in std::mem::take(&mut self.unread) {
            if !is_zero(&value) {
                self.refuse(&key, "not supported by Weft");
            }
        }
        result
    }

    fn take(&mut self, key: &str) -> Option<Value> {
        if self.is_map {
            return self.unread.remove(key).filter(|value| !value.is_null());
        }
        let mut last = None;
        self.unread.retain(|given, value| {
            let is_wanted = json::names_field(given, key);
            if is_wanted && !value.is_null() {
                last = Some(value.take());
            }
            !is_wanted
        });
        last
    }

    fn child(&mut self, key: &str, unread: Map<String, Value>) -> Fields<'_> {
        Fields {
            path: format!("{}{}.", self.path, shown(key)),
            unread,
            is_map: false,
            report: self.report,
        }
    }

    pub fn refuse(&mut self, key: &str, reason: &str) {
        if self.report.errors.len() < MAX_ERRORS {
            self.report.errors.push(format!("{}{}: {reason}", self.path, shown(key)));
        }
    }

    pub fn warn(&mut self, key: &str, reason: &str) {
        self.report.warnings.push(format!("{}{key} has no effect: {reason}", self.path));
    }

    pub fn remark(&mut self, warning: String) {
        self.report.warnings.push(warning);
    }

    /// Accepts a setting with a warning.
    pub fn ignore(&mut self, key: &str, reason: &str) {
        if self.take(key).is_some_and(|value| !is_zero(&value)) {
            self.warn(key, reason);
        }
    }

    /// Accepts fields that ask nothing of the daemon: the client's own notes, and results of an
    /// earlier inspection.
    pub fn skip(&mut self, keys: &[&str]) {
        for key in keys {
            self.take(key);
        }
    }

    /// Accepts a setting if it names what Weft does anyway.
    pub fn only(&mut self, key: &str, supported: impl Into<Value>) {
        let supported = supported.into();
        if self.take(key).is_some_and(|value| !is_zero(&value) && value != supported) {
            self.refuse(key, &format!("only {supported} is supported by Weft"));
        }
    }

    /// Returns the keys of the unread fields, for objects that are maps.
    pub fn keys(&mut self) -> Vec<String> {
        self.is_map = true;
        self.unread.keys().cloned().collect()
    }

    pub fn check<T>(&mut self, key: &str, result: Result<T, String>) -> Option<T> {
        result.map_err(|reason| self.refuse(key, &reason)).ok()
    }

    pub fn optional<T: DeserializeOwned>(&mut self, key: &str) -> Option<T> {
        let value = json::from_value(self.take(key)?);
        self.check(key, value.map_err(wrong_type))
    }

    pub fn get<T: DeserializeOwned + Default>(&mut self, key: &str) -> T {
        self.optional(key).unwrap_or_default()
    }

    pub fn text(&mut self, key: &str) -> String {
        self.get(key)
    }

    /// Reads a list of strings, or a single string instead.
    pub fn optional_words(&mut self, key: &str) -> Option<Vec<String>> {
        let words = match self.take(key)? {
            Value::String(word) => Ok(vec![word]),
            list => json::from_value(list).map_err(wrong_type),
        };
        self.check(key, words)
    }

    pub fn words(&mut self, key: &str) -> Vec<String> {
        self.optional_words(key).unwrap_or_default()
    }

    /// Reads a set, which Go writes as `{"a": {}}`.
    pub fn set(&mut self, key: &str) -> Vec<String> {
        self.get::<Map<String, Value>>(key).keys().cloned().collect()
    }

    /// Reads a duration in nanoseconds.
    pub fn duration(&mut self, key: &str) -> Option<ProtoDuration> {
        self.optional(key).map(|nanos| duration(Duration::from_nanos(nanos)))
    }

    /// Reads a duration whose zero means the default.
    pub fn nonzero_duration(&mut self, key: &str) -> Option<ProtoDuration> {
        self.duration(key).filter(|span| *span != ProtoDuration::default())
    }

    /// Parses a string, unless it is empty.
    pub fn parsed<T>(&mut self, key: &str, parse: impl Fn(&str) -> Result<T, String>) -> Option<T> {
        let text = Some(self.text(key)).filter(|text| !text.is_empty())?;
        self.check(key, parse(&text))
    }

    /// Parses each string of a list.
    pub fn each<T>(&mut self, key: &str, parse: impl Fn(&str) -> Result<T, String>) -> Vec<T> {
        self.words(key).iter().filter_map(|text| self.check(key, parse(text))).collect()
    }

    /// Reads an object, if it is present.
    pub fn object<T>(&mut self, key: &str, read: impl FnOnce(&mut Fields<'_>) -> T) -> Option<T> {
        let fields = self.optional(key)?;
        Some(self.child(key, fields).read_all(read))
    }

    /// Reads an object; a missing one is empty.
    pub fn within<T>(&mut self, key: &str, read: impl FnOnce(&mut Fields<'_>) -> T) -> T {
        let fields = self.get(key);
        self.child(key, fields).read_all(read)
    }

    /// Reads a list of objects.
    pub fn list<T>(&mut self, key: &str, mut read: impl FnMut(&mut Fields<'_>) -> T) -> Vec<T> {
        let items = self.get::<Vec<Map<String, Value>>>(key).into_iter().enumerate();
        items
            .map(|(at, item)| self.child(&format!("{key}[{at}]"), item).read_all(&mut read))
            .collect()
    }
}
