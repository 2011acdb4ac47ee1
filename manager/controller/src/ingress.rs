//! Creates an ingress network when a service first needs it, and gives every node addresses on it.

use std::{collections::BTreeSet, net::Ipv4Addr};

use ipnet::{IpNet, Ipv4Net};
use weft_ipam::choose_subnet;
use weft_model::{
    Cluster, Command, Desired, NetworkId, NodeId, Rejected, Service, State, Task,
    object::ClusterSpec,
    spec::{NetworkSpec, PoolSpec, PublishMode, ServicePort, ServiceSpec},
};

use crate::draft::Draft;
use crate::{choose, ids::IdSource, plain};

/// Pool of automatic ingress networks. Their subnets hide clients with the same addresses, so they
/// come from a range that is neither routed nor used for private networks (RFC 2544).
const POOL: IpNet = IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(198, 19, 0, 0), 16));
/// Prefix length of an automatic ingress network: 16,381 nodes and tasks.
const PREFIX: u8 = 18;

pub(crate) fn run(draft: &mut Draft, ids: &mut dyn IdSource) {
    choose_encryption(draft);
    let publishing =
        draft.state().publishing_services().filter(|service| service.spec.needs_ingress());
    for service in publishing.cloned().collect::<Vec<_>>() {
        if let Ok(Some(command)) = missing_network(draft.state(), &service.spec, ids) {
            draft.decide(command);
        }
        renew_waiting_tasks(draft, &service);
    }
    for ingress in draft.state().ingress_networks().cloned().collect::<Vec<_>>() {
        let nodes: BTreeSet<NodeId> = draft.state().nodes().map(|node| node.id).collect();
        let (network, present) = (ingress.id, ingress.gateway_nodes());
        for &node in present.difference(&nodes) {
            draft.decide(Command::SetGateway { network, node, addresses: Vec::new() });
        }
        for &node in nodes.difference(&present) {
            if let Ok(addresses) = draft.state().choose_addresses(network) {
                draft.decide(Command::SetGateway { network, node, addresses });
            }
        }
    }
}

/// Lets new tasks use the encrypted ingress network while the plain one does not reach some node.
fn choose_encryption(draft: &mut Draft) {
    let state = draft.state();
    let Some(present) = state.cluster().map(|cluster| &cluster.spec) else { return };
    let is_needed = || {
        !present.encrypt_overlays
            && state.publishing_services().any(|it| plain::crosses_nodes(it, &it.spec.ports))
    };
    let encrypt_ingress = state.nodes().any(|node| node.description.no_vxlan)
        && (present.encrypt_ingress || is_needed());
    if encrypt_ingress != present.encrypt_ingress {
        let spec = ClusterSpec { encrypt_ingress, ..present.clone() };
        draft.decide(Command::UpdateCluster { expect: None, spec });
    }
}

/// Removes the tasks that have found no node with another ingress network than new ones get.
fn renew_waiting_tasks(draft: &mut Draft, service: &Service) {
    let state = draft.state();
    let Some(ingress) = state.ingress_for(&service.spec).filter(|it| it.encrypted) else { return };
    let waiting = state.unassigned_tasks().filter(|task| {
        (task.service, task.spec_version) == (service.id, service.spec_version)
            && task.desired == Desired::Running
            && task.stuck.is_some()
            && task.networks.iter().all(|usage| usage.network != ingress.id)
    });
    for task in waiting.map(|task| task.id).collect::<Vec<_>>() {
        draft.decide(Command::Stop { task, desired: Desired::Remove });
    }
}

/// Returns the command that creates the ingress network of a service, if it lacks one.
///
/// # Errors
/// [`Rejected`] when no name, subnet or VNI is free, or the user has removed the network.
pub fn missing_network(
    state: &State,
    service: &ServiceSpec,
    ids: &mut dyn IdSource,
) -> Result<Option<Command>, Rejected> {
    let missing = service.needs_ingress() && state.ingress_for(service).is_none();
    let Some(cluster) = state.cluster().filter(|_| missing) else { return Ok(None) };
    if cluster.spec.manual_ingress && state.ingress_networks().next().is_none() {
        return Err(Rejected::Forbidden {
            what: format!("service {} cannot publish a port", service.name),
            why: "no ingress network is present".to_owned(),
            hint: "weft network create -d overlay --ingress ingress; or publish with mode=host"
                .to_owned(),
        });
    }
    network(state, cluster, state.needs_encrypted_ingress(service), preferred_subnet(state), ids)
        .map(Some)
}

