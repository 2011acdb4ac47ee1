//! Compares the recorded schemas with the current types: everything that a release has stored must
//! stay readable.
#![allow(clippy::unwrap_used)]

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use syn::{Attribute, Fields, Item, visit::Visit};

type Schema = BTreeMap<String, BTreeSet<String>>;

/// Collects the types that are stored or sent.
#[derive(Default)]
struct Types {
    parts: Schema,
    /// The fields that must be present when they are read, or are written with their default.
    always_there: Schema,
}

impl Types {
    fn add(&mut self, name: &str, attributes: &[Attribute], fields: &Fields, prefix: &str) {
        let parts = self.parts.entry(name.to_owned()).or_default();
        for field in fields {
            let Some(ident) = &field.ident else { continue };
            let part = format!("{prefix}{}", encoded_name(ident, &field.attrs));
            let has = |key| options(&field.attrs).contains_key(key);
            let has_default = has("default") || options(attributes).contains_key("default");
            if !(has_default && has("skip_serializing_if") || has("skip")) {
                self.always_there.entry(name.to_owned()).or_default().insert(part.clone());
            }
            parts.insert(part);
        }
    }
}

impl<'ast> Visit<'ast> for Types {
    fn visit_item(&mut self, item: &'ast Item) {
        match item {
            Item::Struct(item) if is_encoded(&item.attrs) => {
                self.add(&encoded_name(&item.ident, &item.attrs), &item.attrs, &item.fields, "");
            }
            Item::Enum(item) if is_encoded(&item.attrs) => {
                let name = encoded_name(&item.ident, &item.attrs);
                for variant in &item.variants {
                    let part = encoded_name(&variant.ident, &variant.attrs);
                    self.add(&name, &[], &variant.fields, &format!("{part}."));
                    self.parts.entry(name.clone()).or_default().insert(part);
                }
            }
            _ => {}
        }
        syn::visit::visit_item(self, item);
    }
}

/// Returns the name that serde gives to a type, variant or field: `#[serde(rename = "...")]`, or its own.
fn encoded_name(ident: &syn::Ident, attributes: &[Attribute]) -> String {
    options(attributes).remove("rename").unwrap_or_else(|| ident.to_string())
}

/// Returns the options in `#[serde(...)]` with their values.
fn options(attributes: &[Attribute]) -> BTreeMap<String, String> {
    let mut options = BTreeMap::new();
    for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("serde")) {
        attribute
            .parse_nested_meta(|meta| {
                let text =
                    meta.value().ok().map(|value| value.parse::<syn::LitStr>()).transpose()?;
                let text = text.map(|text| text.value()).unwrap_or_default();
                options.insert(meta.path.require_ident()?.to_string(), text);
                Ok(())
            })
            .unwrap();
    }
    options
}

fn is_encoded(attributes: &[Attribute]) -> bool {
    let mut found = false;
    for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("derive")) {
        attribute
            .parse_nested_meta(|derived| {
                found |= derived.path.is_ident("Serialize");
                Ok(())
            })
            .unwrap();
    }
    found
}

fn sources(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

/// Returns the types in the source files below `dir`.
fn written(dir: &Path) -> Types {
    let mut files = Vec::new();
    sources(dir, &mut files);
    let mut types = Types::default();
    for file in files {
        types.visit_file(&syn::parse_file(&fs::read_to_string(file).unwrap()).unwrap());
    }
    types
}

fn parse(text: &str) -> Schema {
    let line = |line: &str| {
        let mut words = line.split_whitespace().map(str::to_owned);
        (words.next().unwrap(), words.collect())
    };
    text.lines().map(line).collect()
}

const PREVIOUS: &str = include_str!("../src/schema/previous.txt");

/// With `RECORD=FILE`, also writes the schema of this release to that file.
#[test]
fn all_recorded_parts_still_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let now = written(&root.join("src")).parts;
    if let Some(file) = std::env::var_os("RECORD") {
        let lines = now.iter().map(|(name, parts)| {
            let parts: Vec<_> = parts.iter().map(String::as_str).collect();
            format!("{name} {}\n", parts.join(" "))
        });
        fs::write(file, lines.collect::<String>()).unwrap();
    }
    // The decoder skips these. See `RETIRED_FIELDS` of the migrations, and `REPEATED`.
    let retired = [
        ("ClusterSpec", "from_0_2"),
        ("NodeDescription", "asks_for_0_2"),
        ("NodeDescription", "compatibility"),
        ("NodeDescription", "from_0_2"),
    ];
    let mut recorded = 0;
    for (name, parts) in parse(PREVIOUS) {
        let present = now.get(&name).cloned().unwrap_or_default();
        let lost = parts.difference(&present).filter(|part| !retired.contains(&(&name, part)));
        let lost = Vec::from_iter(lost);
        assert!(lost.is_empty(), "{name} has lost {lost:?}");
        recorded += parts.len();
    }
    assert!(recorded > 500, "only {recorded} parts are recorded");
}

#[test]
fn new_fields_have_a_default_and_are_not_written_with_it() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let recorded = parse(PREVIOUS);
    let mut wrong = Vec::new();
    for (name, fields) in written(&source).always_there {
        // Earlier releases have stored no value of a new type or variant.
        let Some(known) = recorded.get(&name) else { continue };
        let is_stored =
            |field: &&String| field.split_once('.').is_none_or(|it| known.contains(it.0));
        wrong.extend(fields.difference(known).filter(is_stored).map(|it| format!("{name}.{it}")));
    }
    let attribute = r#"#[serde(default, skip_serializing_if = "is_default")]"#;
    assert!(wrong.is_empty(), "earlier releases do not know {wrong:?}: add {attribute}");
}
