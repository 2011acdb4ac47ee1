//! Keys are rotated during traffic without packet loss.

use std::{
    net::UdpSocket,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use crate::lab::{Host, World, check_stream, send_stream, wait_until};

const ROTATIONS: u8 = 10;

/// A flow of numbered datagrams, with the number of sent and received ones.
pub struct Numbered {
    stop: Arc<AtomicBool>,
    sent: Arc<AtomicU32>,
    got: Arc<AtomicU32>,
    threads: Vec<JoinHandle<()>>,
}

impl Numbered {
    pub fn start(from: &Host, to: &Host, port: u16) -> Self {
        Self::with_order(from, to, port, true)
    }

    /// Starts a flow whose path may change, so that datagrams overtake each other.
    pub fn in_any_order(from: &Host, to: &Host, port: u16) -> Self {
        Self::with_order(from, to, port, false)
    }

    fn with_order(from: &Host, to: &Host, port: u16, ordered: bool) -> Self {
        let (stop, sent, got) = Default::default();
        let flow = Self { stop, sent, got, threads: Vec::new() };
        let sender = from.guest.udp(&format!("{}:{port}", from.inner()));
        let receiver = to.guest.udp(&format!("{}:{port}", to.inner()));
        let target = format!("{}:{port}", to.inner());
        let threads =
            vec![flow.spawn_sender(sender, target), flow.spawn_receiver(receiver, ordered)];
        Self { threads, ..flow }
    }

    fn spawn_sender(&self, socket: UdpSocket, to: String) -> JoinHandle<()> {
        let (stop, sent) = (Arc::clone(&self.stop), Arc::clone(&self.sent));
        thread::spawn(move || {
            while !stop.load(Ordering::Relaxed) {
                let number = sent.fetch_add(1, Ordering::Relaxed);
                let mut datagram = [0; 400];
                datagram[..4].copy_from_slice(&number.to_be_bytes());
                socket.send_to(&datagram, &to).unwrap();
                thread::sleep(Duration::from_millis(1));
            }
        })
    }

    fn spawn_receiver(&self, socket: UdpSocket, ordered: bool) -> JoinHandle<()> {
        let (stop, sent) = (Arc::clone(&self.stop), Arc::clone(&self.sent));
        let got = Arc::clone(&self.got);
        thread::spawn(move || {
            let mut buffer = [0; 2048];
            let mut next = 0;
            loop {
                match socket.recv_from(&mut buffer) {
                    Ok(_) => {
                        let number = u32::from_be_bytes(buffer[..4].try_into().unwrap());
                        assert!(
                            number >= next || !ordered,
                            "{number} came after {next} was expected"
                        );
                        next = number + 1;
                        got.fetch_add(1, Ordering::Relaxed);
                    }
                    // The socket's timeout: no more datagrams are on their way.
                    Err(_) if stop.load(Ordering::Relaxed) => return,
                    Err(_) => {}
                }
                if stop.load(Ordering::Relaxed) && next == sent.load(Ordering::Relaxed) {
                    return;
                }
            }
        })
    }

    /// Waits until this many more datagrams have arrived.
    pub fn pass(&self, count: u32) {
        let goal = self.got.load(Ordering::Relaxed) + count;
        wait_until("datagrams have come", || self.got.load(Ordering::Relaxed) >= goal);
    }

    /// Checks that every datagram that was sent has arrived.
    #[track_caller]
    pub fn finish(self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            thread.join().unwrap();
        }
        assert_eq!(self.sent.load(Ordering::Relaxed), self.got.load(Ordering::Relaxed));
    }
}

/// Rotates the first node's key through all phases, as the manager does.
fn rotate(world: &mut World, from: u8, to: u8, flow: &Numbered) {
    for keys in [vec![from, to], vec![to, from]] {
        world.hosts[0].keys = keys;
        // Nodes are never reconfigured at the same moment: first the other nodes, then the node
        // itself.
        world.configure();
        flow.pass(50);
    }
    let port = 51_820 + u16::from(to % 2);
    wait_until("packets come from the new key", || {
        let endpoint = world.hosts[1].status().peers[&1].endpoint.unwrap();
        endpoint.port() == port
    });
    flow.pass(50);
    world.hosts[0].keys = vec![to];
    world.configure();
    flow.pass(50);
}

