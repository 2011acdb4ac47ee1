//! Decodes the model's types from the output of `rmp_serde::to_vec_named`.
//!
//! The decoder of `rmp_serde` compiles a branch for every kind of value into the code for every
//! type, which was a fifth of the whole program. This one reads the head of a value in one shared
//! function, and offers a type only the kind that it asks for. It also reports skipped fields.

#[cfg(test)]
mod tests;

use rmp::Marker;
pub use serde::de::value::Error;
use serde::de::{
    self, Deserialize, DeserializeSeed, Deserializer, Error as _, Expected, Unexpected, Visitor,
    value::BorrowedStrDeserializer,
};

/// Maximum nesting of arrays and maps, which bounds the recursion.
const DEPTH_MAX: usize = 128;

/// Decodes a value, and skips the fields that `T` does not have.
pub fn decode<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Error> {
    T::deserialize(&mut Decoder::new(bytes, &mut |_| {}))
}

/// Like [`decode`], and calls `skipped` with the keys that lead to each skipped field.
pub fn decode_reporting<'de, T: Deserialize<'de>>(
    bytes: &'de [u8],
    skipped: &mut dyn FnMut(&[&str]),
) -> Result<T, Error> {
    T::deserialize(&mut Decoder::new(bytes, skipped))
}

/// Returns the encoded elements of an array.
pub fn elements(bytes: &[u8]) -> Result<Vec<&[u8]>, Error> {
    let mut ignore = |_: &[&str]| {};
    let mut decoder = Decoder::new(bytes, &mut ignore);
    let count = decoder.array(&"an array")?;
    let element = |_| {
        let start = decoder.rest;
        decoder.skip().map(|()| &start[..start.len() - decoder.rest.len()])
    };
    (0..count).map(element).collect()
}

/// A scalar, or the number of entries that follow.
enum Head<'de> {
    Nil,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Text(&'de str),
    Bytes(&'de [u8]),
    Array(u32),
    Map(u32),
    Extension,
}

impl Head<'_> {
    fn unexpected(self, expected: &dyn Expected) -> Error {
        let found = match self {
            Self::Nil => Unexpected::Unit,
            Self::Bool(value) => Unexpected::Bool(value),
            Self::Unsigned(value) => Unexpected::Unsigned(value),
            Self::Signed(value) => Unexpected::Signed(value),
            Self::Float(value) => Unexpected::Float(value),
            Self::Text(text) => Unexpected::Str(text),
            Self::Bytes(bytes) => Unexpected::Bytes(bytes),
            Self::Array(_) => Unexpected::Seq,
            Self::Map(_) => Unexpected::Map,
            Self::Extension => Unexpected::Other("extension"),
        };
        Error::invalid_type(found, expected)
    }
}

struct Decoder<'de, 'a> {
    rest: &'de [u8],
    /// The current field or variant in each open array and map; empty for other entries.
    path: Vec<&'de str>,
    skipped: &'a mut dyn FnMut(&[&str]),
}

impl<'de, 'a> Decoder<'de, 'a> {
    fn new(rest: &'de [u8], skipped: &'a mut dyn FnMut(&[&str])) -> Self {
        Self { rest, path: Vec::new(), skipped }
    }

