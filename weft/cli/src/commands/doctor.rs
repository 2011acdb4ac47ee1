//! `weft doctor`: lists problems of this node and its connections, with their fixes.

use std::time::Duration;

use weft_client::Client;
use weft_docker_types::{
    row::{Columns, Row},
    text::escape::one_line,
};
use weft_proto::v1::{self, DoctorFinding, DoctorSeverity};

use super::Context;
use crate::{
    args::FormatArgs,
    error::{CliError, EXIT_REFUSED, Result},
    output::list::{self, Style},
};

/// Fields of `--format`.
const COLUMNS: Columns = Columns {
    shown: &[
        ("Severity", "SEVERITY"),
        ("Check", "CHECK"),
        ("Text", "TEXT"),
        ("Why", "WHY"),
        ("Fix", "FIX"),
    ],
    more: &[],
    id: "Check",
};
/// Timeout for the daemon; unreachable paths take a while.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the checks in the daemon.
pub async fn doctor(client: &Client, args: &FormatArgs, context: &mut Context<'_>) -> Result {
    let mut agent = client.agent();
    let asked = tokio::time::timeout(TIMEOUT, agent.doctor(v1::DoctorRequest {})).await;
    let late = |_| CliError::refused("doctor", format!("no answer within {TIMEOUT:?}"));
    let answer = asked.map_err(late)?.map_err(|status| client.refused("doctor", &status))?;
    print(&answer.into_inner().findings, args, context)
}

/// Prints the findings, and fails if one of them is a problem.
pub fn print(findings: &[DoctorFinding], args: &FormatArgs, context: &mut Context<'_>) -> Result {
    match args.format.as_deref() {
        None => {
            let text = render(findings, context.terminal.out);
            context.out.write_all(text.as_bytes())?;
        }
        format @ Some(_) => {
            let rows: Vec<_> = findings.iter().map(row).collect();
            list::print(COLUMNS, &rows, Style { format, quiet: false }, context.out)?;
        }
    }
    let bad = findings.iter().any(|finding| finding.severity() == DoctorSeverity::Problem);
    if bad { Err(CliError::Exit(EXIT_REFUSED)) } else { Ok(()) }
}

fn row(finding: &DoctorFinding) -> Row {
    Row::new([
        ("Severity", word(finding.severity()).to_owned()),
        ("Check", finding.check.clone()),
        ("Text", finding.text.clone()),
        ("Why", finding.why.clone()),
        ("Fix", finding.fix.clone()),
    ])
}

fn word(severity: DoctorSeverity) -> &'static str {
    match severity {
        DoctorSeverity::Unspecified => "unknown",
        DoctorSeverity::Ok => "ok",
        DoctorSeverity::Warning => "warning",
        DoctorSeverity::Problem => "problem",
    }
}

/// Prints one line per finding, with the reason and the fix below it.
fn render(findings: &[DoctorFinding], colours: bool) -> String {
    let mut text = String::new();
    for finding in findings {
        let severity = finding.severity();
        let word = format!("{:<8}", word(severity));
        let word = if colours { coloured(severity, &word) } else { word };
        text += &format!("{word} {}: {}\n", one_line(&finding.check), one_line(&finding.text));
        for (name, line) in [("why", &finding.why), ("fix", &finding.fix)] {
            if !line.is_empty() {
                text += &format!("  {name}: {}\n", one_line(line));
            }
        }
    }
    text
}

/// Adds a color: green, yellow or red (SGR 32, 33, 31 of ECMA-48).
fn coloured(severity: DoctorSeverity, word: &str) -> String {
    let colour = match severity {
        DoctorSeverity::Ok => 32,
        DoctorSeverity::Unspecified | DoctorSeverity::Warning => 33,
        DoctorSeverity::Problem => 31,
    };
    format!("\u{1b}[{colour}m{word}\u{1b}[0m")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(severity: DoctorSeverity, why: &str) -> DoctorFinding {
        DoctorFinding {
            severity: severity.into(),
            check: "session".to_owned(),
            text: "a\u{1b}[2J".to_owned(),
            why: why.to_owned(),
            fix: String::new(),
        }
    }

    #[test]
    fn problems_show_their_reason_and_control_characters_are_escaped() {
        let findings = [finding(DoctorSeverity::Problem, "b"), finding(DoctorSeverity::Ok, "")];
        let expected = "problem  session: a\\u{1b}[2J\n  why: b\nok       session: a\\u{1b}[2J\n";
        assert_eq!(render(&findings, false), expected);
        let coloured = render(&findings[1..], true);
        assert_eq!(coloured, "\u{1b}[32mok      \u{1b}[0m session: a\\u{1b}[2J\n");
    }
}
