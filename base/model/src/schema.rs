//! Schema of the replicated types: which release introduced which part.
//!
//! A release ignores unknown fields, but rejects unknown variants, so the leader has to know what
//! each value requires. The fields and variants of every release are recorded in
//! `schema/RELEASE.txt`; parts that are in none of these files belong to the release under
//! development.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::LazyLock,
};

use serde::{Serialize, Serializer, ser};

/// Index in the list of releases that changed the schema; 0 is 0.1.0.
pub type Level = u32;

/// Earlier releases with their schemas, oldest first.
const RECORDED: [(&str, &str); 4] = [
    ("0.1.0", include_str!("schema/0.1.0.txt")),
    ("0.2.0", include_str!("schema/0.2.0.txt")),
    ("0.3.0", include_str!("schema/0.3.0.txt")),
    ("0.4.0", include_str!("schema/0.4.0.txt")),
];

pub const LEVEL: Level = RECORDED.len() as Level;

pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Returns the first release that supports a level.
pub fn release(level: Level) -> &'static str {
    RECORDED.get(level as usize).map_or(VERSION, |(version, _)| *version)
}

/// Returns the schema level of a daemon with this version; at most the level of this release.
pub fn level_of(version: &str) -> Level {
    let Some(version) = numbers(version) else { return 0 };
    let since = |level: &Level| numbers(release(*level)).is_some_and(|first| first <= version);
    (0..=LEVEL).rev().find(since).unwrap_or(0)
}

/// Parses `0.2.1-rc1` into its three numbers.
fn numbers(version: &str) -> Option<[u32; 3]> {
    let mut parts = version.split(['-', '+']).next()?.splitn(3, '.').map(|part| part.parse().ok());
    Some([parts.next()??, parts.next()??, parts.next()??])
}

/// Returns whether a new field can be omitted: older releases only get those in use.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A field or variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Part {
    pub type_name: &'static str,
    /// Variant that contains the field; empty for a struct.
    pub variant: &'static str,
    /// Name of the field or variant.
    pub name: &'static str,
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name.replace('_', " "))
    }
}

/// Returns the highest level that `value` requires, with the part that requires it. Parts that are
/// omitted because of their default value require nothing.
pub fn needs(value: &impl Serialize) -> Option<(Level, Part)> {
    let mut newest: Option<(Level, Part)> = None;
    let mut see = |part: Part| {
        let level = cached_level(&part);
        if level > newest.map_or(0, |(level, _)| level) {
            newest = Some((level, part));
        }
    };
    // The visitor itself never fails. A value that cannot be encoded is rejected when it is
    // encoded.
    let _ = value.serialize(Visitor(&mut see));
    newest
}

/// Nodes describe themselves again in each session, so managers that skipped a field learn it
/// later.
const REPEATED: [&str; 2] = ["NodeDescription", "NodeVolumes"];

/// Fields of assignments that a node of an earlier release skips without harm: it then behaves as
/// that release always has. They are derived, and never in the log.
const ADVISORY: &[(&str, &str)] = &[
    ("AddressItem", "second"),
    ("ReachItem", "second"),
    ("MoveItem", "paths"),
    ("NodeItem", "copies"),
    ("NodeItem", "databases"),
    ("ClusterItem", "no_vxlan"),
    ("EndpointItem", "other_subnets"),
    ("ClusterItem", "manager_ids"),
    ("EndpointItem", "starting"),
    ("EndpointItem", "hostname"),
    ("ServiceItem", "stack"),
    ("ServiceItem", "ports"),
    ("ServiceNames", "audience"),
    ("RoutesItem", "draining"),
    ("ClusterItem", "host_addresses"),
    ("ClusterItem", "interfaces"),
    ("Change", "host_addresses"),
    ("EndpointItem", "has_node_name"),
    // In the log, but only a default depends on it.
    ("Cluster", "founded"),
    // In snapshots, but only a warning depends on it.
    ("Cluster", "former_backups"),
    // In the log, as a part of a node's description.
    ("BrokenPath", "lossy"),
];

