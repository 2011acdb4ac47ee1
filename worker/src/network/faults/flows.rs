//! The packets that a fault affects on this node. Pure.
//!
//! The receiver applies a fault: a delay at the sender would count against its socket's buffer, and a
//! drop there would be an error of the sending call.
//!
//! | traffic | place | recognised by |
//! |---|---|---|
//! | between tasks | the sandbox | source address |
//! | between nodes, on plain overlays | the host | source address and VXLAN port |
//! | between nodes, on encrypted overlays | the sandbox, or the host for its own addresses | source MAC, whatever path the tunnel takes |
//! | between daemons | the host that has opened the connection, in both directions | the server's address, which no NAT hides from it |

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use weft_identity::SPARED_PORTS;
use weft_model::{
    NodeId,
    assignments::{EndpointItem, FaultItem, GatewayItem},
    fault::{FaultSpec, Party},
};
use weft_overlay::{
    Dataplane, Mac, NetnsRef, Protocol, Sandbox,
    kernel::fault::{Flow, Hook, Match},
    mac_for,
};

use crate::network::desired::{AssignmentIndex, network_key};

/// A sandbox with its key, or `None` for the host.
pub(super) type Place = Option<(String, NetnsRef)>;

/// Returns the affected flows of each place that has any. `extra_port` is a further port at which this
/// node calls managers.
pub(super) fn of(
    item: &FaultItem,
    index: &AssignmentIndex<'_>,
    desired: &Dataplane,
    extra_port: Option<u16>,
) -> BTreeMap<Place, Vec<Flow>> {
    let Some(here) = index.node.map(|node| node.id) else { return BTreeMap::new() };
    let mut places = match item.spec.is_between_nodes() {
        true => {
            let mut places = of_encrypted(&item.spec, here, index, desired);
            places.entry(None).or_default().extend(of_underlay(item, here, index, extra_port));
            places
        }
        false => of_tasks(&item.spec, here, index, desired),
    };
    places.retain(|_, flows| !flows.is_empty());
    places
}

/// Returns whether a member of a network belongs to one side of a fault.
pub(super) fn has(
    index: &AssignmentIndex<'_>,
    side: &BTreeSet<Party>,
    member: &EndpointItem,
) -> bool {
    let service = member.service.and_then(|id| index.service(id));
    // A task's second name is the short one, such as `web.1`.
    let own_slot = || member.names.get(1)?.rsplit_once('.')?.1.parse().ok();
    side.iter().any(|party| match party {
        Party::Node(node) => member.node == *node,
        Party::Service { name, slot } => {
            service.is_some_and(|service| service.name.eq_ignore_ascii_case(name))
                && (slot.is_none() || *slot == own_slot())
        }
    })
}

fn of_tasks(
    spec: &FaultSpec,
    here: NodeId,
    index: &AssignmentIndex<'_>,
    desired: &Dataplane,
) -> BTreeMap<Place, Vec<Flow>> {
    let members = || index.endpoints.values().copied();
    let addresses = |side| -> BTreeSet<IpAddr> {
        members().filter(|it| has(index, side, it)).flat_map(|it| it.addresses.clone()).collect()
    };
    let directions: Vec<_> = spec.directions().map(|(from, to)| (addresses(from), to)).collect();
    let local: Vec<_> = members().filter(|member| member.node == here).collect();
    let flows = |sandbox: &Sandbox| {
        let own: Vec<_> = local.iter().filter(|member| is_in(index, sandbox, member)).collect();
        let reaching = directions.iter().filter(|(_, to)| own.iter().any(|it| has(index, to, it)));
        let mut senders: BTreeSet<_> = reaching.flat_map(|(senders, _)| senders).copied().collect();
        senders.retain(|sender| own.iter().all(|member| !member.addresses.contains(sender)));
        let ports = (!spec.ports.is_empty()).then(|| Match::Ports(spec.ports.clone()));
        let flow = (!senders.is_empty()).then(|| Flow {
            hook: Hook::Prerouting,
            matches: ports.into_iter().chain([Match::Sources(senders)]).collect(),
        });
        Vec::from_iter(flow)
    };
    desired
        .sandboxes
        .iter()
        .map(|(key, it)| (Some((key.clone(), it.netns.clone())), flows(it)))
        .collect()
}

fn is_in(index: &AssignmentIndex<'_>, sandbox: &Sandbox, member: &EndpointItem) -> bool {
    let key = index.networks.get(&member.network).map(|item| network_key(member.network, item));
    key.and_then(|key| sandbox.attachments.get(&key))
        .is_some_and(|port| port.mac == Mac(member.mac))
}

fn of_encrypted(
    spec: &FaultSpec,
    here: NodeId,
    index: &AssignmentIndex<'_>,
    desired: &Dataplane,
) -> BTreeMap<Place, Vec<Flow>> {
    let mut places = BTreeMap::<Place, Vec<Flow>>::new();
    let mac = |gateway: &GatewayItem| mac_for(gateway.addresses.iter().copied());
    for (id, network) in index.networks.iter().filter(|(_, network)| network.encrypted) {
        let members = index.endpoints.values().filter(|member| member.network == *id);
        let members = members.map(|member| (member.node, Mac(member.mac)));
        let gateways =
            network.ingress.iter().flatten().map(|(node, gateway)| (*node, mac(gateway)));
        let senders = members.chain(gateways).filter(|(node, _)| spec.affects_nodes(*node, here));
        let senders: BTreeSet<Mac> = senders.map(|(_, mac)| mac).collect();
        if senders.is_empty() {
            continue;
        }
        let mut add = |place, own: Option<Match>| {
            let matches = own.into_iter().chain([Match::SourceMacs(senders.clone())]).collect();
            places.entry(place).or_default().push(Flow { hook: Hook::Prerouting, matches });
        };
        let key = network_key(*id, network);
        for (name, sandbox) in
            desired.sandboxes.iter().filter(|(_, it)| it.attachments.contains_key(&key))
        {
            add(Some((name.clone(), sandbox.netns.clone())), None);
        }
        // With br_netfilter, the host's hooks also see the frames for the sandboxes.
        if let Some(own) = network.ingress.as_ref().and_then(|gateways| gateways.get(&here)) {
            add(None, Some(Match::DestinationMac(mac(own))));
        }
    }
    places
}

fn of_underlay(
    item: &FaultItem,
    here: NodeId,
    index: &AssignmentIndex<'_>,
    extra_port: Option<u16>,
) -> Vec<Flow> {
    let (mut flows, mut senders) = (Vec::new(), BTreeSet::new());
    for (id, node) in &item.nodes {
        let is_manager = index.cluster.is_some_and(|cluster| cluster.manager_ids.contains(id));
        let extra =
            |at: &SocketAddr| Some(SocketAddr::new(at.ip(), extra_port.filter(|_| is_manager)?));
        let servers = node.control.iter().copied().chain(node.control.iter().filter_map(extra));
        let mut add = |hook| {
            let connections = servers.clone().map(|server| Match::Connection(server, SPARED_PORTS));
            flows.extend(connections.map(|connection| Flow { hook, matches: vec![connection] }));
        };
        if item.spec.affects_nodes(here, *id) {
            add(Hook::Output);
        }
        if item.spec.affects_nodes(*id, here) {
            add(Hook::Input);
            senders.extend(node.data_path.iter().copied());
        }
    }
    if let Some(cluster) = index.cluster.filter(|_| !senders.is_empty()) {
        let port = Match::DestinationPort(Protocol::Udp, cluster.data_path_port);
        flows.push(Flow { hook: Hook::Input, matches: vec![port, Match::Sources(senders)] });
    }
    flows
}
