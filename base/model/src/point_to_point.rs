//! Point-to-point links between two containers of a node, created by `weft p2p`.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::id::{ContainerId, PointToPointId};

/// A direct link between two containers, outside of any network. It exists while both containers
/// run, and is deleted with either of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Cable")]
pub struct PointToPointLink {
    /// Unique and never reused.
    pub id: PointToPointId,
    /// In the order given by the user.
    pub ends: [PointToPointEnd; 2],
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "CableEnd")]
pub struct PointToPointEnd {
    pub container: ContainerId,
    /// Name of the interface in the container.
    pub ifname: String,
    /// Address, with the prefix length of the shared subnet.
    pub address: IpNet,
}

impl PointToPointLink {
    /// Returns the subnet shared by both ends.
    pub fn subnet(&self) -> IpNet {
        self.ends[0].address.trunc()
    }

    pub fn end_in(&self, container: ContainerId) -> Option<&PointToPointEnd> {
        self.ends.iter().find(|end| end.container == container)
    }
}

pub fn overlap(one: &IpNet, other: &IpNet) -> bool {
    one.contains(other) || other.contains(one)
}
