//! Prints the output of several containers with a prefix before each line.

use std::io::{self, Write};

/// Writes chunks of output from several containers.
#[derive(Debug, Default)]
pub struct Lines {
    /// Source of the last line, if that line is not complete yet.
    unfinished: Option<String>,
}

impl Lines {
    /// Writes a chunk unchanged, with `head` before each line that starts in it. An incomplete line
    /// of another source is terminated first.
    pub fn write(
        &mut self,
        out: &mut (dyn Write + Send),
        source: &str,
        head: &str,
        piece: &[u8],
    ) -> io::Result<()> {
        if piece.is_empty() {
            return Ok(());
        }
        let mut text = Vec::with_capacity(piece.len() + head.len() + 1);
        let mut goes_on = self.unfinished.as_deref() == Some(source);
        if self.unfinished.is_some() && !goes_on {
            text.push(b'\n');
        }
        for line in piece.split_inclusive(|byte| *byte == b'\n') {
            if !goes_on {
                text.extend_from_slice(head.as_bytes());
            }
            text.extend_from_slice(line);
            goes_on = false;
        }
        self.unfinished = (!piece.ends_with(b"\n")).then(|| source.to_owned());
        out.write_all(&text)?;
        out.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_and_incomplete_lines() {
        let (mut lines, mut out) = (Lines::default(), Vec::new());
        let pieces = [("a", "1\n2\n50%"), ("a", "...100%\n"), ("b", "x"), ("a", ""), ("a", "y\nz")];
        for (source, piece) in pieces {
            let head = format!("{source}| ");
            lines.write(&mut out, source, &head, piece.as_bytes()).unwrap();
        }
        let text = String::from_utf8(out).unwrap();
        assert_eq!(text, "a| 1\na| 2\na| 50%...100%\nb| x\na| y\na| z");
    }
}
