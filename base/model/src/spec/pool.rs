//! Subnets that the user requests for a network.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use weft_ipam::overlaps;

use super::{Field, Invalid};

/// Prefixes with a special meaning on every host.
const SPECIAL: [(&str, &str); 9] = [
    ("0.0.0.0/8", "this network"),
    ("127.0.0.0/8", "loopback"),
    ("169.254.0.0/16", "link-local"),
    ("224.0.0.0/4", "multicast"),
    ("240.0.0.0/4", "reserved"),
    ("::ffff:0:0/96", "IPv4-mapped"),
    ("fe80::/10", "link-local"),
    ("ff00::/8", "multicast"),
    ("::/127", "unspecified and loopback"),
];

/// A subnet requested by the user, in whole or in part.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolSpec {
    /// Prefix; `None`: chosen automatically.
    pub subnet: Option<IpNet>,
    /// Gateway address; `None`: the first address.
    pub gateway: Option<IpAddr>,
    /// Part of the subnet that addresses are chosen from; `None`: all of it.
    pub range: Option<IpNet>,
    /// Addresses that are never assigned, by name.
    pub auxiliary: BTreeMap<String, IpAddr>,
}

impl PoolSpec {
    pub fn of(subnet: IpNet) -> Self {
        Self { subnet: Some(subnet), ..Self::default() }
    }

    pub(super) fn check(&self) -> Result<(), Invalid> {
        let Some(subnet) = self.subnet else { return self.check_without_subnet() };
        check_subnet(subnet)?;
        if let Some(range) = self.range.filter(|range| !subnet.contains(range)) {
            return Err(Invalid::new(Field::IpRange, range, format!("is not inside {subnet}")));
        }
        let mut seen = BTreeSet::new();
        let gateway = self.gateway.map(|address| (Field::Gateway, address));
        let auxiliary = self.auxiliary.values().map(|address| (Field::AuxAddress, *address));
        for (field, address) in gateway.into_iter().chain(auxiliary) {
            check_host_address(field.clone(), address, subnet)?;
            if !seen.insert(address) {
                return Err(Invalid::new(field, address, "is given twice"));
            }
        }
        Ok(())
    }

    fn check_without_subnet(&self) -> Result<(), Invalid> {
        let without = |field, value: String| {
            Err(Invalid::new(field, value, format!("needs a {} that contains it", Field::Subnet)))
        };
        match (self.gateway, self.range, self.auxiliary.values().next()) {
            (Some(gateway), _, _) => without(Field::Gateway, gateway.to_string()),
            (None, Some(range), _) => without(Field::IpRange, range.to_string()),
            (None, None, Some(address)) => without(Field::AuxAddress, address.to_string()),
            (None, None, None) => Ok(()),
        }
    }
}

fn check_subnet(subnet: IpNet) -> Result<(), Invalid> {
    let invalid = |reason: String| Invalid::new(Field::Subnet, subnet, reason);
    if subnet.trunc() != subnet {
        let corrected = subnet.trunc();
        return Err(invalid("has host bits set".to_owned())
            .hint(format!("did you mean {} {corrected}?", Field::Subnet)));
    }
    if subnet.prefix_len() == 0 {
        return Err(invalid("is the whole address space".to_owned()));
    }
    for (prefix, what) in SPECIAL {
        let special: IpNet = prefix.parse().expect("the table holds prefixes");
        if overlaps(special, subnet) {
            return Err(invalid(format!("overlaps {prefix} ({what})")));
        }
    }
    if subnet.max_prefix_len() - subnet.prefix_len() < 2 {
        let longest = subnet.max_prefix_len() - 2;
        return Err(invalid(format!("is too small: at most /{longest}, for a gateway and a task")));
    }
    Ok(())
}

fn check_host_address(field: Field, address: IpAddr, subnet: IpNet) -> Result<(), Invalid> {
    if !subnet.contains(&address) {
        return Err(Invalid::new(field, address, format!("is not inside {subnet}")));
    }
    if address == subnet.network() {
        return Err(Invalid::new(field, address, format!("is the network address of {subnet}")));
    }
    if address.is_ipv4() && address == subnet.broadcast() {
        return Err(Invalid::new(field, address, format!("is the broadcast address of {subnet}")));
    }
    Ok(())
}
