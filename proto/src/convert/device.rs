//! Devices.

use weft_model::{
    State,
    object::{DeviceAccess, ExternalAttachment},
};

use super::value;
use crate::v1;

/// Returns a device without its status. `keys` are its own and its gateway's public key, as text.
pub fn device(
    state: &State,
    external: &ExternalAttachment,
    access: &DeviceAccess,
    [public_key, gateway_public_key]: [String; 2],
) -> v1::Device {
    let (network, node) = (state.network(external.network), state.node(external.node));
    let subnets = || network.into_iter().flat_map(|it| &it.subnets);
    let addresses = state.attachment(external.id).into_iter().flat_map(|it| &it.addresses);
    let dns_server = DeviceAccess::dns_server(subnets().map(|it| it.gateway));
    let allow = access.allow.iter().flat_map(|(service, ports)| {
        let each = ports.iter().map(move |(protocol, port)| format!("{service}:{port}/{protocol}"));
        each.chain(ports.is_empty().then(|| service.clone()))
    });
    v1::Device {
        id: external.id.to_string(),
        meta: Some(value::meta(&external.meta)),
        spec: Some(v1::DeviceSpec {
            name: external.name.clone(),
            network: network.map(|it| it.spec.name.clone()).unwrap_or_default(),
            public_key,
            allow: allow.collect(),
            gateway: node.map(|it| it.description.hostname.clone()).unwrap_or_default(),
            endpoint: access.endpoint.clone(),
            resolve_all_names: access.resolves_all,
        }),
        expires_at: access.expires.map(value::timestamp),
        addresses: addresses.map(ToString::to_string).collect(),
        subnets: subnets().map(|it| it.cidr.to_string()).collect(),
        dns_server: dns_server.map(|it| it.to_string()).unwrap_or_default(),
        gateway_public_key,
        gateway_port: access.gateway.port.into(),
        status: None,
    }
}
