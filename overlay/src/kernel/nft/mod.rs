//! nftables over netlink, without the program `nft`.
//!
//! Each table has a fixed set of rules ([`skeleton`]), installed in one transaction. The kernel's
//! listing after that is compared with later ones, to detect modifications.

pub(crate) mod element;
pub(super) mod expression;
pub(crate) mod listing;
pub(crate) mod missing;
pub(crate) mod ruleset;
pub(super) mod sets;
pub(crate) mod skeleton;
pub(crate) mod transaction;

use self::sets::Table;
use crate::kernel::codec::Message;
use crate::kernel::uapi::{NFNL_SUBSYS_NFTABLES, NFPROTO_BRIDGE, NFPROTO_INET, NFPROTO_IPV4};

pub(crate) const NAME: &str = "weft";

pub(crate) fn family(table: Table) -> u8 {
    match table {
        Table::Host | Table::Sandbox | Table::Tunnel => NFPROTO_INET,
        Table::Resolver => NFPROTO_IPV4,
        Table::Bridge => NFPROTO_BRIDGE,
    }
}

/// Creates a message of the nftables subsystem.
pub(crate) fn message(kind: u16, flags: u16, family: u8) -> Message {
    Message::new(NFNL_SUBSYS_NFTABLES << 8 | kind, flags, &[family, 0, 0, 0])
}