    fn take(&mut self, length: usize) -> Result<&'de [u8], Error> {
        self.rest.split_off(..length).ok_or_else(|| Error::custom("the data is truncated"))
    }

    /// Reads a big-endian number of `width` bytes.
    fn number(&mut self, width: usize) -> Result<u64, Error> {
        Ok(self.take(width)?.iter().fold(0, |sum, byte| (sum << 8) | u64::from(*byte)))
    }

    /// Reads a length of `width` bytes, and as many bytes.
    fn sized(&mut self, width: usize) -> Result<&'de [u8], Error> {
        let length = self.number(width)?;
        self.take(length as usize)
    }

    fn head(&mut self) -> Result<Head<'de>, Error> {
        let text = |bytes| str::from_utf8(bytes).map(Head::Text).map_err(Error::custom);
        let extension = |_| Head::Extension;
        Ok(match Marker::from_u8(self.take(1)?[0]) {
            Marker::Null => Head::Nil,
            Marker::False => Head::Bool(false),
            Marker::True => Head::Bool(true),
            Marker::FixPos(value) => Head::Unsigned(value.into()),
            Marker::U8 => Head::Unsigned(self.number(1)?),
            Marker::U16 => Head::Unsigned(self.number(2)?),
            Marker::U32 => Head::Unsigned(self.number(4)?),
            Marker::U64 => Head::Unsigned(self.number(8)?),
            Marker::FixNeg(value) => Head::Signed(value.into()),
            Marker::I8 => Head::Signed((self.number(1)? as i8).into()),
            Marker::I16 => Head::Signed((self.number(2)? as i16).into()),
            Marker::I32 => Head::Signed((self.number(4)? as i32).into()),
            Marker::I64 => Head::Signed(self.number(8)? as i64),
            Marker::F32 => Head::Float(f32::from_bits(self.number(4)? as u32).into()),
            Marker::F64 => Head::Float(f64::from_bits(self.number(8)?)),
            Marker::FixStr(length) => text(self.take(length.into())?)?,
            Marker::Str8 => text(self.sized(1)?)?,
            Marker::Str16 => text(self.sized(2)?)?,
            Marker::Str32 => text(self.sized(4)?)?,
            Marker::Bin8 => Head::Bytes(self.sized(1)?),
            Marker::Bin16 => Head::Bytes(self.sized(2)?),
            Marker::Bin32 => Head::Bytes(self.sized(4)?),
            Marker::FixArray(count) => Head::Array(count.into()),
            Marker::Array16 => Head::Array(self.number(2)? as u32),
            Marker::Array32 => Head::Array(self.number(4)? as u32),
            Marker::FixMap(count) => Head::Map(count.into()),
            Marker::Map16 => Head::Map(self.number(2)? as u32),
            Marker::Map32 => Head::Map(self.number(4)? as u32),
            // An extension has one byte for its type.
            Marker::FixExt1 => self.take(2).map(extension)?,
            Marker::FixExt2 => self.take(3).map(extension)?,
            Marker::FixExt4 => self.take(5).map(extension)?,
            Marker::FixExt8 => self.take(9).map(extension)?,
            Marker::FixExt16 => self.take(17).map(extension)?,
            Marker::Ext8 => self.sized(1).and(self.take(1)).map(extension)?,
            Marker::Ext16 => self.sized(2).and(self.take(1)).map(extension)?,
            Marker::Ext32 => self.sized(4).and(self.take(1)).map(extension)?,
            Marker::Reserved => return Err(Error::custom("reserved marker 0xc1")),
        })
    }

    fn array(&mut self, expected: &dyn Expected) -> Result<u32, Error> {
        match self.head()? {
            Head::Array(count) => Ok(count),
            other => Err(other.unexpected(expected)),
        }
    }

    fn map(&mut self, expected: &dyn Expected) -> Result<u32, Error> {
        match self.head()? {
            Head::Map(count) => Ok(count),
            other => Err(other.unexpected(expected)),
        }
    }

    fn text(&mut self, expected: &dyn Expected) -> Result<&'de str, Error> {
        match self.head()? {
            Head::Text(text) => Ok(text),
            other => Err(other.unexpected(expected)),
        }
    }

    /// Reads the name of a field or variant.
    fn name(&mut self) -> Result<&'de str, Error> {
        let name = self.text(&"a name")?;
        self.path.last_mut().into_iter().for_each(|last| *last = name);
        Ok(name)
    }

    fn skip(&mut self) -> Result<(), Error> {
        let mut left = 1_u64;
        while left > 0 {
            left = (left - 1).saturating_add(match self.head()? {
                Head::Array(count) => count.into(),
                Head::Map(count) => 2 * u64::from(count),
                _ => 0,
            });
        }
        Ok(())
    }

    fn enter(&mut self, left: u32) -> Result<Entries<'_, 'de, 'a>, Error> {
        if self.path.len() == DEPTH_MAX {
            return Err(Error::custom("the data is nested too deeply"));
        }
        self.path.push("");
        Ok(Entries { decoder: self, left })
    }

    fn visit_seq<V: Visitor<'de>>(&mut self, count: u32, visitor: V) -> Result<V::Value, Error> {
        let mut entries = self.enter(count)?;
        let value = visitor.visit_seq(&mut entries)?;
        entries.leave().and(Ok(value))
    }

    fn visit_map<V: Visitor<'de>>(&mut self, count: u32, visitor: V) -> Result<V::Value, Error> {
        let mut entries = self.enter(count)?;
        let value = visitor.visit_map(&mut entries)?;
        entries.leave().and(Ok(value))
    }
}

