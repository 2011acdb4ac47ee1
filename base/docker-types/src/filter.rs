//! `--filter K=V`: values of the same key are alternatives, different keys must all match. All
//! given labels must match.
//!
//! [`lists`] and [`prune`] say what the keys mean, for the command line and the Engine API alike.

pub mod lists;
pub mod prune;

use std::collections::BTreeMap;

use regex::RegexSet;

use crate::{text::escape::shown, values::boolean};

/// The key of labels that protect an object from `prune`.
const SPARED: &str = "label!";

/// An unknown key or an invalid value.
#[derive(Debug, thiserror::Error)]
#[error("{what}: {why}")]
pub struct FilterError {
    pub what: String,
    pub why: String,
}

#[derive(Debug, Clone, Default)]
pub struct Filters(BTreeMap<String, Vec<String>>);

impl Filters {
    /// Parses the filters and rejects unknown keys.
    pub fn new(given: &[(String, String)], known: &[&str]) -> Result<Self, FilterError> {
        let mut filters: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (key, value) in given {
            if !known.contains(&key.as_str()) {
                let why = format!("unknown key {:?}: use {}", shown(key), known.join(", "));
                return Err(FilterError { what: "--filter".into(), why });
            }
            // Such a label would match nothing, and so protect nothing.
            let label = value.split('=').next().unwrap_or_default();
            if key == SPARED && (label.is_empty() || label.trim() != label || label.contains(',')) {
                let why =
                    format!("{:?} is no label: give K or K=V, one for each filter", shown(value));
                return Err(wrong(key, why));
            }
            filters.entry(key.clone()).or_default().push(value.clone());
        }
        Ok(Self(filters))
    }

    /// Returns whether the key is not filtered or one of its values matches.
    pub fn any(&self, key: &str, fits: impl Fn(&str) -> bool) -> bool {
        self.0.get(key).is_none_or(|values| values.iter().any(|value| fits(value)))
    }

    pub fn check<T>(
        &self,
        key: &str,
        read: impl Fn(&str) -> Result<T, String>,
    ) -> Result<(), FilterError> {
        let mut values = self.0.get(key).into_iter().flatten();
        values.try_for_each(|value| read(value).map(drop)).map_err(|why| wrong(key, why))
    }

    /// Checks that each value of the key is one of the words, ignoring case.
    fn check_words(&self, key: &str, words: &[&str]) -> Result<(), FilterError> {
        self.check(key, |value| match words.iter().any(|word| word.eq_ignore_ascii_case(value)) {
            true => Ok(()),
            false => Err(format!("unknown value {:?}: use {}", shown(value), words.join(", "))),
        })
    }

    pub fn all(&self, key: &str) -> impl Iterator<Item = &str> {
        self.0.get(key).into_iter().flatten().map(String::as_str)
    }

    /// Returns the last value of a key.
    pub fn last(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.last().map(String::as_str)
    }

    /// Returns the values of a key as regular expressions.
    pub fn pattern(&self, key: &str) -> Result<Pattern, FilterError> {
        let Some(values) = self.0.get(key) else { return Ok(Pattern(None)) };
        let set = RegexSet::new(values).map_err(|error| {
            let text = error.to_string();
            wrong(key, text.lines().last().unwrap_or_default().trim_start_matches("error: "))
        })?;
        Ok(Pattern(Some(set)))
    }

    /// Returns whether the text contains a value of the key.
    pub fn part_of(&self, key: &str, text: &str) -> bool {
        self.any(key, |value| text.contains(value))
    }

    /// Returns whether the text, a name or an ID, starts with a value of the key.
    pub fn prefix_of(&self, key: &str, text: &str) -> bool {
        self.any(key, |value| text.starts_with(value))
    }

    /// Returns whether the word equals a value of the key, ignoring case.
    pub fn word(&self, key: &str, word: &str) -> bool {
        self.any(key, |value| value.eq_ignore_ascii_case(word))
    }

