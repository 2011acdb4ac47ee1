//! Collects the errors and warnings of a request, each with the path of its setting.

use serde_json::Value;

use crate::text::escape::shown;

/// Maximum number of problems in an error message.
const MAX_ERRORS: usize = 10;

/// The problems of a request. A key that a method takes is only the name in the message.
#[derive(Default)]
pub struct Report {
    /// Path of the current value; empty for the body itself.
    path: String,
    errors: Vec<String>,
    warnings: Vec<String>,
    /// The values that no field has taken, by their paths.
    pub(crate) unread: Vec<(String, Value)>,
}

impl Report {
    pub const UNSUPPORTED: &str = "not supported by Weft";

    /// Converts the object that has the key.
    pub fn within<R>(&mut self, key: &str, convert: impl FnOnce(&mut Self) -> R) -> R {
        self.at(self.path_of(&shown(key)), convert)
    }

    /// Converts the object that has the key, if it is present.
    pub fn object<T, R>(
        &mut self,
        key: &str,
        object: Option<T>,
        convert: impl FnOnce(T, &mut Self) -> R,
    ) -> Option<R> {
        object.map(|object| self.within(key, |report| convert(object, report)))
    }

    /// Converts each object of the list that has the key.
    pub fn list<T, R>(
        &mut self,
        key: &str,
        items: Vec<T>,
        mut convert: impl FnMut(T, &mut Self) -> R,
    ) -> Vec<R> {
        self.within(key, |report| {
            let items = items.into_iter().enumerate();
            items.map(|(at, item)| report.item(at, |report| convert(item, report))).collect()
        })
    }

    pub fn refuse(&mut self, key: &str, reason: &str) {
        if self.errors.len() < MAX_ERRORS {
            self.errors.push(format!("{}: {reason}", self.path_of(&shown(key))));
        }
    }

    pub fn warn(&mut self, key: &str, reason: &str) {
        self.remark(format!("{} has no effect: {reason}", self.path_of(key)));
    }

    pub fn remark(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    /// Refuses a setting unless it is zero.
    pub fn unsupported(&mut self, key: &str, value: impl Into<Value>) {
        if !is_zero(&value.into()) {
            self.refuse(key, Self::UNSUPPORTED);
        }
    }

    /// Accepts a setting if it is zero or names what Weft does anyway.
    pub fn only(&mut self, key: &str, value: &Value, supported: impl Into<Value>) {
        let supported = supported.into();
        if !is_zero(value) && *value != supported {
            self.refuse(key, &format!("only {supported} is supported by Weft"));
        }
    }

    pub fn check<T>(&mut self, key: &str, result: Result<T, impl ToString>) -> Option<T> {
        result.map_err(|reason| self.refuse(key, &reason.to_string())).ok()
    }

    /// Parses a string, unless it is empty.
    pub fn parsed<T>(
        &mut self,
        key: &str,
        text: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Option<T> {
        if text.is_empty() { None } else { self.check(key, parse(text)) }
    }

    pub fn each<T, E: ToString>(
        &mut self,
        key: &str,
        texts: &[String],
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Vec<T> {
        texts.iter().filter_map(|text| self.check(key, parse(text))).collect()
    }

    /// Returns the value that a word stands for, in any letter case; the default if it is empty.
    pub fn choice<T: Copy + Default>(&mut self, key: &str, text: &str, choices: &[(&str, T)]) -> T {
        let parse = |text: &str| {
            let found = choices.iter().find(|(word, _)| word.eq_ignore_ascii_case(text));
            found.map(|(_, value)| *value).ok_or_else(|| {
                let words: Vec<_> = choices.iter().map(|(word, _)| *word).collect();
                format!("{:?}: expected {}", shown(text), words.join(", "))
            })
        };
        self.parsed(key, text, parse).unwrap_or_default()
    }

    /// Refuses a value that no field has taken.
    pub(crate) fn leave(&mut self, key: &str, value: Value, reason: &str) {
        self.refuse(key, reason);
        self.unread.push((self.path_of(key), value));
    }

    pub(crate) fn item<R>(&mut self, index: usize, convert: impl FnOnce(&mut Self) -> R) -> R {
        self.at(format!("{}[{index}]", self.path), convert)
    }

    /// Returns the warnings, or the message with the errors.
    pub(crate) fn finish(self) -> Result<Vec<String>, String> {
        if self.errors.is_empty() { Ok(self.warnings) } else { Err(self.errors.join("; ")) }
    }

    fn at<R>(&mut self, path: String, convert: impl FnOnce(&mut Self) -> R) -> R {
        let outer = std::mem::replace(&mut self.path, path);
        let result = convert(self);
        self.path = outer;
        result
    }

    fn path_of(&self, key: &str) -> String {
        if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) }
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