type Schema = BTreeMap<&'static str, BTreeSet<(&'static str, &'static str)>>;

static SCHEMAS: LazyLock<Vec<Schema>> =
    LazyLock::new(|| RECORDED.iter().map(|(_, text)| parse(text)).collect());

/// Parses a recorded schema. Each line has a type and its parts: `field`, `Variant` or
/// `Variant.field`.
fn parse(text: &'static str) -> Schema {
    let line = |line: &'static str| {
        let mut words = line.split_whitespace();
        let parts = |word: &'static str| word.split_once('.').unwrap_or(("", word));
        Some((words.next()?, words.map(parts).collect()))
    };
    text.lines().filter_map(line).collect()
}

/// Returns the level of a part. Every proposal has dozens, so they are looked up by the addresses
/// and lengths of their static names instead of by their texts.
fn cached_level(part: &Part) -> Level {
    thread_local! {
        static LEVELS: RefCell<BTreeMap<[(usize, usize); 3], Level>> = RefCell::default();
    }
    let key = [part.name, part.type_name, part.variant].map(|it| (it.as_ptr().addr(), it.len()));
    LEVELS.with_borrow_mut(|levels| *levels.entry(key).or_insert_with(|| level_of_part(part)))
}

fn level_of_part(part: &Part) -> Level {
    if REPEATED.contains(&part.type_name) || ADVISORY.contains(&(part.type_name, part.name)) {
        return 0;
    }
    let of_type = SCHEMAS.iter().position(|schema| schema.contains_key(part.type_name));
    let of_part = SCHEMAS.iter().position(|schema| {
        schema.get(part.type_name).is_some_and(|parts| parts.contains(&(part.variant, part.name)))
    });
    // The first parts of a type have the level of the part that refers to it. So do those of a type
    // of another crate.
    if of_part == of_type { 0 } else { of_part.map_or(LEVEL, |level| level as Level) }
}

/// Serializer that passes every part of a value to a function, and writes nothing.
struct Visitor<'a>(&'a mut dyn FnMut(Part));

/// Serializer for the parts of one struct, tuple, list or map.
struct Parts<'a> {
    see: &'a mut dyn FnMut(Part),
    type_name: &'static str,
    variant: &'static str,
}

#[derive(Debug)]
struct EncodeError;

impl fmt::Display for EncodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the value cannot be encoded")
    }
}

impl std::error::Error for EncodeError {}

impl ser::Error for EncodeError {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self
    }
}

impl<'a> Visitor<'a> {
    fn parts(
        self,
        type_name: &'static str,
        variant: &'static str,
    ) -> Result<Parts<'a>, EncodeError> {
        if !variant.is_empty() {
            (self.0)(Part { type_name, variant: "", name: variant });
        }
        Ok(Parts { see: self.0, type_name, variant })
    }
}

impl Parts<'_> {
    fn inner<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), EncodeError> {
        value.serialize(Visitor(self.see))
    }

    fn field<T: Serialize + ?Sized>(
        &mut self,
        name: &'static str,
        value: &T,
    ) -> Result<(), EncodeError> {
        (self.see)(Part { type_name: self.type_name, variant: self.variant, name });
        self.inner(value)
    }
}

macro_rules! nothing {
    ($($name:ident: $type:ty),* $(,)?) => {$(
        fn $name(self, _: $type) -> Result<(), EncodeError> {
            Ok(())
        }
    )*};
}

impl<'a> Serializer for Visitor<'a> {
    type Ok = ();
    type Error = EncodeError;
    type SerializeSeq = Parts<'a>;
    type SerializeTuple = Parts<'a>;
    type SerializeTupleStruct = Parts<'a>;
    type SerializeTupleVariant = Parts<'a>;
    type SerializeMap = Parts<'a>;
    type SerializeStruct = Parts<'a>;
    type SerializeStructVariant = Parts<'a>;

    nothing! {
        serialize_bool: bool, serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64,
        serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64, serialize_f32: f32,
        serialize_f64: f64, serialize_char: char, serialize_str: &str, serialize_bytes: &[u8],
        serialize_unit_struct: &'static str,
    }