#[test]
fn rotation_under_load_loses_no_packets() {
    let mut world = World::new(2, 2);
    let [a, b] = &world.hosts[..] else { unreachable!() };
    a.meet(b);
    let (stream, accepted) = a.connect(b, "10.0.0.2:5001");
    let stop = Arc::new(AtomicBool::new(false));
    let told = Arc::clone(&stop);
    let sender = thread::spawn(move || {
        send_stream(stream, 1, |_| {
            // The rate is limited so that no queue overflows: the test is about the rotation of
            // keys.
            thread::sleep(Duration::from_millis(2));
            !told.load(Ordering::Relaxed)
        });
    });
    let receiver = thread::spawn(move || check_stream(accepted, 1));
    let there = Numbered::start(a, b, 6001);
    let back = Numbered::start(b, a, 6002);
    there.pass(50);
    back.pass(50);
    for (from, to) in [(0, 1), (1, 2)] {
        rotate(&mut world, from, to, &there);
        back.pass(50);
    }
    there.finish();
    back.finish();
    stop.store(true, Ordering::Relaxed);
    sender.join().unwrap();
    assert!(receiver.join().unwrap() > 0);
}

#[test]
fn rotation_phases_without_delay_lose_no_packets() {
    let mut world = World::new(2, 1);
    let [a, b] = &world.hosts[..] else { unreachable!() };
    a.meet(b);
    let there = Numbered::start(a, b, 6004);
    let back = Numbered::start(b, a, 6005);
    for from in 0..ROTATIONS {
        there.pass(20);
        back.pass(20);
        for keys in [vec![from, from + 1], vec![from + 1, from], vec![from + 1]] {
            world.hosts[0].keys = keys;
            world.configure();
        }
    }
    there.finish();
    back.finish();
}

#[test]
fn lost_early_handshake_is_repeated_before_old_keys_are_removed() {
    let mut world = World::new(2, 1);
    let [a, b] = &world.hosts[..] else { unreachable!() };
    a.meet(b);
    let there = Numbered::start(a, b, 6006);
    let back = Numbered::start(b, a, 6007);
    there.pass(20);
    back.pass(20);
    // Handshake initiations have 148 bytes, plus 8 of the UDP header.
    world.switch.sh("nft add table bridge lossy
         nft 'add chain bridge lossy f { type filter hook forward priority 0; }'
         nft add rule bridge lossy f udp length 156 counter drop");
    world.hosts[0].keys = vec![0, 1];
    world.configure();
    wait_until("a greeting of each is lost", || {
        let text = world.switch.sh("nft list table bridge lossy");
        let lost = text.split_once("packets ").and_then(|(_, rest)| rest.split(' ').next());
        lost.unwrap().parse::<u32>().unwrap() >= 2
    });
    world.switch.sh("nft delete table bridge lossy");
    for keys in [vec![1, 0], vec![1]] {
        world.hosts[0].keys = keys;
        world.configure();
    }
    there.pass(20);
    back.pass(20);
    there.finish();
    back.finish();
}

#[test]
fn adding_a_node_does_not_affect_others() {
    let mut world = World::new(3, 1);
    let [a, b, _] = &world.hosts[..] else { unreachable!() };
    a.meet(b);
    let flow = Numbered::start(a, b, 6003);
    flow.pass(50);
    let third = world.hosts.pop().unwrap();
    world.configure();
    flow.pass(50);
    world.hosts.push(third);
    world.configure();
    flow.pass(50);
    flow.finish();
    let [a, _, c] = &world.hosts[..] else { unreachable!() };
    wait_until("the third is reached", || a.guest.pings(&c.inner()));
}
