//! Replies of network and address management drivers, for [`Plugin::parse`](crate::plugins::Plugin::parse).

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;
use serde::Deserialize;

/// Docker's number for a route without a next hop.
const CONNECTED: u8 = 1;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct NetworkCapabilities {
    pub scope: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct AllocatedNetwork {
    pub options: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct CreatedEndpoint {
    pub interface: EndpointInterface,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct EndpointInterface {
    pub mac_address: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Joined {
    pub interface_name: InterfaceName,
    pub disable_gateway_service: bool,
    gateway: String,
    #[serde(rename = "GatewayIPv6")]
    gateway_ipv6: String,
    static_routes: Vec<Route>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct InterfaceName {
    pub src_name: String,
    pub dst_prefix: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Route {
    destination: String,
    route_type: u8,
    next_hop: String,
}

impl Joined {
    /// Returns destinations and next hops; `None` if one is invalid.
    pub(super) fn routes(&self, internal: bool) -> Option<Vec<(IpNet, Option<IpAddr>)>> {
        let hop = |text: &str| (!text.is_empty()).then(|| text.parse::<IpAddr>()).transpose().ok();
        let mut routes = Vec::new();
        for route in &self.static_routes {
            let to: IpNet = route.destination.parse().ok()?;
            routes.push((
                to.trunc(),
                hop(&route.next_hop)?.filter(|_| route.route_type != CONNECTED),
            ));
        }
        for gateway in [&self.gateway, &self.gateway_ipv6] {
            let gateway = hop(gateway)?.filter(|_| !internal);
            routes.extend(gateway.map(|via| (IpNet::new_assert(via, 0).trunc(), Some(via))));
        }
        // A next hop may only be reachable by one of the direct routes.
        routes.sort_by_key(|(_, via)| via.is_some());
        Some(routes)
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct IpamCapabilities {
    #[serde(rename = "RequiresMACAddress")]
    pub requires_mac: bool,
    #[serde(rename = "RequiresRequestReplay")]
    pub requires_replay: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct AddressSpaces {
    #[serde(rename = "LocalDefaultAddressSpace")]
    pub local: String,
    #[serde(rename = "GlobalDefaultAddressSpace")]
    pub global: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct GrantedPool {
    #[serde(rename = "PoolID")]
    pub id: String,
    pub pool: String,
    pub data: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct GrantedAddress {
    pub address: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gateway_is_reached_by_a_connected_route() {
        let reply = br#"{"gateway": "169.254.1.1", "gatewayIPv6": null, "staticRoutes": [
            {"destination": "169.254.1.1/32", "routeType": 1, "nextHop": "169.254.1.1"}
        ]}"#;
        let reply: Joined = weft_image::json::from_slice(reply).unwrap();
        let direct = ("169.254.1.1/32".parse().unwrap(), None);
        let default = ("0.0.0.0/0".parse().unwrap(), "169.254.1.1".parse().ok());
        assert_eq!(reply.routes(false), Some(vec![direct, default]));
        assert_eq!(reply.routes(true), Some(vec![direct]));
    }
}