/// Defines methods of `Deserializer` that call another one.
macro_rules! like {
    ($other:ident: $($method:ident($($argument:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $(_: $argument,)* visitor: V) -> Result<V::Value, Error> {
            self.$other(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Decoder<'de, '_> {
    type Error = Error;

    // Only the visitors of scalars, and a few others, come here.
    like!(deserialize_any: deserialize_bool() deserialize_char() deserialize_f32() deserialize_f64()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64()
        deserialize_bytes() deserialize_byte_buf() deserialize_unit());
    like!(deserialize_str: deserialize_string());
    like!(deserialize_seq: deserialize_tuple(usize) deserialize_tuple_struct(&'static str, usize));
    like!(deserialize_map: deserialize_struct(&'static str, &'static [&'static str]));

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.head()? {
            Head::Nil => visitor.visit_unit(),
            Head::Bool(value) => visitor.visit_bool(value),
            Head::Unsigned(value) => visitor.visit_u64(value),
            Head::Signed(value) => visitor.visit_i64(value),
            Head::Float(value) => visitor.visit_f64(value),
            Head::Text(text) => visitor.visit_borrowed_str(text),
            Head::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
            Head::Array(count) => self.visit_seq(count, visitor),
            Head::Map(count) => self.visit_map(count, visitor),
            other @ Head::Extension => Err(other.unexpected(&visitor)),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let text = self.text(&visitor)?;
        visitor.visit_borrowed_str(text)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str(self.name()?)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.rest.strip_prefix(&[Marker::Null.to_u8()]) {
            Some(rest) => {
                self.rest = rest;
                visitor.visit_none()
            }
            None => visitor.visit_some(self),
        }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.skip()?;
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let count = self.array(&visitor)?;
        self.visit_seq(count, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let count = self.map(&visitor)?;
        self.visit_map(count, visitor)
    }

    /// A variant is its name, or a map from its name to its content.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let content = self.rest.strip_prefix(&[Marker::FixMap(1).to_u8()]);
        self.rest = content.unwrap_or(self.rest);
        let mut entries = self.enter(content.is_some().into())?;
        let value = visitor.visit_enum(&mut entries)?;
        entries.leave().and(Ok(value))
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let names: Vec<&str> = self.path.iter().copied().filter(|name| !name.is_empty()).collect();
        (self.skipped)(&names);
        self.skip()?;
        visitor.visit_unit()
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The entries of an array or map, or the content of a variant.
struct Entries<'d, 'de, 'a> {
    decoder: &'d mut Decoder<'de, 'a>,
    left: u32,
}

impl<'de, 'a> Entries<'_, 'de, 'a> {
    fn advance(&mut self) -> Option<&mut Decoder<'de, 'a>> {
        self.left = self.left.checked_sub(1)?;
        Some(self.decoder)
    }

    fn content(&mut self) -> Result<&mut Decoder<'de, 'a>, Error> {
        self.advance().ok_or_else(|| Error::custom("a variant lacks its content"))
    }

    fn leave(self) -> Result<(), Error> {
        self.decoder.path.pop();
        match self.left {
            0 => Ok(()),
            left => Err(Error::custom(format_args!("{left} entries too many"))),
        }
    }
}

impl<'de> de::SeqAccess<'de> for Entries<'_, 'de, '_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        match self.advance() {
            Some(decoder) => Ok(Some(seed.deserialize(decoder)?)),
            None => Ok(None),
        }
    }

    /// Each element takes a byte, so a wrong count allocates no more than the input's length.
    fn size_hint(&self) -> Option<usize> {
        Some(self.decoder.rest.len().min(self.left as usize))
    }
}

impl<'de> de::MapAccess<'de> for Entries<'_, 'de, '_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.decoder)
    }
}

impl<'de> de::EnumAccess<'de> for &mut Entries<'_, 'de, '_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(BorrowedStrDeserializer::new(self.decoder.name()?))?, self))
    }
}

impl<'de> de::VariantAccess<'de> for &mut Entries<'_, 'de, '_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.advance().map_or(Ok(()), <()>::deserialize)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.content()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.content()?.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.content()?.deserialize_map(visitor)
    }
}
