//! The public addresses of a host behind address translation.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};
use weft_model::object::NodeAddresses;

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
