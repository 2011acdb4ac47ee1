//! The membership of a container in a network.

use weft_proto::v1;

use super::{address, of_family, prefix};
use crate::{objects, report::Report, values};

objects! {
    /// Tools that replace a container send back what they have inspected, so results are ignored.
    pub struct Endpoint: Read {
        "IPAMConfig" ipam_config: Option<FixedAddresses>,
        "Links" links: Option<Vec<String>>,
        "Aliases" aliases: Vec<String>,
        "MacAddress" mac_address: String,
        "DriverOpts" driver_opts: () [unsupported],
        "NetworkID" network_id: String [ignored],
        "EndpointID" endpoint_id: String [ignored],
        "Gateway" gateway: String [ignored],
        "IPAddress" address: String [ignored],
        "IPPrefixLen" prefix_len: u8 [ignored],
        "IPv6Gateway" gateway6: String [ignored],
        "GlobalIPv6Address" address6: String [ignored],
        "GlobalIPv6PrefixLen" prefix_len6: u8 [ignored],
        "DNSNames" dns_names: Vec<String> [ignored],
        "InterfaceName" interface: String [ignored],
    }

    pub struct FixedAddresses: Read {
        "IPv4Address" v4: String,
        "IPv6Address" v6: String,
    }

    pub struct Connect: Read {
        "EndpointConfig" endpoint: Endpoint,
        "Container" container: String,
    }

    pub struct Disconnect: Read {
        "Container" container: String,
        "Force" force: bool,
    }
}

impl Endpoint {
    pub fn new(network: &v1::ContainerNetwork) -> Self {
        let [v4, v6] = [false, true].map(|v6| of_family(&network.addresses, v6));
        Self {
            ipam_config: None,
            links: None,
            aliases: network.aliases.clone(),
            mac_address: network.mac_address.clone(),
            driver_opts: (),
            network_id: network.network_id.clone(),
            endpoint_id: network.endpoint_id.clone(),
            gateway: address(of_family(&network.gateways, false)).into(),
            address: address(v4).into(),
            prefix_len: prefix(v4),
            gateway6: address(of_family(&network.gateways, true)).into(),
            address6: address(v6).into(),
            prefix_len6: prefix(v6),
            dns_names: network.aliases.clone(),
            interface: network.interface.clone(),
        }
    }

    pub fn into_proto(self, network: &str, report: &mut Report) -> v1::EndpointSpec {
        let FixedAddresses { v4, v6 } = self.ipam_config.unwrap_or_default();
        let addresses = report.within("IPAMConfig", |report| {
            let v4 = report.parsed("IPv4Address", &v4, values::address4);
            [v4, report.parsed("IPv6Address", &v6, values::address6)]
        });
        let mac_address = report.parsed("MacAddress", &self.mac_address, values::run::mac);
        v1::EndpointSpec {
            network: network.to_owned(),
            aliases: self.aliases,
            addresses: addresses.iter().flatten().map(ToString::to_string).collect(),
            mac_address: mac_address.unwrap_or_default(),
            links: report.each("Links", &self.links.unwrap_or_default(), values::run::link),
        }
    }
}
