//! The task that stands in for a service where a command takes a container.

use std::time::Duration;

use tonic::Code;
use weft_client::{Client, Error};
use weft_docker_types::{json as docker, text::escape::what};
use weft_proto::{
    convert::status::hinted,
    facts::task::{runs, state_of},
    v1,
};

/// Timeout for the managers; without them, the name is taken for that of a container.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the ID of a task if `name` is that of a service and of no container, otherwise `name`.
pub(super) async fn container(client: &Client, name: String) -> String {
    // The names of tasks contain a dot, and those of services never do.
    if name.is_empty() || name.contains('.') {
        return name;
    }
    let request = v1::GetContainerRequest { container: name.clone() };
    let may_be_service = match client.containers().get(request).await {
        // A name such as `db` can also begin one ID, or several.
        Ok(found) => found.into_inner().container.is_some_and(|found| {
            found.name != name && found.id.starts_with(&name) && name.len() < docker::SHORT_ID
        }),
        Err(status) => {
            matches!(status.code(), Code::NotFound | Code::InvalidArgument)
                || weft_client::status::is_forbidden(&status)
        }
    };
    if may_be_service { task(client, &name).await.map_or(name, |task| task.id) } else { name }
}

/// Refuses the name of a service, such as `db`, that would pass for the start of a container's ID.
pub(super) async fn refuse_as_id(client: &Client, command: &str, name: &str) -> Result<(), Error> {
    let may_be_id =
        name.len() < docker::SHORT_ID && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !may_be_id || container(client, name.to_owned()).await == name {
        return Ok(());
    }
    let hint = task(client, name).await.map(|task| hint(name, &task));
    let status = hinted(Code::NotFound, format!("no such container: {name}"), hint.as_deref());
    Err(client.refused(&what(command, name), &status))
}

pub(super) fn hint(service: &str, task: &v1::Task) -> String {
    format!("{service} is a service; did you mean its task {}?", task.name)
}

/// Returns the first running task of the service with exactly this name, or else its last one that
/// has had a node.
pub(super) async fn task(client: &Client, service: &str) -> Option<v1::Task> {
    let mut tasks = tokio::time::timeout(TIMEOUT, tasks(client, service)).await.ok()?;
    tasks.retain(|task| {
        task.service_name.eq_ignore_ascii_case(service) || task.service_id == service
    });
    docker::task::sort(&mut tasks);
    let has_started = |task: &v1::Task| state_of(task) >= v1::TaskState::Starting;
    tasks.into_iter().min_by_key(|task| (!runs(task), !task.node_down, !has_started(task)))
}

async fn tasks(client: &Client, service: &str) -> Vec<v1::Task> {
    let list = async |node: &str| {
        let (service, node) = (service.to_owned(), node.to_owned());
        let request = v1::ListTasksRequest { service, node, ..Default::default() };
        client.tasks().list(request).await.map(|answer| answer.into_inner().tasks)
    };
    match list("").await {
        Ok(tasks) => tasks,
        // A worker sees its own tasks, and others only by their names.
        Err(status) if status.code() == Code::PermissionDenied => {
            let request = v1::GetTaskRequest { task: format!("{service}.1") };
            let first = client.tasks().get(request).await.ok().and_then(|it| it.into_inner().task);
            let mut own = list("self").await.unwrap_or_default();
            if !own.iter().any(runs) {
                own.extend(first);
            }
            own
        }
        Err(_) => Vec::new(),
    }
}
