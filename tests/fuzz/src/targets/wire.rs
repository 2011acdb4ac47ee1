//! Encrypted links: frames of containers, packets of other nodes, and messages of the daemon.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    process::Command,
    time::Duration,
};

use arbitrary::Unstructured;
use boringtun::{
    noise::{Tunn, TunnResult},
    x25519::{PublicKey, StaticSecret},
};
use nix::sched::{CloneFlags, unshare};
use weft_wireguard::{
    Config, Identity, Key, Member, Network, Node, PeerIdentity, fuzzing,
    packet::{
        Coalescer, Ecn, Merging, Outer, Segments, VnetHeader, claims, destination, flow_hash,
        leave_tunnel, receive as unpack,
    },
};

const OUTER: [Ipv4Addr; 2] = [Ipv4Addr::new(100, 64, 0, 2), Ipv4Addr::new(100, 64, 0, 5)];
const VNI: u32 = 0xab_cdef;

/// Frame of a container: the header of the TAP device and the frame itself.
pub fn frame(input: &[u8]) {
    let Some((header, frame)) = input.split_first_chunk::<12>() else { return };
    read(frame);
    cut(VnetHeader::default(), frame);
    if let Ok(header) = VnetHeader::parse(header) {
        assert_eq!(VnetHeader::parse(&header.to_bytes()), Ok(header));
        cut(header, frame);
    }
    if let Ok(received) = unpack(frame) {
        assert!(received.frame.end <= frame.len() && received.frame.len() >= 14);
        assert!(received.vni < 1 << 24);
        read(&frame[received.frame]);
    }
}

/// Calls all parsers of frames.
fn read(frame: &[u8]) {
    flow_hash(frame);
    assert!(destination(frame).is_err() || frame.len() >= 14);
    if let Ok(claims) = claims(frame) {
        assert_eq!(claims.source[..], frame[6..12]);
    }
    for class in 0..4 {
        let mut marked = frame.to_vec();
        if leave_tunnel(Ecn::of_class(class), &mut marked).is_err() {
            assert_eq!(marked, frame);
        }
        assert_eq!(marked.len(), frame.len());
    }
}

/// Splits a frame into packets if it is valid, and unpacks them.
fn cut(header: VnetHeader, frame: &[u8]) {
    let Ok(segments) = Segments::new(header, frame) else { return };
    let (count, most) = (segments.count(), segments.length(0));
    assert!(count > 0 && count <= frame.len().max(1) && most <= usize::from(u16::MAX));
    let outer = Outer::new(OUTER[0], OUTER[1], VNI);
    let mut out = vec![0; most];
    for index in [0, 1, count / 2, count - 1, count, usize::MAX] {
        let length = segments.write(index, &outer, &mut out);
        assert_eq!(length.is_some(), index < count);
        let Some(length) = length else { continue };
        assert_eq!(length, segments.length(index));
        assert!(length == most || length < most && index + 1 == count);
        let received = unpack(&out[..length]).expect("a packed frame can be unpacked");
        assert_eq!(received.frame, Outer::LEN..length);
    }
}

