//! The lists of Docker's command line, before they are printed.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

/// Columns of a list: the key for `--format` and the heading.
#[derive(Debug, Clone, Copy)]
pub struct Columns {
    /// Columns of the default table, in order.
    pub shown: &'static [(&'static str, &'static str)],
    /// Columns that are only available in `--format`.
    pub more: &'static [(&'static str, &'static str)],
    /// Key of the column printed by `-q`.
    pub id: &'static str,
}

#[derive(Debug, Clone, Default)]
pub struct Row {
    /// Docker's fields, in the order of Docker's JSON.
    pub fields: Map<String, Value>,
    /// Cells that differ in the default table.
    pub table: BTreeMap<String, String>,
    /// Labels for `{{.Label "key"}}`.
    pub labels: BTreeMap<String, String>,
}

impl Row {
    pub fn new<'a>(fields: impl IntoIterator<Item = (&'a str, String)>) -> Self {
        let fields =
            fields.into_iter().map(|(key, text)| (key.to_owned(), Value::String(text))).collect();
        Self { fields, ..Self::default() }
    }
}
