//! Public addresses: those by which other nodes know a machine behind address translation.

mod paths;
mod reflect;
mod service;

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Weak},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use weft_identity::LiveIdentity;
use weft_model::{NodeId, object::NodeAddresses};

use crate::node::{Joined, Node};

pub use service::AddressApi;

/// Timeout for a machine to answer at an address.
const ANSWER: Duration = Duration::from_secs(3);

/// Addresses that lead to this host without being on one of its interfaces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Public {
    pub address: Option<SocketAddr>,
    pub data_path: Option<IpAddr>,
}

impl Public {
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the addresses that the other nodes are told, given those of the host.
    pub fn announced(self, local: NodeAddresses) -> NodeAddresses {
        NodeAddresses {
            address: self.address.unwrap_or(local.address),
            data_path: self.data_path.unwrap_or(local.data_path),
        }
    }

    /// Returns these addresses with another one for control. The data path follows, unless it has
    /// an address of its own.
    pub fn at(self, address: SocketAddr, local: NodeAddresses) -> Self {
        let former = self.announced(local);
        let follows = former.data_path == former.address.ip();
        let data_path = if follows { Some(address.ip()) } else { self.data_path };
        Self { address: Some(address), data_path }
    }
}

/// Keeps the paths to other nodes and this node's public address up to date, while it is a member.
pub async fn run(node: Weak<Node>, joined: Arc<Joined>) {
    tokio::join!(paths::run(&node, &joined), reflect::run(&node, &joined));
}

/// Makes `address` the public one of this node, and tells the managers.
async fn announce(node: &Arc<Node>, joined: &Arc<Joined>, address: SocketAddr) -> io::Result<()> {
    let former = joined.member().announced().address;
    node.update_member(joined, |member| {
        member.public = member.public.at(address, member.local());
        member.manager_moved(former, address);
    })?;
    tracing::info!(%former, %address, "other nodes reach this host at another public address; announcing it");
    node.worker().manager_moved(former, address);
    node.refresh_description(joined).await;
    Ok(())
}

/// Returns whether a member answers at exactly this address.
async fn answers(identity: &LiveIdentity, address: SocketAddr, node: NodeId) -> bool {
    let config = weft_identity::member_client_config(identity, &node.to_string());
    tokio::time::timeout(ANSWER, weft_identity::answers(config, address, node))
        .await
        .unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_path_follows_the_public_address_unless_it_has_its_own() {
        let address: SocketAddr = "172.31.0.5:2377".parse().unwrap();
        let [first, second] =
            ["198.51.100.1:2377", "198.51.100.2:2377"].map(|it| it.parse().unwrap());
        let (vpn, other) = (IpAddr::from([10, 8, 0, 5]), IpAddr::from([198, 51, 100, 9]));
        let path = |public: Public, data_path| {
            let local = NodeAddresses { address, data_path };
            let announced = public.at(first, local).at(second, local).announced(local);
            assert_eq!(announced.address, second);
            announced.data_path
        };
        assert_eq!(path(Public::default(), address.ip()), second.ip());
        assert_eq!(path(Public::default(), vpn), vpn);
        assert_eq!(path(Public { address: None, data_path: Some(other) }, address.ip()), other);
    }
}
