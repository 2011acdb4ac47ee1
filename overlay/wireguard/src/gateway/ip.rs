//! The headers of the packets in a device's tunnel, as far as the filter needs them.

use std::net::{IpAddr, SocketAddr};

use crate::packet::checksum::Sum;

pub const ICMP: u8 = 1;
pub const TCP: u8 = 6;
pub const UDP: u8 = 17;
const FRAGMENT: u8 = 44;
pub const ICMP6: u8 = 58;
pub const SCTP: u8 = 132;

pub const FIN: u8 = 0x01;
pub const SYN: u8 = 0x02;
pub const RST: u8 = 0x04;
pub const ACK: u8 = 0x10;

pub struct Packet<'a> {
    pub source: IpAddr,
    pub destination: IpAddr,
    pub protocol: u8,
    /// Position of `payload` in a fragmented datagram.
    pub offset: u16,
    pub payload: &'a [u8],
}

pub struct Segment {
    pub flags: u8,
    /// Sequence number after this segment.
    pub end: u32,
    pub acknowledged: u32,
}

fn at<const N: usize>(bytes: &[u8], start: usize) -> Option<[u8; N]> {
    bytes.get(start..)?.first_chunk().copied()
}

fn word(bytes: &[u8], start: usize) -> Option<u16> {
    at(bytes, start).map(u16::from_be_bytes)
}

impl<'a> Packet<'a> {
    /// Options and extension headers can reroute a packet. The former are refused, and the latter
    /// count as its protocol.
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        match bytes.first()? {
            0x45 => Some(Self {
                source: at::<4>(bytes, 12)?.into(),
                destination: at::<4>(bytes, 16)?.into(),
                protocol: *bytes.get(9)?,
                offset: word(bytes, 6)? << 3,
                payload: bytes.get(20..)?,
            }),
            0x60..=0x6f => {
                let (protocol, offset, payload) = match *bytes.get(6)? {
                    FRAGMENT => (*bytes.get(40)?, word(bytes, 42)? & !7, bytes.get(48..)?),
                    protocol => (protocol, 0, bytes.get(40..)?),
                };
                let (source, destination) =
                    (at::<16>(bytes, 8)?.into(), at::<16>(bytes, 24)?.into());
                Some(Self { source, destination, protocol, offset, payload })
            }
            _ => None,
        }
    }

    /// Returns source and destination with their ports.
    pub fn ends(&self) -> Option<[SocketAddr; 2]> {
        let (from, to) = (word(self.payload, 0)?, word(self.payload, 2)?);
        Some([(self.source, from).into(), (self.destination, to).into()])
    }

    pub fn segment(&self) -> Option<Segment> {
        let [words, flags] = at(self.payload, 12)?;
        let data = self.payload.get(usize::from(words >> 4) * 4..)?;
        let length = data.len() as u32 + u32::from(flags & SYN != 0);
        let end = u32::from_be_bytes(at(self.payload, 4)?).wrapping_add(length);
        Some(Segment { flags, end, acknowledged: u32::from_be_bytes(at(self.payload, 8)?) })
    }
}

/// Returns a TCP packet without data. `numbers` are those of sequence and acknowledgment.
pub fn tcp([from, to]: [SocketAddr; 2], flags: u8, numbers: [u32; 2]) -> Vec<u8> {
    let octets = |end: SocketAddr| match end.ip() {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let addresses = [from, to].map(octets).concat();
    let mut tcp = [from.port(), to.port()].map(u16::to_be_bytes).concat();
    tcp.extend(numbers.map(u32::to_be_bytes).concat());
    tcp.extend([0x50, flags, 0, 0]);
    let sum = Sum::default().bytes(&addresses).bytes(&[0, TCP, 0, 20]).bytes(&tcp).finish();
    let header = if from.is_ipv4() {
        let start = [0x45, 0, 0, 40, 0, 0, 0x40, 0, 64, TCP];
        [&start[..], &Sum::default().bytes(&start).bytes(&addresses).finish()].concat()
    } else {
        vec![0x60, 0, 0, 0, 0, 20, TCP, 64]
    };
    [&header[..], &addresses, &tcp, &sum, &[0, 0]].concat()
}
