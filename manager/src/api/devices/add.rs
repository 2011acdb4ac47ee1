//! Validates a new or moved device, and chooses its gateway and addresses.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
    time::Duration,
};

use tonic::Status;
use weft_identity::wireguard::parse_public;
use weft_model::{
    AttachmentId, Command, Named, Network, NetworkId, Node, NodeId, Service, State,
    command::NewExternalAttachment,
    object::{DeviceAccess, DeviceGateway, NodeState, SecretKey},
    spec::{Field, Invalid, Protocol},
    tunnel::WIREGUARD_PORT,
};
use weft_proto::{
    convert::{
        fault::port_of,
        status::{invalid, refused},
        value,
    },
    v1,
};

use crate::{
    manager::Manager,
    resolve,
    shared::{Granted, named},
};

const LIFETIME: Duration = Duration::from_secs(90 * 24 * 3600);

/// Stores the device, and returns its ID. `asked` is the node that `self` means.
pub(super) async fn store(
    manager: &Manager,
    request: &v1::AddDeviceRequest,
    asked: Option<NodeId>,
) -> Result<String, Status> {
    let spec = request.spec.clone().unwrap_or_default();
    let lifetime = value::span(Field::DeviceLifetime, request.lifetime.as_ref());
    let lifetime = lifetime.map_err(|error| invalid(&error))?.unwrap_or(LIFETIME);
    let public_key = parse_public(&spec.public_key).ok_or_else(|| {
        invalid(&Invalid::new(
            Field::DeviceKey,
            &spec.public_key,
            "must be the output of wg pubkey",
        ))
    })?;
    let choose = |state: &State, granted: &Granted| -> Result<Command, Status> {
        let network = network(state, &spec.network)?;
        let node = gateway_node(state, &spec, &network, asked)?;
        let (gateway, endpoint) = gateway_at(state, &node, &spec)?;
        let access = Arc::new(DeviceAccess {
            public_key,
            allow: allowed(state, &network, &spec.allow)?,
            resolves_all: spec.resolve_all_names,
            expires: (!lifetime.is_zero()).then(|| manager.core.clock.now() + lifetime),
            endpoint,
            gateway,
            removed: false,
        });
        let external = attachment(state, granted, &network, &node, &spec.name)?;
        Ok(Command::AddDevice { external, access })
    };
    let network = network(&*manager.current().await?, &spec.network)?;
    write(manager, named(request)?, &[network.id], &choose).await
}

/// Moves the device, and returns the ID that it has then.
pub(super) async fn update(
    manager: &Manager,
    request: &v1::UpdateDeviceRequest,
    asked: Option<NodeId>,
) -> Result<String, Status> {
    let (gateway, endpoint) = (request.gateway.clone(), request.endpoint.clone());
    let spec = v1::DeviceSpec { gateway, endpoint, ..v1::DeviceSpec::default() };
    let choose = |state: &State, granted: &Granted| -> Result<Command, Status> {
        let old = resolve::device(state, &request.device)?;
        let network = network(state, &old.network.to_string())?;
        let node = gateway_node(state, &spec, &network, asked)?;
        let (gateway, endpoint) = gateway_at(state, &node, &spec)?;
        let kept = old.device.as_deref().ok_or_else(|| Status::internal("not a device"))?;
        let access = Arc::new(DeviceAccess { gateway, endpoint, ..kept.clone() });
        let external =
            (node.id != old.node).then(|| attachment(state, granted, &network, &node, &old.name));
        Ok(Command::MoveDevice { id: old.id, external: external.transpose()?, access })
    };
    // A repeated request may name an ID that is gone.
    let found = resolve::device(&*manager.current().await?, &request.device).ok();
    let networks = Vec::from_iter(found.map(|it| it.network));
    write(manager, named(request)?, &networks, &choose).await
}

type Choose<'a> = &'a (dyn Fn(&State, &Granted) -> Result<Command, Status> + Sync);

/// Writes a command that may take addresses on `networks`, and returns the ID of its device.
async fn write(
    manager: &Manager,
    name: Option<Named>,
    networks: &[NetworkId],
    choose: Choose<'_>,
) -> Result<String, Status> {
    let stored = &OnceLock::new();
    let decide = |granted: Granted| async move {
        let (id, _) = manager.decide(name, |state, _| choose(state, &granted)).await?;
        stored.get_or_init(|| id);
        Ok(())
    };
    manager.core.with_addresses(networks, &[], decide).await?;
    Ok(stored.get().cloned().unwrap_or_default())
}

/// Returns the key and port of a node, and the endpoint at which the device reaches it.
fn gateway_at(
    state: &State,
    node: &Node,
    spec: &v1::DeviceSpec,
) -> Result<(DeviceGateway, String), Status> {
    let gateway = state.gateway_of(node.id).unwrap_or_else(|| {
        let port = state.cluster().map_or(WIREGUARD_PORT, |it| it.spec.wireguard_port);
        DeviceGateway::new(SecretKey(rand::random()), port)
    });
    let own = node.description.address.ip().to_string();
    let endpoint = gateway.endpoint(if spec.endpoint.is_empty() { &own } else { &spec.endpoint });
    Ok((gateway, endpoint.map_err(|error| invalid(&error))?))
}

