//! Levels of the replicated state, and the parts of it that the previous release lacks.
//!
//! Nodes of the previous release work in a cluster until all are upgraded. They reject what they do
//! not know, so the leader has to know what is new: all that `schema/previous.txt` does not list.

mod parts;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use serde::Serialize;

pub use parts::Part;

/// Form of the replicated state. Each minor release has one, from 0 on.
pub type Level = u32;

pub const LEVEL: Level = 5;
/// The lowest level at which the managers decide anything, and of which nodes can take part.
pub const PREVIOUS: Level = LEVEL - 1;

pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Returns the first release that supports a level.
pub fn release(level: Level) -> String {
    format!("0.{}.0", level.saturating_add(1))
}

/// Returns the level of a daemon with this version; at most [`LEVEL`].
pub fn level_of(version: &str) -> Level {
    match numbers(version) {
        Some([0, minor, _]) => minor.saturating_sub(1).min(LEVEL),
        Some(_) => LEVEL,
        None => 0,
    }
}

/// Parses `1.2.3-rc1` into its three numbers.
fn numbers(version: &str) -> Option<[u32; 3]> {
    let mut parts = version.split(['-', '+']).next()?.splitn(3, '.').map(|part| part.parse().ok());
    Some([parts.next()??, parts.next()??, parts.next()??])
}

/// Returns whether a field can be omitted, so that the previous release gets only those in use.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Returns the first part of `value` that the previous release does not know.
pub fn new_part(value: &impl Serialize) -> Option<Part> {
    let mut first = None;
    parts::visit(value, &mut |part| first = first.or_else(|| is_new(&part).then_some(part)));
    first
}

/// Nodes describe themselves again in each session, so managers that skipped a field learn it
/// later.
const REPEATED: [&str; 2] = ["NodeDescription", "NodeVolumes"];

type Schema = BTreeMap<&'static str, BTreeSet<(&'static str, &'static str)>>;

/// Each line of the file has a type and its parts: `field`, `Variant` or `Variant.field`.
static RECORDED: LazyLock<Schema> = LazyLock::new(|| {
    let line = |line: &'static str| {
        let mut words = line.split_whitespace();
        let parts = |word: &'static str| word.split_once('.').unwrap_or(("", word));
        Some((words.next()?, words.map(parts).collect()))
    };
    include_str!("schema/previous.txt").lines().filter_map(line).collect()
});

/// A type that is not recorded is as new as the part that refers to it, or is of another crate.
fn is_new(part: &Part) -> bool {
    !REPEATED.contains(&part.type_name)
        && RECORDED.get(part.type_name).is_some_and(|it| !it.contains(&(part.variant, part.name)))
}

#[cfg(test)]
mod tests {
    use serde::{
        Serializer,
        ser::{SerializeStruct as _, SerializeStructVariant as _},
    };

    use super::*;

    /// A value that has one part.
    struct Only(Part);

    impl Serialize for Only {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            let Part { type_name, variant, name } = self.0;
            if !variant.is_empty() {
                let mut fields = serializer.serialize_struct_variant(type_name, 0, variant, 1)?;
                fields.serialize_field(name, &())?;
                return fields.end();
            }
            if name.starts_with(char::is_uppercase) {
                return serializer.serialize_unit_variant(type_name, 0, name);
            }
            let mut fields = serializer.serialize_struct(type_name, 1)?;
            fields.serialize_field(name, &())?;
            fields.end()
        }
    }

    #[test]
    fn only_an_unrecorded_part_is_new() {
        let mut checked = 0;
        for (&type_name, parts) in RECORDED.iter().filter(|(name, _)| !REPEATED.contains(name)) {
            for &(variant, name) in parts {
                assert_eq!(new_part(&Only(Part { type_name, variant, name })), None);
                checked += 1;
            }
            let unrecorded = Part { type_name, variant: "", name: "unrecorded" };
            assert_eq!(new_part(&Only(unrecorded)), Some(unrecorded));
        }
        assert!(checked > 500, "only {checked} parts are recorded");
    }

    #[test]
    fn description_of_a_node_may_have_any_field() {
        let part = Part { type_name: "NodeDescription", variant: "", name: "unrecorded" };
        assert_eq!(new_part(&Only(part)), None);
    }

    #[test]
    fn versions_have_levels() {
        assert_eq!([VERSION, "0.99.0", "99.0.0"].map(level_of), [LEVEL; 3]);
        assert_eq!(["", "0.3", "0.1.7-rc1", "0.3.2"].map(level_of), [0, 0, 0, 2]);
        assert_eq!([PREVIOUS, LEVEL].map(|level| level_of(&release(level))), [PREVIOUS, LEVEL]);
        assert_eq!(numbers(VERSION).unwrap()[..2], numbers(&release(LEVEL)).unwrap()[..2]);
    }
}
