//! BIG TCP: packets of more than 64 KiB, which only the network card cuts into frames.
//!
//! A device that does not take such a packet cuts it in software, which is far slower than packets
//! of 64 KiB. So plain overlays follow the card's setting, and Weft never changes that.

/// The kernel's default, in bytes.
const USUAL: u32 = 65_536;

/// The largest packets before segmentation, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BigTcp {
    /// The smallest setting of the devices that lead to other nodes.
    pub card: u32,
    /// The limit of the kernel's VXLAN driver; unknown until there is such a device.
    pub vxlan: Option<u32>,
}

impl BigTcp {
    /// Returns the setting for the devices of plain overlays; 0 if the kernel allows no choice.
    pub(crate) fn size(self) -> u32 {
        self.vxlan.filter(|most| *most > USUAL).map_or(0, |most| self.card.clamp(USUAL, most))
    }

    /// Returns whether a first VXLAN device may change the setting.
    pub(crate) fn is_undecided(self) -> bool {
        self.card > USUAL && self.vxlan.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_follows_the_card_as_far_as_vxlan_allows() {
        let size = |card, vxlan| BigTcp { card, vxlan }.size();
        assert_eq!(
            [size(196_608, Some(524_280)), size(196_608, Some(131_072))],
            [196_608, 131_072]
        );
        assert_eq!([size(196_608, Some(USUAL)), size(196_608, None)], [0, 0]);
        assert_eq!(size(62_780, Some(524_280)), USUAL);
    }
}
