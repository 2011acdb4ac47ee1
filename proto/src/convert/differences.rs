//! Differences between two service specs, as text. Driven by the schema, so that no field is missed.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::{DynamicMessage, Kind, ReflectMessage as _, Value};

use super::mask::POOL;
use crate::v1::{self, plan_update_response::Change};

/// Lists that are shown as a whole, because their order matters.
const COMMANDS: [&str; 3] = ["container.args", "container.entrypoint", "container.health.test"];

const HIDDEN: &str = "***";
/// Separates the text of a mount from the values of its options, which are compared but not shown.
const FIELD_END: char = '\n';

/// Values by path; a list has one for each element.
pub type Fields = BTreeMap<String, Vec<String>>;

/// Returns the fields that differ, ordered by path. Of a list, only the changed elements are shown.
pub fn between(before: &v1::ServiceSpec, after: &v1::ServiceSpec) -> Vec<Change> {
    let (before, after) = (fields_of(before), fields_of(after));
    let paths: BTreeSet<_> = before.keys().chain(after.keys()).collect();
    let changed = paths.into_iter().filter(|path| before.get(*path) != after.get(*path));
    let change = |path: &String| {
        let [old, new] = [&before, &after].map(|all| all.get(path).cloned().unwrap_or_default());
        let (removed, added) = (without(&old, &new), without(&new, &old));
        let whole = COMMANDS.contains(&path.as_str()) || removed == added;
        let (old, new) = if whole { (old, new) } else { (removed, added) };
        let [before, after] = [old, new].map(|values| shown(path, &values));
        Change { path: path.clone(), before, after }
    };
    changed.map(change).collect()
}

/// Joins the values of a field without those that may be passwords. Plans end up in the logs of pipelines.
pub fn shown(path: &str, values: &[String]) -> String {
    let hide = |value: &String| match path {
        "container.env" => match value.trim_start_matches('"').split_once('=') {
            Some((name, _)) => format!("{name}={HIDDEN}"),
            None => value.clone(),
        },
        "container.mounts" => value.split(FIELD_END).next().unwrap_or_default().to_owned(),
        _ if path.starts_with("container.log.options.") => HIDDEN.to_owned(),
        _ => value.clone(),
    };
    Vec::from_iter(values.iter().map(hide)).join(" ")
}

fn without(all: &[String], others: &[String]) -> Vec<String> {
    let others: BTreeSet<_> = others.iter().collect();
    all.iter().filter(|text| !others.contains(text)).cloned().collect()
}

/// Returns the values of all fields that are present, as text.
pub fn fields_of(spec: &v1::ServiceSpec) -> Fields {
    let kind = POOL.get_message_by_name("weft.v1.ServiceSpec").expect("the schema has the message");
    let mut message = DynamicMessage::new(kind);
    message.transcode_from(spec).expect("the message matches its schema");
    let mut fields = Fields::new();
    collect(&message, "", &mut fields);
    fields.remove("unsent");
    fields
}

fn collect(message: &DynamicMessage, prefix: &str, fields: &mut Fields) {
    for field in message.descriptor().fields() {
        if field.supports_presence() && !message.has_field(&field) {
            continue;
        }
        let (path, kind) = (format!("{prefix}{}", field.name()), field.kind());
        match &*message.get_field(&field) {
            Value::Message(inner) if duration(inner).is_none() => {
                collect(inner, &format!("{path}."), fields);
            }
            Value::Map(entries) => fields.extend(entries.iter().map(|(key, value)| {
                (format!("{path}.{}", key.as_str().unwrap_or_default()), vec![text(value, &kind)])
            })),
            Value::List(values) if values.is_empty() => {}
            Value::List(values) => {
                fields.insert(path, values.iter().map(|value| text(value, &kind)).collect());
            }
            Value::U32(bits) if field.name().ends_with("mode") && *bits > 0 => {
                fields.insert(path, vec![format!("0{bits:o}")]);
            }
            value => {
                fields.insert(path, vec![text(value, &kind)]);
            }
        }
    }
}

fn text(value: &Value, kind: &Kind) -> String {
    match value {
        Value::String(text) if text.is_empty() || text.contains(' ') => format!("{text:?}"),
        Value::String(text) => text.clone(),
        Value::Bool(set) => set.to_string(),
        Value::I32(number) => number.to_string(),
        Value::I64(number) => number.to_string(),
        Value::U32(number) => number.to_string(),
        Value::U64(number) => number.to_string(),
        Value::F32(number) => number.to_string(),
        Value::F64(number) => number.to_string(),
        Value::EnumNumber(number) => word(*number, kind).unwrap_or_else(|| number.to_string()),
        Value::Message(inner) => duration(inner).unwrap_or_else(|| options(inner)),
        Value::Bytes(_) | Value::List(_) | Value::Map(_) => "...".to_owned(),
    }
}

/// Formats a message like the long form of a flag: `source=a,target=b`.
fn options(message: &DynamicMessage) -> String {
    let (mut fields, mut defaults) = (Fields::new(), Fields::new());
    collect(message, "", &mut fields);
    collect(&DynamicMessage::new(message.descriptor()), "", &mut defaults);
    let set =
        fields.iter().filter(|(key, value)| *key != "id" && defaults.get(*key) != Some(value));
    let mut hidden = String::new();
    let mut text = |(key, value): (&String, &Vec<String>)| match key.starts_with("volume_options.")
    {
        true => {
            hidden.extend(value.iter().map(|value| format!("{FIELD_END}{value}")));
            format!("{key}={HIDDEN}")
        }
        false => format!("{key}={}", value.join("+")),
    };
    set.map(&mut text).collect::<Vec<_>>().join(",") + &hidden
}

/// Returns `stop-first` for `UPDATE_ORDER_STOP_FIRST`.
fn word(number: i32, kind: &Kind) -> Option<String> {
    let (unspecified, value) =
        (kind.as_enum()?.default_value(), kind.as_enum()?.get_value(number)?);
    let name = value.name().strip_prefix(unspecified.name().strip_suffix("UNSPECIFIED")?)?;
    Some(name.to_ascii_lowercase().replace('_', "-"))
}

fn duration(message: &DynamicMessage) -> Option<String> {
    if message.descriptor().full_name() != "google.protobuf.Duration" {
        return None;
    }
    let span: prost_types::Duration = message.transcode_to().ok()?;
    let span = std::time::Duration::try_from(span).ok()?;
    Some(format!("{}s", span.as_secs_f64()))
}
