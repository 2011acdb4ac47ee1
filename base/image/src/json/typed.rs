//! Conversion of a parsed document to the caller's types.

use serde::de::value::{SeqDeserializer, StrDeserializer};
use serde::de::{DeserializeSeed, Deserializer, Error as _, IntoDeserializer, MapAccess, Visitor};
use serde_json::Error;

use super::names_field;
use super::tree::Node;

/// All values that a document gives one field, in order.
pub(super) struct Values<'a>(Vec<&'a Node>);

impl<'a> Values<'a> {
    pub(super) fn one(node: &'a Node) -> Values<'a> {
        Values(vec![node])
    }

    /// Drops the values up to the last `null`, which clears a list, a map or a pointer.
    fn after_null(mut self) -> Values<'a> {
        let start = self.0.iter().rposition(|node| node.is_null()).map_or(0, |at| at + 1);
        Values(self.0.split_off(start))
    }

    /// Drops each `null`, which leaves a string, a number or a structure unchanged.
    fn without_null(mut self) -> Values<'a> {
        self.0.retain(|node| !node.is_null());
        self
    }

    /// Returns the entries of all values, or the first value that is no object.
    fn entries(&self) -> Result<Vec<(&'a str, &'a Node)>, Values<'a>> {
        let mut all = Vec::new();
        for node in self.0.iter().copied() {
            let Node::Object(entries) = node else { return Err(Values::one(node)) };
            all.extend(entries.iter().map(|(key, value)| (key.as_str(), value)));
        }
        Ok(all)
    }
}

/// Defines methods for types whose zero value is `$zero`.
macro_rules! scalars {
    ($visit:ident($zero:expr): $($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            let values = self.without_null();
            if values.0.is_empty() { visitor.$visit($zero) } else { values.deserialize_any(visitor) }
        }
    )*};
}

impl<'de> Deserializer<'de> for Values<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0.last().copied() {
            None | Some(Node::Null) => visitor.visit_unit(),
            Some(Node::Bool(value)) => visitor.visit_bool(*value),
            Some(Node::Number(number)) => number.clone().deserialize_any(visitor),
            Some(Node::String(text)) => visitor.visit_str(text),
            Some(Node::Array(items)) => visit_items(items, visitor),
            Some(Node::Object(entries)) => {
                let entries = entries.iter().map(|(key, value)| (key.as_str(), Values::one(value)));
                visitor.visit_map(Entries::new(entries.collect()))
            }
        }
    }

    scalars!(visit_bool(false): deserialize_bool);
    scalars!(visit_str(""): deserialize_str deserialize_string);
    scalars!(visit_u64(0): deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64);
    scalars!(visit_i64(0): deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64);
    scalars!(visit_f64(0.0): deserialize_f32 deserialize_f64);

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let values = self.after_null();
        if values.0.is_empty() { visitor.visit_none() } else { visitor.visit_some(values) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let values = self.after_null();
        if values.0.is_empty() {
            visit_items(&[], visitor)
        } else {
            values.deserialize_any(visitor)
        }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.after_null().entries() {
            Ok(entries) => {
                let entries = entries.into_iter().map(|(key, value)| (key, Values::one(value)));
                visitor.visit_map(Entries::new(entries.collect()))
            }
            Err(other) => other.deserialize_any(visitor),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let entries = self.without_null().entries();
        let entries = entries.map_err(|_| Error::custom("invalid type: expected an object"))?;
        let mut found: Vec<_> = fields.iter().map(|field| (*field, Values(Vec::new()))).collect();
        for (key, value) in entries {
            let exact = fields.iter().position(|field| *field == key);
            match exact.or_else(|| fields.iter().position(|field| names_field(key, field))) {
                Some(at) => found[at].1.0.push(value),
                None => found.push((key, Values::one(value))),
            }
        }
        found.retain(|(_, values)| !values.0.is_empty());
        visitor.visit_map(Entries::new(found))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    /// Reads a variant without fields, which in Go is a string.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let values = self.without_null();
        match values.0.last().copied() {
            Some(Node::String(name)) => visitor.visit_enum(StrDeserializer::<Error>::new(name)),
            _ => values.deserialize_any(visitor),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    serde::forward_to_deserialize_any! {
        char bytes byte_buf unit unit_struct tuple tuple_struct identifier
    }
}

impl IntoDeserializer<'_, Error> for Values<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

fn visit_items<'de, V: Visitor<'de>>(items: &[Node], visitor: V) -> Result<V::Value, Error> {
    SeqDeserializer::<_, Error>::new(items.iter().map(Values::one)).deserialize_any(visitor)
}

/// The entries of an object. Errors name the key.
struct Entries<'a> {
    left: std::vec::IntoIter<(&'a str, Values<'a>)>,
    current: Option<(&'a str, Values<'a>)>,
}

impl<'a> Entries<'a> {
    fn new(entries: Vec<(&'a str, Values<'a>)>) -> Entries<'a> {
        Entries { left: entries.into_iter(), current: None }
    }
}

impl<'de> MapAccess<'de> for Entries<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        self.current = self.left.next();
        let key = self.current.as_ref().map(|(key, _)| StrDeserializer::<Error>::new(key));
        key.map(|key| seed.deserialize(key)).transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        let (key, values) = self.current.take().ok_or_else(|| Error::custom("no key"))?;
        seed.deserialize(values).map_err(|error| Error::custom(format_args!("{key:.64}: {error}")))
    }
}
