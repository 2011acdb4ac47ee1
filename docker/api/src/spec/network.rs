//! Networks, and the endpoints of containers in them.

use weft_docker_types::{lenient, values};
use weft_proto::v1;

use crate::fields::Fields;

/// Option of Docker's address manager for what Weft always does.
pub const SERIAL: &str = "com.docker.network.ipam.serial";

pub fn network(body: &mut Fields<'_>) -> v1::NetworkSpec {
    // Names are always unique.
    body.skip(&["CheckDuplicate"]);
    if body.optional("EnableIPv4") == Some(false) {
        body.refuse("EnableIPv4", "every network of Weft has IPv4");
    }
    let (driver, scope) = (body.text("Driver"), body.text("Scope"));
    let mut spec = v1::NetworkSpec {
        name: body.text("Name"),
        driver: if driver.is_empty() { "bridge".into() } else { driver },
        scope: if matches!(scope.as_str(), "swarm" | "global") { "cluster".into() } else { scope },
        labels: body.get("Labels"),
        options: body.get("Options"),
        internal: body.get("Internal"),
        attachable: body.get("Attachable"),
        ingress: body.get("Ingress"),
        ipv6: body.get("EnableIPv6"),
        ..Default::default()
    };
    body.within("IPAM", |ipam| {
        spec.ipam_driver = ipam.text("Driver");
        spec.ipam = ipam.list("Config", subnet);
        spec.ipam_options = ipam.get("Options");
        let is_built_in = matches!(spec.ipam_driver.as_str(), "" | "default");
        if is_built_in && spec.ipam_options.keys().any(|key| key != SERIAL) {
            ipam.warn("Options", "addresses are always assigned in order");
        }
    });
    if spec.driver == "bridge" && spec.scope == "cluster" {
        spec.driver = "overlay".into();
        body.remark(
            "a bridge with scope swarm is created as an overlay, so it spans the nodes".into(),
        );
    }
    if let Some(warning) = lenient::encrypted(&mut spec) {
        body.remark(warning);
    }
    spec
}

fn subnet(config: &mut Fields<'_>) -> v1::IpamConfig {
    v1::IpamConfig {
        subnet: config.text("Subnet"),
        ip_range: config.text("IPRange"),
        gateway: config.text("Gateway"),
        aux_addresses: config.get("AuxiliaryAddresses"),
    }
}

pub fn endpoint(config: &mut Fields<'_>, network: &str) -> v1::EndpointSpec {
    // Tools that replace a container send back what they have inspected.
    config.skip(&["NetworkID", "EndpointID", "Gateway", "IPAddress", "IPPrefixLen", "DNSNames"]);
    config.skip(&["IPv6Gateway", "GlobalIPv6Address", "GlobalIPv6PrefixLen", "InterfaceName"]);
    let addresses = config.within("IPAMConfig", |ipam| {
        [ipam.parsed("IPv4Address", values::address4), ipam.parsed("IPv6Address", values::address6)]
    });
    v1::EndpointSpec {
        network: network.to_owned(),
        aliases: config.words("Aliases"),
        addresses: addresses.iter().flatten().map(ToString::to_string).collect(),
        mac_address: config.parsed("MacAddress", values::run::mac).unwrap_or_default(),
        links: config.each("Links", values::run::link),
    }
}
