//! Reads Docker's objects as Go does: keys in any letter case, and `null` for anything.
//!
//! A key that no field takes is an error if it has a value, so no setting is ever dropped in
//! silence. Its presence alone means nothing: clients send every key they know.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use weft_image::json::names_field;

use crate::{
    report::{Report, is_zero},
    text::escape::without_password,
};

/// Reads the body of a request and converts it. Returns the result with the warnings, or a message
/// with all errors of both steps.
pub fn request<T: Object, R>(
    body: Value,
    convert: impl FnOnce(T, &mut Report) -> R,
) -> Result<(R, Vec<String>), String> {
    let mut report = Report::default();
    let object = read_or_default(body, &mut report)
        .map_err(|_| "the request body must be a JSON object".to_owned())?;
    let result = convert(object, &mut report);
    report.finish().map(|warnings| (result, warnings))
}

/// Reads an answer of Docker. Returns the object, and the values that did not fit with their paths.
pub fn answer<T: Read>(value: Value) -> (T, Vec<(String, Value)>) {
    let mut report = Report::default();
    (read_or_default(value, &mut report).unwrap_or_default(), report.unread)
}

/// Decodes either alphabet of base64, with or without padding.
pub fn base64(text: &str) -> Result<Vec<u8>, String> {
    let text = text.replace('+', "-").replace('/', "_").replace(['=', '\r', '\n'], "");
    BASE64_URL_SAFE_NO_PAD.decode(text).map_err(|_| "expected base64".into())
}

/// A struct that [`objects!`](crate::objects) declares with `: Read`.
pub trait Object: Default {
    fn take(fields: &mut Fields<'_>) -> Self;
}

/// The keys of an object that no field has taken yet.
pub struct Fields<'a> {
    unread: Map<String, Value>,
    report: &'a mut Report,
}

impl Fields<'_> {
    /// Takes a key. A value of the wrong type is reported, and reads as missing.
    pub fn get<T: Read>(&mut self, key: &str) -> T {
        match self.remove(key) {
            word @ Value::String(_) if T::IS_WORDS => member(key, vec![word].into(), self.report),
            value => member(key, value, self.report),
        }
    }

    /// Takes a key without looking at its value.
    pub fn skip<T: Default>(&mut self, key: &str) -> T {
        self.remove(key);
        T::default()
    }

    /// Removes all spellings of a key, and returns the last value that is not `null`.
    fn remove(&mut self, key: &str) -> Value {
        let mut last = Value::Null;
        self.unread.retain(|given, value| {
            let is_wanted = names_field(given, key);
            if is_wanted && !value.is_null() {
                last = value.take();
            }
            !is_wanted
        });
        last
    }
}

/// The type of a field.
pub trait Read: Default {
    const IS_TEXT: bool = false;
    /// Whether this is a list of strings, for which a field may have a single string instead.
    const IS_WORDS: bool = false;

    /// Converts a value that is not `null`, or returns why its type is wrong.
    fn read(value: Value, report: &mut Report) -> Result<Self, String>;
}

fn read_or_default<T: Read>(value: Value, report: &mut Report) -> Result<T, String> {
    if value.is_null() { Ok(T::default()) } else { T::read(value, report) }
}

fn member<T: Read>(key: &str, value: Value, report: &mut Report) -> T {
    report.within(key, |report| read_or_default(value, report)).unwrap_or_else(|reason| {
        report.leave(key, true.into(), &without_password(&reason));
        T::default()
    })
}

fn typed<T: DeserializeOwned>(value: Value) -> Result<T, String> {
    serde_json::from_value(value).map_err(|error| error.to_string())
}

impl<T: Object> Read for T {
    fn read(value: Value, report: &mut Report) -> Result<Self, String> {
        let mut fields = Fields { unread: typed(value)?, report };
        let object = T::take(&mut fields);
        for (key, value) in fields.unread.into_iter().filter(|(_, value)| !is_zero(value)) {
            report.leave(&key, value, Report::UNSUPPORTED);
        }
        Ok(object)
    }
}

macro_rules! scalars {
    ($($type:ty),*) => {$(
        impl Read for $type {
            fn read(value: Value, _: &mut Report) -> Result<Self, String> {
                typed(value)
            }
        }
    )*};
}

scalars!(bool, i8, i32, i64, u16, u32, u64, f32, f64, [u32; 2], Value);

impl Read for String {
    const IS_TEXT: bool = true;

    fn read(value: Value, _: &mut Report) -> Result<Self, String> {
        typed(value)
    }
}

impl<T: Read> Read for Option<T> {
    const IS_WORDS: bool = T::IS_WORDS;

    fn read(value: Value, report: &mut Report) -> Result<Self, String> {
        T::read(value, report).map(Some)
    }
}

impl<T: Read> Read for Vec<T> {
    const IS_WORDS: bool = T::IS_TEXT;

    fn read(value: Value, report: &mut Report) -> Result<Self, String> {
        let items = typed::<Vec<Value>>(value)?.into_iter().enumerate();
        items.map(|(at, item)| report.item(at, |report| read_or_default(item, report))).collect()
    }
}

/// The keys of a map are data, so their letter case matters.
impl<T: Read> Read for BTreeMap<String, T> {
    fn read(value: Value, report: &mut Report) -> Result<Self, String> {
        Ok(Ordered::read(value, report)?.0.into_iter().collect())
    }
}

/// A map that keeps the order of its keys.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Ordered<T>(pub Vec<(String, T)>);

impl<T: Read> Read for Ordered<T> {
    fn read(value: Value, report: &mut Report) -> Result<Self, String> {
        let entries = typed::<Map<String, Value>>(value)?.into_iter().map(|(key, value)| {
            let value = match T::IS_TEXT {
                true => {
                    read_or_default(value, report).map_err(|why| format!("{key:.64}: {why}"))?
                }
                false => member(&key, value, report),
            };
            Ok((key, value))
        });
        entries.collect::<Result<_, _>>().map(Self)
    }
}

impl<T: serde::Serialize> serde::Serialize for Ordered<T> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(key, value)| (key, value)))
    }
}

/// Flattened, a JSON map takes all keys that the fields before it have left.
impl Object for Map<String, Value> {
    fn take(fields: &mut Fields<'_>) -> Self {
        std::mem::take(&mut fields.unread)
    }
}

/// The body of a request that has no settings.
impl Object for () {
    fn take(_: &mut Fields<'_>) {}
}