fn attachment(
    state: &State,
    granted: &Granted,
    network: &Network,
    node: &Node,
    name: &str,
) -> Result<NewExternalAttachment, Status> {
    let given = granted.get(&network.id).map_or(&[][..], Vec::as_slice);
    let addresses = state.choose_addresses_beside(network.id, given);
    Ok(NewExternalAttachment {
        id: AttachmentId::from_bytes(rand::random()),
        network: network.id,
        node: node.id,
        name: name.to_owned(),
        aliases: Vec::new(),
        hostname: String::new(),
        service: None,
        addresses: addresses.map_err(|error| refused(&error))?,
    })
}

fn network(state: &State, text: &str) -> Result<Arc<Network>, Status> {
    let network = resolve::network(state, text)?;
    let reason = if network.vni.is_none() {
        "devices join only overlay networks"
    } else if state.ingress_networks().any(|it| it.id == network.id) {
        "an ingress network only carries published ports"
    } else if DeviceAccess::dns_server(network.subnets.iter().map(|it| it.gateway)).is_none() {
        "devices need a network with IPv4"
    } else {
        return Ok(network);
    };
    Err(invalid(&Invalid::new(Field::DeviceNetwork, text, reason).hint("weft network ls")))
}

/// Returns the named node, or a manager: one that has devices, or else a public address.
fn gateway_node(
    state: &State,
    spec: &v1::DeviceSpec,
    network: &Network,
    asked: Option<NodeId>,
) -> Result<Arc<Node>, Status> {
    let managers = state.manager_nodes();
    let best = managers.min_by_key(|it| {
        let is_new = state.gateway_of(it.id).is_none();
        (it.state != NodeState::Ready, is_new, it.description.private.is_none(), it.number)
    });
    let node = match best.filter(|_| spec.gateway.is_empty()) {
        Some(node) => Arc::clone(node),
        None => resolve::node(state, &spec.gateway, asked)?,
    };
    let about = &node.description;
    let (reason, hint) = if node.state != NodeState::Ready {
        ("the node is not ready", "weft node ls")
    } else if about.no_vxlan && !network.encrypted {
        ("only encrypted networks reach this node", "choose another node with --gateway")
    } else if spec.endpoint.is_empty() && (about.closed || about.address.ip().is_loopback()) {
        ("the node has no address that is known to be reachable", "name one with --endpoint")
    } else {
        return Ok(node);
    };
    Err(invalid(&Invalid::new(Field::DeviceGateway, &about.hostname, reason).hint(hint)))
}

fn allowed(
    state: &State,
    network: &Network,
    texts: &[String],
) -> Result<BTreeMap<String, BTreeSet<(Protocol, u16)>>, Status> {
    if !(1..=DeviceAccess::ALLOWED_MAX).contains(&texts.len()) {
        let reason = format!("must be from 1 to {}", DeviceAccess::ALLOWED_MAX);
        let error = Invalid::new(Field::DeviceAllowCount, texts.len(), reason);
        return Err(invalid(&error.hint("name a service without a port to allow all its ports")));
    }
    let (mut allow, mut whole) = (BTreeMap::<_, BTreeSet<_>>::new(), Vec::new());
    for text in texts {
        match text.split_once(':') {
            Some((name, port)) => {
                let port = port_of(Field::DeviceAllow, port).map_err(|error| invalid(&error))?;
                allow.entry(service(state, network, name)?).or_default().insert(port);
            }
            None => whole.push((service(state, network, text)?, BTreeSet::new())),
        }
    }
    allow.extend(whole);
    Ok(allow)
}

/// Returns the name of the one service that `text` names on the network. The beginning of an ID
/// does not count: a missing `db` must not open another service.
fn service(state: &State, network: &Network, text: &str) -> Result<String, Status> {
    let is_named = |service: &&Arc<Service>| {
        let usages = service.spec.networks.iter().filter(|it| it.network == network.id);
        let mut names = usages.flat_map(|it| it.aliases.iter().chain([&service.spec.name]));
        names.any(|name| name.eq_ignore_ascii_case(text))
    };
    let found = Vec::from_iter(state.services().filter(is_named).map(|it| it.spec.name.as_str()));
    let reason = match (found.iter().find(|it| it.eq_ignore_ascii_case(text)), &found[..]) {
        (Some(name), _) | (None, [name]) => return Ok((*name).to_owned()),
        (None, []) => format!("network {} has no service of this name", network.spec.name),
        (None, several) => format!("is an alias of several services: {}", several.join(", ")),
    };
    Err(invalid(&Invalid::new(Field::DeviceAllow, text, reason).hint("weft service ls")))
}