/// Batch of frames. Each follows two bytes with its length and one that selects whether its
/// checksums are corrected; without correct ones, no frames would be merged.
pub fn merge(input: &[u8]) {
    let mut buffer = Vec::new();
    let mut places = Vec::new();
    let mut rest = input;
    while let Some((&[repair, high, low], more)) = rest.split_first_chunk() {
        let length = usize::from(u16::from_be_bytes([high, low]) % 2048).min(more.len());
        let (frame, next) = more.split_at(length);
        let mut frame = frame.to_vec();
        if repair & 1 == 1 {
            correct_checksums(&mut frame);
        }
        rest = next;
        // Frames are identified by their ends, so empty ones are skipped.
        if !frame.is_empty() {
            places.push(buffer.len()..buffer.len() + frame.len());
            buffer.extend(frame);
        }
    }
    for merging in [Merging::Tcp, Merging::TcpAndUdp] {
        let mut buffer = buffer.clone();
        let mut coalescer = Coalescer::new(merging);
        places.iter().for_each(|place| coalescer.push(&buffer, place.clone()));
        let before = buffer.clone();
        let outputs = coalescer.finish(&mut buffer);
        let mut seen = Vec::new();
        for output in outputs {
            let length: usize = output.parts.iter().map(|part| part.len()).sum();
            let most = output.parts.iter().map(|part| part.len()).max().unwrap_or(0);
            assert!(length <= most.max(65_535));
            assert_eq!(output.header.gso.is_some(), output.parts.len() > 1);
            let places = output.parts.iter().map(|part| {
                places.iter().find(|place| place.end == part.end && place.start <= part.start)
            });
            let mut places =
                places.map(|place| place.expect("every part is a frame of the batch").clone());
            if output.parts.len() == 1 {
                let place = places.next().expect("the output has one part");
                assert_eq!(
                    buffer[place.clone()],
                    before[place.clone()],
                    "a frame that was not merged has changed"
                );
                seen.push(place);
                continue;
            }
            let frame: Vec<u8> =
                output.parts.iter().flat_map(|part| buffer[part.clone()].to_vec()).collect();
            let places: Vec<_> = places.collect();
            check_merged(output.header, &frame, &places, &before);
            seen.extend(places);
        }
        seen.sort_by_key(|place| (place.end, place.start));
        let mut wanted = places.clone();
        wanted.sort_by_key(|place| (place.end, place.start));
        assert_eq!(seen.len(), wanted.len(), "frames are missing or duplicated");
    }
}

/// Checks that a merged frame splits into its original packets, except for the fields that RFC 6864
/// allows to differ.
fn check_merged(
    header: VnetHeader,
    frame: &[u8],
    places: &[std::ops::Range<usize>],
    before: &[u8],
) {
    let segments = Segments::new(header, frame).expect("a merged frame can be split");
    assert_eq!(segments.count(), places.len());
    let outer = Outer::new(OUTER[0], OUTER[1], VNI);
    let mut out = vec![0; segments.length(0)];
    for (index, place) in places.iter().enumerate() {
        let length = segments.write(index, &outer, &mut out).expect("the buffer is large enough");
        let mut packet = out[Outer::LEN..length].to_vec();
        let mut wanted = before[place.clone()].to_vec();
        if packet.get(12..14) == Some(&[8, 0]) {
            // The identification field and the header checksum, which depends on it.
            for bytes in [&mut packet, &mut wanted] {
                bytes[18..20].fill(0);
                bytes[24..26].fill(0);
            }
        }
        assert_eq!(packet, wanted, "packet {index}");
    }
}

/// Returns the one's complement sum of the bytes, starting with `sum` (RFC 1071).
fn sum(bytes: &[u8], mut sum: u32) -> u16 {
    for pair in bytes.chunks(2) {
        sum += u32::from(pair[0]) << 8 | u32::from(pair.get(1).copied().unwrap_or(0));
        sum = (sum & 0xffff) + (sum >> 16);
    }
    sum = (sum & 0xffff) + (sum >> 16);
    sum as u16
}

/// Corrects lengths and checksums of a simple IP frame with TCP or UDP.
fn correct_checksums(frame: &mut [u8]) {
    let (network, transport, protocol) = match frame.get(12..14) {
        Some([8, 0]) if frame.len() >= 34 => (26..34, 34, frame[23]),
        Some([0x86, 0xdd]) if frame.len() >= 54 => (22..54, 54, frame[20]),
        _ => return,
    };
    let length = (frame.len() - transport) as u16;
    if transport == 34 {
        frame[14] = 0x45;
        frame[16..18].copy_from_slice(&(length + 20).to_be_bytes());
        frame[24..26].fill(0);
        let checksum = !sum(&frame[14..34], 0);
        frame[24..26].copy_from_slice(&checksum.to_be_bytes());
    } else {
        frame[14] = 0x60;
        frame[18..20].copy_from_slice(&length.to_be_bytes());
    }
    let at = match protocol {
        6 if length >= 20 => 16,
        17 if length >= 8 => {
            frame[transport + 4..transport + 6].copy_from_slice(&length.to_be_bytes());
            6
        }
        _ => return,
    };
    frame[transport + at..transport + at + 2].fill(0);
    let pseudo = u32::from(sum(&frame[network], u32::from(protocol) + u32::from(length)));
    let checksum = !sum(&frame[transport..], pseudo);
    let checksum = if checksum == 0 { 0xffff } else { checksum };
    frame[transport + at..transport + at + 2].copy_from_slice(&checksum.to_be_bytes());
}

