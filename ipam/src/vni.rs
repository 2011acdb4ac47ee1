//! Chooses VXLAN network identifiers (24 bits, RFC 7348 section 5).

use std::collections::BTreeSet;

use crate::Exhausted;

/// First identifier that Weft uses. Swarm starts at 4096, and the kernel rejects a second VXLAN
/// device with the same identifier and port on one machine, so this is well above its range.
pub const FIRST: u32 = 65_536;
/// Largest 24-bit identifier.
pub const LAST: u32 = (1 << 24) - 1;

/// Returns the next free identifier after `last` (the most recently assigned one), wrapping around,
/// so that an identifier is reused as late as possible.
pub fn choose_vni(used: &BTreeSet<u32>, last: Option<u32>) -> Result<u32, Exhausted> {
    let start = match last {
        Some(last) if (FIRST..LAST).contains(&last) => last + 1,
        Some(_) | None => FIRST,
    };
    (start..=LAST).chain(FIRST..start).find(|vni| !used.contains(vni)).ok_or_else(|| Exhausted {
        pool: "VNI".to_owned(),
        used: used.len() as u128,
        size: u128::from(LAST - FIRST) + 1,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_starts_after_the_last_and_wraps() {
        let used = BTreeSet::from([FIRST, FIRST + 1, LAST]);
        assert_eq!(choose_vni(&used, None), Ok(FIRST + 2));
        assert_eq!(choose_vni(&used, Some(FIRST + 5)), Ok(FIRST + 6));
        assert_eq!(choose_vni(&used, Some(LAST - 1)), Ok(FIRST + 2));
        assert_eq!(choose_vni(&used, Some(LAST)), Ok(FIRST + 2));
    }
}
