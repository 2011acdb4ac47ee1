//! Explicit congestion notification through tunnels (RFC 6040).

use super::{
    bytes::{be16, put16},
    checksum::Sum,
    frame::{Family, link},
};

/// The two lowest bits of an IP header's traffic class (RFC 3168).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Ecn {
    /// The flow does not support ECN (00).
    #[default]
    NotCapable,
    /// ECT(1) (01).
    Capable1,
    /// ECT(0) (10).
    Capable0,
    /// A router was congested (11).
    Congested,
}

/// A router was congested, and only the loss of the packet can tell the flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("congestion on the path of a flow without ECN")]
pub struct CongestionLost;

impl Ecn {
    /// Returns the mark in a traffic class, as in `IP_TOS` and `IPV6_TCLASS` control messages.
    pub fn of_class(class: u8) -> Self {
        match class & 3 {
            0 => Self::NotCapable,
            1 => Self::Capable1,
            2 => Self::Capable0,
            _ => Self::Congested,
        }
    }

    /// Returns the traffic class with no other bit set.
    pub fn class(self) -> u8 {
        match self {
            Self::NotCapable => 0,
            Self::Capable1 => 1,
            Self::Capable0 => 2,
            Self::Congested => 3,
        }
    }

    /// Returns the mark of a header after it left a tunnel whose header had `outer` (RFC 6040,
    /// figure 4).
    pub fn after(self, outer: Self) -> Result<Self, CongestionLost> {
        match (self, outer) {
            (Self::NotCapable, Self::Congested) => Err(CongestionLost),
            (Self::NotCapable, _) => Ok(Self::NotCapable),
            (_, Self::Congested) => Ok(Self::Congested),
            (Self::Capable0, Self::Capable1) => Ok(Self::Capable1),
            (inner, _) => Ok(inner),
        }
    }

    /// Returns the mark of a frame's IP header; frames that are not IP, or too short, do not
    /// support ECN.
    pub(super) fn of_frame(frame: &[u8]) -> Self {
        place(frame).map_or(Self::NotCapable, |place| Self::of_class(place.class(frame)))
    }
}

/// Merges the mark of the tunnel's header into the IP header of the frame, if it has one.
///
/// Tunnels are left from outside to inside: first `inner.after(underlay)` for the header inside the
/// tunnel, then this function with the result.
pub fn leave_tunnel(outer: Ecn, frame: &mut [u8]) -> Result<(), CongestionLost> {
    // These two change nothing inside the frame.
    if matches!(outer, Ecn::NotCapable | Ecn::Capable0) {
        return Ok(());
    }
    let Some(place) = place(frame) else { return Ok(()) };
    let class = place.class(frame);
    let inner = Ecn::of_class(class);
    let merged = inner.after(outer)?;
    if merged != inner {
        place.set(frame, class & !3 | merged.class());
    }
    Ok(())
}

#[derive(Clone, Copy)]
struct Place {
    family: Family,
    /// Offset of the IP header, whose fixed part is complete.
    network: usize,
}

fn place(frame: &[u8]) -> Option<Place> {
    let (ethertype, network) = link(frame).ok()?;
    let family = Family::of_ethertype(ethertype)?;
    (frame.len() >= network + family.fixed_length()).then_some(Place { family, network })
}

impl Place {
    fn class(self, frame: &[u8]) -> u8 {
        match self.family {
            Family::V4 => frame[self.network + 1],
            Family::V6 => (be16(frame, self.network) >> 4) as u8,
        }
    }

    fn set(self, frame: &mut [u8], class: u8) {
        let old = be16(frame, self.network);
        match self.family {
            Family::V4 => {
                frame[self.network + 1] = class;
                let new = be16(frame, self.network);
                let sum = Sum::default().less(be16(frame, self.network + 10)).less(old).word(new);
                frame[self.network + 10..self.network + 12].copy_from_slice(&sum.finish());
            }
            Family::V6 => put16(frame, self.network, old & 0xf00f | u16::from(class) << 4),
        }
    }
}
