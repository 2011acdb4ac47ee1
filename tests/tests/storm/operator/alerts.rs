//! The receiver of alerts, and the judges of what the owner is told.

use std::{
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    os::fd::AsRawFd as _,
    sync::mpsc,
    thread::{self, sleep},
    time::{Duration, Instant},
};

use nix::sys::socket::{Shutdown, shutdown};
use weft_tests::{Lab, inside};

use super::{Judged, Verdict, faults::Harm, world::World};

pub const ADDRESS: &str = "10.99.0.254:9000";
/// Time within which the owner must hear of a fault that lasts.
const TELL_WITHIN: Duration = Duration::from_secs(60);

pub struct Receiver {
    listener: TcpListener,
    bodies: mpsc::Receiver<String>,
}

impl Receiver {
    pub fn new(lab: &Lab) -> Self {
        let listener =
            inside(lab.outside_pid(), || TcpListener::bind(ADDRESS)).expect("a free port");
        let accepting = listener.try_clone().expect("the socket can be shared");
        let (sender, bodies) = mpsc::channel();
        thread::spawn(move || {
            for stream in accepting.incoming().map_while(Result::ok) {
                // The manager may lose its power in the middle of a request.
                let _ = receive(stream, &sender);
            }
        });
        Self { listener, bodies }
    }

    /// Returns whether an alert with this status has come since the last call.
    fn has_got(&self, status: &str) -> bool {
        let field = format!(r#""status":"{status}""#);
        self.bodies.try_iter().filter(|body| body.contains(&field)).count() > 0
    }
}

impl Drop for Receiver {
    /// Ends the thread, which would keep the namespace alive.
    fn drop(&mut self) {
        let _ = shutdown(self.listener.as_raw_fd(), Shutdown::Both);
    }
}

fn receive(mut stream: TcpStream, bodies: &mpsc::Sender<String>) -> io::Result<()> {
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    let mut reader = BufReader::new(&stream);
    let head = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let length = head
        .filter_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok())
        .last();
    let body = io::read_to_string(reader.take(length.unwrap_or(0)))?;
    bodies.send(body).map_err(io::Error::other)?;
    stream.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
}

impl World {
    /// Whatever has happened to the managers, they still reach the receiver.
    pub fn judge_receiver(&self, manager: usize) -> Judged {
        self.receiver.has_got("test");
        let sent = self.ask(manager, "alert test receiver");
        match self.receiver.has_got("test") {
            true => Ok(()),
            false => Err(Verdict::LostAlert.because(sent.to_string())),
        }
    }

    /// Waits until the owner hears of a slow fault, which has just hit a calm cluster.
    pub fn judge_report(&self, harm: Harm) -> Judged {
        if !self.run.judges(Verdict::UntoldFault) {
            return Ok(());
        }
        self.receiver.has_got("problem");
        let start = Instant::now();
        while start.elapsed() < TELL_WITHIN {
            let Ok((manager, nodes)) = self.nodes() else { return Ok(()) };
            let is_harmless = self.visit(&nodes).is_ok() && harm == Harm::Hanging;
            let is_shown = !self.ask(manager, "top").stdout.contains("are healthy");
            if is_harmless || is_shown || self.receiver.has_got("problem") {
                return Ok(());
            }
            sleep(Duration::from_secs(2));
        }
        let evidence =
            format!("{harm:?} for {TELL_WITHIN:?}, but top says healthy and no alert came");
        self.convict(Verdict::UntoldFault.because(evidence))
    }
}
