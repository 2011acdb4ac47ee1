//! Go's template language, as used in Docker's `--format` and in service specs, for JSON values.
//!
//! Reading order: `lex` splits the text into tokens, `parse` builds a tree, `eval` evaluates it,
//! `funcs` and `printf` have the functions, `show` prints values as Go does. Everything is pure,
//! and nesting, steps, values and output are limited, so that no template can exhaust the machine.

#![forbid(unsafe_code)]

mod eval;
mod funcs;
mod lex;
mod parse;
mod printf;
mod show;
#[cfg(test)]
mod tests;

use serde_json::Value;

/// Longest template, in bytes.
pub const MAX_TEMPLATE: usize = 64 * 1024;
/// Deepest nesting of blocks and parentheses.
pub const MAX_DEPTH: usize = 50;
/// Most nodes that one rendering may visit.
pub const MAX_STEPS: usize = 1_000_000;
/// Longest output of one rendering, in bytes; also the longest result of `join`.
pub const MAX_OUTPUT: usize = 16 * 1024 * 1024;
/// Largest size of all values that one rendering may create, including temporary copies, in bytes.
pub const MAX_VALUES: usize = 8 * MAX_OUTPUT;
/// Most parts that a text may be split into.
pub const MAX_PARTS: usize = 1 << 20;

/// Error in a template, or in its use with a value. The texts follow Go's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    #[error("template parsing error: template: :{line}: {why}")]
    Parse { line: usize, why: String },
    #[error("template: executing {at:?}: {why}")]
    Exec { at: String, why: String },
}

/// Returns the result of an additional function, given its name and its only argument.
pub type Lookup<'a> = &'a dyn Fn(&str, &str) -> Option<String>;

/// Work of earlier renderings that counts towards the limits of the next.
#[derive(Debug, Default)]
pub struct Spent {
    steps: usize,
    bytes: usize,
}

/// A parsed template, which can be rendered with any number of values.
#[derive(Debug, Clone)]
pub struct Template {
    nodes: Vec<parse::Node>,
}

impl Template {
    /// Parses a format. `\t` and `\n` outside actions are replaced by a tab and a newline, as in
    /// all list formats of Docker's documentation.
    pub fn parse(text: &str) -> Result<Self, TemplateError> {
        Self::read(text, lex::Escapes::Replace, &[])
    }

    /// Parses a template without replacing escapes outside actions.
    pub fn parse_verbatim(text: &str) -> Result<Self, TemplateError> {
        Self::parse_with(text, &[])
    }

    /// Like [`Self::parse_verbatim`], with additional functions for [`Self::render_with`].
    pub fn parse_with(
        text: &str,
        functions: &'static [&'static str],
    ) -> Result<Self, TemplateError> {
        Self::read(text, lex::Escapes::Keep, functions)
    }

    fn read(
        text: &str,
        escapes: lex::Escapes,
        functions: &'static [&'static str],
    ) -> Result<Self, TemplateError> {
        if text.len() > MAX_TEMPLATE {
            let why = format!("longer than {MAX_TEMPLATE} bytes");
            return Err(TemplateError::Parse { line: 1, why });
        }
        Ok(Self { nodes: parse::parse(lex::lex(text, escapes)?, functions)? })
    }

    pub fn render(&self, data: &Value) -> Result<String, TemplateError> {
        self.render_with(data, &|_, _| None)
    }

    /// Renders a template with additional functions.
    pub fn render_with(&self, data: &Value, lookup: Lookup<'_>) -> Result<String, TemplateError> {
        eval::render(&self.nodes, data, lookup, &mut Spent::default())
    }

    /// Like [`Self::render`], for one of many templates that share the limits on steps and values.
    pub fn render_after(&self, data: &Value, spent: &mut Spent) -> Result<String, TemplateError> {
        eval::render(&self.nodes, data, &|_, _| None, spent)
    }
}
