//! Captures all packets in a network namespace and searches them for a pattern.

use std::{
    collections::BTreeMap,
    io::IoSliceMut,
    os::fd::AsRawFd as _,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread::{JoinHandle, spawn},
};

use nix::{
    cmsg_space,
    errno::Errno,
    sys::{
        socket::{
            AddressFamily, ControlMessageOwned, MsgFlags, SockFlag, SockProtocol, SockType,
            recvmsg, setsockopt, socket,
            sockopt::{RcvBufForce, ReceiveTimeout, RxqOvfl},
        },
        time::{TimeVal, TimeValLike as _},
    },
};

use weft_tests::enter;

/// Receive buffer of the capture socket in bytes.
const QUEUE: usize = 256 << 20;
/// Maximum frame size, before segmentation by the network card.
const FRAME: usize = 128 << 10;
/// Interval in milliseconds in which the capture checks whether it must stop.
const INTERVAL: i64 = 100;
/// Maximum number of WireGuard packets that are stored for a replay.
const KEPT: usize = 2_000;
/// Number of matching frames that a failure shows.
const SHOWN: usize = 3;

/// Offset of the UDP payload in IPv4, and of the inner IP protocol if the payload is VXLAN.
const UDP_PAYLOAD: usize = 14 + 20 + 8;
const INNER_PROTOCOL: usize = UDP_PAYLOAD + 8 + 14 + 9;

#[derive(Debug, Clone, Default)]
pub struct Captured {
    pub frames: u64,
    /// Number of frames with the pattern.
    pub matches: u64,
    /// Number of frames with the pattern by inner IP protocol, assuming VXLAN.
    pub protocols: BTreeMap<u8, u64>,
    /// Description of the first frames with the pattern.
    pub samples: Vec<String>,
    /// Frames that the kernel dropped because the capture was too slow.
    pub lost: u32,
    /// UDP payloads that look like WireGuard data, with their destination ports.
    pub wireguard: Vec<(u16, Vec<u8>)>,
}

/// A capture that runs until it is dropped.
pub struct Capture {
    captured: Arc<Mutex<Captured>>,
    ended: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Capture {
    /// Starts a capture on all interfaces in the network namespace of a process.
    pub fn start(pid: u32, pattern: Vec<u8>) -> Self {
        let (captured, ended) = (Arc::<Mutex<Captured>>::default(), Arc::<AtomicBool>::default());
        let ready = Arc::<AtomicBool>::default();
        let thread = {
            let (captured, ended, ready) =
                (Arc::clone(&captured), Arc::clone(&ended), Arc::clone(&ready));
            spawn(move || run(pid, &pattern, &captured, &ended, &ready))
        };
        weft_tests::eventually(
            "the capture is running",
            std::time::Duration::from_secs(10),
            || {
                if ready.load(Ordering::Acquire) { Ok(()) } else { Err("not yet".to_owned()) }
            },
        );
        Self { captured, ended, thread: Some(thread) }
    }

    pub fn captured(&self) -> Captured {
        self.captured.lock().expect("the capture has not panicked").clone()
    }

    /// Checks that no captured frame has the pattern.
    #[track_caller]
    pub fn assert_no_match(&self, when: &str) {
        let captured = self.captured();
        assert_eq!(captured.matches, 0, "{when}: unencrypted frames: {:#?}", captured.samples);
        assert_eq!(captured.lost, 0, "{when}: the capture missed frames");
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        self.ended.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn run(
    pid: u32,
    pattern: &[u8],
    captured: &Mutex<Captured>,
    ended: &AtomicBool,
    ready: &AtomicBool,
) {
    enter(pid);
    let socket =
        socket(AddressFamily::Packet, SockType::Raw, SockFlag::empty(), SockProtocol::EthAll)
            .expect("a packet socket");
    setsockopt(&socket, RcvBufForce, &QUEUE).expect("the test runs as root");
    setsockopt(&socket, RxqOvfl, &1).expect("the kernel counts dropped frames");
    setsockopt(&socket, ReceiveTimeout, &TimeVal::milliseconds(INTERVAL))
        .expect("the socket has a timeout");
    ready.store(true, Ordering::Release);
    let (mut frame, mut control) = (vec![0; FRAME], cmsg_space!(u32));
    while !ended.load(Ordering::Acquire) {
        let mut parts = [IoSliceMut::new(&mut frame)];
        let got =
            recvmsg::<()>(socket.as_raw_fd(), &mut parts, Some(&mut control), MsgFlags::empty());
        let (length, lost) = match got {
            Ok(got) => (got.bytes, lost(got.cmsgs().ok().into_iter().flatten())),
            Err(Errno::EAGAIN | Errno::EINTR) => continue,
            Err(error) => panic!("the capture failed: {error}"),
        };
        let mut captured = captured.lock().expect("no other thread has panicked");
        captured.lost = lost.unwrap_or(captured.lost);
        record(&mut captured, &frame[..length], pattern);
    }
}

fn lost(mut messages: impl Iterator<Item = ControlMessageOwned>) -> Option<u32> {
    messages.find_map(|message| match message {
        ControlMessageOwned::RxqOvfl(lost) => Some(lost),
        _ => None,
    })
}

fn record(captured: &mut Captured, frame: &[u8], pattern: &[u8]) {
    captured.frames += 1;
    if frame.windows(pattern.len()).any(|window| window == pattern) {
        captured.matches += 1;
        *captured.protocols.entry(frame.get(INNER_PROTOCOL).copied().unwrap_or(0)).or_default() +=
            1;
        if captured.samples.len() < SHOWN {
            let head: Vec<String> = frame.iter().take(96).map(|b| format!("{b:02x}")).collect();
            captured.samples.push(format!("{} bytes: {}", frame.len(), head.join(" ")));
        }
    }
    if let Some(wireguard) = wireguard(frame)
        && captured.wireguard.len() < KEPT
    {
        captured.wireguard.push(wireguard);
    }
}

/// Returns the destination port and payload of WireGuard data (message type 4) in UDP over IPv4.
fn wireguard(frame: &[u8]) -> Option<(u16, Vec<u8>)> {
    let udp = frame.get(12..15) == Some(&[0x08, 0x00, 0x45]) && frame.get(23) == Some(&17);
    let port = u16::from_be_bytes([*frame.get(36)?, *frame.get(37)?]);
    let payload = frame.get(UDP_PAYLOAD..)?;
    (udp && payload.get(..4) == Some(&[4, 0, 0, 0])).then(|| (port, payload.to_vec()))
}
