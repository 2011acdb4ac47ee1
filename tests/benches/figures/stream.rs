//! TCP connections whose throughput is compared in turns of a few milliseconds. The speed of a
//! shared machine changes by more within seconds than the paths differ.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
    thread,
    time::{Duration, Instant},
};

use nix::{
    sched::{CpuSet, sched_getaffinity, sched_setaffinity},
    unistd::Pid,
};
use weft_tests::{eventually, inside};

use crate::{cluster::PATIENCE, stats::Sample};

/// Size of a write, as in iperf3.
const BLOCK: usize = 128 * 1024;
/// Writes in one turn.
const BLOCKS: usize = 120;
const TURNS: usize = 100;
const RUNS: usize = 9;
/// Time in which the windows of TCP grow.
const WARM_UP: Duration = Duration::from_secs(3);

/// The sending end of a connection.
pub struct Stream(TcpStream);

impl Stream {
    /// Connects the network namespaces of two processes. `to` must lead to `port` of the server.
    pub fn open(client: u32, to: SocketAddr, server: u32, port: u16) -> Self {
        let listener =
            inside(server, || TcpListener::bind(("0.0.0.0", port))).expect("a free port");
        let stream = eventually("the server is reached", PATIENCE, || {
            inside(client, || TcpStream::connect_timeout(&to, Duration::from_secs(1)))
                .map_err(|error| format!("{to}: {error}"))
        });
        let (mut receiver, _) = listener.accept().expect("the client has connected");
        thread::spawn(move || {
            pin(1);
            let mut block = vec![0; BLOCK];
            while (0..BLOCKS).all(|_| receiver.read_exact(&mut block).is_ok()) {
                receiver.write_all(&[0]).expect("the sender waits");
            }
        });
        Self(stream)
    }

    /// Returns whether the idle connection ends within `patience`.
    pub fn ends_within(&self, patience: Duration) -> bool {
        self.0.set_read_timeout(Some(patience)).expect("a valid timeout");
        !matches!((&self.0).read(&mut [0]), Err(error) if error.kind() == ErrorKind::WouldBlock)
    }

    /// Returns the seconds until the data of one turn have been received.
    fn turn(&self, block: &[u8]) -> f64 {
        let (start, mut stream) = (Instant::now(), &self.0);
        (0..BLOCKS).for_each(|_| stream.write_all(block).expect("the receiver reads"));
        stream.read_exact(&mut [0]).expect("the receiver confirms");
        start.elapsed().as_secs_f64()
    }
}

/// Returns the Gbit/s of each stream in each run.
pub fn compare(streams: &[&Stream]) -> Vec<Sample> {
    let measure = || {
        pin(0);
        let (block, start) = (vec![1; BLOCK], Instant::now());
        let turn = || Vec::from_iter(streams.iter().map(|stream| stream.turn(&block)));
        while start.elapsed() < WARM_UP {
            turn();
        }
        let mut rates = vec![Sample::default(); streams.len()];
        for _ in 0..RUNS {
            let turns = Vec::from_iter((0..TURNS).map(|_| turn()));
            for (index, rate) in rates.iter_mut().enumerate() {
                // Other processes interrupt a few turns for much longer than a turn takes.
                let seconds = Sample::from_iter(turns.iter().map(|turn| turn[index])).median();
                rate.add((8 * BLOCK * BLOCKS) as f64 / seconds / 1e9);
            }
        }
        rates
    };
    thread::scope(|scope| scope.spawn(measure).join().expect("the measurement succeeds"))
}

/// Describes the method.
pub fn method() -> String {
    let megabytes = BLOCK * BLOCKS / 1_000_000;
    format!("{RUNS} runs, each the median of {TURNS} turns of {megabytes} MB per flow")
}

/// Keeps the calling thread on one of its processors.
fn pin(nth: usize) {
    let own = Pid::from_raw(0);
    let allowed = sched_getaffinity(own).expect("the thread has processors");
    let processors = (0..CpuSet::count()).filter(|it| allowed.is_set(*it) == Ok(true));
    let mut only = CpuSet::new();
    only.set(processors.cycle().nth(nth).expect("one is allowed")).expect("it exists");
    sched_setaffinity(own, &only).expect("it is allowed");
}
