//! Prints a tree as YAML.

use crate::node::{Node, Value};

pub(crate) fn yaml(node: &Node) -> String {
    lines(node).join("\n") + "\n"
}

/// Doubles each `$` in the values, so that reading them again replaces nothing.
pub(crate) fn escape_variables(node: &mut Node) {
    if let Value::Text(text) = &mut node.value {
        *text = text.replace('$', "$$");
    }
    node.children_mut().into_iter().for_each(escape_variables);
}

fn lines(node: &Node) -> Vec<String> {
    match &node.value {
        Value::Null => vec!["null".to_owned()],
        Value::Literal(text) => vec![text.clone()],
        Value::Text(text) => vec![scalar(text)],
        Value::List(items) if items.is_empty() => vec!["[]".to_owned()],
        Value::Map(map) if map.is_empty() => vec!["{}".to_owned()],
        Value::List(items) => items.iter().flat_map(|item| indented("- ", item)).collect(),
        Value::Map(map) => map.iter().flat_map(|(key, node)| entry(&scalar(key), node)).collect(),
    }
}

fn entry(key: &str, node: &Node) -> Vec<String> {
    if node.items().is_empty() && node.entries().next().is_none() {
        return indented(&format!("{key}: "), node);
    }
    [vec![format!("{key}:")], indented("  ", node)].concat()
}

fn indented(first: &str, node: &Node) -> Vec<String> {
    let prefixes = std::iter::once(first).chain(std::iter::repeat("  "));
    prefixes.zip(lines(node)).map(|(prefix, line)| format!("{prefix}{line}")).collect()
}

/// Quotes all text that some version of YAML could take for anything else.
fn scalar(text: &str) -> String {
    const KEYWORDS: [&str; 9] = ["true", "false", "yes", "no", "y", "n", "on", "off", "null"];
    let plain = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "/_.-:@=".contains(c))
        && !text.ends_with(':')
        && !KEYWORDS.iter().any(|word| word.eq_ignore_ascii_case(text));
    if plain {
        return text.to_owned();
    }
    let mut quoted = String::from('"');
    for c in text.chars() {
        match c {
            '"' | '\\' | '\n' | '\t' => quoted.extend(c.escape_default()),
            _ if c.is_control() || matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}') => {
                quoted += &format!("\\u{:04x}", u32::from(c));
            }
            _ => quoted.push(c),
        }
    }
    quoted + "\""
}
