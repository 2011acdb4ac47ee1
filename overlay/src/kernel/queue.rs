//! Packets that wait in a sandbox until their destination is loaded (nfnetlink_queue).

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd};

use super::KernelError;
use super::codec::{Message, Received, attribute};
use super::socket::Socket;
use super::uapi::{NFGENMSG_LEN, NLM_F_ACK, NLM_F_REQUEST};

/// Number of the queue. Programs in a container may use queues too, and count from zero.
const NUMBER: u16 = 0x5745;
/// Bytes that are copied from each packet: an IPv6 header.
const COPIED: u32 = 40;
/// Most packets that are read at once: the length of the kernel's queue.
const BATCH: usize = 1024;

/// Returns the expressions of the sandbox's table that send a packet to its queue.
pub(crate) fn expressions() -> [String; 2] {
    expressions_for(NUMBER, 0)
}

/// Returns the nftables expressions that send a packet to a queue, in order of preference. Some
/// kernels have only the target of iptables. Both have the same flags.
pub(super) fn expressions_for(number: u16, flags: u16) -> [String; 2] {
    // The number of the first queue, the number of queues, and flags.
    let info = [number, 1, flags, 0].map(u16::to_ne_bytes).concat();
    let info: String = info.iter().map(|byte| format!("{byte:02x}")).collect();
    [
        format!("queue num={number:#06x} flags={flags:#06x}"),
        format!("target name=\"NFQUEUE\" rev=3 info=0x{info}"),
    ]
}

/// The open queue of one sandbox. Without it, the kernel drops the packets.
#[derive(Debug)]
pub(crate) struct Queue(Socket);

/// Packets that wait for a verdict.
#[derive(Debug)]
pub(crate) struct Held {
    pub(crate) destinations: BTreeSet<IpAddr>,
    /// ID of the newest packet.
    last: [u8; 4],
}

impl Queue {
    /// Opens the queue in the calling thread's namespace.
    pub(crate) fn open() -> Result<Self, KernelError> {
        let mut socket = Socket::open(libc::NETLINK_NETFILTER)?;
        let copy = [&COPIED.to_be_bytes()[..], &[libc::NFQNL_COPY_PACKET as u8]].concat();
        // Without this flag the kernel would split large packets into segments.
        let flags = libc::NFQA_CFG_F_GSO.to_be_bytes();
        let mut bind = message(NUMBER, libc::NFQNL_MSG_CONFIG, NLM_F_ACK);
        bind.put(libc::NFQA_CFG_CMD as u16, &[libc::NFQNL_CFG_CMD_BIND as u8, 0, 0, 0])
            .put(libc::NFQA_CFG_PARAMS as u16, &copy)
            .put(libc::NFQA_CFG_MASK as u16, &flags)
            .put(libc::NFQA_CFG_FLAGS as u16, &flags);
        socket.ask("open a packet queue", bind, |_| {})?;
        Ok(Self(socket))
    }

    /// Returns the packets that have arrived since the last call, without waiting.
    pub(crate) fn take(&mut self) -> Option<Held> {
        let (mut destinations, mut last) = (BTreeSet::new(), None);
        self.0.drain(BATCH, |message| {
            if let Some((id, destination)) = parse(message) {
                last = Some(id);
                destinations.extend(destination);
            }
        });
        Some(Held { destinations, last: last? })
    }

    /// Passes the packets through the rules again, or drops them.
    pub(crate) fn release(&mut self, held: &Held, repeat: bool) -> Result<(), KernelError> {
        let verdict = if repeat { libc::NF_REPEAT } else { libc::NF_DROP };
        // The verdict applies to all packets up to this one.
        let mut batch = message(NUMBER, libc::NFQNL_MSG_VERDICT_BATCH, 0);
        batch.put(libc::NFQA_VERDICT_HDR as u16, &[verdict.to_be_bytes(), held.last].concat());
        self.0.tell(batch).map_err(|error| KernelError::io("release queued packets", &error))
    }
}

impl AsFd for Queue {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

pub(super) fn message(number: u16, kind: i32, flags: u16) -> Message {
    let [high, low] = number.to_be_bytes();
    Message::new(message_type(kind), NLM_F_REQUEST | flags, &[0, 0, high, low])
}

pub(super) fn message_type(kind: i32) -> u16 {
    (libc::NFNL_SUBSYS_QUEUE << 8 | kind) as u16
}

/// Returns the ID of a packet, and its destination if it has an IP header.
fn parse(message: &Received<'_>) -> Option<([u8; 4], Option<IpAddr>)> {
    if message.kind != message_type(libc::NFQNL_MSG_PACKET) {
        return None;
    }
    let get = |kind: i32| attribute(message.body, NFGENMSG_LEN, kind as u16);
    let id = *get(libc::NFQA_PACKET_HDR)?.first_chunk()?;
    Some((id, get(libc::NFQA_PAYLOAD).and_then(destination)))
}

fn destination(packet: &[u8]) -> Option<IpAddr> {
    match packet.first()? >> 4 {
        4 => Some(IpAddr::from(*packet.get(16..)?.first_chunk::<4>()?)),
        6 => Some(IpAddr::from(*packet.get(24..)?.first_chunk::<16>()?)),
        _ => None,
    }
}
