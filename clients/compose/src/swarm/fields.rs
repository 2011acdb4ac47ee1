//! Builds the values of a stack file, and finds the settings of Docker that stayed behind.

use serde_json::{Value, json};

use crate::node::{self, Node};

/// Returns a mapping with the values that are not empty. A key may be a path, such as `a/b`.
pub(super) fn mapping<const N: usize>(entries: [(&str, Value); N]) -> Value {
    let mut target = json!({});
    entries.into_iter().for_each(|(path, value)| set(&mut target, path, value));
    target
}

/// Moves a setting out of Docker's object.
pub(super) fn moved<T: Default + Into<Value>>(field: &mut T) -> Value {
    std::mem::take(field).into()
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

/// Returns the paths of the values that are not defaults, without the indices of lists.
pub(super) fn remaining(value: &Value, path: &str) -> Vec<String> {
    match value {
        Value::Object(map) => {
            map.iter().flat_map(|(key, value)| remaining(value, &format!("{path}.{key}"))).collect()
        }
        Value::Array(items) => items.iter().flat_map(|item| remaining(item, path)).collect(),
        _ if is_empty(value) || *value == 0 || *value == "default" => Vec::new(),
        _ => vec![path.split(['[', ']']).step_by(2).collect()],
    }
}

pub(super) fn duration(nanos: Option<u64>) -> Value {
    in_units(nanos, &[(1_000_000_000, "s"), (1_000_000, "ms"), (1, "ns")])
}

pub(super) fn size(bytes: Option<u64>) -> Value {
    in_units(bytes, &[(1 << 20, "M"), (1, "")])
}

fn in_units(number: Option<u64>, units: &[(u64, &str)]) -> Value {
    let text = number.and_then(|number| {
        let (factor, unit) = units.iter().find(|(factor, _)| number.is_multiple_of(*factor))?;
        Some(format!("{}{unit}", number / factor))
    });
    text.into()
}

/// Converts billionths of a CPU.
pub(super) fn cpus(nano: Option<u64>) -> Value {
    nano.map(|nano| (nano as f64 / 1e9).to_string()).into()
}

pub(super) fn octal(mode: Option<u32>) -> Value {
    mode.map(|mode| format!("0{mode:o}")).into()
}

/// Writes a whole number without a fraction, as Go does.
pub(super) fn ratio(ratio: f64) -> Value {
    if ratio.fract() == 0.0 { (ratio as i64).into() } else { ratio.into() }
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
