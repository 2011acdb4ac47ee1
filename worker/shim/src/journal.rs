//! Output for the systemd journal, in its native protocol: one datagram for each line.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

const SOCKET: &str = "/run/systemd/journal/socket";
/// How long a busy journal may hold up the container. After that, lines are dropped until the journal
/// accepts one again; the log files still have them.
const PATIENCE: Duration = Duration::from_secs(1);
/// Of standard output and standard error, as in Docker.
const PRIORITIES: [&[u8]; 2] = [b"PRIORITY=6\n", b"PRIORITY=3\n"];

pub struct Journal {
    socket: UnixDatagram,
    fields: String,
    stalled: bool,
}

impl Journal {
    pub fn open(fields: &str) -> Result<Self, String> {
        let failed = |error| format!("journald is not available at {SOCKET}: {error}");
        let socket = UnixDatagram::unbound().map_err(failed)?;
        socket.connect(SOCKET).map_err(failed)?;
        socket.set_write_timeout(Some(PATIENCE)).map_err(failed)?;
        Ok(Self { socket, fields: fields.to_owned(), stalled: false })
    }

    pub fn send(&mut self, index: usize, line: &[u8]) {
        let text = line.strip_suffix(b"\r\n").or(line.strip_suffix(b"\n")).unwrap_or(line);
        let entry = [self.fields.as_bytes(), PRIORITIES[index], b"MESSAGE=", text, b"\n"].concat();
        // By name, because the journal may have been restarted.
        let stalled = self.socket.send_to(&entry, SOCKET).is_err();
        if stalled != self.stalled && self.socket.set_nonblocking(stalled).is_ok() {
            self.stalled = stalled;
        }
    }
}
