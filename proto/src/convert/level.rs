//! Keeps the fields that the sender of an update cannot know.

use std::{collections::BTreeMap, sync::LazyLock};

use prost::Message;
use prost_reflect::{
    DynamicMessage, FieldDescriptor, MessageDescriptor, ReflectMessage as _, Value,
};
pub use weft_model::schema::LEVEL;
use weft_model::{
    schema::{Level, PREVIOUS, release},
    spec::{Field, Invalid},
};

use super::mask::POOL;

/// The level of each field of the previous release, by the names of message and field. `levels.txt`
/// lists those that came later than their message, for requests that tell no level.
static LEVELS: LazyLock<BTreeMap<(&str, &str), Level>> = LazyLock::new(|| {
    let mut levels = BTreeMap::new();
    for mut words in include_str!("../schema/previous.txt").lines().map(str::split_whitespace) {
        let message = words.next().expect("a line begins with a name");
        levels.extend(words.filter_map(|field| Some(((message, field.split_once('=')?.0), 1))));
    }
    for mut words in include_str!("../schema/levels.txt").lines().map(str::split_whitespace) {
        let level = words.next().and_then(|word| word.parse().ok()).expect("a level");
        let message = words.next().expect("the name of a message");
        levels.extend(words.map(|field| ((message, field), level)));
    }
    levels
});

fn level_of(field: &FieldDescriptor) -> Level {
    match field.parent_message().full_name() {
        name if name.starts_with("weft.") => *LEVELS.get(&(name, field.name())).unwrap_or(&LEVEL),
        _ => 1,
    }
}

fn dynamic(name: &str, message: &impl Message) -> DynamicMessage {
    let kind = POOL.get_message_by_name(&format!("weft.v1.{name}")).expect("a known message");
    DynamicMessage::decode(kind, &message.encode_to_vec()[..]).expect("the message has this type")
}

/// Returns the level that a request of the type `name` has `told`, or else the lowest at which it can
/// have been written. `paths` are those of its mask.
///
/// # Errors
/// The sender is older than the previous release, and would misplace what it does not know.
pub fn of_sender(
    name: &str,
    request: &impl Message,
    told: Level,
    paths: &[String],
) -> Result<Level, Invalid> {
    if (1..PREVIOUS).contains(&told) {
        let reason = format!("is that of Weft {}, which is too old", release(told));
        let hint = format!("use a client of Weft {} or later", release(PREVIOUS));
        return Err(Invalid::new(Field::SchemaLevel, told, reason).hint(hint));
    }
    if told > 0 {
        return Ok(told);
    }
    let request = dynamic(name, request);
    let named = paths.iter().map(|path| of_path(&request.descriptor(), &format!("spec.{path}")));
    Ok(named.max().unwrap_or(1).max(of_value(&Value::Message(request))))
}

fn of_path(message: &MessageDescriptor, path: &str) -> Level {
    let (name, rest) = path.split_once('.').unwrap_or((path, ""));
    let Some(field) = message.get_field_by_name(name) else { return 1 };
    level_of(&field).max(field.kind().as_message().map_or(1, |inner| of_path(inner, rest)))
}

fn of_value(value: &Value) -> Level {
    let newest = match value {
        Value::Message(it) => {
            it.fields().map(|(field, it)| level_of(&field).max(of_value(it))).max()
        }
        Value::List(items) => items.iter().map(of_value).max(),
        _ => None,
    };
    newest.unwrap_or(1)
}

/// Copies the fields above `level` that `new` lacks from `present`, and returns their names. Both
/// are of the type `name`.
pub fn keep_newer<M: Message + Default>(
    name: &str,
    new: &mut M,
    present: impl FnOnce() -> M,
    level: Level,
) -> Vec<String> {
    let mut kept = Vec::new();
    if level < LEVEL {
        let mut merged = dynamic(name, new);
        keep(&mut merged, &dynamic(name, &present()), level, &mut kept);
        *new = merged.transcode_to().expect("the message has this type");
    }
    kept.sort_unstable();
    kept.dedup();
    kept
}

