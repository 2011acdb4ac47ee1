//! Filters of lists and of `prune`, applied to objects in Docker's JSON.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::Value;
use tonic::{Code, Status};
use weft_docker_types::{filter::Filters, values::boolean};

use crate::{
    call::Call,
    error::{Error, Result},
    query,
};

/// Comparison of a filter with an object. Strings are JSON pointers.
#[derive(Clone, Copy)]
pub enum Rule {
    Prefix(&'static str),
    Word(&'static str),
    Pattern(&'static str),
    Labels(&'static str),
    /// Excludes objects with these labels.
    NotLabels(&'static str),
    /// The time is before the given one.
    Before(&'static str),
    /// The filter is `true` or `false`.
    Is(fn(&Value) -> bool),
    Test(fn(&Value, &str) -> bool),
    /// The handler applies this filter itself.
    Applied,
}

/// Returns the string at a JSON pointer; empty if there is none.
pub fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

fn labels(object: &Value, pointer: &str) -> BTreeMap<String, String> {
    let labels = object.pointer(pointer).cloned().unwrap_or_default();
    serde_json::from_value(labels).unwrap_or_default()
}

/// Returns the objects that match the filters of the request. A filter without a rule is an error.
pub fn select(call: &Call, rules: &[(&str, Rule)], mut all: Vec<Value>) -> Result<Vec<Value>> {
    let keys: Vec<_> = rules.iter().map(|(key, _)| *key).collect();
    let filters = Filters::new(&call.query.filters()?, &keys)?;
    for &(key, rule) in rules {
        let Some(last) = filters.last(key) else { continue };
        let invalid = |reason| Error::invalid(format!("invalid filter {key}: {reason}"));
        match rule {
            Rule::Prefix(at) => all.retain(|object| filters.prefix_of(key, text(object, at))),
            Rule::Word(at) => all.retain(|object| filters.word(key, text(object, at))),
            Rule::Pattern(at) => {
                let pattern = filters.pattern(key)?;
                all.retain(|object| pattern.matches(text(object, at)));
            }
            Rule::Labels(at) => all.retain(|object| filters.labels(key, &labels(object, at))),
            Rule::NotLabels(at) => all.retain(|object| !filters.labels(key, &labels(object, at))),
            Rule::Before(at) => {
                let until = query::time(last).map_err(invalid)?;
                all.retain(|object| text(object, at).parse().is_ok_and(|at: Timestamp| at < until));
            }
            Rule::Is(test) => {
                let wanted = boolean(last).map_err(invalid)?;
                all.retain(|object| test(object) == wanted);
            }
            Rule::Test(test) => all.retain(|object| filters.any(key, |value| test(object, value))),
            Rule::Applied => {}
        }
    }
    Ok(all)
}

/// Returns the values of one filter.
pub fn values(call: &Call, key: &str) -> Result<Vec<String>> {
    let given = call.query.filters()?.into_iter().filter(|(name, _)| name == key);
    Ok(given.map(|(_, value)| value).collect())
}

/// Returns the value of a filter that is `true` or `false`.
pub fn flag(call: &Call, key: &str) -> Result<Option<bool>> {
    let value = values(call, key)?.last().map(|value| boolean(value)).transpose();
    value.map_err(|reason| Error::invalid(format!("invalid filter {key}: {reason}")))
}

/// Returns the rules that all kinds of `prune` have.
pub fn prune_rules(labels: &'static str, created: &'static str) -> Vec<(&'static str, Rule)> {
    vec![
        ("label", Rule::Labels(labels)),
        ("label!", Rule::NotLabels(labels)),
        ("until", Rule::Before(created)),
    ]
}

/// Returns the result of a removal by `prune`, which skips objects that are in use or gone.
pub fn pruned<T>(removal: std::result::Result<T, Status>) -> Result<Option<T>> {
    match removal {
        Ok(answer) => Ok(Some(answer)),
        Err(status) if matches!(status.code(), Code::FailedPrecondition | Code::NotFound) => {
            Ok(None)
        }
        Err(status) => Err(status.into()),
    }
}
