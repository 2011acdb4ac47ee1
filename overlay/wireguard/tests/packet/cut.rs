//! Segmenting a large frame gives the packets that its sender would have sent without offloading.

use proptest::prelude::*;
use weft_wireguard::packet::{
    BadFrame, Ecn, Gso, GsoKind, Partial, Segments, VnetHeader, flow_hash,
};

use crate::model::{
    ACK, Checksum, Flow, Load, Network, Transport, bytes, cases, flow, load, plain_flow,
};
use crate::tunnel::{outer, unpacked};

/// Returns the frames that this one is split into, after checking the headers around them.
pub fn cut(header: VnetHeader, frame: &[u8]) -> Vec<Vec<u8>> {
    let segments = Segments::new(header, frame).unwrap();
    assert_eq!(segments.hash(), flow_hash(frame));
    let mut out = vec![0; 70_000];
    let mut one = |index| {
        let length = segments.write(index, &outer(), &mut out).unwrap();
        assert_eq!(length, segments.length(index));
        assert_eq!(segments.write(index, &outer(), &mut vec![0; length - 1]), None);
        unpacked(&out[..length], segments.hash(), segments.ecn()).to_vec()
    };
    // In reverse order, because no packet depends on the previous one.
    let mut frames: Vec<_> = (0..segments.count()).rev().map(&mut one).collect();
    frames.reverse();
    assert_eq!(segments.write(segments.count(), &outer(), &mut [0; 70_000]), None);
    frames
}

proptest! {
    #![proptest_config(cases(300))]

    #[test]
    fn segments_equal_small_packets(flow in flow(), load in load()) {
        let payload = load.payload(&flow);
        let (header, frame) = flow.large(&payload, load.size);
        let wanted = flow.packets(&payload, load.size);
        let got = cut(header, &frame);
        prop_assert_eq!(got.len(), wanted.len());
        for (index, (got, wanted)) in got.iter().zip(&wanted).enumerate() {
            prop_assert_eq!(got, wanted, "packet {}", index);
        }
    }

    /// A verified checksum is equivalent to an unfinished one, if its coverage is known.
    #[test]
    fn verified_checksum_is_accepted(flow in flow(), load in load()) {
        let payload = load.payload(&flow);
        let (header, _) = flow.large(&payload, load.size);
        let frame = flow.one( &payload, Checksum::Right);
        let verified = VnetHeader { partial: None, verified: true, ..header };
        if flow.network.is_bare() {
            prop_assert_eq!(cut(verified, &frame), flow.packets(&payload, load.size));
        } else {
            prop_assert_eq!(Segments::new(verified, &frame).err(), Some(BadFrame::Offload));
        }
    }

    /// The tunnel's header has the ECN mark of the frame, whatever precedes its IP header.
    #[test]
    fn outer_header_has_the_ecn_mark(flow in flow(), load in load()) {
        let (header, frame) = flow.large(&load.payload(&flow), load.size);
        prop_assert_eq!(Segments::new(header, &frame).unwrap().ecn(), Ecn::of_class(flow.class));
    }

    #[test]
    fn checksums_are_finished(flow in flow(), length in 0usize..3_000, seed: u64) {
        let payload = bytes(length, seed);
        let (header, _) = flow.large(&payload, 1);
        let header = VnetHeader { gso: None, ..header };
        let wanted = flow.one( &payload, Checksum::Right);
        let mut got = cut(header, &flow.one( &payload, Checksum::Partial)).remove(0);
        // A checksum of zero is written as its complement for TCP too, as the kernel does.
        let field = usize::from(header.partial.unwrap().start + header.partial.unwrap().offset);
        if wanted[field..field + 2] == [0, 0] && got[field..field + 2] == [0xff, 0xff] {
            got[field..field + 2].fill(0);
        }
        prop_assert_eq!(got, wanted);
    }

    /// Frames without offloading are sent unchanged, valid or not.
    #[test]
    fn frames_without_offloading_are_unchanged(flow in flow(), length in 0usize..3_000, seed: u64) {
        for checksum in [Checksum::Right, Checksum::Wrong] {
            let frame = flow.one( &bytes(length, seed), checksum);
            prop_assert_eq!(cut(VnetHeader::default(), &frame), vec![frame]);
        }
    }

    /// All packets of a flow have the same hash, so that they keep their order.
    #[test]
    fn packets_of_a_flow_have_one_hash(flow in flow(), load in load()) {
        let payload = load.payload(&flow);
        let (_, frame) = flow.large(&payload, load.size);
        for packet in flow.packets(&payload, load.size) {
            prop_assert_eq!(flow_hash(&packet), flow_hash(&frame));
        }
    }

    #[test]
    fn header_length_has_no_effect(flow in flow(), load in load(), lie: u16) {
        let (header, frame) = flow.large(&load.payload(&flow), load.size);
        prop_assert_eq!(cut(VnetHeader { header_length: lie, ..header }, &frame), cut(header, &frame));
    }

    /// The virtio-net header must match the frame.
    #[test]
    fn wrong_virtio_headers_are_rejected(flow in plain_flow(), load in load(), start: u16, offset: u16) {
        let (header, frame) = flow.large(&load.payload(&flow), load.size);
        let (gso, partial) = (header.gso.unwrap(), header.partial.unwrap());
        let lie = |gso, partial| {
            Segments::new(VnetHeader { gso: Some(gso), partial, ..header }, &frame).map(|_| ())
        };
        let offload = Err(BadFrame::Offload);
        for kind in [GsoKind::Tcp4, GsoKind::Tcp6, GsoKind::Udp] {
            let wanted = if kind == gso.kind { Ok(()) } else { offload };
            prop_assert_eq!(lie(Gso { kind, ..gso }, Some(partial)), wanted);
        }
        prop_assert_eq!(lie(gso, None), offload);
        prop_assert_eq!(lie(Gso { size: 0, ..gso }, Some(partial)), offload);
        if start != partial.start {
            prop_assert_eq!(lie(gso, Some(Partial { start, ..partial })), offload);
        }
        if offset != partial.offset {
            prop_assert_eq!(lie(gso, Some(Partial { offset, ..partial })), offload);
        }
        for short in 0..frame.len().min(200) {
            prop_assert!(Segments::new(header, &frame[..short]).is_err(), "{} bytes", short);
        }
        let longer = [&frame[..], &[0]].concat();
        prop_assert_eq!(Segments::new(header, &longer).err(), Some(BadFrame::Network));
    }
}