    fn collect_str<T: fmt::Display + ?Sized>(self, _: &T) -> Result<(), EncodeError> {
        Ok(())
    }

    fn serialize_none(self) -> Result<(), EncodeError> {
        Ok(())
    }

    fn serialize_unit(self) -> Result<(), EncodeError> {
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), EncodeError> {
        value.serialize(self)
    }

    fn serialize_unit_variant(
        self,
        type_name: &'static str,
        _: u32,
        variant: &'static str,
    ) -> Result<(), EncodeError> {
        self.parts(type_name, variant).map(drop)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<(), EncodeError> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        type_name: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<(), EncodeError> {
        self.parts(type_name, variant)?.inner(value)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Parts<'a>, EncodeError> {
        self.parts("", "")
    }

    fn serialize_tuple(self, _: usize) -> Result<Parts<'a>, EncodeError> {
        self.parts("", "")
    }

    fn serialize_tuple_struct(
        self,
        name: &'static str,
        _: usize,
    ) -> Result<Parts<'a>, EncodeError> {
        self.parts(name, "")
    }

    fn serialize_tuple_variant(
        self,
        type_name: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Parts<'a>, EncodeError> {
        self.parts(type_name, variant)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Parts<'a>, EncodeError> {
        self.parts("", "")
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Parts<'a>, EncodeError> {
        self.parts(name, "")
    }

    fn serialize_struct_variant(
        self,
        type_name: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Parts<'a>, EncodeError> {
        self.parts(type_name, variant)
    }
}

macro_rules! elements {
    ($($kind:ident: $method:ident),* $(,)?) => {$(
        impl ser::$kind for Parts<'_> {
            type Ok = ();
            type Error = EncodeError;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), EncodeError> {
                self.inner(value)
            }

            fn end(self) -> Result<(), EncodeError> {
                Ok(())
            }
        }
    )*};
}

elements! {
    SerializeSeq: serialize_element,
    SerializeTuple: serialize_element,
    SerializeTupleStruct: serialize_field,
    SerializeTupleVariant: serialize_field,
}

macro_rules! fields {
    ($($kind:ident),*) => {$(
        impl ser::$kind for Parts<'_> {
            type Ok = ();
            type Error = EncodeError;

            fn serialize_field<T: Serialize + ?Sized>(
                &mut self,
                name: &'static str,
                value: &T,
            ) -> Result<(), EncodeError> {
                self.field(name, value)
            }

            fn end(self) -> Result<(), EncodeError> {
                Ok(())
            }
        }
    )*};
}

fields!(SerializeStruct, SerializeStructVariant);

impl ser::SerializeMap for Parts<'_> {
    type Ok = ();
    type Error = EncodeError;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), EncodeError> {
        self.inner(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), EncodeError> {
        self.inner(value)
    }

    fn end(self) -> Result<(), EncodeError> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde::ser::{SerializeStruct as _, SerializeStructVariant as _};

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

    fn level(part: Part) -> Level {
        needs(&Only(part)).map_or(0, |(level, _)| level)
    }

    #[test]
    fn each_part_that_a_release_added_to_a_type_needs_that_release() {
        let mut checked = 0;
        for (expected, pair) in (1..).zip(SCHEMAS.windows(2)) {
            for (&type_name, before) in pair[0].iter().filter(|(name, _)| !REPEATED.contains(name))
            {
                for &(variant, name) in pair[1][type_name].difference(before) {
                    if !ADVISORY.contains(&(type_name, name)) {
                        let part = Part { type_name, variant, name };
                        assert_eq!(level(part), expected, "{part:?}");
                        checked += 1;
                    }
                }
            }
        }
        assert!(checked > 200, "only {checked} parts differ");
    }

    #[test]
    fn an_unrecorded_part_of_any_type_needs_this_release() {
        for &type_name in
            SCHEMAS.iter().flat_map(Schema::keys).filter(|name| !REPEATED.contains(name))
        {
            assert_eq!(
                level(Part { type_name, variant: "", name: "unrecorded" }),
                LEVEL,
                "{type_name}"
            );
        }
    }
}
