//! Compares the API of earlier releases with the current one: everything that their clients use
//! must keep its name, number and type.
#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::{DescriptorPool, EnumDescriptor, Kind, MessageDescriptor};
use weft_proto::v1::FILE_DESCRIPTOR_SET;

type Schema = BTreeMap<String, BTreeSet<String>>;

fn message(message: &MessageDescriptor) -> (String, BTreeSet<String>) {
    let fields = message.fields().map(|field| {
        let kind = match field.kind() {
            Kind::Message(kind) => kind.full_name().to_owned(),
            Kind::Enum(kind) => kind.full_name().to_owned(),
            _ => {
                let name = field.field_descriptor_proto().r#type().as_str_name();
                name.trim_start_matches("TYPE_").to_lowercase()
            }
        };
        let many = if field.is_list() || field.is_map() { "*" } else { "" };
        format!("{}={}:{kind}{many}", field.name(), field.number())
    });
    (message.full_name().to_owned(), fields.collect())
}

fn enumeration(kind: &EnumDescriptor) -> (String, BTreeSet<String>) {
    let values = kind.values().map(|value| format!("{}={}", value.name(), value.number()));
    (kind.full_name().to_owned(), values.collect())
}

fn present() -> Schema {
    let pool = DescriptorPool::decode(FILE_DESCRIPTOR_SET).unwrap();
    let star = |streams: bool| if streams { "*" } else { "" };
    let services = pool.services().map(|service| {
        let methods = service.methods().map(|method| {
            format!(
                "{}={}{}:{}{}",
                method.name(),
                method.input().full_name(),
                star(method.is_client_streaming()),
                method.output().full_name(),
                star(method.is_server_streaming())
            )
        });
        (service.full_name().to_owned(), methods.collect())
    });
    let messages = pool.all_messages().map(|found| message(&found));
    messages.chain(pool.all_enums().map(|found| enumeration(&found))).chain(services).collect()
}

/// With `RECORD=FILE`, also writes the API of this release to that file.
#[test]
fn every_part_of_the_api_of_earlier_releases_is_still_there() {
    let (present, nothing) = (present(), BTreeSet::new());
    if let Some(file) = std::env::var_os("RECORD") {
        let own = present.iter().filter(|(name, _)| name.starts_with("weft."));
        let lines = own.map(|(name, parts)| {
            let words: Vec<_> = [name].into_iter().chain(parts).map(String::as_str).collect();
            words.join(" ") + "\n"
        });
        std::fs::write(file, lines.collect::<String>()).unwrap();
    }
    let mut lost = Vec::new();
    let recorded = [
        include_str!("../src/schema/0.1.0.txt"),
        include_str!("../src/schema/0.2.0.txt"),
        include_str!("../src/schema/0.3.0.txt"),
        include_str!("../src/schema/0.4.0.txt"),
        include_str!("../src/schema/0.5.0.txt"),
    ];
    for line in recorded.into_iter().flat_map(str::lines) {
        let mut words = line.split(' ');
        let name = words.next().unwrap();
        let parts = present.get(name).unwrap_or(&nothing);
        lost.extend(
            words.filter(|part| !parts.contains(*part)).map(|part| format!("{name} {part}")),
        );
    }
    assert!(lost.is_empty(), "{lost:#?}");
}