/// Messages between the daemon and the userspace WireGuard process.
pub fn messages(input: &[u8]) {
    for read in [fuzzing::request, fuzzing::response] {
        let mut framed =
            u32::try_from(input.len()).expect("the input is short").to_be_bytes().to_vec();
        framed.extend(input);
        if let Ok(written) = read(&framed) {
            assert_eq!(read(&written).expect("an encoded message can be decoded"), written);
        }
        // The input may also begin with a length itself.
        let _ = read(input);
    }
}

const PORT: u16 = 51_900;
const PEER_PORT: u16 = 51_910;
const NODE: u64 = 7;

/// A node and a peer that has a session with it, in a separate network namespace of this thread.
struct Session {
    receiver: fuzzing::Receiver,
    peer: Tunn,
    socket: UdpSocket,
    source: SocketAddr,
}

thread_local! {
    static SESSION: RefCell<Option<Session>> = const { RefCell::new(None) };
}

impl Session {
    fn new() -> Self {
        unshare(CloneFlags::CLONE_NEWNET).expect("creating a network namespace requires root");
        let up = Command::new("ip").args(["link", "set", "lo", "up"]).status();
        assert!(up.expect("ip (iproute2) runs").success());
        let (ours, peer) = (Key([0x41; 32]), StaticSecret::from([0x42; 32]));
        let source = SocketAddr::from(([127, 0, 0, 1], PEER_PORT));
        let socket = UdpSocket::bind(source).expect("the port is free in a new namespace");
        socket.set_read_timeout(Some(Duration::from_secs(1))).expect("the socket has a timeout");
        let receiver =
            fuzzing::Receiver::new(config(ours, &peer)).expect("the configuration is valid");
        let mut session = Self { receiver, peer: tunn(&peer, ours), socket, source };
        session.shake_hands();
        session
    }

    /// Returns the number of authenticated bytes that the node has received.
    fn received(&mut self) -> u64 {
        self.receiver.status().peers.get(&NODE).map_or(0, |peer| peer.received)
    }

    fn shake_hands(&mut self) {
        let mut buffer = [0; 256];
        let TunnResult::WriteToNetwork(begun) =
            self.peer.format_handshake_initiation(&mut buffer, true)
        else {
            panic!("no handshake initiation");
        };
        self.receiver.take(PORT, self.source, begun);
        let (mut answer, mut out) = ([0; 2048], [0; 2048]);
        // Earlier packets are received first.
        while let Ok(length) = self.socket.recv(&mut answer) {
            match self.peer.decapsulate(None, &answer[..length], &mut out) {
                TunnResult::WriteToNetwork(message) if answer[0] == 2 => {
                    return self.receiver.take(PORT, self.source, message);
                }
                TunnResult::WriteToNetwork(message) => {
                    let message = message.to_vec();
                    self.receiver.take(PORT, self.source, &message);
                }
                _ => {}
            }
        }
    }

    /// Encrypts a packet of the peer. Its content can be anything.
    fn encrypt(&mut self, packet: &[u8]) -> Option<Vec<u8>> {
        let mut out = vec![0; packet.len() + 256];
        match self.peer.encapsulate(packet, &mut out) {
            TunnResult::WriteToNetwork(packet) if packet[0] == 4 => Some(packet.to_vec()),
            _ => None,
        }
    }
}

fn tunn(secret: &StaticSecret, peer: Key) -> Tunn {
    Tunn::new(secret.clone(), PublicKey::from(peer.public().0), None, None, 1, None)
}

