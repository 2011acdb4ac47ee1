//! Decides which packets pass between a device and its network. A device opens connections to what
//! it was granted, and accepts none. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use super::{
    config::Device,
    ip::{self, ACK, FIN, ICMP, ICMP6, Packet, RST, SCTP, SYN, TCP, UDP},
};

/// Most flows in each table.
const FLOWS: usize = 2_048;
/// A later fragment must not overwrite the ports and flags that were judged (RFC 1858).
const OFFSET_MIN: u16 = 24;

/// The device's end, and the service's.
type Ends = [SocketAddr; 2];

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sender {
    Device,
    Network,
}

#[derive(Default)]
pub struct Filter {
    /// The next sequence number of each end. Only resets need them, so a connection that is missing
    /// here still works.
    connections: BTreeMap<Ends, [u32; 2]>,
    /// Other flows that the device has begun, with packets since the last [`Self::age`] and before.
    flows: [BTreeSet<(u8, Ends)>; 2],
}

impl Filter {
    pub fn passes(&mut self, device: &Device, sender: Sender, bytes: &[u8]) -> bool {
        Packet::parse(bytes).and_then(|it| self.judge(device, sender, &it)).unwrap_or(false)
    }

    fn judge(&mut self, device: &Device, sender: Sender, packet: &Packet<'_>) -> Option<bool> {
        let [own, other]: [IpAddr; 2] = sender.device_first([packet.source, packet.destination]);
        let (protocol, kind) = (packet.protocol, *packet.payload.first()?);
        if !device.addresses.contains(&own) {
            return Some(false);
        }
        // Errors, such as that of a packet that is too large, also come from routers.
        let is_error = matches!((protocol, kind), (ICMP, 3 | 11) | (ICMP6, 1..=3));
        if is_error && packet.offset == 0 && sender == Sender::Network {
            let cause = Packet::parse(packet.payload.get(8..)?)?;
            return Some(cause.source == own && device.grants.contains_key(&cause.destination));
        }
        let ports = device.grants.get(&other)?;
        Some(match (protocol, sender) {
            (TCP | UDP | SCTP | ICMP | ICMP6, _) if packet.offset > 0 => {
                packet.offset >= OFFSET_MIN
            }
            // The requests and replies of ping.
            (ICMP, Sender::Device) => kind == 8,
            (ICMP, Sender::Network) => kind == 0,
            (ICMP6, Sender::Device) => kind == 128,
            (ICMP6, Sender::Network) => kind == 129,
            (TCP | UDP | SCTP, _) => {
                let ends = sender.device_first(packet.ends()?);
                (ports.is_empty() || ports.contains(&(protocol, ends[1].port())))
                    && match protocol {
                        TCP => self.follow_connection(sender, ends, &packet.segment()?),
                        _ => self.follow_flow(sender, (protocol, ends)),
                    }
            }
            _ => false,
        })
    }

    fn follow_connection(&mut self, sender: Sender, ends: Ends, segment: &ip::Segment) -> bool {
        if sender == Sender::Network && segment.flags & SYN != 0 {
            if segment.flags & ACK == 0 {
                return false;
            }
            if self.connections.len() >= FLOWS {
                self.connections.pop_first();
            }
            self.connections.insert(ends, [segment.acknowledged, segment.end]);
        } else if segment.flags & (FIN | RST) != 0 {
            self.connections.remove(&ends);
        } else if let Some(numbers) = self.connections.get_mut(&ends) {
            let next = &mut numbers[usize::from(sender == Sender::Network)];
            if segment.end.wrapping_sub(*next).cast_signed() > 0 {
                *next = segment.end;
            }
        }
        true
    }

    fn follow_flow(&mut self, sender: Sender, flow: (u8, Ends)) -> bool {
        if sender == Sender::Network && !self.flows.iter().any(|it| it.contains(&flow)) {
            return false;
        }
        if self.flows[0].len() >= FLOWS {
            self.age();
        }
        self.flows[0].insert(flow);
        true
    }

    /// Forgets the flows without a packet since the last call.
    pub fn age(&mut self) {
        self.flows[1] = std::mem::take(&mut self.flows[0]);
    }

    /// Returns the packets that reset each TCP connection: for the service, and for the device.
    pub fn resets(&self) -> Vec<[Vec<u8>; 2]> {
        let both = |(&[own, other], &[sent, received]): (&Ends, &[u32; 2])| {
            [
                ip::tcp([own, other], RST | ACK, [sent, received]),
                ip::tcp([other, own], RST | ACK, [received, sent]),
            ]
        };
        self.connections.iter().map(both).collect()
    }
}

impl Sender {
    fn device_first<T>(self, [source, destination]: [T; 2]) -> [T; 2] {
        match self {
            Self::Device => [source, destination],
            Self::Network => [destination, source],
        }
    }
}
