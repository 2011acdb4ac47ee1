//! Compares the API of the previous release with the current one: everything that its clients use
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

/// Returns whether a field is one that only nodes have sent, and whose number is reserved.
fn is_retired(message: &str, field: &str) -> bool {
    let pool = DescriptorPool::decode(FILE_DESCRIPTOR_SET).unwrap();
    let number = field.split(['=', ':']).nth(1).and_then(|number| number.parse().ok());
    pool.get_message_by_name(message).zip(number).is_some_and(|(message, number)| {
        message.parent_file().name().ends_with("internal.proto")
            && message.reserved_ranges().any(|range| range.contains(&number))
    })
}

/// With `RECORD=FILE`, also writes the API of this release to that file.
#[test]
fn every_part_of_the_api_of_the_previous_release_is_still_there() {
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
    for line in include_str!("../src/schema/previous.txt").lines() {
        let mut words = line.split(' ');
        let name = words.next().unwrap();
        let parts = present.get(name).unwrap_or(&nothing);
        lost.extend(
            words
                .filter(|part| !parts.contains(*part) && !is_retired(name, part))
                .map(|part| format!("{name} {part}")),
        );
    }
    assert!(lost.is_empty(), "{lost:#?}");
}