fn keep(new: &mut DynamicMessage, present: &DynamicMessage, level: Level, kept: &mut Vec<String>) {
    for (field, value) in present.fields() {
        let is_chosen = |other: FieldDescriptor| other != field && new.has_field(&other);
        if field.containing_oneof().is_some_and(|it| it.fields().any(is_chosen)) {
            continue;
        }
        if level_of(&field) > level {
            if !new.has_field(&field) {
                new.set_field(&field, value.clone());
                kept.push(field.name().to_owned());
            }
        } else if of_value(value) > level {
            match (new.get_field_mut(&field), value) {
                (Value::Message(new), Value::Message(present)) => keep(new, present, level, kept),
                (Value::List(new), Value::List(present)) => {
                    for item in new.iter_mut().filter_map(Value::as_message_mut) {
                        if let Some(former) = former_self(item, present, level) {
                            keep(item, former, level, kept);
                        }
                    }
                }
                _ => {}
            }
        }
    }
}

/// Finds an item in its former list, whose order may differ. A mount with other settings is known by
/// its source: without its driver it would be another, empty volume. A route is known by its name.
fn former_self<'a>(
    item: &DynamicMessage,
    list: &'a [Value],
    level: Level,
) -> Option<&'a DynamicMessage> {
    let all = || list.iter().filter_map(Value::as_message);
    let is_unchanged = |former: &&DynamicMessage| {
        let mut completed = item.clone();
        keep(&mut completed, former, level, &mut Vec::new());
        completed.encode_to_vec() == former.encode_to_vec()
    };
    let has_key = |former: &&DynamicMessage| {
        ["source", "name"].into_iter().any(|key| {
            item.has_field_by_name(key)
                && item.get_field_by_name(key) == former.get_field_by_name(key)
        })
    };
    all().find(is_unchanged).or_else(|| all().find(has_key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::{ContainerSpec, Mount, Placement, ServiceSpec, UpdateServiceRequest};

    fn spec(mounts: &[[&str; 3]]) -> ServiceSpec {
        let mounts = mounts.iter().map(|words| {
            let [source, target, volume_driver] = words.map(String::from);
            Mount { source, target, volume_driver, ..Mount::default() }
        });
        let container = ContainerSpec { mounts: mounts.collect(), ..ContainerSpec::default() };
        ServiceSpec { container: Some(container), ..ServiceSpec::default() }
    }

    #[test]
    fn newer_fields_follow_their_items_and_older_ones_are_cleared() {
        let placement =
            Some(Placement { platforms: vec!["linux/arm64".into()], ..Placement::default() });
        let placed = |spec| ServiceSpec { placement: placement.clone(), ..spec };
        let present = placed(spec(&[["a", "/a", "x"], ["b", "/b", "y"], ["", "/c", "z"]]));
        let sent = spec(&[["", "/c", ""], ["new", "/a", ""], ["b", "/moved", ""]]);
        let completed = spec(&[["", "/c", "z"], ["new", "/a", ""], ["b", "/moved", "y"]]);
        for (level, expected) in
            [(1, placed(completed)), (2, placed(sent.clone())), (3, sent.clone())]
        {
            let mut new = sent.clone();
            keep_newer("ServiceSpec", &mut new, || present.clone(), level);
            assert_eq!(new, expected, "level {level}");
        }
    }

    #[test]
    fn a_sender_knows_what_it_sets_or_names() {
        let level = |driver, told, path: &str| {
            let request = UpdateServiceRequest {
                spec: Some(spec(&[["a", "/a", driver]])),
                ..Default::default()
            };
            of_sender("UpdateServiceRequest", &request, told, &[path.to_owned()]).ok()
        };
        assert_eq!(level("", PREVIOUS - 1, "*"), None);
        assert_eq!([level("", 0, "*"), level("x", 0, "*"), level("", 4, "*")], [1, 2, 4].map(Some));
        assert_eq!(
            [level("", 0, "labels.routes"), level("", 0, "placement.platforms")],
            [1, 3].map(Some)
        );
    }
}
