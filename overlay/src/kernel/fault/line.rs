//! The delay line: a netfilter queue whose verdicts come late, and the thread that gives them.
//! Packets stay in the kernel; only their numbers and lengths are read.

use std::hash::{BuildHasher, RandomState};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::Instant;

use nix::poll::{PollFd, PollFlags, ppoll};
use weft_model::fault::Effect;

use super::Counters;
use super::schedule::{PACKETS_MAX, Pacer, Schedule};
use crate::kernel::KernelError;
use crate::kernel::codec::{Received, attribute};
use crate::kernel::queue::{message, message_type};
use crate::kernel::socket::Socket;
use crate::kernel::uapi::{NFGENMSG_LEN, NLM_F_ACK};

/// Most packets that are read before the due ones are released.
const BATCH: usize = 64;
/// Room for the messages of about 20,000 packets, while the thread does not run.
const RECEIVE_BUFFER: i32 = 8 << 20;
/// Rate in bits per second from which a segment of 64 KB takes only about a millisecond.
const WHOLE_SEGMENTS: u64 = 400_000_000;

/// Returns whether an effect needs a line. Loss needs one only to have large segments split.
pub(super) fn is_needed(effect: &Effect) -> bool {
    holds(effect) || !effect.loss.is_none()
}

fn holds(effect: &Effect) -> bool {
    !effect.delay.is_zero() || effect.rate.is_some()
}

/// Returns the queue of a fault. Other programs count from zero.
pub(super) fn queue_number(fault: u64) -> u16 {
    0x8000 | fault as u16
}

/// A running line. Dropping it releases its packets at once.
#[derive(Debug)]
pub(super) struct Line {
    counts: Arc<Counts>,
    stop: Option<OwnedFd>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Counts {
    delayed: AtomicU64,
    overflowed: AtomicU64,
}

impl Line {
    /// Opens a queue in the calling thread's namespace.
    pub(super) fn start(number: u16, effect: Effect, pacer: Pacer) -> Result<Self, KernelError> {
        let fail = |error: std::io::Error| KernelError::io("starting a delay line", &error);
        let counts = Arc::<Counts>::default();
        let reader = Reader {
            socket: bind(number, &effect)?,
            number,
            holds: holds(&effect),
            schedule: Schedule::new(effect, pacer),
            random: RandomState::new(),
            newest: 0,
            counts: Arc::clone(&counts),
        };
        let (stopped, stop) =
            nix::unistd::pipe2(nix::fcntl::OFlag::O_CLOEXEC).map_err(|errno| fail(errno.into()))?;
        let thread = std::thread::Builder::new().name("weft-delay".to_owned());
        let thread = thread.spawn(move || reader.run(&stopped)).map_err(fail)?;
        Ok(Self { counts, stop: Some(stop), thread: Some(thread) })
    }