/// Returns the command that creates the ingress network of a new cluster. As in Swarm, it takes the
/// first subnet of the pools if the user has chosen them.
pub fn first_network(
    state: &State,
    cluster: &Cluster,
    ids: &mut dyn IdSource,
) -> Result<Command, Rejected> {
    let subnet =
        preferred_subnet(state).filter(|_| cluster.spec.pools == ClusterSpec::default().pools);
    network(state, cluster, cluster.spec.encrypt_overlays, subnet, ids)
}

/// Returns the network of [`first_network`] while nothing uses it, if `new` can take its place.
pub fn replaced_by(state: &State, new: &NetworkSpec) -> Option<NetworkId> {
    let cluster = state.cluster().filter(|it| new.ingress && !it.spec.manual_ingress)?;
    let encrypted = new.encrypted().unwrap_or(cluster.spec.encrypt_overlays);
    let present = state.ingress_networks().find(|it| it.encrypted == encrypted)?;
    let is_ours = ["ingress", "ingress-encrypted"].contains(&present.spec.name.as_str())
        && matches!(&present.spec.pools[..], [pool] if pool.subnet.is_none_or(|it| POOL.contains(&it)));
    let is_used = state.publishing_services().any(|it| it.spec.needs_ingress());
    (is_ours && !is_used).then_some(present.id)
}

/// Returns a subnet of [`POOL`], unless the nodes have routes into it.
pub(crate) fn preferred_subnet(state: &State) -> Option<IpNet> {
    choose_subnet(&[POOL], PREFIX, &choose::in_use(state, &[])).ok()
}

/// Decides the creation of an ingress network. Without `subnet`, the cluster's pools provide one.
fn network(
    state: &State,
    cluster: &Cluster,
    encrypted: bool,
    subnet: Option<IpNet>,
    ids: &mut dyn IdSource,
) -> Result<Command, Rejected> {
    let mut spec = NetworkSpec { ingress: true, ..NetworkSpec::overlay("ingress") };
    if encrypted {
        spec.name.push_str("-encrypted");
        spec.options.insert("encrypted".to_owned(), "true".to_owned());
    }
    spec.ipv6 = state.nodes().any(|node| !node.description.no_ipv6);
    create(state, cluster, spec, subnet, ids)
}

/// Decides the creation of an overlay that no user has asked for.
pub(crate) fn create(
    state: &State,
    cluster: &Cluster,
    mut spec: NetworkSpec,
    subnet: Option<IpNet>,
    ids: &mut dyn IdSource,
) -> Result<Command, Rejected> {
    spec.pools.push(PoolSpec { subnet, ..PoolSpec::default() });
    let id = NetworkId::from_bytes(ids.bytes());
    state.refuse_taken(id, &spec)?;
    let vni = Some(choose::vni(state, cluster)?);
    let subnets = choose::subnets(state, cluster, &spec)?;
    Ok(Command::CreateNetwork { id, spec, vni, subnets })
}

/// Returns a port in host mode of `task` that another task occupies on `node`. A task shares its
/// ports with the one that it replaces, and automatic ones with all tasks of its service.
pub(crate) fn occupied_port<'a>(
    state: &State,
    task: &'a Task,
    node: NodeId,
) -> Option<&'a ServicePort> {
    let mut wanted = task.ports.iter().filter(|port| port.mode == PublishMode::Host).peekable();
    wanted.peek()?;
    let (mut foreign, mut of_siblings) = (BTreeSet::new(), BTreeSet::new());
    for other in state.tasks_on(node).filter(|other| other.is_live()) {
        let keys = other.ports.iter().map(ServicePort::key);
        if other.service != task.service {
            foreign.extend(keys);
        } else if other.slot != task.slot {
            of_siblings.extend(keys);
        }
    }
    wanted.find(|port| {
        foreign.contains(&port.key()) || (!port.automatic && of_siblings.contains(&port.key()))
    })
}
