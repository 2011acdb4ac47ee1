//! The node service.

use std::time::Duration;

use tonic::{Code, Request, Response, Status};
use weft_manager_controller::{forecast, ids::IdSource, keys, moves::drain, volumes::notices};
use weft_model::{
    Command, Node, NodeId, Rejected, Rotation, State,
    assignments::RELAYS_MAX,
    command::Force,
    object::NodeState,
    spec::{Availability, NodeSpec, Role},
    tunnel::{WIREGUARD_PORT, tunnel_ports},
};
use weft_proto::{
    convert::{
        node::node as to_wire,
        status::{hinted, invalid, refused},
    },
    v1::{
        self, AgentLinksRequest, GetNodeRequest, GetNodeResponse, ListNodesRequest,
        ListNodesResponse, ManagerStatus, NodeLinksRequest, NodeLinksResponse, Reachability,
        RemoveNodeRequest, RemoveNodeResponse, RotateKeyRequest, RotateKeyResponse,
        UpdateNodeRequest, UpdateNodeResponse, agent_service_client::AgentServiceClient,
        node_service_server::NodeService,
    },
};

use super::{Answer, Api, changes, origin_of, pages, votes};
use crate::{manager::Manager, resolve, shared::named, store::Status as StoreStatus};

const LINKS_WAIT: Duration = Duration::from_secs(5);

#[tonic::async_trait]
impl NodeService for Api {
    async fn list(&self, request: Request<ListNodesRequest>) -> Answer<ListNodesResponse> {
        let manager = self.manager()?;
        let state = manager.current().await?;
        let status = manager.store().status();
        let ListNodesRequest { page_size, page_token, labels } = request.get_ref();
        let wanted = state.nodes().filter(|node| pages::has_labels(&node.spec.labels, labels));
        let (nodes, next_page_token) = pages::page(
            wanted,
            |node| node.id.to_string(),
            (*page_size, page_token),
            |node| weft_proto::v1::Node {
                unenforced: super::guards::unenforced(&manager, &state, node).unwrap_or_default(),
                ..shown(&state, node, &status)
            },
        )?;
        Ok(Response::new(ListNodesResponse { nodes, next_page_token }))
    }

    async fn get(&self, request: Request<GetNodeRequest>) -> Answer<GetNodeResponse> {
        let manager = self.manager()?;
        let asked = origin_of(&request)?.asked;
        let state = manager.current().await?;
        let node = resolve::node(&state, &request.get_ref().node, asked)?;
        Ok(Response::new(inspected(&manager, &state, &node)))
    }

    async fn update(&self, request: Request<UpdateNodeRequest>) -> Answer<UpdateNodeResponse> {
        let manager = self.manager()?;
        let asked = origin_of(&request)?.asked;
        let request = request.into_inner();
        let name = named(&request)?;
        if let Ok(node) = resolve::node(&manager.view(), &request.node, asked)
            && changes::node(&node.spec, &request).is_ok_and(|spec| demotes(&node, &spec))
        {
            votes::wait_for_successors(&manager, &node).await;
        }
        let mut crowded = Vec::new();
        let choice = |state: &State, ids: &mut dyn IdSource| {
            let node = resolve::node(state, &request.node, asked)?;
            let expect = (request.version != 0).then_some(request.version);
            let spec = changes::node(&node.spec, &request).map_err(|error| invalid(&error))?;
            let promoted = spec.role == Role::Manager && node.spec.role == Role::Worker;
            if promoted && node.description.closed {
                let (name, port) = (&node.description.hostname, node.description.address.port());
                return Err(refused(&Rejected::Forbidden {
                    what: format!("node {name} cannot be promoted"),
                    why: "it is closed, and managers must connect to each other".to_owned(),
                    hint: format!("allow TCP port {port} to it in all firewalls and routers"),
                }));
            }
            check_relay(state, &node, &spec).map_err(|rejected| refused(&rejected))?;
            if demotes(&node, &spec) {
                let checked = votes::check_demotion(state, &manager.store().status(), &node);
                checked.map_err(|rejected| refused(&rejected))?;
            }
            if spec.availability == Availability::Drain
                && node.spec.availability != Availability::Drain
            {
                crowded = super::moves::crowding_by(
                    state,
                    &drain::plan(state, node.id, state.now(), ids),
                );
            }
            Ok(Command::UpdateNode { id: node.id, expect, spec })
        };
        let (id, state) = manager.decide(name, choice).await?;
        let node = resolve::node(&state, &id, None)?;
        let mut notices = forecast::evictions(&state, &node);
        if !node.is_rebooting() {
            notices = [notices::of_node(&state, &node), notices, crowded].concat();
        }
        let node = Some(in_detail(&manager, &state, &node));
        Ok(Response::new(UpdateNodeResponse { node, notices }))
    }

