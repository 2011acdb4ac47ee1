//! Checks a tree against the table of keys, and brings it into the long form.

use std::path::{Component, Path, PathBuf};

use crate::{
    OWN,
    budget::Budget,
    node::{Diagnostic, Map, Node, Result, Tag, Value, without_value},
};

/// Maximum edit distance between a mistyped key and the one that is suggested.
const TYPOS_MAX: usize = 2;
/// Maximum number of keys that a hint lists.
const LISTED_MAX: usize = 8;

/// Keys, separated by spaces, with the shape of their values.
pub(crate) type Keys = &'static [(&'static str, Shape)];

/// The form that a value must have.
pub enum Shape {
    Text,
    Integer,
    Boolean,
    /// One of these words.
    Choice(&'static str),
    /// A path of the caller's machine, which is made absolute.
    File,
    /// A list; a single scalar counts as a list of one.
    List(&'static Shape),
    /// A mapping with keys that the user chooses.
    Named(&'static Shape),
    Object(Keys),
    /// A value with short forms, which the function expands.
    Short(fn(&mut Node, &mut Checker<'_>) -> Result<()>, &'static Shape),
    /// A value that not every command needs. An invalid one gets a warning, and becomes null.
    Tolerated(&'static Shape),
    /// A list whose key means the opposite without a value and with an empty one.
    Explicit(&'static Shape),
    /// The shapes of a key in a stack, and in a project of Compose.
    StackOrCompose(&'static Shape, &'static Shape),
    /// A key that only describes something, and is dropped without a warning.
    Comment,
    /// A key without effect, and the reason.
    Ignored(&'static str),
    /// A key without which the service would not do what it is meant to, and the alternative.
    Refused(&'static str),
}

pub struct Checker<'a> {
    /// Start of relative paths.
    pub(crate) directory: &'a Path,
    pub(crate) home: Option<&'a str>,
    /// Whether values still contain their variables; these values are left as they are.
    pub(crate) has_variables: bool,
    pub(crate) is_compose: bool,
    pub(crate) warnings: &'a mut Vec<Diagnostic>,
    pub(crate) budget: &'a mut Budget,
}

impl Checker<'_> {
    pub(crate) fn check(&mut self, node: &mut Node, shape: &Shape) -> Result<()> {
        if node.tag == Tag::Reset || (self.has_variables && node.text().contains('$')) {
            return Ok(());
        }
        match shape {
            Shape::Short(expand, long) => {
                expand(node, self)?;
                self.check(node, long)
            }
            Shape::Tolerated(shape) => {
                if let Err(error) = self.check(node, shape) {
                    self.warnings.push(error);
                    (node.value, node.tag) = (Value::Null, Tag::Override);
                }
                Ok(())
            }
            Shape::Explicit(shape) => self.check(node, shape),
            Shape::List(shape) => self.list(node, shape),
            Shape::Named(shape) => {
                mapping(node)?.values_mut().try_for_each(|node| self.check(node, shape))
            }
            Shape::Object(keys) => self.object(mapping(node)?, keys),
            Shape::Refused(hint) => Err(node.diagnostic("not supported").hint(*hint)),
            Shape::Text if node.is_null() => Ok(()),
            _ => self.scalar(node, shape).map(|value| node.value = value),
        }
    }

    fn list(&mut self, node: &mut Node, shape: &Shape) -> Result<()> {
        if node.is_scalar() {
            node.value = Value::List(vec![node.with_text(node.text())]);
        }
        let Value::List(items) = &mut node.value else { return Err(expected(node, "a list")) };
        items.iter_mut().try_for_each(|item| match item.is_null() {
            true => Err(expected(item, "a value")),
            false => self.check(item, shape),
        })
    }

    fn object(&mut self, map: &mut Map, keys: Keys) -> Result<()> {
        for (key, mut node) in std::mem::take(map) {
            let found = keys.iter().find(|(names, _)| names.split(' ').any(|name| name == key));
            let shape = found.map(|(_, shape)| match shape {
                Shape::StackOrCompose(_, shape) if self.is_compose => shape,
                Shape::StackOrCompose(shape, _) => shape,
                shape => shape,
            });
            match shape {
                // Passing over a misspelt restriction would open the service.
                None if key.starts_with("x-") && resembles_own(&key, keys) => {
                    let hint = "Weft has no such key at this place; remove or rename it".to_owned();
                    return Err(node
                        .diagnostic("unknown key")
                        .hint(meant(&key, keys).unwrap_or(hint)));
                }
                None if key.starts_with("x-") => {}
                None => return Err(unknown(&key, &node, keys)),
                Some(Shape::Explicit(_)) if node.is_null() && node.tag != Tag::Reset => {
                    return Err(match key.starts_with("x-") {
                        true => expected(&node, "a list").hint(
                            "write [] to allow nothing, or remove the key to allow everything",
                        ),
                        false => node
                            .diagnostic("is empty")
                            .hint("give it a value, or remove the key to allow everybody"),
                    });
                }
                Some(_) if node.is_null() && node.tag != Tag::Reset => {}
                Some(Shape::Comment) => {}
                Some(Shape::Ignored(why)) => self.warnings.push(node.ignored(why)),
                Some(shape) => {
                    self.check(&mut node, shape)?;
                    map.insert(key, node);
                }
            }
        }
        Ok(())
    }

    fn scalar(&mut self, node: &Node, shape: &Shape) -> Result<Value> {
        let word = node.text().trim().to_ascii_lowercase();
        match shape {
            Shape::Integer => match word.parse::<i64>() {
                Ok(number) => Ok(Value::Literal(number.to_string())),
                Err(_) => Err(expected(node, "a whole number")),
            },
            Shape::Boolean => match word.as_str() {
                "true" | "yes" | "y" | "on" | "1" => Ok(Value::Literal("true".into())),
                "false" | "no" | "n" | "off" | "0" => Ok(Value::Literal("false".into())),
                _ => Err(expected(node, "true or false")),
            },
            Shape::Choice(words) => match words.split(' ').any(|known| known == word) {
                true => Ok(Value::Text(word)),
                false => Err(expected(node, &format!("one of {}", words.replace(' ', ", ")))),
            },
            Shape::File if word.is_empty() => Err(expected(node, "a path")),
            Shape::File => {
                let path = self.absolute(node)?;
                self.budget.charge_for(node, path.len())?;
                Ok(Value::Text(path))
            }
            _ if node.is_scalar() => Ok(node.value.clone()),
            _ => Err(expected(node, "text")),
        }
    }

    fn absolute(&self, node: &Node) -> Result<String> {
        let path = match (Path::new(node.text()).strip_prefix("~"), self.home) {
            (Ok(rest), Some(home)) => Path::new(home).join(rest),
            (Ok(_), None) => return Err(node.diagnostic("`~` needs the variable HOME")),
            (Err(_), _) => self.directory.join(node.text()),
        };
        let mut clean = PathBuf::new();
        for part in path.components() {
            match part {
                Component::ParentDir => drop(clean.pop()),
                other => clean.push(other),
            }
        }
        clean.into_os_string().into_string().map_err(|_| node.diagnostic("the path is not UTF-8"))
    }
}

fn mapping(node: &mut Node) -> Result<&mut Map> {
    if node.is_null() {
        node.value = Value::Map(Map::new());
    }
    // The text may be a list of variables with a wrong indentation, or the content of a secret.
    let error = match node.is_scalar() {
        true => node.diagnostic("expected a mapping, found text"),
        false => expected(node, "a mapping"),
    };
    node.map_mut().ok_or(error)
}

pub(crate) fn expected(node: &Node, what: &str) -> Diagnostic {
    let found = match &node.value {
        Value::Null => "nothing".to_owned(),
        Value::Text(text) | Value::Literal(text) => {
            let start = without_value(text);
            let rest = if start.len() < text.len() { "..." } else { "" };
            format!("{:?}", format!("{start:.60}{rest}"))
        }
        Value::List(_) => "a list".to_owned(),
        Value::Map(_) => "a mapping".to_owned(),
    };
    node.diagnostic(format!("expected {what}, found {found}"))
}

/// Returns whether an extension was probably meant for Weft.
fn resembles_own(key: &str, keys: Keys) -> bool {
    let key = format!("{key:.60}").to_ascii_lowercase();
    let is_near =
        |name: &str| name.starts_with(OWN) && strsim::damerau_levenshtein(name, &key) <= TYPOS_MAX;
    key.starts_with(OWN.trim_end_matches('-')) || names(keys).any(is_near)
}

fn names(keys: Keys) -> impl Iterator<Item = &'static str> {
    keys.iter().flat_map(|(names, _)| names.split(' '))
}

fn unknown(key: &str, node: &Node, keys: Keys) -> Diagnostic {
    let hint = "check the indentation; keys of your own must begin with x-".to_owned();
    node.diagnostic("unknown key").hint(meant(key, keys).unwrap_or(hint))
}

/// Returns a hint if a key is misplaced or mistyped.
fn meant(key: &str, keys: Keys) -> Option<String> {
    let key = format!("{key:.60}").to_ascii_lowercase();
    let parent = keys.iter().find_map(|(parents, shape)| match shape {
        Shape::Object(inner) if names(inner).any(|name| name == key) => parents.split(' ').next(),
        _ => None,
    });
    let typos = |name: &str| {
        let spellings = [Some(name), name.strip_prefix(OWN)].into_iter().flatten();
        spellings.map(|name| strsim::damerau_levenshtein(name, &key)).min()
    };
    match (parent, names(keys).filter_map(|name| Some((typos(name)?, name))).min()) {
        (Some(parent), _) => Some(format!("move it under `{parent}`")),
        (None, Some((typos, name))) if typos <= TYPOS_MAX && 2 * typos < key.len() => {
            Some(format!("did you mean `{name}`?"))
        }
        _ if names(keys).count() <= LISTED_MAX => {
            Some(format!("the keys here are {}", Vec::from_iter(names(keys)).join(", ")))
        }
        _ => None,
    }
}
