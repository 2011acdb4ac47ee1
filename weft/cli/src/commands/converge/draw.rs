//! Prints progress: bars that are redrawn on a terminal, otherwise one line per change.

use std::{collections::BTreeMap, io::Write};

use weft_docker_types::text::escape::one_line;
use weft_manager_converge::{Line, Verdict, View};

use crate::{
    error::Result,
    output::progress::{Screen, bar, cut},
};

/// Maximum number of bars; of more tasks only the total is shown, as in Docker.
const MAX_BARS: usize = 20;
/// Maximum characters of a reason in a progress line; `service ps` shows all of it.
const MAX_REASON: usize = 120;
/// Width of a bar in characters.
const BAR: usize = 42;
/// Length of the longest state of a task.
const STATE: usize = 9;

/// Subject of the lines of a view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    Tasks,
    Services,
}

/// Prints views when they change.
#[derive(Debug)]
pub struct Printer {
    unit: Unit,
    /// Whether there was nothing to wait for so far.
    is_idle: bool,
    terminal: bool,
    quiet: bool,
    last: Option<(usize, usize, Vec<Line>)>,
    printed: BTreeMap<String, String>,
    overall: String,
    screen: Screen,
}

impl Printer {
    pub fn new(unit: Unit, terminal: bool, quiet: bool) -> Self {
        Self {
            unit,
            is_idle: false,
            terminal,
            quiet,
            last: None,
            printed: BTreeMap::new(),
            overall: String::new(),
            screen: Screen::default(),
        }
    }

    /// Prints nothing until a view has not converged.
    pub fn only_if_waiting(&mut self) {
        self.is_idle = true;
    }

    pub fn update(&mut self, view: &View, err: &mut dyn Write) -> Result {
        self.is_idle &= view.verdict == Verdict::Converged;
        let now = (view.running, view.wanted, view.lines.clone());
        if self.quiet || self.is_idle || self.last.as_ref() == Some(&now) {
            return Ok(());
        }
        self.last = Some(now);
        if self.terminal { self.draw(view, err) } else { self.print(view, err) }
    }

    /// Prints the final line.
    pub fn done(&self, text: &str, err: &mut dyn Write) -> Result {
        if !self.quiet && !self.is_idle {
            writeln!(err, "{text}")?;
            err.flush()?;
        }
        Ok(())
    }

    fn overall(&self, view: &View) -> String {
        let unit = if self.unit == Unit::Tasks { "tasks" } else { "services" };
        format!("overall progress: {} out of {} {unit}", view.running, view.wanted)
    }

    /// Returns the lines to show. Of too many services for a terminal, these are the unfinished
    /// ones.
    fn shown<'a>(&self, view: &'a View) -> Vec<&'a Line> {
        match self.unit {
            _ if view.lines.len() <= MAX_BARS => view.lines.iter().collect(),
            Unit::Tasks => Vec::new(),
            Unit::Services if !self.terminal => view.lines.iter().collect(),
            Unit::Services => {
                view.lines.iter().filter(|line| line.step < Line::STEPS).take(MAX_BARS).collect()
            }
        }
    }

    fn print(&mut self, view: &View, err: &mut dyn Write) -> Result {
        let overall = self.overall(view);
        if overall != self.overall {
            writeln!(err, "{overall}")?;
            self.overall = overall;
        }
        for line in self.shown(view) {
            let text = words(line);
            if self.printed.get(&line.name) != Some(&text) {
                writeln!(err, "{}: {text}", one_line(&line.name))?;
                self.printed.insert(line.name.clone(), text);
            }
        }
        err.flush()?;
        Ok(())
    }

    fn draw(&mut self, view: &View, err: &mut dyn Write) -> Result {
        let mut lines = vec![self.overall(view)];
        let shown = self.shown(view);
        let width = shown.iter().map(|line| line.name.chars().count()).max().unwrap_or(0);
        let states = shown.iter().map(|line| line.state.len()).fold(STATE, usize::max);
        lines.extend(shown.iter().map(|line| with_bar(line, width, states)));
        Ok(self.screen.draw(&lines, err)?)
    }
}

fn words(line: &Line) -> String {
    if line.reason.is_empty() {
        line.state.clone()
    } else {
        let reason = one_line(&line.reason);
        format!("{} ({})", line.state, cut(&reason, MAX_REASON))
    }
}

fn with_bar(line: &Line, width: usize, states: usize) -> String {
    let name = one_line(&line.name);
    if !line.reason.is_empty() {
        return format!("{name:<width$}: {}", words(line));
    }
    let bar = bar(line.step as u64, Line::STEPS as u64, BAR);
    format!("{name:<width$}: {:<states$} {bar}", line.state)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::progress::Size;

    fn view(running: usize, states: &[(&'static str, usize, &str)]) -> View {
        let lines: Vec<Line> = states
            .iter()
            .enumerate()
            .map(|(at, &(state, step, reason))| Line {
                name: format!("web.{}", at + 1),
                state: state.to_owned(),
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
        let mut printer = Printer::new(Unit::Tasks, true, false);
        let (mut first, mut second) = (Vec::new(), Vec::new());
        let before = view(0, &[("preparing", 5, ""), ("pending", 2, "no node\u{1b}[2J")]);
        printer.update(&before, &mut first).unwrap();
        assert_eq!(
            text(first),
            "\r\u{1b}[2Koverall progress: 0 out of 2 tasks\n\
             \r\u{1b}[2Kweb.1: preparing [=============================>            ]\n\
             \r\u{1b}[2Kweb.2: pending (no node\\u{1b}[2J)\n\u{1b}[J"
        );
        let after = view(1, &[("running", 7, "")]);
        printer.update(&after, &mut second).unwrap();
        let second = text(second);
        assert!(second.starts_with("\u{1b}[3A\r\u{1b}[2Koverall progress: 1 out of 1 tasks\n"));
        assert!(second.contains(&format!("web.1: running   [{}]\n", "=".repeat(BAR))), "{second}");
    }

    #[test]
    fn lines_are_cut_to_the_terminal_width() {
        let mut printer = Printer::new(Unit::Tasks, true, false);
        printer.screen.size = || Size { columns: 40, rows: 24 };
        let long = view(0, &[("preparing", 5, ""), ("pending", 2, &"no node ".repeat(20))]);
        let mut out = Vec::new();
        printer.update(&long, &mut out).unwrap();
        let text = text(out);
        let drawn = text.lines().filter_map(|line| line.split("\u{1b}[2K").nth(1));
        let widest = drawn.map(|line| line.chars().count()).max();
        assert!(widest.is_some_and(|width| width < 40), "{text}");
    }

    #[test]
    fn unchanged_views_and_quiet_mode_print_nothing() {
        let same = view(0, &[("pending", 2, "")]);
        for (terminal, quiet) in [(true, false), (false, false), (false, true)] {
            let mut printer = Printer::new(Unit::Tasks, terminal, quiet);
            let (mut first, mut second) = (Vec::new(), Vec::new());
            printer.update(&same, &mut first).unwrap();
            assert_eq!(first.is_empty(), quiet);
            printer.update(&same, &mut second).unwrap();
            assert!(second.is_empty());
        }
    }

    #[test]
    fn only_the_total_is_shown_for_many_tasks() {
        let many = view(3, &[("pending", 2, ""); MAX_BARS + 1]);
        let mut out = Vec::new();
        Printer::new(Unit::Tasks, false, false).update(&many, &mut out).unwrap();
        assert_eq!(text(out), "overall progress: 3 out of 21 tasks\n");
    }
}
