//! Parses files of environment variables.

use std::sync::Arc;

pub(crate) use weft_docker_types::values::env_file::Syntax;
use weft_docker_types::values::env_file::{Variable, variable};

use crate::{
    budget::Budget,
    node::{Node, Result, Value},
};

/// Returns the entries in their order; the value of a name alone is null. Values still contain
/// their variables.
pub(crate) fn parse(
    file: &str,
    text: &str,
    syntax: Syntax,
    budget: &mut Budget,
) -> Result<Vec<(String, Node)>> {
    let (file, mut entries) = (Arc::<str>::from(file), Vec::new());
    let mut lines = text.lines().zip(1..);
    while let Some((text, line)) = lines.next() {
        let mut node = Node { file: Arc::clone(&file), line, ..Node::default() };
        let found = variable(text, syntax).map_err(|message| node.diagnostic(message))?;
        let Some(Variable { name, value }) = found else { continue };
        node.set_paths(name);
        if let Some(value) = value {
            node.value = Value::Text(match syntax {
                Syntax::Raw => value.to_owned(),
                Syntax::Compose => unquote(value, lines.by_ref().map(|(text, _)| text))
                    .map_err(|message| node.diagnostic(message))?,
            });
        }
        budget.charge(&node)?;
        entries.push((name.to_owned(), node));
    }
    Ok(entries)
}

/// Names the part of a raw value that was probably not meant to be in it.
pub(crate) fn surprise(value: &str) -> Option<&'static str> {
    let parts = [
        (value.starts_with(['"', '\'']), "its quotes"),
        (value.contains(" #"), "the comment"),
        (value.contains("${"), "a variable that is not replaced"),
        (value.trim() != value, "the spaces around it"),
    ];
    parts.into_iter().find(|(found, _)| *found).map(|(_, part)| part)
}

/// Removes quotes and comments, and doubles each literal `$`. A value in quotes may continue in
/// `more` lines.
fn unquote<'a>(
    text: &'a str,
    mut more: impl Iterator<Item = &'a str>,
) -> std::result::Result<String, &'static str> {
    let mut chars = text.trim_start().chars().peekable();
    let Some(quote) = chars.next_if(|c| matches!(c, '"' | '\'')) else {
        let comment = [" #", "\t#"].iter().filter_map(|start| text.find(start)).min();
        return Ok(text[..comment.unwrap_or(text.len())].trim().to_owned());
    };
    let mut value = String::new();
    loop {
        match chars.next() {
            None => {
                chars = more.next().ok_or("missing closing quote")?.chars().peekable();
                value.push('\n');
            }
            Some(c) if c == quote => break,
            Some('\\') => {
                match chars.next_if(|&c| c == quote || (quote == '"' && "nrt$\\".contains(c))) {
                    Some('n') => value.push('\n'),
                    Some('r') => value.push('\r'),
                    Some('t') => value.push('\t'),
                    Some('$') => value.push_str("$$"),
                    other => value.push(other.unwrap_or('\\')),
                }
            }
            Some('$') if quote == '\'' => value.push_str("$$"),
            Some(c) => value.push(c),
        }
    }
    match chars.find(|c| !c.is_whitespace()) {
        None | Some('#') => Ok(value),
        Some(_) => Err("text after the closing quote"),
    }
}
