//! The read access of workers to the cluster, for their administrators: all networks without their
//! members, everything about the node itself, its tasks and networks, and the location of any other
//! task.
//!
//! Root on a worker also has access to its certificate. So the answers contain nothing that would
//! help to attack other nodes: no environment variables, mounts, or lists of nodes or services.

use tonic::{Code, Status};
use weft_model::{Network, NodeId, Rejected, State, Task, id::SHORT, spec::escape};
use weft_proto::{
    convert::{
        network,
        status::{ask_manager, refused},
        task,
    },
    v1::{
        self, GetNodeRequest, GetNodeResponse, GetTaskResponse, ListTasksRequest, ListTasksResponse,
    },
};

use super::{nodes, pages};
use crate::{manager::Manager, resolve};

pub(crate) async fn node(
    manager: &Manager,
    node: NodeId,
    request: &GetNodeRequest,
) -> Result<GetNodeResponse, Status> {
    let state = manager.current().await?;
    check_own_node(manager, &state, node, &request.node)?;
    let own = resolve::node(&state, "self", Some(node))?;
    Ok(nodes::inspected(manager, &state, &own))
}

/// Returns the node's own tasks.
pub(crate) async fn tasks(
    manager: &Manager,
    node: NodeId,
    request: &ListTasksRequest,
) -> Result<ListTasksResponse, Status> {
    let state = manager.current().await?;
    check_own_node(manager, &state, node, &request.node)?;
    // An empty name selects all services.
    let wanted = state.tasks_on(node).filter(|task| {
        task.service_name == request.service
            || task.service.to_string().starts_with(&request.service)
    });
    let page = (request.page_size, request.page_token.as_str());
    let (tasks, next_page_token) =
        pages::page(wanted, |found| found.id.to_string(), page, |found| task::task(&state, found))?;
    Ok(ListTasksResponse { tasks, next_page_token })
}

pub(crate) async fn task(
    manager: &Manager,
    node: NodeId,
    name: &str,
) -> Result<GetTaskResponse, Status> {
    let state = manager.current().await?;
    // Task names contain a dot. Short ID prefixes are refused, because they would allow listing all
    // tasks.
    if !name.contains('.') && name.len() < SHORT {
        let (kind, name) = ("task".to_owned(), escape(name, SHORT));
        return Err(refused(&Rejected::NotFound { kind, name }));
    }
    let task = resolve::task(&state, name)?;
    Ok(GetTaskResponse { task: Some(task_for(&state, node, &task)) })
}

fn check_own_node(
    manager: &Manager,
    state: &State,
    node: NodeId,
    asked: &str,
) -> Result<(), Status> {
    let named = !asked.is_empty();
    if named && resolve::node(state, asked, Some(node)).is_ok_and(|found| found.id == node) {
        return Ok(());
    }
    let own = state.node(manager.node());
    let place = own.map_or_else(
        || "a manager".to_owned(),
        |own| format!("manager {} ({})", own.description.hostname, own.description.address),
    );
    Err(ask_manager(Code::PermissionDenied, "sees only itself and its own tasks", &place))
}

pub(super) fn network_for(state: &State, node: NodeId, found: &Network) -> v1::Network {
    let shown = network::network(state, found);
    let takes_part = state.attachments_to(found.id).any(|attachment| attachment.node == Some(node));
    if takes_part || (shown.endpoints.is_empty() && shown.vips.is_empty()) {
        return shown;
    }
    v1::Network { endpoints: Vec::new(), vips: Vec::new(), members_omitted: true, ..shown }
}

fn task_for(state: &State, node: NodeId, found: &Task) -> v1::Task {
    let shown = task::task(state, found);
    if found.node == Some(node) {
        return shown;
    }
    let status = shown.status.map(|status| v1::TaskStatus {
        state: status.state,
        since: status.since,
        ..v1::TaskStatus::default()
    });
    v1::Task { container: None, attachments: Vec::new(), stuck: None, status, ..shown }
}
