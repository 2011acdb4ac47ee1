//! The tree of a stack file, and messages about its nodes.

use std::{collections::BTreeMap, fmt, sync::Arc};

pub type Result<T> = std::result::Result<T, Diagnostic>;

/// Maximum length of a path in a message, in characters.
const PATH_MAX: usize = 200;

/// An error or a warning about a place in a file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Diagnostic {
    pub file: Arc<str>,
    /// 0: the whole file.
    pub line: usize,
    /// Such as `services.web.ports[1]`; may be empty.
    pub key: String,
    pub message: String,
    pub hint: Option<String>,
}

impl Diagnostic {
    pub(crate) fn new(file: &str, line: usize, message: impl fmt::Display) -> Self {
        let message = message.to_string();
        Self { file: file.into(), line, key: String::new(), message, hint: None }
    }

    #[must_use]
    pub fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    /// Returns `FILE:LINE: KEY`, without the parts that are unknown.
    pub fn location(&self) -> String {
        let line = if self.line == 0 { String::new() } else { format!(":{}", self.line) };
        let separator = if self.key.is_empty() { "" } else { ": " };
        format!("{}{line}{separator}{}", self.file, self.key)
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.location(), self.message)
    }
}

impl std::error::Error for Diagnostic {}

/// Cuts `NAME=VALUE` after the `=`, for messages: a variable at a wrong place may be a password.
pub(crate) fn without_value(text: &str) -> &str {
    text.split_inclusive('=').next().unwrap_or_default()
}

pub(crate) type Map = BTreeMap<String, Node>;

#[derive(Clone, Debug, Default)]
pub(crate) enum Value {
    #[default]
    Null,
    /// A scalar as it was written: `1.10` does not become `1.1`.
    Text(String),
    /// A number or boolean, according to the schema.
    Literal(String),
    List(Vec<Node>),
    Map(Map),
}

/// How a value combines with that of an earlier file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Tag {
    #[default]
    Merge,
    Override,
    Reset,
}

/// A value with its place in a file.
#[derive(Clone, Debug, Default)]
pub struct Node {
    pub(crate) value: Value,
    pub(crate) tag: Tag,
    pub(crate) file: Arc<str>,
    pub(crate) line: usize,
    pub(crate) path: String,
}

impl Node {
    /// Returns the value of a key, unless it is missing or null.
    pub fn get(&self, key: &str) -> Option<&Node> {
        match &self.value {
            Value::Map(map) => map.get(key).filter(|node| !node.is_null()),
            _ => None,
        }
    }

    /// Returns the entries of a mapping, ordered by key.
    pub fn entries(&self) -> impl Iterator<Item = (&str, &Node)> {
        let map = if let Value::Map(map) = &self.value { Some(map) } else { None };
        map.into_iter().flatten().map(|(key, node)| (key.as_str(), node))
    }