    /// Returns whether the result of the test is a value of the key, `true` or `false`.
    fn truth(&self, key: &str, test: impl Fn() -> bool) -> bool {
        self.any(key, |value| boolean(value) == Ok(test()))
    }

    /// Returns whether all labels given under the key, `K` or `K=V`, are set.
    pub fn labels(&self, key: &str, labels: &BTreeMap<String, String>) -> bool {
        let wanted = self.0.get(key).map_or(&[][..], Vec::as_slice);
        wanted.iter().all(|want| has_label(labels, want))
    }

    /// Returns whether one of the labels given under `label!` is set.
    fn spares(&self, labels: &BTreeMap<String, String>) -> bool {
        self.all(SPARED).any(|want| has_label(labels, want))
    }
}

fn has_label(labels: &BTreeMap<String, String>, wanted: &str) -> bool {
    match wanted.split_once('=') {
        Some((key, value)) => labels.get(key).is_some_and(|found| found == value),
        None => labels.contains_key(wanted),
    }
}

fn wrong(key: &str, why: impl std::fmt::Display) -> FilterError {
    FilterError { what: format!("--filter {key}"), why: why.to_string() }
}

/// Regular expressions of which at least one must match; an empty pattern matches everything.
#[derive(Debug, Clone)]
pub struct Pattern(Option<RegexSet>);

impl Pattern {
    pub fn matches(&self, text: &str) -> bool {
        self.0.as_ref().is_none_or(|set| set.is_match(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filters(given: &[(&str, &str)]) -> Filters {
        let given: Vec<(String, String)> =
            given.iter().map(|&(k, v)| (k.to_owned(), v.to_owned())).collect();
        Filters::new(&given, &["name", "id", "label"]).unwrap()
    }

    #[test]
    fn values_are_alternatives_and_keys_must_all_match() {
        let filters = filters(&[("name", "we"), ("name", "db"), ("id", "01")]);
        assert!(filters.part_of("name", "web") && filters.part_of("name", "mydb"));
        assert!(!filters.part_of("name", "cache"));
        assert!(filters.prefix_of("id", "0123") && !filters.prefix_of("id", "1012"));
        assert!(filters.word("mode", "anything"));
    }

    #[test]
    fn patterns_are_regular_expressions() {
        let names = filters(&[("name", "^web$"), ("name", "d.b")]).pattern("name").unwrap();
        for (name, fits) in [("web", true), ("web2", false), ("a-dxb-b", true), ("db", false)] {
            assert_eq!(names.matches(name), fits, "{name}");
        }
        assert!(filters(&[]).pattern("name").unwrap().matches("anything"));
        let error = filters(&[("name", "a(")]).pattern("name").unwrap_err();
        assert_eq!(error.to_string(), "--filter name: unclosed group");
    }

    #[test]
    fn all_labels_must_match() {
        let labels =
            BTreeMap::from([("a".to_owned(), "1".to_owned()), ("b".into(), String::new())]);
        assert!(filters(&[("label", "a=1"), ("label", "b")]).labels("label", &labels));
        assert!(!filters(&[("label", "a=2")]).labels("label", &labels));
        assert!(!filters(&[("label", "a=1"), ("label", "c")]).labels("label", &labels));
    }

    #[test]
    fn each_label_protects_and_a_malformed_one_is_refused() {
        let given = |label: &str| {
            Filters::new(&["a", label].map(|it| (SPARED.into(), it.into())), &[SPARED])
        };
        assert!(given("b").unwrap().spares(&[("a".into(), String::new())].into()));
        for label in ["", "=keep", " keep", "keep,until=1h"] {
            assert!(given(label).is_err(), "{label}");
        }
    }

    #[test]
    fn unknown_key() {
        let error = Filters::new(&[("nam".into(), "x".into())], &["name", "id"]).unwrap_err();
        assert_eq!(error.to_string(), "--filter: unknown key \"nam\": use name, id");
    }
}
