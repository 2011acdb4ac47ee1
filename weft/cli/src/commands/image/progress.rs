//! Prints the progress of a pull or push: on a terminal one line per layer, which is redrawn,
//! otherwise each new state once.

use std::io::Write;

use weft_docker_types::text::{escape::one_line, size::human};
use weft_proto::v1::LayerProgress;

use crate::{
    error::Result,
    output::progress::{Screen, bar},
};

/// Maximum width of a bar in characters, as in Docker.
const BAR: usize = 50;
/// Characters of a line with a bar that are not the bar itself.
const AROUND_BAR: usize = 48;
/// Smallest bar that is shown.
const MIN_BAR: usize = 10;

/// Prints the layers of one image.
#[derive(Debug)]
pub(in crate::commands) struct Printer {
    terminal: bool,
    layers: Vec<LayerProgress>,
    screen: Screen,
}

impl Printer {
    pub(in crate::commands) fn new(terminal: bool) -> Self {
        Self { terminal, layers: Vec::new(), screen: Screen::default() }
    }

    /// Prints the progress of a layer, if it is visible.
    pub(in crate::commands) fn update(
        &mut self,
        layer: LayerProgress,
        out: &mut dyn Write,
    ) -> Result {
        let known = self.layers.iter_mut().find(|known| known.layer == layer.layer);
        let new = known.as_ref().is_none_or(|known| known.state != layer.state);
        if new && !self.terminal {
            writeln!(out, "{}: {}", one_line(&layer.layer), one_line(&layer.state))?;
            out.flush()?;
        }
        match known {
            Some(known) => *known = layer,
            None => self.layers.push(layer),
        }
        if self.terminal { self.draw(false, out) } else { Ok(()) }
    }

    /// Leaves all layers on the terminal, also if they do not fit.
    pub(in crate::commands) fn finish(&mut self, out: &mut dyn Write) -> Result {
        if self.terminal && !self.layers.is_empty() { self.draw(true, out) } else { Ok(()) }
    }

    fn draw(&mut self, all: bool, out: &mut dyn Write) -> Result {
        let (width, room) =
            (self.screen.width(), (self.screen.size)().rows.saturating_sub(1).max(1));
        // Lines that have left the screen cannot be redrawn: of too many, only those in progress
        // are shown.
        let fits = self.layers.len() <= room;
        let shown = self.layers.iter().filter(|layer| all || fits || layer.total > 0);
        let lines: Vec<String> = shown
            .take(if all { usize::MAX } else { room })
            .map(|layer| line(layer, width))
            .collect();
        Ok(self.screen.draw(&lines, out)?)
    }
}

/// Formats a layer, with a bar if a line of this width has room for one.
fn line(layer: &LayerProgress, width: usize) -> String {
    let mut text = format!("{}: {}", one_line(&layer.layer), one_line(&layer.state));
    if layer.total > 0 {
        let room = width.saturating_sub(AROUND_BAR).min(BAR);
        if room >= MIN_BAR {
            text.push_str(&format!(" {}", bar(layer.current, layer.total, room + 1)));
        }
        text.push_str(&format!(" {:>8}/{}", human(layer.current), human(layer.total)));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::progress::Size;

    fn layer(name: &str, state: &str, current: u64, total: u64) -> LayerProgress {
        LayerProgress { layer: name.into(), state: state.into(), current, total }
    }

    fn updated(printer: &mut Printer, layer: LayerProgress) -> String {
        let mut out = Vec::new();
        printer.update(layer, &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn terminal_lines_are_redrawn() {
        let mut printer = Printer::new(true);
        printer.screen.size = || Size { columns: 120, rows: 24 };
        let first = updated(&mut printer, layer("aaaa", "Waiting\u{1b}[2J", 0, 0));
        assert_eq!(first, "\r\u{1b}[2Kaaaa: Waiting\\u{1b}[2J\n\u{1b}[J");
        let second = updated(&mut printer, layer("bbbb", "Downloading", 1_500_000, 3_000_000));
        let bar = format!("[{}>{}]", "=".repeat(25), " ".repeat(25));
        assert!(second.starts_with("\u{1b}[1A\r\u{1b}[2Kaaaa: "), "{second:?}");
        assert!(second.contains(&format!("bbbb: Downloading {bar}    1.5MB/3MB\n")), "{second:?}");
        let third = updated(&mut printer, layer("aaaa", "Pull complete", 0, 0));
        assert!(third.starts_with("\u{1b}[2A\r\u{1b}[2Kaaaa: Pull complete\n"), "{third:?}");
    }

    #[test]
    fn only_the_last_layers_are_drawn_on_a_short_screen() {
        let mut printer = Printer::new(true);
        printer.screen.size = || Size { columns: 40, rows: 3 };
        for name in ["a", "b"] {
            updated(&mut printer, layer(name, "Pull complete", 0, 0));
        }
        let found = updated(&mut printer, layer("c", "Downloading", 1, 2));
        assert_eq!(found, "\u{1b}[2A\r\u{1b}[2Kc: Downloading       1B/2B\n\u{1b}[J");
        let mut out = Vec::new();
        printer.finish(&mut out).unwrap();
        assert_eq!(String::from_utf8(out).unwrap().matches('\n').count(), 3);
    }

    #[test]
    fn without_terminal_each_state_is_printed_once() {
        let mut printer = Printer::new(false);
        let steps = [
            (layer("a", "Waiting", 0, 0), "a: Waiting\n"),
            (layer("a", "Downloading", 1, 9), "a: Downloading\n"),
            (layer("a", "Downloading", 5, 9), ""),
            (layer("b", "Already exists", 0, 0), "b: Already exists\n"),
            (layer("a", "Pull complete", 0, 0), "a: Pull complete\n"),
        ];
        for (layer, wanted) in steps {
            assert_eq!(updated(&mut printer, layer), wanted);
        }
    }
}
