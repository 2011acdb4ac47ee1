//! Declares Docker's JSON objects: each key is written once, for both directions.

use std::collections::BTreeMap;

#[doc(hidden)]
pub use {serde, serde_json};

/// Labels, options and other maps of strings.
pub type Labels = BTreeMap<String, String>;

/// Declares structs that serialize as Docker's objects, with the keys in the order of the fields. A
/// struct that is marked `: Read` can also be [read](crate::read). As in Go, a field may have tags:
///
/// - `omitempty`: the key is left out while the field has its default value.
/// - `unsupported`: the field is only written. A request that sets it is refused.
/// - `ignored`: the field is only written. A request may have any value for it.
/// - `flatten`: the field's own keys take its place.
///
/// ```
/// weft_docker_types::objects! {
///     pub struct Limits: Read {
///         "NanoCPUs" nano_cpus: u64,
///         "SwapBytes" swap_bytes: Option<i64> [omitempty unsupported],
///     }
/// }
/// assert_eq!(serde_json::Value::from(Limits::default()).to_string(), r#"{"NanoCPUs":0}"#);
/// ```
///
/// A derived `Deserialize` would stop at the first error, know no paths, and hide the keys that a
/// flattened struct leaves over.
#[macro_export]
macro_rules! objects {
    ($(
        $(#[$meta:meta])* $vis:vis struct $name:ident $(: $read:ident)? { $($fields:tt)* }
    )*) => {$(
        $crate::objects!(@write $(#[$meta])* $vis $name { $($fields)* });
        $crate::objects!(@read [$($read)?] $name { $($fields)* });
    )*};

    (@write $(#[$meta:meta])* $vis:vis $name:ident {
        $($(#[$doc:meta])* $key:literal $field:ident: $type:ty $([$($tag:ident)+])?),* $(,)?
    }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Default, PartialEq)]
        $vis struct $name { $($(#[$doc])* pub $field: $type,)* }

        impl $crate::object::Entries for $name {
            fn write<M: $crate::object::serde::ser::SerializeMap>(
                &self,
                _map: &mut M,
            ) -> ::std::result::Result<(), M::Error> {
                $($crate::objects!(@entry [$($($tag)+)?] _map, $key, &self.$field);)*
                Ok(())
            }
        }

        impl $crate::object::serde::Serialize for $name {
            fn serialize<S: $crate::object::serde::Serializer>(
                &self,
                serializer: S,
            ) -> ::std::result::Result<S::Ok, S::Error> {
                let mut map = serializer.serialize_map(None)?;
                $crate::object::Entries::write(self, &mut map)?;
                $crate::object::serde::ser::SerializeMap::end(map)
            }
        }

        impl From<$name> for $crate::object::serde_json::Value {
            fn from(object: $name) -> Self {
                $crate::object::serde_json::to_value(object).expect("all keys are strings")
            }
        }
    };

    (@entry [flatten] $map:ident, $key:literal, $value:expr) => {
        $crate::object::Entries::write($value, $map)?
    };
    (@entry [omitempty $($tag:ident)?] $map:ident, $key:literal, $value:expr) => {
        if !$crate::object::is_default($value) {
            $crate::objects!(@entry [$($tag)?] $map, $key, $value)
        }
    };
    (@entry [$(unsupported)? $(ignored)?] $map:ident, $key:literal, $value:expr) => {
        $map.serialize_entry($key, $value)?
    };

    (@read [] $($rest:tt)*) => {};
    (@read [Read] $name:ident {
        $($(#[$doc:meta])* $key:literal $field:ident: $type:ty $([$($tag:ident)+])?),* $(,)?
    }) => {
        impl $crate::read::Object for $name {
            fn take(_fields: &mut $crate::read::Fields<'_>) -> Self {
                Self { $($field: $crate::objects!(@field [$($($tag)+)?] _fields, $key),)* }
            }
        }
    };

    (@field [flatten] $fields:ident, $key:literal) => { $crate::read::Object::take($fields) };
    (@field [$(omitempty)? unsupported] $fields:ident, $key:literal) => { Default::default() };
    (@field [$(omitempty)? ignored] $fields:ident, $key:literal) => { $fields.skip($key) };
    (@field [$(omitempty)?] $fields:ident, $key:literal) => { $fields.get($key) };
}

/// An object whose keys can be written into another one.
pub trait Entries {
    fn write<M: serde::ser::SerializeMap>(&self, map: &mut M) -> Result<(), M::Error>;
}

#[doc(hidden)]
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Entries for serde_json::Map<String, serde_json::Value> {
    fn write<M: serde::ser::SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        self.iter().try_for_each(|(key, value)| map.serialize_entry(key, value))
    }
}
