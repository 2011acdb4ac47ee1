//! Measurements on a link between two network namespaces, in one direction.

use std::{
    io::{Read as _, Write as _},
    net::{IpAddr, TcpListener, TcpStream, UdpSocket},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use nix::sys::socket::{setsockopt, sockopt::RcvBufForce};
use weft_tests::{eventually, inside};

use crate::{cluster::PATIENCE, stats::Sample};

pub const DELAY_PACKETS: u32 = 200;
pub const LOSS_PACKETS: u32 = 100_000;
pub const FLOW: Duration = Duration::from_secs(3);
/// Time before a flow is measured, in which its window grows.
pub const WARM_UP: Duration = Duration::from_secs(2);
/// Silence after which no further packet is expected; longer than any delay that is measured.
const QUIET: Duration = Duration::from_millis(800);
/// Packets between two pauses of the sender, which keep it from filling a queue.
const BURST: u32 = 25;
const PAUSE: Duration = Duration::from_millis(1);

/// Processes in the namespaces at both ends, and the receiver's address.
pub struct Link {
    pub sender: u32,
    pub receiver: u32,
    pub address: IpAddr,
}

impl Link {
    /// Returns the median time in milliseconds from sending a datagram to receiving it.
    pub fn delay(&self) -> f64 {
        let (sender, receiver) = self.sockets();
        let (mut sent, start) = (Vec::new(), Instant::now());
        let arrivals = arrivals(&receiver, || {
            for number in 0..DELAY_PACKETS {
                sent.push(start.elapsed());
                sender.send(&number.to_be_bytes()).expect("the packet is sent");
                thread::sleep(3 * PAUSE);
            }
        });
        let took =
            |(number, at): (u32, Instant)| (at - start - sent[number as usize]).as_secs_f64();
        Sample::from_iter(arrivals.into_iter().map(took)).median() * 1e3
    }

    /// Returns the percentage of datagrams that do not arrive.
    pub fn loss(&self) -> f64 {
        let (sender, receiver) = self.sockets();
        let arrivals = arrivals(&receiver, || {
            for number in 0..LOSS_PACKETS {
                sender.send(&number.to_be_bytes()).expect("the packet is sent");
                if number % BURST == 0 {
                    thread::sleep(PAUSE);
                }
            }
        });
        100.0 * (1.0 - arrivals.len() as f64 / f64::from(LOSS_PACKETS))
    }

    /// Returns the payload of one TCP flow in Mbit/s.
    pub fn flow(&self) -> f64 {
        let listener = inside(self.receiver, || TcpListener::bind((self.address, 0)));
        let listener = listener.expect("a free port");
        let to = listener.local_addr().expect("the socket is bound");
        let mut sender = inside(self.sender, || TcpStream::connect(to)).expect("the link works");
        let (mut receiver, _) = listener.accept().expect("the sender has connected");
        receiver.set_read_timeout(Some(PATIENCE)).expect("a valid timeout");
        thread::spawn(move || while sender.write_all(&[0; 1 << 16]).is_ok() {});
        let mut block = vec![0; 1 << 20];
        let mut read_for = |time| {
            let (start, mut bytes) = (Instant::now(), 0);
            while start.elapsed() < time {
                bytes += receiver.read(&mut block).expect("the sender goes on");
            }
            8.0 * bytes as f64 / start.elapsed().as_secs_f64() / 1e6
        };
        read_for(WARM_UP);
        read_for(FLOW)
    }

    /// Sends a datagram every millisecond until `work` has returned and datagrams arrive again.
    /// Returns the begin and end of the longest gap between arrivals.
    pub fn outage(&self, work: impl FnOnce()) -> (Instant, Instant) {
        let (sender, receiver) = self.sockets();
        let has_ended = AtomicBool::new(false);
        let times = thread::scope(|scope| {
            let listener = scope.spawn(|| {
                let (mut times, start) = (vec![Instant::now()], Instant::now());
                receiver.set_read_timeout(Some(PAUSE)).expect("a valid timeout");
                loop {
                    assert!(start.elapsed() < PATIENCE, "the link stays dead");
                    let is_last = has_ended.load(Ordering::Relaxed);
                    sender.send(&[0; 4]).expect("the packet is sent");
                    if receiver.recv(&mut [0; 4]).is_ok() {
                        times.push(Instant::now());
                        if is_last {
                            break times;
                        }
                        thread::sleep(PAUSE);
                    }
                }
            });
            work();
            has_ended.store(true, Ordering::Relaxed);
            listener.join().expect("the measurement succeeds")
        });
        let gaps = times.windows(2).map(|pair| (pair[0], pair[1]));
        gaps.max_by_key(|(begin, end)| *end - *begin).expect("a datagram has arrived")
    }

    /// Returns connected sockets, after the sender has learnt its neighbour's address.
    fn sockets(&self) -> (UdpSocket, UdpSocket) {
        let pair = || {
            let receiver = inside(self.receiver, || UdpSocket::bind((self.address, 0)));
            let receiver = receiver.expect("a free port");
            receiver.set_read_timeout(Some(QUIET)).expect("a valid timeout");
            setsockopt(&receiver, RcvBufForce, &(64 << 20)).expect("the bench runs as root");
            let sender = inside(self.sender, || UdpSocket::bind("0.0.0.0:0")).expect("a free port");
            sender.connect(receiver.local_addr().expect("the socket is bound")).expect("a route");
            (sender, receiver)
        };
        let (sender, receiver) = pair();
        eventually("a datagram arrives", PATIENCE, || {
            sender.send(&[0]).and_then(|_| receiver.recv(&mut [0])).map_err(|it| it.to_string())
        });
        pair()
    }
}

/// Returns the numbers of the datagrams that `send` has caused to arrive, with their times.
fn arrivals(receiver: &UdpSocket, send: impl FnOnce()) -> Vec<(u32, Instant)> {
    let next = || {
        let mut number = [0; 4];
        receiver.recv(&mut number).ok().map(|_| (u32::from_be_bytes(number), Instant::now()))
    };
    thread::scope(|scope| {
        let listener = scope.spawn(|| Vec::from_iter(std::iter::from_fn(next)));
        send();
        listener.join().expect("the measurement succeeds")
    })
}
