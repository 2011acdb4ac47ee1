//! Prints progress: bars that are redrawn on a terminal, otherwise one line per change.

use std::{collections::BTreeMap, io::Write};

use super::track::{Line, View};
use crate::{error::CliError, output::escape::one_line};

/// Maximum number of bars; above it only the total is shown, as in Docker.
const MAX_BARS: usize = 20;
/// Maximum characters of a reason in a progress line; `service ps` shows all of it.
const MAX_REASON: usize = 120;
/// Width of a bar in characters.
const BAR: usize = 42;

/// Prints views when they change.
#[derive(Debug)]
pub struct Printer {
    terminal: bool,
    quiet: bool,
    last: Option<(usize, usize, Vec<Line>)>,
    printed: BTreeMap<String, String>,
    overall: String,
    /// Number of lines on the terminal to redraw.
    drawn: usize,
    /// Width of the terminal. Longer lines are cut, because wrapped lines cannot be redrawn.
    columns: fn() -> usize,
}

impl Printer {
    pub fn new(terminal: bool, quiet: bool) -> Self {
        Self {
            terminal,
            quiet,
            last: None,
            printed: BTreeMap::new(),
            overall: String::new(),
            drawn: 0,
            columns: terminal_columns,
        }
    }

    /// Prints the changes and returns whether there were any.
    pub fn update(&mut self, view: &View, err: &mut dyn Write) -> Result<bool, CliError> {
        let now = (view.running, view.wanted, view.lines.clone());
        if self.last.as_ref() == Some(&now) {
            return Ok(false);
        }
        self.last = Some(now);
        match (self.quiet, self.terminal) {
            (true, _) => {}
            (false, true) => self.draw(view, err)?,
            (false, false) => self.print(view, err)?,
        }
        Ok(true)
    }

    /// Prints the final line.
    pub fn done(&mut self, is_job: bool, err: &mut dyn Write) -> Result<(), CliError> {
        if !self.quiet {
            writeln!(err, "{}", if is_job { "job complete" } else { "verify: Service converged" })?;
            err.flush()?;
        }
        Ok(())
    }

    fn print(&mut self, view: &View, err: &mut dyn Write) -> Result<(), CliError> {
        let overall = overall(view);
        if overall != self.overall {
            writeln!(err, "{overall}")?;
            self.overall = overall;
        }
        if view.lines.len() <= MAX_BARS {
            for line in &view.lines {
                let text = words(line);
                if self.printed.get(&line.name) != Some(&text) {
                    writeln!(err, "{}: {text}", one_line(&line.name))?;
                    self.printed.insert(line.name.clone(), text);
                }
            }
        }
        err.flush()?;
        Ok(())
    }

    fn draw(&mut self, view: &View, err: &mut dyn Write) -> Result<(), CliError> {
        let mut text = String::new();
        if self.drawn > 0 {
            // Move the cursor up to the first line.
            text.push_str(&format!("\u{1b}[{}A", self.drawn));
        }
        let mut lines = vec![overall(view)];
        if view.lines.len() <= MAX_BARS {
            let width = view.lines.iter().map(|line| line.name.chars().count()).max().unwrap_or(0);
            lines.extend(view.lines.iter().map(|line| bar(line, width)));
        }
        let most = (self.columns)().saturating_sub(1);
        for line in lines.iter().map(|line| cut(line, most)) {
            // Clear the previous content of the line.
            text.push_str(&format!("\r\u{1b}[2K{line}\n"));
        }
        // Clear the lines of removed tasks.
        text.push_str("\u{1b}[J");
        self.drawn = lines.len();
        err.write_all(text.as_bytes())?;
        err.flush()?;
        Ok(())
    }
}

/// Width of the terminal on standard error.
fn terminal_columns() -> usize {
    const USUAL: usize = 80;
    terminal_size::terminal_size_of(std::io::stderr()).map_or(USUAL, |(width, _)| width.0.into())
}

/// Shortens a text to at most `most` characters.
fn cut(text: &str, most: usize) -> String {
    const MORE: &str = "...";
    if text.chars().count() <= most {
        return text.to_owned();
    }
    let head: String = text.chars().take(most.saturating_sub(MORE.len())).collect();
    format!("{head}{MORE}")
}