    async fn remove(&self, request: Request<RemoveNodeRequest>) -> Answer<RemoveNodeResponse> {
        let manager = self.manager()?;
        let asked = origin_of(&request)?.asked;
        let name = named(request.get_ref())?;
        let RemoveNodeRequest { node, force, .. } = request.into_inner();
        let force = if force { Force::Yes } else { Force::No };
        if force == Force::Yes {
            demote_absent(&manager, &node, asked).await?;
        }
        if let Ok(found) = resolve::node(&manager.view(), &node, asked) {
            votes::wait_for_removal(&manager, &found).await;
        }
        let choice = |state: &State, _: &mut dyn IdSource| {
            let id = match resolve::node(state, &node, asked) {
                Ok(found) => {
                    let checked = votes::check_removal(&found, &manager.store().status());
                    checked.map_err(|rejected| refused(&rejected))?;
                    found.id
                }
                // A node that was already removed may still hold addresses.
                Err(status) if force == Force::Yes => {
                    resolve::removed_node(state, &node).map_err(|_| status)?.id
                }
                Err(status) => return Err(status),
            };
            Ok(Command::RemoveNode { id, force })
        };
        let (node_id, state) = manager.decide(name, choice).await?;
        let held = node_id.parse().map_or(0, |id| state.addresses_held_at(id));
        let held = u32::try_from(held).unwrap_or(u32::MAX);
        let notices = node_id.parse().map_or(Vec::new(), |id| {
            [
                notices::of_removed_node(&state, id),
                weft_manager_controller::hosts::notices::of_removed_node(&state, id),
            ]
            .concat()
        });
        Ok(Response::new(RemoveNodeResponse { node_id, held, notices }))
    }

    async fn rotate_key(&self, request: Request<RotateKeyRequest>) -> Answer<RotateKeyResponse> {
        let manager = self.manager()?;
        let asked = origin_of(&request)?.asked;
        let name = named(request.get_ref())?;
        let RotateKeyRequest { node, .. } = request.into_inner();
        let choice = |state: &State, _: &mut dyn IdSource| {
            let node = resolve::node(state, &node, asked)?;
            let generation = node.tunnel.as_ref().map_or(0, |tunnel| tunnel.current.generation);
            // The generation makes a repeated request a no-op.
            Ok(Command::RotateKey { id: node.id, generation, from: Rotation::Idle })
        };
        let (id, state) = manager.decide(name, choice).await?;
        let node = resolve::node(&state, &id, None)?;
        let node = Some(in_detail(&manager, &state, &node));
        Ok(Response::new(RotateKeyResponse { node }))
    }

    async fn links(&self, request: Request<NodeLinksRequest>) -> Answer<NodeLinksResponse> {
        let manager = self.manager()?;
        let asked = origin_of(&request)?.asked;
        let state = manager.current().await?;
        let node = resolve::node(&state, &request.get_ref().node, asked)?;
        let mut links = links(&manager, &node, request.get_ref().measure).await?;
        for peer in &mut links.plain_peers {
            if let Some(other) = peer.node_id.parse().ok().and_then(|id| state.node(id)) {
                peer.hostname.clone_from(&other.description.hostname);
            }
        }
        Ok(Response::new(links))
    }
}

fn demotes(node: &Node, spec: &NodeSpec) -> bool {
    node.spec.role == Role::Manager && spec.role == Role::Worker
}

/// Refuses to make a node a relay that would not serve as one.
fn check_relay(state: &State, node: &Node, spec: &NodeSpec) -> Result<(), Rejected> {
    let is_chosen = |spec: &NodeSpec| spec.relay == Some(true);
    let chosen = state.nodes().filter(|other| is_chosen(&other.spec));
    let (why, hint) = if !is_chosen(spec) || is_chosen(&node.spec) {
        return Ok(());
    } else if node.description.closed {
        let hint = "choose a node that all others can reach, such as one with a public address";
        ("it is behind NAT or a firewall".to_owned(), hint)
    } else if chosen.count() >= RELAYS_MAX {
        (format!("{RELAYS_MAX} nodes are relays already"), "weft node update --relay=false NODE")
    } else {
        return Ok(());
    };
    let what = format!("node {} cannot be a relay", node.description.hostname);
    Err(Rejected::Forbidden { what, why, hint: hint.to_owned() })
}

