//! `STATE-DIR/json.log`, in the format of Docker's `json-file` driver. The shim has no JSON or time
//! library, because every container pays for its size.

use std::fmt::Write as _;
use std::{fs::File, io, os::unix::fs::FileExt, path::Path};

use crate::{Args, rotating::Rotating, sys};

const STREAMS: [&str; 2] = ["stdout", "stderr"];

pub struct JsonLog(Rotating);

impl JsonLog {
    pub fn open(args: &Args) -> Self {
        let path = args.state_dir.join("json.log");
        // Fails before the first run.
        let _ = cut_torn_end(&path);
        Self(Rotating::open(path, args.log.limit, args.log.files))
    }

    pub fn append(&mut self, stream: usize, line: &[u8]) {
        let (text, stream, time) = (escape(line), STREAMS[stream], rfc3339(sys::now_ns()));
        let entry = format!("{{\"log\":\"{text}\",\"stream\":\"{stream}\",\"time\":\"{time}\"}}\n");
        self.0.make_room(entry.len());
        // A container must not stop because of its log.
        let _ = self.0.append(&[], entry.as_bytes());
    }
}

/// Removes what a power cut has left after the last line, since it would spoil the next one.
fn cut_torn_end(path: &Path) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let (mut end, mut buffer) = (file.metadata()?.len(), [0; 4096]);
    while end > 0 {
        let start = end.saturating_sub(buffer.len() as u64);
        let part = &mut buffer[..(end - start) as usize];
        file.read_exact_at(part, start)?;
        if let Some(last) = part.iter().rposition(|byte| *byte == b'\n') {
            return file.set_len(start + last as u64 + 1);
        }
        end = start;
    }
    file.set_len(0)
}

fn escape(line: &[u8]) -> String {
    let mut text = String::with_capacity(line.len() + 1);
    for character in String::from_utf8_lossy(line).chars() {
        match character {
            '"' | '\\' => text.extend(['\\', character]),
            '\n' => text.push_str("\\n"),
            ..' ' => _ = write!(text, "\\u{:04x}", u32::from(character)),
            _ => text.push(character),
        }
    }
    text
}

fn rfc3339(nanoseconds: u64) -> String {
    let (seconds, fraction) = (nanoseconds / 1_000_000_000, nanoseconds % 1_000_000_000);
    let leap_day =
        |year: u64| u64::from(year.is_multiple_of(if year.is_multiple_of(100) { 400 } else { 4 }));
    let (mut year, mut month, mut day) = (1970, 1, seconds / 86_400 + 1);
    while day > 365 + leap_day(year) {
        day -= 365 + leap_day(year);
        year += 1;
    }
    for length in [31, 28 + leap_day(year), 31, 30, 31, 30, 31, 31, 30, 31, 30] {
        if day <= length {
            break;
        }
        (month, day) = (month + 1, day - length);
    }
    let (hour, minute, second) = (seconds / 3600 % 24, seconds / 60 % 60, seconds % 60);
    format!("{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{fraction:09}Z")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_follow_the_calendar() {
        for (seconds, text) in [
            (0, "1970-01-01T00:00:00"),
            (951_782_400, "2000-02-29T00:00:00"),
            (1_735_689_599, "2024-12-31T23:59:59"),
            (4_107_542_400, "2100-03-01T00:00:00"),
        ] {
            assert_eq!(rfc3339(seconds * 1_000_000_000 + 5), format!("{text}.000000005Z"));
        }
    }
}
