//! The shop's customers: requests at a fixed rate, to each host in turn.

use std::{
    io::{self, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use crate::{
    journal::{Journal, Kind, Outcome},
    shop::HOSTS,
};

/// Time between two requests. None waits for another, so a request that hangs hides nothing.
const PAUSE: Duration = Duration::from_millis(50);
/// Longer than the proxy waits for a task that hangs.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Sends requests until it is dropped, and then waits for the last answers.
pub struct Client {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Client {
    /// Starts in the network namespace of a process.
    pub fn start(pid: u32, journal: Arc<Journal>) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = thread::spawn(move || {
            weft_tests::enter(pid);
            let journal = &*journal;
            thread::scope(|scope| {
                for turn in (0..).take_while(|_| !stopped.load(Ordering::Relaxed)) {
                    let kind = if turn % 2 == 0 { Kind::Order } else { Kind::Visit };
                    let host = turn % HOSTS + 1;
                    let id = journal.begin(kind, host);
                    scope.spawn(move || journal.end(id, request(kind, host, id)));
                    thread::sleep(PAUSE);
                }
            });
        });
        Self { stop, thread: Some(thread) }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take().filter(|_| !thread::panicking()) {
            thread.join().expect("the client does not panic");
        }
    }
}

fn request(kind: Kind, host: usize, id: usize) -> Outcome {
    match kind {
        Kind::Order => send(host, &format!("PUT /orders/{id}")),
        Kind::Visit => send(host, "GET /visit"),
    }
}

/// Sends a request to a host, from the network namespace of this thread.
pub fn send(host: usize, request: &str) -> Outcome {
    let response = match exchange(host, request) {
        Ok(response) => response,
        Err(error) => return Outcome::Failed(error.to_string()),
    };
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((&response, ""));
    let attempts = head.lines().find_map(|line| line.strip_prefix("X-Attempts: "));
    match (head.split(' ').nth(1), attempts) {
        (Some("200"), Some("200")) => Outcome::Served(body.to_owned()),
        (Some("200"), Some(attempts)) => Outcome::Repeated(attempts.to_owned()),
        (Some(status), attempts) => {
            let reason = body.lines().next().unwrap_or_default();
            Outcome::Failed(format!("{} {reason}", attempts.unwrap_or(status)))
        }
        (None, _) => Outcome::Failed("closed without an answer".to_owned()),
    }
}

fn exchange(host: usize, request: &str) -> io::Result<String> {
    let address = SocketAddr::from(([10, 99, 0, host as u8], 80));
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(format!("{request} HTTP/1.0\r\nContent-Length: 0\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}
