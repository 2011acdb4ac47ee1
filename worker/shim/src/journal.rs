//! Output for the systemd journal, in its native protocol: one datagram for each line.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

const SOCKET: &str = "/run/systemd/journal/socket";
/// Length from which a line continues in the next entry.
const LINE_MAX: usize = 16 << 10;
/// How long a busy journal may hold up the container. After that, lines are dropped until the journal
/// accepts one again; the log files still have them.
const PATIENCE: Duration = Duration::from_secs(1);
/// Of standard output and standard error, as in Docker.
const PRIORITIES: [&[u8]; 2] = [b"PRIORITY=6\n", b"PRIORITY=3\n"];

pub struct Journal {
    socket: UnixDatagram,
    fields: String,
    /// The unfinished line of each stream.
    lines: [Vec<u8>; 2],
    stalled: bool,
}

impl Journal {
    pub fn open(fields: &str) -> Result<Self, String> {
        let failed = |error| format!("journald is not available at {SOCKET}: {error}");
        let socket = UnixDatagram::unbound().map_err(failed)?;
        socket.connect(SOCKET).map_err(failed)?;
        socket.set_write_timeout(Some(PATIENCE)).map_err(failed)?;
        Ok(Self { socket, fields: fields.to_owned(), lines: Default::default(), stalled: false })
    }

    /// Sends the complete lines of stream 1 or 2.
    pub fn write(&mut self, stream: u8, data: &[u8]) {
        let index = usize::from(stream - 1);
        for part in data.split_inclusive(|byte| *byte == b'\n') {
            self.lines[index].extend_from_slice(part);
            if part.ends_with(b"\n") || self.lines[index].len() >= LINE_MAX {
                self.send(index);
            }
        }
    }

    /// Sends the unfinished lines.
    pub fn finish(&mut self) {
        for index in [0, 1] {
            if !self.lines[index].is_empty() {
                self.send(index);
            }
        }
    }

    fn send(&mut self, index: usize) {
        let line = std::mem::take(&mut self.lines[index]);
        let text = line.strip_suffix(b"\r\n").or(line.strip_suffix(b"\n")).unwrap_or(&line);
        let entry = [self.fields.as_bytes(), PRIORITIES[index], b"MESSAGE=", text, b"\n"].concat();
        // By name, because the journal may have been restarted.
        let stalled = self.socket.send_to(&entry, SOCKET).is_err();
        if stalled != self.stalled && self.socket.set_nonblocking(stalled).is_ok() {
            self.stalled = stalled;
        }
    }
}