/// Transport headers that do not match their packet.
#[test]
fn wrong_transport_headers_are_rejected() {
    for (transport, at, bytes) in [
        // Invalid UDP lengths, one too small and one too large; then TCP header lengths: too short,
        // and past the end.
        (Transport::Udp, 38, [0, 107]),
        (Transport::Udp, 38, [0, 109]),
        (Transport::tcp(1, ACK, vec![]), 46, [0x4f, ACK]),
        (Transport::tcp(1, ACK, vec![1; 40]), 46, [0xf0, ACK]),
    ] {
        let flow = Flow::new(Network::v4(true), transport);
        let length = if flow.protocol() == 17 { 100 } else { 0 };
        let (header, mut frame) = flow.large(&vec![7; length], 10);
        assert!(Segments::new(header, &frame).is_ok());
        frame[at..at + 2].copy_from_slice(&bytes);
        if bytes[0] == 0xf0 {
            // Truncated to the length in the IP header, which is shorter than the TCP header.
            frame.truncate(34 + 40);
            frame[16..18].copy_from_slice(&[0, 60]);
        }
        assert_eq!(Segments::new(header, &frame).err(), Some(BadFrame::Transport), "{bytes:?}");
    }
}

#[test]
fn flows_use_different_ports() {
    let mut ports = std::collections::BTreeSet::new();
    for port in 0..1_000 {
        let flow =
            Flow { source_port: 32_768 + port, ..Flow::new(Network::v4(true), Transport::Udp) };
        ports.insert(flow_hash(&flow.one(b"data", Checksum::Right)) % 16_384);
    }
    // With a thousand flows and 16,384 ports, about thirty collisions are expected.
    assert!(ports.len() > 900, "{} ports for 1,000 flows", ports.len());
}

/// All fragments of a packet have the hash of their address pair, whatever the ports.
#[test]
fn fragments_of_a_packet_have_one_hash() {
    let mut first = vec![0; 60];
    first[12..14].copy_from_slice(&[8, 0]);
    first[14..34]
        .copy_from_slice(&[0x45, 0, 0, 46, 0, 1, 0x20, 0, 64, 17, 0, 0, 10, 0, 0, 2, 10, 0, 0, 3]);
    let mut second = first.clone();
    second[20..22].copy_from_slice(&[0, 4]);
    second[34..].fill(0x77);
    assert_eq!(flow_hash(&first), flow_hash(&second));
    // In IPv6 only the first fragment has the transport protocol (RFC 8200, section 4.5).
    let fragment = |next: u8, offset: u8| {
        let header = [[0x60, 0, 0, 0, 0, 16, 44, 64].to_vec(), vec![0xfd; 32]].concat();
        [&[2; 12][..], &[0x86, 0xdd], &header, &[next, 0, 0, offset | 1, 0, 0, 0, 9], &[next; 8]]
            .concat()
    };
    assert_eq!(flow_hash(&fragment(17, 0)), flow_hash(&fragment(59, 8)));
}

#[test]
fn oversized_frames_are_rejected() {
    let frame = vec![0; 65_535 - 36];
    assert_eq!(cut(VnetHeader::default(), &frame), std::slice::from_ref(&frame));
    let longer = [&frame[..], &[0]].concat();
    let refused = Segments::new(VnetHeader::default(), &longer);
    assert_eq!(refused.err(), Some(BadFrame::TooLong));
    let short = Segments::new(VnetHeader::default(), &[0; 13]);
    assert_eq!(short.err(), Some(BadFrame::Truncated));
}

/// One byte each: the largest number of packets that a frame can be split into.
#[test]
fn frame_is_cut_into_segments_of_one_byte() {
    let tcp = Transport::tcp(u32::MAX - 100, ACK | 0x8f, vec![1; 40]);
    let flow = Flow { tags: vec![7], class: 1, life: 1, ..Flow::new(Network::v6(5), tcp) };
    let load = Load { length: 65_000, size: 1, seed: 3 };
    let payload = load.payload(&flow);
    let (header, frame) = flow.large(&payload, 1);
    assert_eq!(cut(header, &frame), flow.packets(&payload, 1));
}
