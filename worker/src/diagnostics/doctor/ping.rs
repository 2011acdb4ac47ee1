//! ICMP echo to many addresses at once, with packets of any size and without fragmentation.
//!
//! Uses unprivileged sockets (`SOCK_DGRAM`) if the kernel allows them (net.ipv4.ping_group_range,
//! which is empty in a new namespace), and raw ones otherwise.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    os::fd::{AsFd as _, AsRawFd},
    time::{Duration, Instant},
};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{SockaddrStorage, recvfrom};
use socket2::{Domain, Protocol, Socket, Type};

/// Length of the ICMP echo header (RFC 792, RFC 4443 section 4.1).
const HEADER: usize = 8;
/// Lengths of the IP headers.
const IPV4: usize = 20;
const IPV6: usize = 40;
const ECHO_V4: u8 = 8;
const REPLY_V4: u8 = 0;
const ECHO_V6: u8 = 128;
const REPLY_V6: u8 = 129;
/// Smallest packet size in bytes, including the IP header. Every path supports it.
pub const SMALL: u32 = 84;
/// Size that every path must support (RFC 8200, section 5); most tunnels have a larger MTU.
const LEAST: u32 = 1280;
/// Precision of the search for the largest packet, in bytes.
const EXACT: u32 = 8;
const TRIES: usize = 2;
/// Time to wait for responses in each attempt.
const WAIT: Duration = Duration::from_millis(700);

/// Returns whether each address responds to packets of this size, including the IP header. Blocks
/// for at most two attempts.
pub fn answers(addresses: &[IpAddr], size: u32) -> BTreeMap<IpAddr, bool> {
    let mut found: BTreeMap<IpAddr, bool> = addresses.iter().map(|to| (*to, false)).collect();
    for _ in 0..TRIES {
        for v6 in [false, true] {
            let silent = found.iter().filter(|(to, answers)| to.is_ipv6() == v6 && !**answers);
            let silent: Vec<IpAddr> = silent.map(|(to, _)| *to).collect();
            if silent.is_empty() {
                continue;
            }
            for (from, _) in ask(&silent, v6, size).unwrap_or_default() {
                found.insert(from, true);
            }
        }
    }
    found
}

/// Returns the round trip of one small packet to each address that responds.
pub fn round_trips(addresses: &[IpAddr]) -> BTreeMap<IpAddr, Duration> {
    let (v6, v4): (Vec<IpAddr>, Vec<IpAddr>) = addresses.iter().partition(|to| to.is_ipv6());
    let asked = [(v4, false), (v6, true)].into_iter().filter(|(all, _)| !all.is_empty());
    asked.flat_map(|(all, v6)| ask(&all, v6, SMALL).unwrap_or_default()).collect()
}

/// Returns the largest tested size below `size` that the address responds to, or `None`.
pub fn largest(address: IpAddr, size: u32) -> Option<u32> {
    let passes = |size| answers(&[address], size).get(&address).copied().unwrap_or(false);
    let mut low = if size > LEAST && passes(LEAST) { LEAST } else { return None };
    let mut high = size;
    while high - low > EXACT {
        let middle = low + (high - low) / 2;
        if passes(middle) {
            low = middle;
        } else {
            high = middle;
        }
    }
    Some(low)
}

/// Sends one echo request to each address, and returns the round trips of those that respond in
/// time.
fn ask(addresses: &[IpAddr], v6: bool, size: u32) -> io::Result<BTreeMap<IpAddr, Duration>> {
    let (socket, raw) = open(v6)?;
    let id = rand::random::<u16>();
    let mut sent = BTreeMap::new();
    for (number, to) in (0u16..).zip(addresses) {
        sent.insert(*to, Instant::now());
        // A packet that the host itself blocks counts as unanswered.
        let _ = socket.send_to(&packet(v6, id, number, size), &SocketAddr::new(*to, 0).into());
    }
    let until = Instant::now() + WAIT;
    let mut answered = BTreeMap::new();
    while answered.len() < sent.len() && is_readable(&socket, until)? {
        let Ok((from, bytes)) = receive(&socket) else { continue };
        let message = if raw && !v6 { after_ipv4(&bytes) } else { &bytes[..] };
        let number = reply(message, v6, raw.then_some(id));
        let asked = number.and_then(|number| addresses.get(usize::from(number)));
        if let Some(sent) = sent.get(&from).filter(|_| asked == Some(&from)) {
            answered.entry(from).or_insert_with(|| sent.elapsed());
        }
    }
    Ok(answered)
}

/// Builds an echo request of `size` bytes, including the IP header. The kernel fills in an ICMPv6
/// checksum.
fn packet(v6: bool, id: u16, number: u16, size: u32) -> Vec<u8> {
    let header = if v6 { IPV6 } else { IPV4 };
    let mut bytes = vec![0; (size as usize).saturating_sub(header).max(HEADER)];
    bytes[0] = if v6 { ECHO_V6 } else { ECHO_V4 };
    bytes[4..6].copy_from_slice(&id.to_be_bytes());
    bytes[6..8].copy_from_slice(&number.to_be_bytes());
    if !v6 {
        let sum = checksum(&bytes);
        bytes[2..4].copy_from_slice(&sum.to_be_bytes());
    }
    bytes
}