/// Reads the encrypted links from the node.
async fn links(manager: &Manager, node: &Node, measure: bool) -> Result<NodeLinksResponse, Status> {
    let name = &node.description.hostname;
    let unreachable = |why: &str| {
        let hint = format!("check the node: weft node inspect {name}");
        hinted(Code::Unavailable, format!("cannot reach node {name}: {why}"), Some(&hint))
    };
    if !node.in_touch() {
        return Err(unreachable(&format!("it is {}, {}", node.state.word(), node.message)));
    }
    let channel = manager.core.channels.node(&node.description.address.to_string(), node.id);
    let mut client =
        AgentServiceClient::new(channel.map_err(|error| unreachable(&error.to_string()))?);
    match tokio::time::timeout(LINKS_WAIT, client.links(AgentLinksRequest { measure })).await {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        Ok(Err(status)) if status.code() == Code::Unavailable => Err(unreachable(status.message())),
        Ok(Err(status)) => {
            Err(Status::new(status.code(), format!("node {name}: {}", status.message())))
        }
        Err(_) => Err(unreachable(&format!("no answer for {LINKS_WAIT:?}"))),
    }
}

/// Converts a node for the API, with its status as a manager and its first WireGuard port.
pub(super) fn shown(state: &State, node: &Node, status: &StoreStatus) -> v1::Node {
    let mut wire =
        to_wire(node, (node.spec.role == Role::Manager).then(|| as_manager(node, status)));
    // Managers with full disks cannot record the report that says so.
    wire.disk_full |= status.short_of_room.contains(&node.number);
    if let Some(tunnel) = &mut wire.tunnel {
        let base = state.cluster().map_or(WIREGUARD_PORT, |cluster| cluster.spec.wireguard_port);
        let ports = tunnel_ports(base, 1, tunnel.generation);
        tunnel.port = ports.first().copied().map_or(0, u32::from);
    }
    wire
}

/// Like [`shown`], with the names of the nodes that its key rotation waits for, which only the
/// leader knows.
fn in_detail(manager: &Manager, state: &State, node: &Node) -> v1::Node {
    let mut wire = shown(state, node, &manager.store().status());
    if let Some(tunnel) = &mut wire.tunnel {
        let waiting = keys::waits_for(state, &manager.core.sessions.all_applied(), node);
        let names = waiting.iter().filter_map(|id| state.node(*id));
        tunnel.waiting_for = names.map(|node| node.description.hostname.clone()).collect();
    }
    wire
}

pub(super) fn inspected(manager: &Manager, state: &State, node: &Node) -> GetNodeResponse {
    let in_raft = Some(votes::in_raft(node, &manager.store().status()));
    GetNodeResponse { node: Some(in_detail(manager, state, node)), in_raft }
}

pub(super) fn as_manager(node: &Node, status: &StoreStatus) -> ManagerStatus {
    let leader = status.leadership.leader.as_ref();
    let leads = leader.is_some_and(|leader| leader.number == node.number);
    let refused = status.refusals.contains_key(&node.number);
    // The leader knows all nodes by their sessions; it may not have a session with itself.
    let reachable = !refused && (leads || node.in_touch());
    let reachability = if reachable { Reachability::Reachable } else { Reachability::Unreachable };
    let excluded = votes::exclusion(node, status);
    ManagerStatus {
        leader: leads,
        reachability: reachability.into(),
        addr: node.description.address.to_string(),
        voter: status.settled && votes::is_voter(node, status) && excluded.is_none(),
        raft_incarnation: node.raft_incarnation.clone().unwrap_or_default(),
        excluded: excluded.unwrap_or_default(),
    }
}

/// Demotes a manager that is down or stopped, so that it can be removed.
async fn demote_absent(manager: &Manager, node: &str, asked: Option<NodeId>) -> Result<(), Status> {
    let state = manager.current().await?;
    let Ok(found) = resolve::node(&state, node, asked) else { return Ok(()) };
    if found.spec.role != Role::Manager || !(found.state == NodeState::Down || found.is_stopped()) {
        return Ok(());
    }
    let (id, spec) = (found.id, NodeSpec { role: Role::Worker, ..found.spec.clone() });
    let demote = |state: &State, _: &mut dyn IdSource| {
        let checked = votes::check_demotion(state, &manager.store().status(), &found);
        checked.map_err(|rejected| refused(&rejected))?;
        Ok(Command::UpdateNode { id, expect: None, spec: spec.clone() })
    };
    manager.decide(None, demote).await.map(drop)
}
