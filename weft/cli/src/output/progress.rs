//! Progress on a terminal: bars, and lines that are drawn again in their place.

use std::io::{self, Write};

#[derive(Debug, Clone, Copy)]
pub struct Size {
    pub columns: usize,
    pub rows: usize,
}

/// The last lines of a terminal.
#[derive(Debug)]
pub struct Screen {
    /// Number of lines that the next ones replace.
    drawn: usize,
    pub size: fn() -> Size,
}

impl Default for Screen {
    fn default() -> Self {
        let size = || {
            let found = terminal_size::terminal_size().map(|(width, height)| (width.0, height.0));
            let (columns, rows) = found.unwrap_or((80, 24));
            Size { columns: columns.into(), rows: rows.into() }
        };
        Self { drawn: 0, size }
    }
}

impl Screen {
    /// Returns the length at which lines are cut, because one that wraps cannot be drawn again.
    pub fn width(&self) -> usize {
        (self.size)().columns.saturating_sub(1)
    }

    /// Replaces the lines of the last call.
    pub fn draw(&mut self, lines: &[String], out: &mut dyn Write) -> io::Result<()> {
        let mut text = match self.drawn {
            0 if lines.is_empty() => return Ok(()),
            0 => String::new(),
            up => format!("\u{1b}[{up}A"),
        };
        let width = self.width();
        text.extend(lines.iter().map(|line| format!("\r\u{1b}[2K{}\n", cut(line, width))));
        // Erases the rest, if there were more lines before.
        text.push_str("\u{1b}[J");
        self.drawn = lines.len();
        out.write_all(text.as_bytes())?;
        out.flush()
    }
}

/// Returns `[===>  ]`, with `width` characters between the brackets.
pub fn bar(done: u64, total: u64, width: usize) -> String {
    if done >= total {
        return format!("[{}]", "=".repeat(width));
    }
    let full = u128::from(done) * width.saturating_sub(1) as u128 / u128::from(total);
    format!("[{:<width$}]", "=".repeat(full as usize) + ">")
}

/// Shortens a text to at most `most` characters.
pub fn cut(text: &str, most: usize) -> String {
    const MORE: &str = "...";
    if text.chars().count() <= most {
        return text.to_owned();
    }
    let head: String = text.chars().take(most.saturating_sub(MORE.len())).collect();
    format!("{head}{MORE}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bar_is_full_only_at_the_end() {
        let bars = [0, u64::MAX / 2 + 1, u64::MAX - 1, u64::MAX].map(|it| bar(it, u64::MAX, 5));
        assert_eq!(bars, ["[>    ]", "[==>  ]", "[===> ]", "[=====]"]);
    }

    #[test]
    fn no_lines_erase_the_earlier_ones_and_nothing_else() {
        let (mut screen, mut out) = (Screen::default(), Vec::new());
        for lines in [&[][..], &["a".to_owned()], &[], &[]] {
            screen.draw(lines, &mut out).unwrap();
        }
        assert_eq!(out, b"\r\x1b[2Ka\n\x1b[J\x1b[1A\x1b[J");
    }
}
