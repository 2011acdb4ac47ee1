//! Output of every `inspect`: a JSON array, or one line per object with a template.

use serde_json::Value;

use super::Context;
use crate::{
    error::{CliError, Result},
    output::list,
};

/// Prints the objects found by `get`, even if others are not found.
pub async fn print<T: Into<Value>>(
    names: &[String],
    format: Option<&str>,
    context: &mut Context<'_>,
    get: impl AsyncFn(&str) -> Result<T>,
) -> Result {
    let template = match format.map(str::trim).filter(|format| !format.is_empty()) {
        None => None,
        Some("json") => Some(None),
        Some(format) => Some(Some(list::compile(format)?)),
    };
    let (mut found, mut failed) = (Vec::new(), None);
    for name in names {
        match get(name).await {
            Ok(value) => found.push(value.into()),
            Err(error) => context.go_on(&mut failed, error),
        }
    }
    match template {
        None => context.line(&pretty(&Value::Array(found))?)?,
        Some(None) => {
            for value in found {
                context.line(&value.to_string())?;
            }
        }
        Some(Some(template)) => {
            for value in found {
                let text = list::apply(&template, &value)?;
                context.line(&text)?;
            }
        }
    }
    failed.map_or(Ok(()), Err)
}

/// Formats JSON with an indent of four spaces, as Docker does.
fn pretty(value: &Value) -> Result<String> {
    use serde::Serialize;
    let mut out = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    let mut serializer = serde_json::Serializer::with_formatter(&mut out, formatter);
    value.serialize(&mut serializer).map_err(|error| CliError::refused("inspect", error))?;
    Ok(String::from_utf8_lossy(&out).into_owned())
}
