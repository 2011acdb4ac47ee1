//! External network namespaces, with the field names of Docker's container endpoints.

use serde_json::{Value, json};
use weft_proto::v1;

use super::{Trunc, address, of_family, prefix};
use crate::row::{Columns, Row};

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

/// Returns the type of an attachment.
pub fn kind(attachment: &v1::Attachment) -> &'static str {
    match attachment.device() {
        v1::AttachmentDevice::Unspecified => "netns",
        v1::AttachmentDevice::Tap => "tap",
        v1::AttachmentDevice::Bridge => "bridge",
        v1::AttachmentDevice::Veth => "veth",
        v1::AttachmentDevice::Host => "host",
    }
}

/// Formats an attachment for a list.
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

/// Formats an attachment.
pub fn inspect(attachment: &v1::Attachment) -> Value {
    let network = attachment.network.clone().unwrap_or_default();
    let (v4, v6) = (of_family(&network.addresses, false), of_family(&network.addresses, true));
    json!({
        "Id": attachment.id,
        "Name": attachment.name,
        "Network": network.network_name,
        "NetworkID": network.network_id,
        "Addresses": network.addresses,
        "IPAddress": address(v4),
        "IPPrefixLen": prefix(v4),
        "Gateway": address(of_family(&network.gateways, false)),
        "GlobalIPv6Address": address(v6),
        "GlobalIPv6PrefixLen": prefix(v6),
        "IPv6Gateway": address(of_family(&network.gateways, true)),
        "MacAddress": network.mac_address,
        "Aliases": network.aliases,
        "Interface": network.interface,
        "Service": attachment.service_name,
        "NetnsPath": attachment.netns_path,
        "State": attachment.status,
        "Type": kind(attachment),
        "DNSServer": attachment.dns_server,
    })
}

#[cfg(test)]
mod tests {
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
        let shown = inspect(&attachment);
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