fn config(ours: Key, peer: &StaticSecret) -> Config {
    let member = Member { node: NODE, addresses: vec![[10, 9, 0, 2].into()] };
    let members = BTreeMap::from([([2, 0, 0, 0, 0, 2], member)]);
    let network = Network { device: "weft-fuzz".into(), members };
    let public_key = Key(PublicKey::from(peer).to_bytes());
    let identity = PeerIdentity { public_key, address: OUTER[1], ports: vec![PEER_PORT] };
    let endpoint = [127, 0, 0, 1].into();
    let node = Node { endpoint, identities: vec![identity], keepalive: None };
    let identities = vec![Identity { private_key: ours, address: OUTER[0], ports: vec![PORT] }];
    let (nodes, networks) = (BTreeMap::from([(NODE, node)]), BTreeMap::from([(VNI, network)]));
    Config { identities, nodes, networks, paths: None }
}

/// Content and records of a TLS stream to a relay.
pub fn stream(input: &[u8]) {
    fuzzing::stream(input).expect("own records can be opened");
}

/// Packets from the network in several steps: unknown senders, corrupted messages of the peer, and
/// authenticated packets of a compromised peer.
pub fn receive(input: &[u8]) {
    SESSION.with_borrow_mut(|session| {
        let session = session.get_or_insert_with(Session::new);
        let mut bytes = Unstructured::new(input);
        for _ in 0..8 {
            if bytes.is_empty() || step(session, &mut bytes).is_err() {
                break;
            }
        }
    });
}

fn step(session: &mut Session, bytes: &mut Unstructured<'_>) -> arbitrary::Result<()> {
    let before = session.received();
    let kind: u8 = bytes.arbitrary()?;
    let length = bytes.int_in_range(0..=1500_usize)?.min(bytes.len());
    let body = bytes.bytes(length)?.to_vec();
    match kind % 4 {
        0 => {
            // Unknown sender with a message type of WireGuard.
            let mut datagram = vec![kind >> 4, 0, 0, 0];
            datagram.extend(body);
            session.receiver.take(PORT, session.source, &datagram);
            assert_eq!(session.received(), before, "a packet of an unknown sender was accepted");
        }
        1 => {
            // Packet of the peer that was modified on its way.
            let Some(mut packet) = session.encrypt(&body) else {
                new_session(session);
                return Ok(());
            };
            let at = bytes.choose_index(packet.len())?;
            packet[at] ^= bytes.arbitrary::<u8>()? | 1;
            session.receiver.take(PORT, session.source, &packet);
            assert_eq!(
                session.received(),
                before,
                "a packet with a modified byte {at} was accepted"
            );
        }
        2 => {
            let Some(packet) = session.encrypt(&body) else {
                new_session(session);
                return Ok(());
            };
            session.receiver.take(PORT, session.source, &packet);
        }
        _ => {
            // Worst case: a valid packet with an arbitrary frame.
            let mut frame = vec![2, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 2];
            frame.extend(body);
            let Ok(segments) = Segments::new(VnetHeader::default(), &frame) else {
                return Ok(());
            };
            let vni = if kind & 0x10 == 0 { VNI } else { u32::from(kind) };
            let mut packet = vec![0; segments.length(0)];
            segments.write(0, &Outer::new(OUTER[1], OUTER[0], vni), &mut packet);
            let Some(packet) = session.encrypt(&packet) else {
                new_session(session);
                return Ok(());
            };
            session.receiver.take(PORT, session.source, &packet);
            assert!(session.received() > before, "an authenticated packet was rejected");
            session.receiver.take(PORT, session.source, &packet);
            let twice = session.received();
            assert!(twice < before + 2 * packet.len() as u64, "a replayed packet was accepted");
        }
    }
    Ok(())
}

/// Starts a new session after the old one has expired or was replaced by a handshake of the input.
fn new_session(session: &mut Session) {
    let peer = StaticSecret::from([0x42; 32]);
    session.peer = tunn(&peer, Key([0x41; 32]));
    session.shake_hands();
}
