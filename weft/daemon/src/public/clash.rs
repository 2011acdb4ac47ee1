//! Gives a closed node an unused address when its private one is that of a node in another network.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{Arc, Weak},
};

use super::announce;
use crate::node::{Joined, Node};

pub(super) async fn run(node: &Weak<Node>, joined: &Arc<Joined>) {
    let Some(mut session) = node.upgrade().map(|node| node.worker().session_status()) else {
        return;
    };
    while session.changed().await.is_ok() {
        let is_taken = session.borrow_and_update().address_taken;
        let member = joined.member();
        // Others connect to an open node at its address, so only the operator can change that.
        if !is_taken || !member.closure.closed || member.public.address.is_some() {
            continue;
        }
        let Some(node) = node.upgrade() else { return };
        tracing::info!(address = %member.address, "another node has the private address of this one");
        if let Err(error) = announce(&node, joined, placeholder(member.address)).await {
            tracing::warn!(%error, "failed to save the public address of this node");
        }
    }
}

/// Returns an address that no machine has, for a node that has no public address and whose private
/// one another node uses: from the reserved block of IPv4 (RFC 1112, section 4), or the
/// discard-only block of IPv6 (RFC 6666). The leader draws on the other half of each.
pub fn placeholder(local: SocketAddr) -> SocketAddr {
    let ip: IpAddr = match local {
        SocketAddr::V4(_) => Ipv4Addr::from(0xf800_0000 | (rand::random::<u32>() >> 6)).into(),
        SocketAddr::V6(_) => {
            Ipv6Addr::from((0x100_u128 << 112) | (1 << 63) | u128::from(rand::random::<u64>()))
                .into()
        }
    };
    SocketAddr::new(ip, local.port())
}