/// Computes the Internet checksum (RFC 1071).
fn checksum(bytes: &[u8]) -> u16 {
    let words = bytes
        .chunks(2)
        .map(|pair| u32::from(u16::from_be_bytes([pair[0], pair.get(1).copied().unwrap_or(0)])));
    let mut sum: u32 = words.sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !u16::try_from(sum).unwrap_or(u16::MAX)
}

/// Returns the sequence number of an echo reply with this identifier. For an unprivileged socket,
/// the kernel chooses the identifier and delivers only matching replies.
fn reply(message: &[u8], v6: bool, id: Option<u16>) -> Option<u16> {
    let at = |from: usize| Some(u16::from_be_bytes(message.get(from..from + 2)?.try_into().ok()?));
    let kind = if v6 { REPLY_V6 } else { REPLY_V4 };
    let ours = id.is_none_or(|id| at(4) == Some(id));
    (*message.first()? == kind && ours).then(|| at(6))?
}

/// Returns the data after an IPv4 header, whose length is in its first byte.
pub(super) fn after_ipv4(bytes: &[u8]) -> &[u8] {
    let length = bytes.first().map_or(0, |first| usize::from(first & 0x0f) * 4);
    bytes.get(length..).unwrap_or(&[])
}

/// Opens a socket and returns whether it is raw.
fn open(v6: bool) -> io::Result<(Socket, bool)> {
    let (family, protocol) =
        if v6 { (Domain::IPV6, Protocol::ICMPV6) } else { (Domain::IPV4, Protocol::ICMPV4) };
    let one = |kind: Type| Socket::new(family, kind.nonblocking(), Some(protocol));
    let (socket, raw) = match one(Type::DGRAM) {
        Ok(socket) => (socket, false),
        Err(_) => (one(Type::RAW)?, true),
    };
    forbid_fragmentation(&socket, v6)?;
    Ok((socket, raw))
}

/// Disables fragmentation for a socket, and ignores the path MTU known to the kernel.
pub(super) fn forbid_fragmentation(socket: &impl AsRawFd, v6: bool) -> io::Result<()> {
    let (level, option, probe) = match v6 {
        true => (libc::IPPROTO_IPV6, libc::IPV6_MTU_DISCOVER, libc::IPV6_PMTUDISC_PROBE),
        false => (libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, libc::IP_PMTUDISC_PROBE),
    };
    let length = size_of::<libc::c_int>() as libc::socklen_t;
    // SAFETY: the pointer is to an integer of that length, which outlives the call.
    let set = unsafe {
        libc::setsockopt(socket.as_raw_fd(), level, option, (&raw const probe).cast(), length)
    };
    if set < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Waits for a packet, and returns whether one has come in time.
pub(super) fn is_readable(socket: &Socket, until: Instant) -> io::Result<bool> {
    let left = until.saturating_duration_since(Instant::now());
    let timeout = PollTimeout::try_from(left).unwrap_or(PollTimeout::ZERO);
    Ok(poll(&mut [PollFd::new(socket.as_fd(), PollFlags::POLLIN)], timeout)? != 0)
}

pub(super) fn receive(socket: &Socket) -> io::Result<(IpAddr, Vec<u8>)> {
    let mut bytes = vec![0; usize::from(u16::MAX)];
    let (length, from) = recvfrom::<SockaddrStorage>(socket.as_raw_fd(), &mut bytes)?;
    bytes.truncate(length);
    Ok((from.and_then(crate::host::facts::ip).ok_or(io::ErrorKind::InvalidData)?, bytes))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Moves this thread to a network namespace with only a loopback device.
    pub fn enter_new_namespace() {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).expect("the test needs root");
        let up = std::process::Command::new("ip").args(["link", "set", "lo", "up"]).status();
        assert!(up.expect("ip is installed").success());
    }

    #[test]
    fn request_has_the_requested_size_and_a_valid_checksum() {
        for (v6, header) in [(false, IPV4), (true, IPV6)] {
            let bytes = packet(v6, 7, 9, 1500);
            assert_eq!(bytes.len() + header, 1500);
            assert_eq!(&bytes[4..8], [0, 7, 0, 9]);
        }
        // With the sum in its place the sum over all is 0 (RFC 1071).
        assert_eq!(checksum(&packet(false, 7, 9, 1501)), 0);
    }

    #[test]
    fn only_matching_replies_count() {
        let mut message = packet(false, 7, 9, SMALL);
        assert_eq!(reply(&message, false, Some(7)), None, "a request");
        message[0] = REPLY_V4;
        assert_eq!(reply(&message, false, Some(7)), Some(9));
        assert_eq!(reply(&message, false, None), Some(9));
        assert_eq!(reply(&message, false, Some(8)), None, "another identifier");
        assert_eq!(reply(&message[..6], false, None), None);
        let mut with_header = vec![0x45; 20];
        with_header.extend(&message);
        assert_eq!(after_ipv4(&with_header), message);
    }

    #[test]
    fn localhost_responds() {
        enter_new_namespace();
        let own: IpAddr = [127, 0, 0, 1].into();
        assert_eq!(answers(&[own], SMALL), [(own, true)].into());
    }
}
