//! Filters of lists and of `prune`.

use jiff::Timestamp;
use tonic::{Code, Status};
use weft_docker_types::{filter::Filters, object::Labels, values::boolean};

use crate::{
    call::Call,
    error::{Error, Result},
    query,
};

/// Comparison of a filter with an object.
pub enum Rule<T> {
    Prefix(fn(&T) -> &str),
    Word(fn(&T) -> &str),
    Pattern(fn(&T) -> &str),
    Labels(fn(&T) -> &Labels),
    /// Excludes objects with one of these labels.
    NotLabels(fn(&T) -> &Labels),
    /// The time is before the given one.
    Before(fn(&T) -> &str),
    /// The filter is `true` or `false`.
    Is(fn(&T) -> bool),
    Test(fn(&T, &str) -> bool),
    /// The handler applies this filter itself.
    Applied,
}

/// Returns the objects that match the filters of the request. A filter without a rule is an error.
pub fn select<T>(call: &Call, rules: &[(&str, Rule<T>)], mut all: Vec<T>) -> Result<Vec<T>> {
    let keys: Vec<_> = rules.iter().map(|(key, _)| *key).collect();
    let filters = Filters::new(&call.query.filters()?, &keys)?;
    for (key, rule) in rules {
        let Some(last) = filters.last(key) else { continue };
        let invalid = |reason| Error::invalid(format!("invalid filter {key}: {reason}"));
        match rule {
            Rule::Prefix(text) => all.retain(|object| filters.prefix_of(key, text(object))),
            Rule::Word(text) => all.retain(|object| filters.word(key, text(object))),
            Rule::Pattern(text) => {
                let pattern = filters.pattern(key)?;
                all.retain(|object| pattern.matches(text(object)));
            }
            Rule::Labels(labels) => all.retain(|object| filters.labels(key, labels(object))),
            Rule::NotLabels(labels) => all.retain(|object| !filters.spares(labels(object))),
            Rule::Before(time) => {
                for text in filters.all(key) {
                    let until = query::time(text).map_err(invalid)?;
                    all.retain(|object| time(object).parse().is_ok_and(|at: Timestamp| at < until));
                }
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

pub fn values(call: &Call, key: &str) -> Result<Vec<String>> {
    let given = call.query.filters()?.into_iter().filter(|(name, _)| name == key);
    Ok(given.map(|(_, value)| value).collect())
}

/// Returns the value of a filter that is `true` or `false`.
pub fn flag(call: &Call, key: &str) -> Result<Option<bool>> {
    let value = values(call, key)?.last().map(|value| boolean(value)).transpose();
    value.map_err(|reason| Error::invalid(format!("invalid filter {key}: {reason}")))
}

pub fn prune_rules<T>(
    labels: fn(&T) -> &Labels,
    created: fn(&T) -> &str,
) -> Vec<(&'static str, Rule<T>)> {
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
