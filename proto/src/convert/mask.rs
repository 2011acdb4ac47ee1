//! Field masks of updates.

use std::sync::LazyLock;

use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MapKey, ReflectMessage as _, Value};
use prost_types::FieldMask;
use weft_model::spec::{Field, Invalid};

use crate::v1;

/// Path that stands for all fields.
const ALL: &str = "*";
/// Highest numbers of the fields of `ServiceSpec` and `ContainerSpec` that an update without a mask
/// clears.
const LAST_SERVICE_FIELD: u32 = 9;
const LAST_CONTAINER_FIELD: u32 = 24;

pub(super) static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let schema = include_bytes!(concat!(env!("OUT_DIR"), "/weft.v1.bare.bin"));
    DescriptorPool::decode(schema.as_slice()).expect("the build has compiled the schema")
});

/// Returns the mask of an update; a mask without paths counts as absent.
pub fn given(mask: Option<&FieldMask>) -> Option<&FieldMask> {
    mask.filter(|mask| !mask.paths.is_empty())
}

/// Returns `present` with the values of `new` in the fields of `mask`. `name` is the name of the
/// message type.
///
/// # Errors
/// The first path that is not a field. Besides fields of messages, a path may name a key of a map:
/// `labels.tier`.
pub fn merge<M: Message + Default>(
    name: &str,
    present: &M,
    new: &M,
    mask: &FieldMask,
) -> Result<M, Invalid> {
    let unreadable =
        |error: &dyn std::fmt::Display| Invalid::new(Field::UpdateMask, "", error.to_string());
    let kind = POOL.get_message_by_name(&format!("weft.v1.{name}"));
    let kind = kind.ok_or_else(|| unreadable(&format!("there is no message {name}")))?;
    let dynamic = |message: &M| {
        DynamicMessage::decode(kind.clone(), message.encode_to_vec().as_slice())
            .map_err(|error| unreadable(&error))
    };
    let (mut merged, new) = (dynamic(present)?, dynamic(new)?);
    for path in &mask.paths {
        if path == ALL {
            merged = new.clone();
        } else if copy(&mut merged, &new, path).is_none() {
            let names: Vec<_> = kind.fields().map(|field| field.name().to_owned()).collect();
            let reason = format!("is not a field of {name}");
            let hint = format!("known fields: {}", names.join(", "));
            return Err(Invalid::new(Field::UpdateMask, path, reason).hint(hint));
        }
    }
    merged.transcode_to().map_err(|error| unreadable(&error))
}

/// Returns the paths of the fields of `spec` that are not set, and that an update without a mask keeps.
pub fn unset_newer_fields(spec: &v1::ServiceSpec) -> FieldMask {
    let mut paths = unset_fields("ServiceSpec", spec, LAST_SERVICE_FIELD);
    if let Some(container) = &spec.container {
        let names = unset_fields("ContainerSpec", container, LAST_CONTAINER_FIELD);
        paths.extend(names.iter().map(|name| format!("container.{name}")));
    }
    FieldMask { paths }
}

fn unset_fields(name: &str, message: &impl Message, after: u32) -> Vec<String> {
    let kind = POOL.get_message_by_name(&format!("weft.v1.{name}")).expect("a known message");
    let mut dynamic = DynamicMessage::new(kind.clone());
    dynamic.transcode_from(message).expect("the message has this type");
    let unset = kind.fields().filter(|field| field.number() > after && !dynamic.has_field(field));
    unset.map(|field| field.name().to_owned()).collect()
}

/// Copies the value at `path`, or clears it if `from` has none.
fn copy(to: &mut DynamicMessage, from: &DynamicMessage, path: &str) -> Option<()> {
    let (name, rest) = match path.split_once('.') {
        Some((name, rest)) => (name, Some(rest)),
        None => (path, None),
    };
    let field = to.descriptor().get_field_by_name(name)?;
    let value = from.get_field(&field);
    match rest {
        None if from.has_field(&field) => to.set_field(&field, value.into_owned()),
        None => to.clear_field(&field),
        Some(key) if field.is_map() => {
            let key = MapKey::String(key.to_owned());
            let entries = to.get_field_mut(&field).as_map_mut()?;
            match value.as_map()?.get(&key) {
                Some(value) => entries.insert(key, Value::clone(value)),
                None => entries.remove(&key),
            };
        }
        Some(rest) => copy(to.get_field_mut(&field).as_message_mut()?, value.as_message()?, rest)?,
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::{
        ContainerSpec, ServiceMode, ServiceSpec, UpdateConfig,
        service_mode::{Mode, Replicated},
    };

    fn mode(replicas: u32) -> Option<ServiceMode> {
        Some(ServiceMode { mode: Some(Mode::Replicated(Replicated { replicas })) })
    }

    fn merged(paths: &[&str]) -> Result<ServiceSpec, Invalid> {
        let label = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        let present = ServiceSpec {
            name: "web".into(),
            labels: [label("a.b", "1"), label("c", "1")].into(),
            container: Some(ContainerSpec {
                image: "old".into(),
                env: vec!["A=1".into()],
                ..Default::default()
            }),
            mode: mode(4),
            ..Default::default()
        };
        let new = ServiceSpec {
            labels: [label("a.b", "2")].into(),
            container: Some(ContainerSpec { image: "new".into(), ..Default::default() }),
            mode: mode(0),
            update: Some(UpdateConfig { parallelism: Some(0), ..Default::default() }),
            ..Default::default()
        };
        let mask = FieldMask { paths: paths.iter().map(|&path| path.to_owned()).collect() };
        merge("ServiceSpec", &present, &new, &mask)
    }

    #[test]
    fn only_fields_of_the_mask_change() {
        let next = merged(&["container.image", "update.parallelism"]).unwrap();
        let container = next.container.unwrap();
        assert_eq!(
            (container.image.as_str(), &container.env[..]),
            ("new", &["A=1".to_owned()][..])
        );
        assert_eq!((next.name.as_str(), next.mode), ("web", mode(4)));
        assert_eq!(next.update.unwrap().parallelism, Some(0));
        // A field in the mask without a value is cleared.
        let next = merged(&["mode.replicated.replicas", "container.env"]).unwrap();
        assert_eq!((next.mode, next.container.unwrap().env.len()), (mode(0), 0));
        let next = merged(&["labels.a.b", "labels.c"]).unwrap();
        assert_eq!(next.labels.into_iter().collect::<Vec<_>>(), [("a.b".into(), "2".into())]);
        assert_eq!(merged(&["*"]).unwrap().name, "");
    }

    #[test]
    fn unknown_path_is_an_error_with_the_known_fields() {
        for path in ["replicas", "container.image.tag", "networks.network", "", "mode..replicated"]
        {
            let error = merged(&["name", path]).unwrap_err();
            assert_eq!(error.field, Field::UpdateMask);
            assert!(error.hint.unwrap().contains("container, mode"), "{path}");
        }
    }
}
