//! Replaces `$NAME` and `${NAME}`, with the operators `-`, `?` and `+` of a shell.

use std::collections::BTreeMap;

use weft_docker_types::values::PASSWORD_HASHES as HASHES;

use crate::{
    budget::Budget,
    node::{Diagnostic, Node, Result, Value},
};

pub(crate) type Variables = BTreeMap<String, String>;

/// Maximum depth of variables in the defaults of others.
const NESTING_MAX: usize = 16;
const LITERAL_HINT: &str = "write $$ for a literal $";

pub(crate) struct Interpolator<'a> {
    /// The first set that has a name decides.
    pub(crate) variables: &'a [&'a Variables],
    pub(crate) warnings: &'a mut Vec<Diagnostic>,
    pub(crate) budget: &'a mut Budget,
    /// Whether the text comes from a file of variables, and not from a stack file.
    pub(crate) in_env_file: bool,
}

impl Interpolator<'_> {
    /// Replaces the variables in all values of a tree.
    pub(crate) fn apply(&mut self, node: &mut Node) -> Result<()> {
        if node.text().contains('$') {
            node.value = Value::Text(self.expand(node, node.text(), 0)?);
        }
        node.children_mut().into_iter().try_for_each(|child| self.apply(child))
    }

    fn expand(&mut self, node: &Node, mut text: &str, depth: usize) -> Result<String> {
        if depth > NESTING_MAX {
            return Err(node.diagnostic(format!("more than {NESTING_MAX} nested variables")));
        }
        // In a default, a hash such as `$2y$05$abc` is text, and no second choice as in `${A:-$B}`.
        let is_hash = HASHES.iter().any(|scheme| text.contains(scheme));
        let mut result = String::new();
        while let Some((before, rest)) = text.split_once('$') {
            result += before;
            if let Some(rest) = rest.strip_prefix('{') {
                let unclosed = || node.diagnostic("`${` without `}`").hint(LITERAL_HINT);
                let end = closing_brace(rest).ok_or_else(unclosed)?;
                result += &self.value(node, &rest[..end], depth)?;
                text = &rest[end + 1..];
            } else if let (name, after) = split_name(rest)
                && !name.is_empty()
            {
                let is_unset = look_up(self.variables, name).is_none();
                if is_unset && depth > 0 && is_hash {
                    result.extend(["$", name]);
                } else if is_unset && self.may_be_password(node, before, name) {
                    let message = "the text after a `$` names a variable that is not set";
                    let hint =
                        format!("{LITERAL_HINT}, and ${{NAME}} for a variable that may be unset");
                    return Err(node.diagnostic(message).hint(hint));
                } else {
                    result += &self.value(node, name, depth)?;
                }
                text = after;
            } else {
                result.push('$');
                text = rest.strip_prefix('$').unwrap_or(rest);
            }
        }
        Ok(result + text)
    }

    /// Returns whether `$name` after `before` looks like the rest of a password with a `$` in it.
    fn may_be_password(&self, node: &Node, before: &str, name: &str) -> bool {
        let begins_word = before.is_empty() || before.ends_with([' ', '=', ':', '/']);
        (self.in_env_file || node.path.contains(".environment"))
            && (!begins_word || name.contains(char::is_lowercase))
    }

    /// Evaluates the text between the braces.
    fn value(&mut self, node: &Node, expression: &str, depth: usize) -> Result<String> {
        let (name, rest) = split_name(expression);
        let operation = rest.strip_prefix(':').unwrap_or(rest);
        let (operator, word) = operation.split_at_checked(1).unwrap_or_default();
        if name.is_empty() || !(rest.is_empty() || matches!(operator, "-" | "?" | "+")) {
            let message = "invalid variable: expected ${NAME}, ${NAME:-default} or ${NAME:?error}";
            return Err(node.diagnostic(message).hint(LITERAL_HINT));
        }
        let value = look_up(self.variables, name);
        let value = value.filter(|value| !(value.is_empty() && rest.starts_with(':')));
        let size = value.map_or(size_of::<Diagnostic>() + node.path.len(), String::len);
        self.budget.charge_for(node, size)?;
        match (operator, value) {
            ("-", None) | ("+", Some(_)) => self.expand(node, word, depth + 1),
            (_, Some(value)) => Ok(value.clone()),
            ("+", None) => Ok(String::new()),
            ("?", None) => {
                let colon = if word.is_empty() { "" } else { ": " };
                let message = format!("the variable {name} is required{colon}{word}");
                Err(node.diagnostic(message).hint("set it in the environment or in .env"))
            }
            (_, None) => {
                self.warnings.push(node.diagnostic(format!("the variable {name} is not set")));
                Ok(String::new())
            }
        }
    }
}

/// Returns the value in the first set that has the name.
pub(crate) fn look_up<'a>(sets: &[&'a Variables], name: &str) -> Option<&'a String> {
    sets.iter().copied().find_map(|variables| variables.get(name))
}

/// Splits after the name of a variable, which may be empty.
fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return ("", text);
    }
    let end = text.find(|c: char| !(c.is_ascii_alphanumeric() || c == '_'));
    text.split_at(end.unwrap_or(text.len()))
}

/// Finds the end of a variable. A default may contain pairs of braces, as templates do.
fn closing_brace(text: &str) -> Option<usize> {
    let mut open = 1;
    text.bytes().position(|byte| {
        open += i32::from(byte == b'{') - i32::from(byte == b'}');
        open == 0
    })
}