    pub fn entries_of(&self, key: &str) -> impl Iterator<Item = (&str, &Node)> + use<'_> {
        self.get(key).into_iter().flat_map(Node::entries)
    }

    pub fn items(&self) -> &[Node] {
        if let Value::List(items) = &self.value { items } else { &[] }
    }

    pub fn items_of(&self, key: &str) -> &[Node] {
        self.get(key).map_or(&[], Node::items)
    }

    /// Returns the text of a scalar; empty for other values.
    pub fn text(&self) -> &str {
        if let Value::Text(text) | Value::Literal(text) = &self.value { text } else { "" }
    }

    /// Returns the text under a key; empty if there is none.
    pub fn text_of(&self, key: &str) -> &str {
        self.get(key).map_or("", Node::text)
    }

    pub fn texts(&self) -> Vec<String> {
        self.items().iter().map(|item| item.text().to_owned()).collect()
    }

    pub fn pairs(&self) -> BTreeMap<String, String> {
        self.entries().map(|(key, node)| (key.to_owned(), node.text().to_owned())).collect()
    }

    pub fn line(&self) -> usize {
        self.line
    }

    pub fn is_true(&self) -> bool {
        self.text() == "true"
    }

    pub fn flag(&self, key: &str) -> bool {
        self.get(key).is_some_and(Node::is_true)
    }

    pub fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    /// Parses a scalar, and adds its place to an error.
    pub fn parse<T>(&self, parser: impl Fn(&str) -> std::result::Result<T, String>) -> Result<T> {
        parser(self.text()).map_err(|message| self.diagnostic(message))
    }

    /// Parses the scalar under a key, if there is one.
    pub fn parse_key<T>(
        &self,
        key: &str,
        parser: impl Fn(&str) -> std::result::Result<T, String>,
    ) -> Result<Option<T>> {
        self.get(key).map(|node| node.parse(parser)).transpose()
    }

    pub fn parse_items<T>(
        &self,
        parser: impl Fn(&str) -> std::result::Result<T, String>,
    ) -> Result<Vec<T>> {
        self.items().iter().map(|item| item.parse(&parser)).collect()
    }

    pub fn require(&self, key: &str) -> Result<&Node> {
        self.get(key).ok_or_else(|| self.diagnostic(format!("the key `{key}` is missing")))
    }

    /// Returns an error or a warning about this value.
    pub fn diagnostic(&self, message: impl fmt::Display) -> Diagnostic {
        Diagnostic { key: self.path.clone(), ..Diagnostic::new(&self.file, self.line, message) }
    }

    /// Returns the warning for a value that has no effect.
    pub fn ignored(&self, why: impl fmt::Display) -> Diagnostic {
        self.diagnostic(format!("ignored: {why}"))
    }

    pub(crate) fn forget_lines(&mut self) {
        self.line = 0;
        self.children_mut().into_iter().for_each(Node::forget_lines);
    }

    /// Returns another value at the same place.
    pub(crate) fn with(&self, value: Value) -> Node {
        let (file, path) = (self.file.clone(), self.path.clone());
        Node { value, tag: Tag::Merge, file, line: self.line, path }
    }

    pub(crate) fn with_text(&self, text: impl Into<String>) -> Node {
        self.with(Value::Text(text.into()))
    }

    pub(crate) fn is_scalar(&self) -> bool {
        matches!(self.value, Value::Text(_) | Value::Literal(_))
    }

    pub(crate) fn map_mut(&mut self) -> Option<&mut Map> {
        if let Value::Map(map) = &mut self.value { Some(map) } else { None }
    }

    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut Node> {
        self.map_mut()?.get_mut(key)
    }

    pub(crate) fn remove(&mut self, key: &str) -> Option<Node> {
        self.map_mut()?.remove(key)
    }

    /// Sets a key. Any other value than a mapping is replaced by one.
    pub(crate) fn insert(&mut self, key: &str, node: Node) {
        match self.map_mut() {
            Some(map) => drop(map.insert(key.to_owned(), node)),
            None => self.value = Value::Map(Map::from([(key.to_owned(), node)])),
        }
    }

    pub(crate) fn children_mut(&mut self) -> Vec<&mut Node> {
        match &mut self.value {
            Value::List(items) => items.iter_mut().collect(),
            Value::Map(map) => map.values_mut().collect(),
            Value::Null | Value::Text(_) | Value::Literal(_) => Vec::new(),
        }
    }

    /// Returns the approximate size of the tree in memory, in bytes, and its height.
    pub(crate) fn measure(&self) -> (usize, usize) {
        let own = size_of::<Node>() + PATH_MAX + self.text().len();
        let children = self.entries().chain(self.items().iter().map(|item| ("", item)));
        children.fold((own, 1), |(size, height), (key, child)| {
            let (child_size, child_height) = child.measure();
            (size + key.len() + child_size, height.max(child_height + 1))
        })
    }

    /// Sets the paths of this node and of all below it.
    pub(crate) fn set_paths(&mut self, path: &str) {
        self.path = path.chars().take(PATH_MAX).collect();
        let (path, dot) = (&self.path, if path.is_empty() { "" } else { "." });
        match &mut self.value {
            Value::List(items) => {
                for (index, item) in items.iter_mut().enumerate() {
                    item.set_paths(&format!("{path}[{index}]"));
                }
            }
            Value::Map(map) => {
                for (key, node) in map {
                    node.set_paths(&format!("{path}{dot}{}", without_value(key)));
                }
            }
            Value::Null | Value::Text(_) | Value::Literal(_) => {}
        }
    }
}
