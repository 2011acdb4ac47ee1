//! Lists, printed as a table, as IDs, as JSON lines or with a template.

use std::io::Write;

use serde_json::{Map, Value};
use weft_docker_types::{
    row::{Columns, Row},
    text::{escape::one_line, table},
};
use weft_template::Template;

use crate::error::{CliError, Result};

fn cell(row: &Row, key: &str) -> String {
    if let Some(text) = row.table.get(key) {
        return one_line(text);
    }
    match row.fields.get(key) {
        Some(Value::String(text)) => one_line(text),
        Some(other) => other.to_string(),
        None => String::new(),
    }
}

/// Returns the data for a template, with escaped text. Labels are only included if the template
/// uses single ones, so that `{{json .}}` does not show them twice.
fn data(row: &Row, format: &str) -> Value {
    let mut map: Map<String, Value> = row
        .fields
        .iter()
        .map(|(key, value)| match value {
            Value::String(text) => (key.clone(), Value::String(one_line(text))),
            other => (key.clone(), other.clone()),
        })
        .collect();
    if format.contains(".Label ") {
        let labels = row.labels.iter().map(|(k, v)| (k.clone(), Value::String(one_line(v))));
        map.insert("Label".into(), Value::Object(labels.collect()));
    }
    Value::Object(map)
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Style<'a> {
    pub format: Option<&'a str>,
    pub quiet: bool,
}

/// Prints the rows. If the template fails, nothing is printed.
pub fn print(columns: Columns, rows: &[Row], style: Style<'_>, out: &mut dyn Write) -> Result {
    let text = render(columns, rows, style)?;
    out.write_all(text.as_bytes())?;
    Ok(())
}

fn render(columns: Columns, rows: &[Row], style: Style<'_>) -> Result<String> {
    let format = style.format.map(str::trim).filter(|format| !format.is_empty());
    match format {
        None | Some("table") if style.quiet => {
            Ok(lines(rows.iter().map(|row| cell(row, columns.id))))
        }
        None | Some("table") => Ok(default_table(columns, rows)),
        Some("json") => {
            Ok(lines(rows.iter().map(|row| Value::Object(row.fields.clone()).to_string())))
        }
        Some(format) => match format.strip_prefix("table") {
            Some(rest) if rest.starts_with([' ', '\t', '{']) || rest.starts_with("\\t") => {
                template_table(columns, rows, rest.trim())
            }
            _ => {
                let template = compile(format)?;
                let rendered: Result<Vec<String>> =
                    rows.iter().map(|row| apply(&template, &data(row, format))).collect();
                Ok(lines(rendered?))
            }
        },
    }
}

fn lines(lines: impl IntoIterator<Item = String>) -> String {
    lines.into_iter().map(|line| line + "\n").collect()
}

fn default_table(columns: Columns, rows: &[Row]) -> String {
    let head = columns.shown.iter().map(|&(_, heading)| heading.to_owned()).collect();
    let body =
        rows.iter().map(|row| columns.shown.iter().map(|&(key, _)| cell(row, key)).collect());
    table::align(&std::iter::once(head).chain(body).collect::<Vec<_>>())
}

fn template_table(columns: Columns, rows: &[Row], text: &str) -> Result<String> {
    let template = compile(text)?;
    let headings = columns.shown.iter().chain(columns.more);
    let mut head: Map<String, Value> =
        headings.map(|&(key, heading)| (key.to_owned(), heading.into())).collect();
    head.insert("Label".into(), Value::Object(Map::new()));
    // Headings are texts; templates that calculate with a field get an empty heading.
    let head = template.render(&Value::Object(head)).unwrap_or_default();
    let mut all = vec![cells(&head)];
    for row in rows {
        all.push(cells(&apply(&template, &data(row, text))?));
    }
    Ok(table::align(&all))
}

fn cells(line: &str) -> Vec<String> {
    line.split('\t').map(str::to_owned).collect()
}

pub fn compile(text: &str) -> Result<Template> {
    Template::parse(text).map_err(|error| CliError::usage("--format", error))
}

pub fn apply(template: &Template, data: &Value) -> Result<String> {
    template.render(data).map_err(|error| CliError::refused("--format", error))
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: Columns = Columns {
        shown: &[("ID", "NETWORK ID"), ("Name", "NAME"), ("Driver", "DRIVER")],
        more: &[("Labels", "LABELS")],
        id: "ID",
    };

    fn rows() -> Vec<Row> {
        let mut row = Row::new([
            ("ID", "0123456789ab".to_owned()),
            ("Name", "blue".to_owned()),
            ("Driver", "overlay".to_owned()),
            ("Labels", "a=b".to_owned()),
        ]);
        row.labels.insert("a".into(), "b".into());
        let other = Row::new([
            ("ID", "ba9876543210".to_owned()),
            ("Name", "x\u{1b}[31m".to_owned()),
            ("Driver", "overlay".to_owned()),
            ("Labels", String::new()),
        ]);
        vec![row, other]
    }

    fn shown(format: Option<&str>, quiet: bool) -> String {
        render(COLUMNS, &rows(), Style { format, quiet }).unwrap()
    }

    #[test]
    fn output_styles() {
        insta::assert_snapshot!(shown(None, false), @r"
        NETWORK ID     NAME          DRIVER
        0123456789ab   blue          overlay
        ba9876543210   x\u{1b}[31m   overlay
        ");
        assert_eq!(shown(None, true), "0123456789ab\nba9876543210\n");
        assert_eq!(
            shown(Some("json"), false).lines().next().unwrap(),
            r#"{"ID":"0123456789ab","Name":"blue","Driver":"overlay","Labels":"a=b"}"#
        );
        assert_eq!(shown(Some("{{.Name}}:{{.Label \"a\"}}"), false), "blue:b\nx\\u{1b}[31m:\n");
        assert!(!shown(Some("{{json .}}"), false).contains("\"Label\""));
        insta::assert_snapshot!(shown(Some("table {{.ID}}\\t{{.Labels}}"), false), @r"
        NETWORK ID     LABELS
        0123456789ab   a=b
        ba9876543210   
        ");
    }

    #[test]
    fn exit_codes_of_template_errors() {
        let style = |format| Style { format: Some(format), quiet: false };
        assert_eq!(render(COLUMNS, &rows(), style("{{.Name")).unwrap_err().exit_code(), 2);
        assert_eq!(render(COLUMNS, &rows(), style("{{.Nope}}")).unwrap_err().exit_code(), 1);
    }
}
