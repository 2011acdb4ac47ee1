//! `/tasks`

use std::collections::BTreeMap;

use weft_docker_types::{
    filter::lists::{self, ShownTask},
    json::task::Task,
};
use weft_proto::v1;

use super::services;
use crate::{Call, Reply, Result, filter, reply};

pub async fn get(call: &Call, name: &str) -> Result<v1::Task> {
    let answer = rpc!(call, tasks.get(GetTaskRequest { task: name.into() })).await?;
    Ok(call.visible(answer.task).unwrap_or_default())
}

pub async fn inspect(call: &Call, name: &str) -> Reply {
    reply::json(details(call, name).await?)
}

pub(super) async fn details(call: &Call, name: &str) -> Result<Task> {
    let (task, networks) = (get(call, name).await?, services::networks(call).await?);
    // Tasks outlive their service while they stop.
    let service = services::get(call, &task.service_id).await.ok();
    Ok(Task::for_api(&task, service.as_ref(), &networks))
}

/// Returns the tasks of the services and nodes that the filters name.
async fn candidates(call: &Call) -> Result<BTreeMap<String, v1::Task>> {
    let or_any = |names: Vec<String>| if names.is_empty() { vec![String::new()] } else { names };
    let mut tasks = BTreeMap::new();
    for service in or_any(filter::values(call, "service")?) {
        for node in or_any(filter::values(call, "node")?) {
            let answer =
                rpc!(call, tasks.list(ListTasksRequest { service: service.clone(), node })).await?;
            tasks
                .extend(call.visible(answer.tasks).into_iter().map(|task| (task.id.clone(), task)));
        }
    }
    Ok(tasks)
}

pub async fn list(call: &Call) -> Reply {
    let other_keys = ["_up-to-date", "label", "node", "service"];
    let (matches, filters) = lists::tasks(&call.query.filters()?, &other_keys)?;
    let tasks = candidates(call).await?;
    let (services, networks) = (services::all(call).await?, services::networks(call).await?);
    let services: BTreeMap<_, _> = services.iter().map(|service| (&service.id, service)).collect();
    let values = tasks.values().filter_map(|task| {
        let service = services.get(&task.service_id).copied();
        // The labels of the service count. After its removal, the container's still name the stack.
        let labels = match service.and_then(|service| service.spec.as_ref()) {
            Some(spec) => &spec.labels,
            None => &task.container.as_ref()?.labels,
        };
        let is_current = service.is_some_and(|service| service.spec_version == task.spec_version);
        if !filters.labels("label", labels) || !filters.any("_up-to-date", |_| is_current) {
            return None;
        }
        let shown = Task::for_api(task, service, &networks);
        let (name, desired_state) = (&task.container_name, shown.desired_state);
        matches(ShownTask { id: &shown.id, name, desired_state }).then_some(shown)
    });
    reply::json(Vec::from_iter(values))
}
