//! The gateway's configuration, with the allowed services as addresses.

use std::{
    collections::BTreeSet,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use weft_model::{AttachmentId, NetworkId, object::DeviceAccess, spec::Protocol};
use weft_overlay::{
    kernel::router::{GUEST_LINK, Router},
    names::DNS_PORT,
    wireguard::{
        Key,
        gateway::{Config, Device, Grants},
    },
};

use crate::{
    attach::{AttachmentStore, Progress},
    network::desired::AssignmentIndex,
};

/// Returns the devices that have access and a router, and their configuration if there are any.
pub(super) fn derive(
    indexed: &AssignmentIndex<'_>,
    store: &AttachmentStore,
    now: SystemTime,
) -> (Vec<(AttachmentId, Key)>, Option<Config>) {
    let (mut ids, mut config) = (Vec::new(), None);
    for (id, external) in &indexed.externals {
        if let Some(access) = external.wanted_device()
            && let expires = access.expires.map(|end| UNIX_EPOCH + Duration::from_millis(end.0))
            && expires.is_none_or(|end| now < end)
            && let Some(intent) = store.get(*id).filter(|it| it.phase == Progress::Attached)
            && let Some(endpoint) = indexed.endpoints.get(id)
            && Router::at(&intent.netns).exists()
        {
            let device = Device {
                netns: intent.netns,
                interface: GUEST_LINK.to_owned(),
                addresses: endpoint.addresses.clone(),
                grants: grants(indexed, external.network, access),
                expires,
            };
            let (private_key, port) = (Key(access.gateway.private_key.0), access.gateway.port);
            let config = config.get_or_insert(Config { private_key, port, devices: [].into() });
            config.devices.insert(Key(access.public_key.0), device);
            ids.push((*id, Key(access.public_key.0)));
        }
    }
    (ids, config)
}

fn grants(indexed: &AssignmentIndex<'_>, network: NetworkId, access: &DeviceAccess) -> Grants {
    let mut grants = Grants::new();
    for (name, ports) in &access.allow {
        let named = indexed.services().find(|(_, it)| it.name.eq_ignore_ascii_case(name));
        let Some((id, service)) = named else { continue };
        let vips = service.networks.get(&network).into_iter().flat_map(|it| &it.vips);
        let members = indexed.endpoints.values();
        let tasks = members.filter(|it| it.service == Some(id) && it.network == network);
        let ports: BTreeSet<_> = ports.iter().map(|(it, port)| (it.number(), *port)).collect();
        let addresses = vips.chain(tasks.flat_map(|it| &it.addresses));
        grants.extend(addresses.map(|address| (*address, ports.clone())));
    }
    let subnets = indexed.networks.get(&network).into_iter().flat_map(|it| &it.subnets);
    if let Some(server) = DeviceAccess::dns_server(subnets.map(|(_, gateway)| *gateway)) {
        let ports = [Protocol::Udp, Protocol::Tcp].map(|it| (it.number(), DNS_PORT));
        grants.insert(server.into(), ports.into());
    }
    grants
}
