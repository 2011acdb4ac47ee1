//! Moves fields from Docker's JSON to the keys of a stack file. What stays behind is reported.

use serde_json::{Value, json};

use crate::node::{self, Node};

/// Path in Docker's object, path in the stack file, and the conversion of the value.
pub(super) type Field = (&'static str, &'static str, fn(Value) -> Value);

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn take(source: &mut Value, path: &str) -> Value {
    source.pointer_mut(&format!("/{path}")).map(Value::take).unwrap_or_default()
}

/// Converts each item of the list at `path`.
pub(super) fn each(
    source: &mut Value,
    path: &str,
    convert: impl FnMut(&mut Value) -> Value,
) -> Value {
    let list = source.pointer_mut(&format!("/{path}")).and_then(Value::as_array_mut);
    list.into_iter().flatten().map(convert).collect()
}

/// Sets the value at `path`, unless it is empty.
pub(super) fn set(target: &mut Value, path: &str, value: Value) {
    if !is_empty(&value) {
        *path.split('/').fold(target, |parent, key| &mut parent[key]) = value;
    }
}

fn is_empty(value: &Value) -> bool {
    [json!(null), json!(false), json!(""), json!([]), json!({})].contains(value)
}

pub(super) fn transfer(source: &mut Value, fields: &[Field]) -> Value {
    let mut target = json!({});
    for (from, to, convert) in fields {
        set(&mut target, to, convert(take(source, from)));
    }
    target
}

/// Returns the paths of the values that were not taken and are not defaults.
pub(super) fn remaining(value: &Value, path: &str) -> Vec<String> {
    match value {
        Value::Object(map) => {
            map.iter().flat_map(|(key, value)| remaining(value, &format!("{path}.{key}"))).collect()
        }
        Value::Array(items) => items.iter().flat_map(|item| remaining(item, path)).collect(),
        _ if is_empty(value) || *value == 0 || *value == "default" => Vec::new(),
        _ => vec![path.to_owned()],
    }
}

pub(super) fn same(value: Value) -> Value {
    value
}

/// Converts nanoseconds.
pub(super) fn duration(value: Value) -> Value {
    in_units(&value, &[(1_000_000_000, "s"), (1_000_000, "ms"), (1, "ns")])
}

/// Converts bytes.
pub(super) fn size(value: Value) -> Value {
    in_units(&value, &[(1 << 20, "M"), (1, "")])
}

fn in_units(value: &Value, units: &[(u64, &str)]) -> Value {
    let text = value.as_u64().and_then(|number| {
        let (factor, unit) = units.iter().find(|(factor, _)| number.is_multiple_of(*factor))?;
        Some(format!("{}{unit}", number / factor))
    });
    text.into()
}

/// Converts billionths of a CPU.
pub(super) fn cpus(value: Value) -> Value {
    value.as_f64().map(|nano| (nano / 1e9).to_string()).into()
}

pub(super) fn octal(value: Value) -> Value {
    value.as_u64().map(|mode| format!("0{mode:o}")).into()
}

pub(super) fn node(value: &Value) -> Node {
    let value = match value {
        Value::Null => node::Value::Null,
        Value::Bool(_) | Value::Number(_) => node::Value::Literal(value.to_string()),
        Value::String(text) => node::Value::Text(text.clone()),
        Value::Array(items) => node::Value::List(items.iter().map(node).collect()),
        Value::Object(map) => {
            node::Value::Map(map.iter().map(|(key, value)| (key.clone(), node(value))).collect())
        }
    };
    Node { value, ..Node::default() }
}
