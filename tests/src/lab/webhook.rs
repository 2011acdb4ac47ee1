//! A receiver of alerts on the switch.

use std::{
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    os::fd::AsRawFd as _,
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};

use nix::sys::socket::{Shutdown, shutdown};
use serde_json::Value;

use super::netns::inside;

pub struct Webhook {
    listener: TcpListener,
    alerts: Arc<Mutex<Vec<Alert>>>,
}

#[derive(Clone, Debug)]
pub struct Alert {
    pub id: String,
    pub status: String,
    pub subject: String,
    pub text: String,
}

impl Webhook {
    pub const ADDRESS: &str = "10.99.0.254:9000";

    /// `switch` is the process that holds the namespaces of the switch.
    pub fn new(switch: u32) -> Self {
        let listener = inside(switch, || TcpListener::bind(Self::ADDRESS)).expect("a free port");
        let accepting = listener.try_clone().expect("the socket can be shared");
        let webhook = Self { listener, alerts: Arc::default() };
        let alerts = Arc::clone(&webhook.alerts);
        thread::spawn(move || {
            for stream in accepting.incoming().map_while(Result::ok) {
                // The manager may lose its power in the middle of a request.
                let _ = receive(stream, &alerts);
            }
        });
        webhook
    }

    pub fn alerts(&self) -> Vec<Alert> {
        self.alerts.lock().expect("no holder panics").clone()
    }

    /// Returns the problems whose ends have not come.
    pub fn open(&self) -> Vec<Alert> {
        let mut open = Vec::<Alert>::new();
        for alert in self.alerts() {
            open.retain(|earlier| earlier.id != alert.id);
            open.extend((alert.status == "problem").then_some(alert));
        }
        open
    }
}

impl Drop for Webhook {
    /// Ends the thread, which would keep the namespace alive.
    fn drop(&mut self) {
        let _ = shutdown(self.listener.as_raw_fd(), Shutdown::Both);
    }
}

fn receive(mut stream: TcpStream, alerts: &Mutex<Vec<Alert>>) -> io::Result<()> {
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    let mut reader = BufReader::new(&stream);
    let head = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let length = head
        .filter_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok())
        .last();
    let body: Value = serde_json::from_reader(reader.take(length.unwrap_or(0)))?;
    for alert in body["alerts"].as_array().into_iter().flatten() {
        let [id, status, subject, text] = ["id", "status", "subject", "text"]
            .map(|key| alert[key].as_str().unwrap_or_default().to_owned());
        alerts.lock().expect("no holder panics").push(Alert { id, status, subject, text });
    }
    stream.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
}
