//! Builds the tree from the events of the YAML parser, with aliases and `<<` resolved.

use std::{collections::BTreeMap, sync::Arc};

use granit_parser::{Event, Parser, ScalarStyle, StrInput};

use crate::{
    budget::{Budget, DEPTH_MAX, too_deep},
    node::{Diagnostic, Map, Node, Result, Tag, Value},
};

const SYNTAX_HINT: &str =
    "use plain spaces, not tabs or no-break spaces, and quote values with `: `, `*` or `{`";

pub(crate) fn parse(file: &str, text: &str, budget: &mut Budget) -> Result<Node> {
    let parser = Parser::new_from_str(text);
    let mut reader = Reader { parser, file: file.into(), anchors: BTreeMap::new(), budget };
    let mut documents = reader.children(0)?.into_iter().filter(|node| !node.is_null());
    let mut root = documents.next().ok_or_else(|| Diagnostic::new(file, 0, "the file is empty"))?;
    if let Some(second) = documents.next() {
        let hint = "put each document in a file of its own";
        return Err(second.diagnostic("more than one YAML document").hint(hint));
    }
    root.set_paths("");
    Ok(root)
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    file: Arc<str>,
    anchors: BTreeMap<usize, Node>,
    budget: &'a mut Budget,
}

impl<'a> Reader<'a> {
    /// Reads nodes up to the end of the current list, mapping or stream.
    fn children(&mut self, depth: usize) -> Result<Vec<Node>> {
        let mut nodes = Vec::new();
        while let Some(next) = self.parser.next_event() {
            let (event, span) = next.map_err(|error| {
                let message = format!("invalid YAML: {}", error.info());
                Diagnostic::new(&self.file, error.marker().line(), message).hint(SYNTAX_HINT)
            })?;
            if matches!(
                event,
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } | Event::StreamEnd { .. }
            ) {
                break;
            }
            nodes.extend(self.node(event, span.start.line(), depth)?);
        }
        Ok(nodes)
    }

    /// Reads the node that begins with `event`, if it begins one.
    fn node(&mut self, event: Event<'a>, line: usize, depth: usize) -> Result<Option<Node>> {
        let mut node = Node { file: self.file.clone(), line, ..Node::default() };
        if depth > DEPTH_MAX {
            return Err(too_deep(&node));
        }
        self.budget.charge(&node)?;
        let (value, anchor, tag) = match event {
            Event::Alias { anchor_id: id, .. } => {
                let target = self.anchors.get(&id);
                let target = target.ok_or_else(|| node.diagnostic("the alias refers to itself"))?;
                self.budget.charge(target)?;
                return Ok(Some(target.clone()));
            }
            Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                let null = matches!(style, ScalarStyle::Plain { .. })
                    && matches!(&*text, "" | "~" | "null" | "Null" | "NULL")
                    && tag.as_ref().is_none_or(|tag| tag.suffix() != "str");
                (if null { Value::Null } else { Value::Text(text.into_owned()) }, anchor, tag)
            }
            Event::SequenceStart { anchor_id: anchor, tag, .. } => {
                (Value::List(self.children(depth + 1)?), anchor, tag)
            }
            Event::MappingStart { anchor_id: anchor, tag, .. } => {
                (mapping(self.children(depth + 1)?)?, anchor, tag)
            }
            _ => return Ok(None),
        };
        node.value = value;
        node.tag = match tag.filter(|tag| !tag.is_yaml_core_schema()) {
            None => Tag::Merge,
            Some(tag) if tag.suffix() == "reset" => Tag::Reset,
            Some(tag) if tag.suffix() == "override" => Tag::Override,
            // yq writes `<<` with this tag.
            Some(tag) if tag.suffix() == "merge" && node.text() == "<<" => Tag::Merge,
            // The tag is not shown, because it may be a password that begins with `!`.
            Some(_) => {
                let hint = "quote values that begin with `!`";
                let message = "unknown tag: expected !reset or !override";
                return Err(node.diagnostic(message).hint(hint));
            }
        };
        if anchor != 0 {
            self.budget.charge(&node)?;
            self.anchors.insert(anchor, node.clone());
        }
        Ok(Some(node))
    }
}

/// Builds a mapping from alternating keys and values.
fn mapping(nodes: Vec<Node>) -> Result<Value> {
    let (mut map, mut inherited) = (Map::new(), Vec::new());
    let mut nodes = nodes.into_iter();
    while let (Some(key), Some(mut node)) = (nodes.next(), nodes.next()) {
        node.line = key.line;
        if !key.is_scalar() {
            let hint = "quote values that begin with `{{`";
            return Err(key.diagnostic("a key must be text").hint(hint));
        } else if key.text() == "<<" {
            match node.value {
                Value::List(items) => inherited.extend(items),
                _ => inherited.push(node),
            }
        } else if let Some(first) = map.insert(key.text().to_owned(), node) {
            let name = crate::node::without_value(key.text());
            let message = format!("the key `{name:.200}` is already in line {}", first.line);
            return Err(key.diagnostic(message));
        }
    }
    for base in inherited {
        let Value::Map(entries) = base.value else {
            return Err(base.diagnostic("`<<` needs a mapping or a list of mappings"));
        };
        for (key, node) in entries {
            map.entry(key).or_insert(node);
        }
    }
    Ok(Value::Map(map))
}
