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
struct Types(Schema);

impl<'ast> Visit<'ast> for Types {
    fn visit_item(&mut self, item: &'ast Item) {
        match item {
            Item::Struct(item) if is_encoded(&item.attrs) => {
                let name = encoded_name(&item.ident, &item.attrs);
                self.0.entry(name).or_default().extend(names(&item.fields, ""));
            }
            Item::Enum(item) if is_encoded(&item.attrs) => {
                let parts = self.0.entry(encoded_name(&item.ident, &item.attrs)).or_default();
                for variant in &item.variants {
                    let name = encoded_name(&variant.ident, &variant.attrs);
                    parts.extend(names(&variant.fields, &format!("{name}.")));
                    parts.insert(name);
                }
            }
            _ => {}
        }
        syn::visit::visit_item(self, item);
    }
}

/// Returns the name that serde gives to a type, variant or field: `#[serde(rename = "...")]`, or its own.
fn encoded_name(ident: &syn::Ident, attributes: &[Attribute]) -> String {
    let mut name = ident.to_string();
    for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("serde")) {
        attribute
            .parse_nested_meta(|meta| {
                let renamed = meta.path.is_ident("rename");
                if let Ok(value) = meta.value() {
                    let text: syn::LitStr = value.parse()?;
                    if renamed {
                        name = text.value();
                    }
                }
                Ok(())
            })
            .unwrap();
    }
    name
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

fn names(fields: &Fields, prefix: &str) -> Vec<String> {
    let named =
        fields.iter().filter_map(|field| Some(encoded_name(field.ident.as_ref()?, &field.attrs)));
    named.map(|name| format!("{prefix}{name}")).collect()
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

/// Returns the schema of the source files below `dir`.
fn written(dir: &Path) -> Schema {
    let mut files = Vec::new();
    sources(dir, &mut files);
    let mut types = Types::default();
    for file in files {
        types.visit_file(&syn::parse_file(&fs::read_to_string(file).unwrap()).unwrap());
    }
    types.0
}

fn parse(text: &str) -> Schema {
    let line = |line: &str| {
        let mut words = line.split_whitespace().map(str::to_owned);
        (words.next().unwrap(), words.collect())
    };
    text.lines().map(line).collect()
}

/// With `RECORD=FILE`, also writes the schema of this release to that file.
#[test]
fn all_recorded_parts_still_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let now = written(&root.join("src"));
    if let Some(file) = std::env::var_os("RECORD") {
        let lines = now.iter().map(|(name, parts)| {
            let parts: Vec<_> = parts.iter().map(String::as_str).collect();
            format!("{name} {}\n", parts.join(" "))
        });
        fs::write(file, lines.collect::<String>()).unwrap();
    }
    let mut recorded = 0;
    for entry in fs::read_dir(root.join("src/schema")).unwrap() {
        let path = entry.unwrap().path();
        for (name, parts) in parse(&fs::read_to_string(&path).unwrap()) {
            let present = now.get(&name).cloned().unwrap_or_default();
            let lost: Vec<_> = parts.difference(&present).collect();
            assert!(lost.is_empty(), "{name} of {} has lost {lost:?}", path.display());
            recorded += parts.len();
        }
    }
    assert!(recorded > 500, "only {recorded} parts are recorded");
}
