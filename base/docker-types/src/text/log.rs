//! The details of log records.

use std::collections::BTreeMap;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use weft_proto::v1;

/// Returns the details of a record, and `more`, in Docker's form: `a=1,b=x+y`.
pub fn details(record: &v1::LogRecord, more: &[(&str, &str)]) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b' ');
    let escape = |text| utf8_percent_encode(text, ESCAPED).to_string().replace(' ', "+");
    let own = record.labels.iter().chain(&record.env).map(|(key, value)| (&**key, &**value));
    let all: BTreeMap<&str, &str> = own.chain(more.iter().copied()).collect();
    let pairs = all.into_iter().map(|(key, value)| format!("{}={}", escape(key), escape(value)));
    pairs.collect::<Vec<_>>().join(",")
}
