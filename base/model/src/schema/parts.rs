//! Lists the fields and variants that a value has when it is encoded.

use std::fmt;

use serde::{Serialize, Serializer, ser};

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

/// Passes each part of `value` to `see`, except those that are omitted for their default.
pub(super) fn visit(value: &impl Serialize, see: &mut dyn FnMut(Part)) {
    // The visitor itself never fails. A value that cannot be encoded is rejected when it is encoded.
    let _ = value.serialize(Visitor(see));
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
