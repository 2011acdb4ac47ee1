//! A gateway with one connected device in memory, for tests and fuzzing.

use std::{
    net::{IpAddr, SocketAddr},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use boringtun::noise::{Tunn, TunnResult};

pub use super::ip::tcp;
use super::{
    config::Device,
    ip::{SYN, TCP, UDP},
    peers::{Number, Output, Peers, Route},
};
use crate::Key;

const GATEWAY: Key = Key([1; 32]);
/// Private key of the device.
pub const DEVICE: Key = Key([2; 32]);
/// The second at which it expires.
pub const EXPIRY: u64 = 1_000;
const HOME: [u8; 4] = [192, 0, 2, 1];

/// Returns 10.0.0.`host` and ::`host`. The device is host 9, and may use port 80 of host 2.
pub fn addresses(host: u8) -> [IpAddr; 2] {
    [[10, 0, 0, host].into(), [0, 0, 0, 0, 0, 0, 0, u16::from(host)].into()]
}

/// What the gateway has sent.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Sent {
    pub datagrams: Vec<(IpAddr, Vec<u8>)>,
    pub packets: Vec<Vec<u8>>,
}

impl Output for Sent {
    fn send_to_device(&mut self, route: Route, datagram: &[u8]) {
        self.datagrams.push((route.remote.ip(), datagram.to_vec()));
    }

    fn send_to_network(&mut self, _: Number, packet: &[u8]) {
        self.packets.push(packet.to_vec());
    }
}

fn client(key: Key) -> Tunn {
    Tunn::new(key.0.into(), GATEWAY.public().0.into(), None, None, 1, None)
}

fn datagram(result: TunnResult<'_>) -> Vec<u8> {
    let TunnResult::WriteToNetwork(bytes) = result else { panic!("no datagram: {result:?}") };
    bytes.to_vec()
}

/// Returns the first message of a client that has this private key and knows the gateway.
pub fn initiation(key: Key) -> Vec<u8> {
    datagram(client(key).format_handshake_initiation(&mut [0; 148], true))
}

pub struct Connected {
    peers: Peers,
    client: Tunn,
    now: SystemTime,
}

impl Default for Connected {
    fn default() -> Self {
        let device = Device {
            addresses: addresses(9).into(),
            grants: addresses(2).map(|it| (it, [(TCP, 80), (UDP, 80)].into())).into(),
            expires: Some(UNIX_EPOCH + Duration::from_secs(EXPIRY)),
            ..Device::default()
        };
        let mut new = Self { peers: Peers::new(GATEWAY), client: client(DEVICE), now: UNIX_EPOCH };
        new.peers.set([(DEVICE.public(), device)].into(), &mut Sent::default());
        let first = datagram(new.client.format_handshake_initiation(&mut [0; 148], true));
        let (_, second) = new.receive(HOME, &first).datagrams.remove(0);
        let third = datagram(new.client.decapsulate(None, &second, &mut [0; 148]));
        new.receive(HOME, &third);
        new
    }
}

impl Connected {
    pub fn receive(&mut self, source: [u8; 4], datagram: &[u8]) -> Sent {
        let (route, mut sent) =
            (Route { remote: (source, 1).into(), local: None }, Sent::default());
        self.peers.take_datagram(route, datagram, self.now, &mut sent);
        sent
    }

    pub fn seal(&mut self, packet: &[u8]) -> Vec<u8> {
        datagram(self.client.encapsulate(packet, &mut vec![0; packet.len() + 32]))
    }

    pub fn device_sends(&mut self, packet: &[u8]) -> Sent {
        let sealed = self.seal(packet);
        self.receive(HOME, &sealed)
    }

    pub fn network_sends(&mut self, packet: &[u8]) -> Sent {
        let mut sent = Sent::default();
        if let Some(number) = self.peers.all().keys().next().copied() {
            self.peers.take_packet(number, packet, &mut sent);
        }
        sent
    }

    pub fn wait(&mut self, seconds: u64) -> Sent {
        let mut sent = Sent::default();
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            self.peers.tick(self.now, &mut sent);
        }
        sent
    }
}

/// Reads `input` as steps, each a byte for its kind, one for its length, and that many more. They
/// are sent as they are, or flip the bits of a valid message.
///
/// # Panics
/// If a stranger causes a packet, or the device reaches anything that it was not granted.
pub fn run(mut input: &[u8]) {
    let mut gateway = Connected::default();
    while let Some(([kind, length], rest)) = input.split_first_chunk() {
        let bytes;
        (bytes, input) = rest.split_at(rest.len().min(usize::from(*length)));
        let flipped = |mut valid: Vec<u8>| {
            valid.resize(valid.len().max(bytes.len()), 0);
            valid.iter_mut().zip(bytes).for_each(|(byte, flips)| *byte ^= flips);
            valid
        };
        let end = |host| SocketAddr::new(addresses(host)[usize::from(kind >> 7)], 80);
        let stranger = [198, 51, 100, *kind];
        match kind % 8 {
            0 => assert_eq!(gateway.receive(stranger, bytes), Sent::default()),
            1 => {
                let first = flipped(initiation(Key([3; 32])));
                assert_eq!(gateway.receive(stranger, &first), Sent::default());
            }
            2 => {
                let recorded = gateway.seal(&tcp([end(9), end(2)], SYN, [0; 2]));
                gateway.receive(HOME, &recorded);
                assert_eq!(gateway.receive(stranger, &flipped(recorded)), Sent::default());
            }
            3 => check(&gateway.device_sends(bytes)),
            4 => check(&gateway.device_sends(&flipped(tcp([end(9), end(2)], SYN, [0; 2])))),
            5 => check(&gateway.network_sends(bytes)),
            6 => check(&gateway.network_sends(&flipped(tcp([end(2), end(9)], SYN, [0; 2])))),
            _ => check(&gateway.wait((*length).into())),
        }
    }
}

/// Checks the packets for the network without the filter's parser.
fn check(sent: &Sent) {
    for packet in &sent.packets {
        let (protocol, is_first, rest) = if packet[0] == 0x45 {
            assert_eq!(packet[12..20], [10, 0, 0, 9, 10, 0, 0, 2]);
            (packet[9], packet[6] & 0x1f == 0 && packet[7] == 0, &packet[20..])
        } else {
            assert_eq!(packet[8..40], [9, 2].map(u128::to_be_bytes).concat());
            match packet[6] {
                44 => (packet[40], packet[42] == 0 && packet[43] < 8, &packet[48..]),
                protocol => (protocol, true, &packet[40..]),
            }
        };
        let is_granted = matches!(
            (protocol, rest),
            (TCP | UDP, [_, _, 0, 80, ..]) | (1, [8, ..]) | (58, [128, ..])
        );
        assert!(is_granted || !is_first, "{packet:?}");
    }
}