    pub(super) fn counters(&self) -> Counters {
        let Counts { delayed, overflowed } = &*self.counts;
        Counters {
            delayed: delayed.load(Relaxed),
            dropped: 0,
            overflowed: overflowed.load(Relaxed),
        }
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        // The closed end of the pipe wakes the thread.
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn bind(number: u16, effect: &Effect) -> Result<Socket, KernelError> {
    let mut socket = Socket::open(libc::NETLINK_NETFILTER)?;
    socket.tolerate_bursts(RECEIVE_BUFFER);
    // The kernel tells the length only of a packet of which it copies a part.
    let copy = [&1u32.to_be_bytes()[..], &[libc::NFQNL_COPY_PACKET as u8]].concat();
    // Without the flag GSO, the kernel splits a large segment into the packets that a wire carries.
    let splits = !effect.loss.is_none() || effect.rate.is_some_and(|it| it.bits() < WHOLE_SEGMENTS);
    let whole = if splits { 0 } else { libc::NFQA_CFG_F_GSO };
    let passing = if holds(effect) { 0 } else { libc::NFQA_CFG_F_FAIL_OPEN };
    let flags = (whole | passing).to_be_bytes();
    let mut bind = message(number, libc::NFQNL_MSG_CONFIG, NLM_F_ACK);
    bind.put(libc::NFQA_CFG_CMD as u16, &[libc::NFQNL_CFG_CMD_BIND as u8, 0, 0, 0])
        .put(libc::NFQA_CFG_PARAMS as u16, &copy)
        // The schedule overflows first, and counts that.
        .put(libc::NFQA_CFG_QUEUE_MAXLEN as u16, &(2 * PACKETS_MAX as u32).to_be_bytes())
        .put(libc::NFQA_CFG_MASK as u16, &flags)
        .put(libc::NFQA_CFG_FLAGS as u16, &flags);
    match socket.ask("open a packet queue", bind, |_| {}) {
        Err(KernelError::Refused { errno: libc::EINVAL, .. }) => Err(KernelError::Missing {
            what: "packet queues",
            option: "CONFIG_NETFILTER_NETLINK_QUEUE",
        }),
        bound => bound.map(|()| socket),
    }
}

struct Reader {
    socket: Socket,
    number: u16,
    /// Whether packets wait. Otherwise they only pass through.
    holds: bool,
    schedule: Schedule,
    random: RandomState,
    /// ID of the last packet that was read. The kernel counts from 1.
    newest: u32,
    counts: Arc<Counts>,
}

impl Reader {
    fn run(mut self, stop: &OwnedFd) {
        loop {
            let wait =
                self.schedule.next_due().map(|due| due.duration_since(Instant::now()).into());
            let mut all =
                [stop.as_fd(), self.socket.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
            let failed =
                ppoll(&mut all, wait, None).is_err_and(|it| it != nix::errno::Errno::EINTR);
            if failed || all[0].any().unwrap_or(false) {
                self.read(2 * PACKETS_MAX);
                return self.judge(libc::NFQNL_MSG_VERDICT_BATCH, libc::NF_ACCEPT, self.newest);
            }
            self.read(BATCH);
            if let Some(last) = self.schedule.take_due(Instant::now()) {
                self.judge(libc::NFQNL_MSG_VERDICT_BATCH, libc::NF_ACCEPT, last);
            }
        }
    }

    fn read(&mut self, limit: usize) {
        let mut packets = Vec::new();
        self.socket.drain(limit, |message| packets.extend(parse(message)));
        let now = Instant::now();
        for (id, bytes) in packets {
            // The packets between did not fit into the socket.
            let missed = id.wrapping_sub(self.newest).saturating_sub(1);
            self.newest = id;
            let chance = self.random.hash_one(id) as f64 / u64::MAX as f64;
            let admitted = self.schedule.admit(now, id, bytes, chance);
            if !admitted {
                self.judge(libc::NFQNL_MSG_VERDICT, libc::NF_DROP, id);
            }
            if self.holds {
                self.counts.delayed.fetch_add(admitted.into(), Relaxed);
                self.counts.overflowed.fetch_add(u64::from(missed) + u64::from(!admitted), Relaxed);
            }
        }
    }

    /// Gives a verdict on one packet, or as a batch on all up to it.
    fn judge(&mut self, kind: i32, verdict: i32, id: u32) {
        let mut answer = message(self.number, kind, 0);
        answer.put(
            libc::NFQA_VERDICT_HDR as u16,
            &[verdict.to_be_bytes(), id.to_be_bytes()].concat(),
        );
        if let Err(error) = self.socket.tell(answer) {
            tracing::warn!(%error, "failed to release delayed packets");
        }
    }
}

/// Returns the ID and the length of a packet.
fn parse(message: &Received<'_>) -> Option<(u32, usize)> {
    if message.kind != message_type(libc::NFQNL_MSG_PACKET) {
        return None;
    }
    let number = |kind: i32| {
        let value = attribute(message.body, NFGENMSG_LEN, kind as u16)?;
        Some(u32::from_be_bytes(*value.first_chunk()?))
    };
    Some((number(libc::NFQA_PACKET_HDR)?, number(libc::NFQA_CAP_LEN).unwrap_or(0) as usize))
}
