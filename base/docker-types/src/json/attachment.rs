//! External network namespaces, with the field names of Docker's container endpoints.

use weft_proto::v1;

use super::{Trunc, endpoint::Endpoint};
use crate::{
    objects,
    row::{Columns, Row},
};

/// Columns of `weft attach ls`.
pub const COLUMNS: Columns = Columns {
    shown: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Network", "NETWORK"),
        ("Type", "TYPE"),
        ("Interface", "INTERFACE"),
        ("Addresses", "ADDRESSES"),
        ("State", "STATE"),
    ],
    more: &[("DNSServer", "DNS SERVER"), ("NetnsPath", "NAMESPACE"), ("Owner", "OWNER")],
    id: "ID",
};

pub fn kind(attachment: &v1::Attachment) -> &'static str {
    match attachment.device() {
        v1::AttachmentDevice::Unspecified => "netns",
        v1::AttachmentDevice::Tap => "tap",
        v1::AttachmentDevice::Bridge => "bridge",
        v1::AttachmentDevice::Veth => "veth",
        v1::AttachmentDevice::Host => "host",
    }
}

pub fn row(attachment: v1::Attachment, trunc: Trunc) -> Row {
    let kind = kind(&attachment);
    let network = attachment.network.unwrap_or_default();
    Row::new([
        ("ID", trunc.id(&attachment.id)),
        ("Name", attachment.name),
        ("Network", network.network_name),
        ("Type", kind.to_owned()),
        ("Interface", network.interface),
        ("Addresses", network.addresses.join(", ")),
        ("State", attachment.status),
        ("DNSServer", attachment.dns_server),
        ("NetnsPath", attachment.netns_path),
        ("Owner", attachment.owner),
    ])
}

objects! {
    pub struct Attachment {
        "Id" id: String,
        "Name" name: String,
        "Network" network: String,
        "NetworkID" network_id: String,
        "Addresses" addresses: Vec<String>,
        "IPAddress" address: String,
        "IPPrefixLen" prefix_len: u8,
        "Gateway" gateway: String,
        "GlobalIPv6Address" address6: String,
        "GlobalIPv6PrefixLen" prefix_len6: u8,
        "IPv6Gateway" gateway6: String,
        "MacAddress" mac_address: String,
        "Aliases" aliases: Vec<String>,
        "Interface" interface: String,
        "Service" service: String,
        "NetnsPath" netns_path: String,
        "State" state: String,
        "Type" kind: &'static str,
        "DNSServer" dns_server: String,
    }
}

impl Attachment {
    pub fn new(attachment: v1::Attachment) -> Self {
        let (kind, network) = (kind(&attachment), attachment.network.unwrap_or_default());
        let endpoint = Endpoint::new(&network);
        Self {
            id: attachment.id,
            name: attachment.name,
            network: network.network_name,
            network_id: network.network_id,
            addresses: network.addresses,
            address: endpoint.address,
            prefix_len: endpoint.prefix_len,
            gateway: endpoint.gateway,
            address6: endpoint.address6,
            prefix_len6: endpoint.prefix_len6,
            gateway6: endpoint.gateway6,
            mac_address: network.mac_address,
            aliases: network.aliases,
            interface: network.interface,
            service: attachment.service_name,
            netns_path: attachment.netns_path,
            state: attachment.status,
            kind,
            dns_server: attachment.dns_server,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn both_address_families_with_prefix_lengths() {
        let network = v1::ContainerNetwork {
            network_name: "blue".into(),
            addresses: vec!["fd00::5/64".into(), "10.0.0.5/24".into()],
            gateways: vec!["10.0.0.1".into(), "fd00::1".into()],
            interface: "net1".into(),
            ..v1::ContainerNetwork::default()
        };
        let attachment = v1::Attachment {
            name: "probe".into(),
            network: Some(network),
            ..v1::Attachment::default()
        };
        let shown = Value::from(Attachment::new(attachment));
        let expected = [
            ("Name", json!("probe")),
            ("Network", json!("blue")),
            ("IPAddress", json!("10.0.0.5")),
            ("IPPrefixLen", json!(24)),
            ("Gateway", json!("10.0.0.1")),
            ("GlobalIPv6Address", json!("fd00::5")),
            ("GlobalIPv6PrefixLen", json!(64)),
            ("IPv6Gateway", json!("fd00::1")),
            ("Interface", json!("net1")),
        ];
        for (field, value) in expected {
            assert_eq!(shown[field], value, "{field}");
        }
    }
}
