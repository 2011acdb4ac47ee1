//! Finds containers that may run on another node: asks this node first, then the managers, which
//! forward calls for a task's container to its node.

use std::time::Duration;

use tonic::{Code, Status};
use weft_client::{Client, Error, status::is_forbidden};
use weft_docker_types::text::escape::what;
use weft_proto::{
    convert::{
        details::reason_of,
        reason::Reason,
        status::{elsewhere, has_no_cluster, hinted, is_not_manager, place_of, with_place},
    },
    v1,
};

/// Timeout for an answer that only adds a hint to a command that needs no manager.
const HINT_TIMEOUT: Duration = Duration::from_secs(2);

/// The service to call for a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// `ContainerService`, for containers of this node.
    Node,
    /// `TaskContainerService`, for containers of tasks on any node.
    Cluster,
}

/// Calls `ask` on the side that has the container.
///
/// # Errors
/// The status of the side that has the container, or of this node if neither has it.
pub async fn reach<T>(
    client: &Client,
    name: &str,
    ask: impl AsyncFn(Side) -> Result<T, Status>,
) -> Result<T, Status> {
    let side = preferred_side(client, name).await;
    let own = match ask(side).await {
        Err(status) if side == Side::Node && is_absent(&status) => status,
        answer => return answer,
    };
    find(client, name, &own).await?;
    match ask(Side::Cluster).await {
        Err(status) if has_no_cluster(&status) => Err(own),
        Err(status) if is_not_manager(&status) => Err(with_place_of(own, &status)),
        answer => answer,
    }
}

/// Returns the side to ask first. A task that was moved may have left a stopped container here; the
/// task name then refers to the running one.
pub async fn preferred_side(client: &Client, name: &str) -> Side {
    // Task names always contain a dot.
    if !name.contains('.') {
        return Side::Node;
    }
    let request = v1::GetContainerRequest { container: name.to_owned() };
    let Ok(own) = client.containers().get(request).await else { return Side::Node };
    let own = own.into_inner().container.unwrap_or_default();
    let ended = matches!(own.status.as_str(), "exited" | "dead");
    if own.task_name != name || !ended {
        return Side::Node;
    }
    let request = v1::GetTaskRequest { task: name.to_owned() };
    let Ok(task) = client.tasks().get(request).await else { return Side::Node };
    let task = task.into_inner().task.unwrap_or_default();
    let runs = task.status.as_ref().is_some_and(|s| s.state() == v1::TaskState::Running);
    if runs && task.id != own.id && task.container.is_some() { Side::Cluster } else { Side::Node }
}

/// Checks that the managers know a task of this name and allow access to it. `own` is the status of
/// this node.
async fn find(client: &Client, name: &str, own: &Status) -> Result<(), Status> {
    let request = v1::GetTaskRequest { task: name.to_owned() };
    match client.tasks().get(request).await {
        Ok(answer) => {
            let task = answer.into_inner().task.unwrap_or_default();
            if task.container.is_some() { Ok(()) } else { Err(task_elsewhere(client, &task).await) }
        }
        // Without a leader, the connected manager may still know the task's node.
        Err(status) if status.code() == Code::Unavailable => Ok(()),
        Err(status) if is_forbidden(own) => {
            let request = v1::GetContainerRequest { container: name.to_owned() };
            match client.containers().get(request).await {
                // This client may see the container, but not do this with it.
                Ok(_) => Err(own.clone()),
                Err(absent) if absent.code() == Code::NotFound => Err(absent),
                Err(_) => Err(status),
            }
        }
        Err(status) => Err(match service_hint(client, name, &status).await {
            Some(hint) => hinted(own.code(), own.message(), Some(&hint)),
            None => with_place_of(own.clone(), &status),
        }),
    }
}

/// Names a task if the managers know no task `name`, but such a service.
async fn service_hint(client: &Client, name: &str, status: &Status) -> Option<String> {
    if status.code() != Code::NotFound || name.is_empty() || name.contains('.') {
        return None;
    }
    let task = super::stand_in::task(client, name).await?;
    Some(super::stand_in::hint(name, &task))
}

/// Returns the error of a worker for a task on another node.
pub async fn task_elsewhere(client: &Client, task: &v1::Task) -> Status {
    let name = &task.name;
    if task.node_id.is_empty() {
        let hint =
            "the task is waiting for a node: run weft service ps on a manager for the reason";
        let message = format!("task {name} has no container yet");
        return hinted(Code::FailedPrecondition, message, Some(hint));
    }
    let info = client.cluster().info(v1::InfoRequest {}).await;
    let managers = info.map(|info| info.into_inner().managers).unwrap_or_default();
    let manager = managers.first().map(|at| format!(", or on a manager ({at})"));
    let node = &task.node_hostname;
    let place = format!("node {node}{}", manager.unwrap_or_default());
    elsewhere(Code::FailedPrecondition, format!("task {name} runs on node {node}"), &place)
}

/// Returns the running task that a pattern such as `^web\.1$` names, if the managers answer soon.
pub async fn running_task(client: &Client, pattern: &str) -> Option<v1::Task> {
    let name = pattern.trim_start_matches(['^', '/']).trim_end_matches('$').replace("\\.", ".");
    // Task names always contain a dot.
    if !name.contains('.') {
        return None;
    }
    let mut tasks = client.tasks();
    let asked = tokio::time::timeout(HINT_TIMEOUT, tasks.get(v1::GetTaskRequest { task: name }));
    let task = asked.await.ok()?.ok()?.into_inner().task?;
    let runs = task.status.as_ref().is_some_and(|s| s.state() == v1::TaskState::Running);
    runs.then_some(task)
}

/// Returns whether only the node of a task, or a manager, answers the call.
pub fn is_task_elsewhere(status: &Status) -> bool {
    reason_of(status) == Some(Reason::OtherNode) && !is_not_manager(status)
}

/// Explains why a command that only works on this node's own containers failed: if the name is that
/// of a task, its service manages it.
pub async fn explain(client: &Client, name: &str, own: Status) -> Status {
    if own.code() != Code::NotFound {
        return own;
    }
    let request = v1::GetTaskRequest { task: name.to_owned() };
    let Ok(answer) = client.tasks().get(request).await else { return own };
    let task = answer.into_inner().task.unwrap_or_default();
    let message =
        format!("{} is a task of service {}, which manages it", task.name, task.service_name);
    let hint = format!("weft service update --force {}", task.service_name);
    hinted(Code::FailedPrecondition, message, Some(&hint))
}

/// Converts the answer to a command that only works on this node's own containers.
pub async fn of_own<T>(
    client: &Client,
    command: &str,
    name: &str,
    answer: Result<T, Status>,
) -> Result<T, Error> {
    match answer {
        Ok(answer) => Ok(answer),
        Err(status) => {
            Err(client.refused(&what(command, name), &explain(client, name, status).await))
        }
    }
}

fn is_absent(status: &Status) -> bool {
    status.code() == Code::NotFound || is_forbidden(status)
}

/// Adds the place named by `other`, if any, to `status`.
fn with_place_of(status: Status, other: &Status) -> Status {
    match place_of(other) {
        Some(place) => with_place(status, &place),
        None => status,
    }
}