fn overall(view: &View) -> String {
    format!("overall progress: {} out of {} tasks", view.running, view.wanted)
}

fn words(line: &Line) -> String {
    if line.reason.is_empty() {
        line.state.to_owned()
    } else {
        let reason = one_line(&line.reason);
        format!("{} ({})", line.state, cut(&reason, MAX_REASON))
    }
}

fn bar(line: &Line, width: usize) -> String {
    let name = one_line(&line.name);
    if !line.reason.is_empty() {
        return format!("{name:<width$}: {}", words(line));
    }
    let full = BAR * line.step / Line::STEPS;
    let head = if full < BAR { ">" } else { "" };
    let bar = format!("{}{head}", "=".repeat(full.saturating_sub(head.len())));
    format!("{name:<width$}: {:<9} [{bar:<BAR$}]", line.state)
}

#[cfg(test)]
mod tests {
    use super::super::track::Verdict;
    use super::*;

    fn view(running: usize, states: &[(&'static str, usize, &str)]) -> View {
        let lines: Vec<Line> = states
            .iter()
            .enumerate()
            .map(|(at, &(state, step, reason))| Line {
                name: format!("web.{}", at + 1),
                state,
                step,
                reason: reason.to_owned(),
            })
            .collect();
        View { running, wanted: lines.len(), lines, verdict: Verdict::Waiting }
    }

    fn text(bytes: Vec<u8>) -> String {
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn terminal_is_redrawn_and_control_characters_are_escaped() {
        let mut printer = Printer::new(true, false);
        let (mut first, mut second) = (Vec::new(), Vec::new());
        let before = view(0, &[("preparing", 5, ""), ("pending", 2, "no node\u{1b}[2J")]);
        assert!(printer.update(&before, &mut first).unwrap());
        assert_eq!(
            text(first),
            "\r\u{1b}[2Koverall progress: 0 out of 2 tasks\n\
             \r\u{1b}[2Kweb.1: preparing [=============================>            ]\n\
             \r\u{1b}[2Kweb.2: pending (no node\\u{1b}[2J)\n\u{1b}[J"
        );
        let after = view(1, &[("running", 7, "")]);
        assert!(printer.update(&after, &mut second).unwrap());
        let second = text(second);
        assert!(second.starts_with("\u{1b}[3A\r\u{1b}[2Koverall progress: 1 out of 1 tasks\n"));
        assert!(second.contains(&format!("web.1: running   [{}]\n", "=".repeat(BAR))), "{second}");
    }

    #[test]
    fn lines_are_cut_to_the_terminal_width() {
        let mut printer = Printer::new(true, false);
        printer.columns = || 40;
        let long = view(0, &[("preparing", 5, ""), ("pending", 2, &"no node ".repeat(20))]);
        let mut out = Vec::new();
        printer.update(&long, &mut out).unwrap();
        for line in text(out).lines().filter_map(|line| line.split("\u{1b}[2K").nth(1)) {
            assert!(line.chars().count() < 40, "{line}");
        }
    }

    #[test]
    fn unchanged_views_and_quiet_mode_print_nothing() {
        let same = view(0, &[("pending", 2, "")]);
        for (terminal, quiet) in [(true, false), (false, false), (false, true)] {
            let mut printer = Printer::new(terminal, quiet);
            let (mut first, mut second) = (Vec::new(), Vec::new());
            assert!(printer.update(&same, &mut first).unwrap());
            assert_eq!(first.is_empty(), quiet);
            assert!(!printer.update(&same, &mut second).unwrap());
            assert!(second.is_empty());
        }
    }

    #[test]
    fn only_the_total_is_shown_for_many_tasks() {
        let many = view(3, &[("pending", 2, ""); MAX_BARS + 1]);
        let mut out = Vec::new();
        Printer::new(false, false).update(&many, &mut out).unwrap();
        assert_eq!(text(out), "overall progress: 3 out of 21 tasks\n");
    }
}
