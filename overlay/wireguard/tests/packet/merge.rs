//! Merging the packets of a flow gives the large frame that they were split from.

use std::ops::Range;

use proptest::prelude::*;
use weft_wireguard::packet::{Coalescer, Merging, VnetHeader};

use crate::model::{Transport, cases, flow, load, plain_flow};

/// Merges these frames; returns what is written to the device.
pub fn merged(coalescer: &mut Coalescer, frames: &[Vec<u8>]) -> Vec<(VnetHeader, Vec<u8>)> {
    let mut buffer = vec![0xcc; 5];
    let place = |frame: &Vec<u8>| {
        let begin = buffer.len();
        buffer.extend(frame);
        let place = begin..buffer.len();
        buffer.extend([0xcc; 3]);
        place
    };
    let places: Vec<Range<usize>> = frames.iter().map(place).collect();
    for place in places {
        coalescer.push(&buffer, place);
    }
    let outputs = coalescer.finish(&mut buffer);
    let mut written = Vec::new();
    for output in outputs {
        let frame = output.parts.iter().flat_map(|part| &buffer[part.clone()]).copied().collect();
        written.push((output.header, frame));
    }
    coalescer.clear();
    written
}

/// Returns the largest number of packets that one frame may stand for.
fn most(transport: &Transport) -> usize {
    match transport {
        Transport::Tcp { .. } => 1_023,
        Transport::Udp => 64,
    }
}

proptest! {
    #![proptest_config(cases(300))]

    #[test]
    fn merging_reverses_segmentation(flow in plain_flow(), load in load()) {
        let mut coalescer = Coalescer::default();
        let payload = load.payload(&flow);
        // Larger numbers of packets are covered by another test.
        let size = load.size.max(payload.len().div_ceil(most(&flow.transport)) as u16);
        let packets = flow.packets(&payload, size);
        let wanted = match &packets[..] {
            [single] => (VnetHeader::default(), single.clone()),
            _ => flow.large(&payload, size),
        };
        prop_assert_eq!(merged(&mut coalescer, &packets), vec![wanted.clone()]);
        // A reused coalescer keeps no state.
        prop_assert_eq!(merged(&mut coalescer, &packets), vec![wanted]);
    }

    /// Packets with tags, options, extensions or uncommon flags are not merged.
    #[test]
    fn uncommon_packets_are_not_merged(flow in flow().prop_filter("plain", |flow| !flow.is_plain()), load in load()) {
        let packets = flow.packets(&load.payload(&flow), load.size);
        let wanted: Vec<_> =
            packets.iter().map(|packet| (VnetHeader::default(), packet.clone())).collect();
        prop_assert_eq!(merged(&mut Coalescer::default(), &packets), wanted);
    }

    #[test]
    fn datagrams_are_merged_only_if_supported(flow in plain_flow(), load in load()) {
        let packets = flow.packets(&load.payload(&flow), load.size);
        let written = merged(&mut Coalescer::new(Merging::Tcp), &packets);
        match flow.transport {
            Transport::Tcp { .. } => {
                prop_assert_eq!(written, merged(&mut Coalescer::default(), &packets));
            }
            Transport::Udp => prop_assert_eq!(written.len(), packets.len()),
        }
    }
}
