//! One end of a path, and the measurements between two of them.

use std::{
    io::{self, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use weft_tests::inside;

use crate::cluster::PATIENCE;

const FLOW_TIME: Duration = Duration::from_millis(1_500);
/// Echoes after an event, 10 ms apart.
const ECHOES: usize = 300;

pub struct End {
    /// A process in the network namespace.
    pub pid: u32,
    pub address: String,
}

impl End {
    pub fn ping(&self, to: &Self, flags: &str) -> Child {
        let mut command = Command::new("nsenter");
        command.args(["-n", "-t", &self.pid.to_string(), "ping", "-nq"]).args(flags.split(' '));
        command.arg(&to.address).stdout(Stdio::piped()).spawn().expect("ping runs")
    }

    fn connect(&self, to: &Self) -> (TcpStream, TcpStream) {
        let listener = inside(to.pid, || TcpListener::bind((&*to.address, 0))).expect("a port");
        let address = listener.local_addr().expect("it is bound");
        let near = inside(self.pid, || TcpStream::connect_timeout(&address, PATIENCE));
        (near.expect("the path works"), listener.accept().expect("a client waits").0)
    }

    /// Returns the Gbit/s of one TCP flow.
    pub fn flow(&self, to: &Self) -> f64 {
        let ((mut near, mut far), start) = (self.connect(to), Instant::now());
        let mut block = vec![0; 128 * 1024];
        let sent = block.clone();
        thread::spawn(
            move || while start.elapsed() < FLOW_TIME && near.write_all(&sent).is_ok() {},
        );
        let mut bytes = 0;
        while let count @ 1.. = far.read(&mut block).expect("the connection lasts") {
            bytes += count;
        }
        8.0 * bytes as f64 / start.elapsed().as_secs_f64() / 1e9
    }

    /// Returns the longest wait for an echo after an event, in seconds.
    pub fn pause(&self, to: &Self, event: &dyn Fn()) -> f64 {
        let (mut near, far) = self.connect(to);
        near.set_read_timeout(Some(PATIENCE)).expect("a valid timeout");
        thread::spawn(move || io::copy(&mut &far, &mut &far));
        event();
        let echo = |_| {
            thread::sleep(Duration::from_millis(10));
            let start = Instant::now();
            near.write_all(&[0]).and_then(|()| near.read_exact(&mut [0])).expect("TCP survives");
            start.elapsed().as_secs_f64()
        };
        (0..ECHOES).map(echo).fold(0.0, f64::max)
    }
}

/// Waits for ping, and returns the number of its replies.
pub fn answered(ping: Child) -> usize {
    let output = ping.wait_with_output().expect("ping is a child");
    let text = String::from_utf8_lossy(&output.stdout);
    let count = text.split(", ").find_map(|part| part.strip_suffix(" received")?.parse().ok());
    count.unwrap_or_else(|| panic!("ping printed no summary: {text}"))
}
