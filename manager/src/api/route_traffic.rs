//! The counts and the last requests of routes, from all edges.

use std::{collections::BTreeSet, time::Duration};

use tonic::Status;
use weft_model::{Node, State, Task, Time, object::StackRelease, stack};
use weft_proto::{
    Message as _,
    convert::{port::short_list, status::refused, value},
    v1::{self, agent_service_client::AgentServiceClient},
};

use crate::{manager::Manager, shared::edges::task_of};

const TAIL_MAX: u32 = 10_000;
/// Size of the requests in an answer. gRPC implementations accept 4 MiB by default.
const BYTES_MAX: usize = 3 << 20;
const PATIENCE: Duration = Duration::from_secs(5);

/// Adds the counts to routes. Returns a notice if they are incomplete.
pub(super) async fn add_stats(manager: &Manager, routes: &mut [v1::Route]) -> Option<String> {
    let (mut answers, state) = (manager.core.edge_stats().await, manager.view());
    for route in routes {
        let name = &route.spec.as_ref()?.name;
        for stats in answers.given.iter_mut().filter_map(|(_, it)| it.routes.remove(name)) {
            let tasks = stats
                .tasks
                .iter()
                .filter_map(|(id, it)| Some((task_of(&state, id)?.id.to_string(), *it)));
            *route.stats.get_or_insert_default() +=
                v1::RouteStats { tasks: tasks.collect(), ..stats };
        }
    }
    notice(&answers.missing)
}

pub(super) async fn logs(
    manager: &Manager,
    mut request: v1::RouteLogsRequest,
) -> Result<v1::RouteLogsResponse, Status> {
    let state = manager.current().await?;
    for name in &mut request.routes {
        *name = state.route(name).map_err(|error| refused(&error))?.1.to_string();
    }
    if manager.grant().is_some() && request.routes.is_empty() {
        request.routes = state.routes().map(|(_, it)| it.to_string()).collect();
    }
    request.tail = if request.tail == 0 { TAIL_MAX } else { request.tail.min(TAIL_MAX) };
    request.sample = false;
    let mut after = std::mem::take(&mut request.after);
    let call = |node: &Node, channel| {
        let since = after.get(&node.id.to_string()).copied().or(request.since);
        let request = v1::RouteLogsRequest { since, ..request.clone() };
        async {
            AgentServiceClient::new(channel)
                .max_decoding_message_size(4 * BYTES_MAX)
                .edge_logs(request)
                .await
        }
    };
    let serves = |node: &Node| node.is_edge() && state.routes().next().is_some();
    let (answers, mut requests) =
        (manager.core.ask_nodes(PATIENCE, serves, call).await, Vec::new());
    for (node, answer) in answers.given {
        after.extend(answer.requests.last().and_then(|it| Some((node.id.to_string(), it.time?))));
        let visible = answer
            .requests
            .into_iter()
            .filter(|request| manager.grant().is_none() || was_for_present_holder(&state, request));
        requests.extend(visible.map(|it| v1::RoutedRequest {
            node_hostname: node.description.hostname.clone(),
            task: task_of(&state, &it.task).map(Task::name).unwrap_or_default(),
            ..it
        }));
    }
    requests.sort_by_key(|it| it.time.map(|time| (time.seconds, time.nanos)));
    let mut bytes = 0;
    let kept = requests.iter().rev().take(request.tail as usize).take_while(|it| {
        bytes += it.encoded_len();
        bytes < BYTES_MAX
    });
    requests.drain(..requests.len() - kept.count());
    Ok(v1::RouteLogsResponse { requests, notices: Vec::from_iter(notice(&answers.missing)), after })
}

/// Returns whether a request came when its route was already that of the stack which has it now.
/// The edges remember requests by the route's name, which another stack may have had.
fn was_for_present_holder(state: &State, request: &v1::RoutedRequest) -> bool {
    let Ok((target, route)) = state.route(&request.route) else { return false };
    let Some(service) = target.service else { return false };
    let has_route = |release: &&StackRelease| {
        let mut routes = release.services.iter().flat_map(|spec| &spec.routes);
        routes.any(|other| other.host == route.host && other.path == route.path)
    };
    let releases = stack::name(&service.spec.labels).map(|stack| state.stack_releases(stack));
    let held = releases.unwrap_or_default().iter().rev().take_while(has_route);
    let since = held.map(|release| release.time).fold(service.meta.updated, Time::min);
    // A user's view has only the user's tasks.
    task_of(state, &request.task).is_some()
        || request.time.is_some_and(|time| value::time(&time) >= since)
}

fn notice(missing: &BTreeSet<String>) -> Option<String> {
    let names = short_list(missing);
    (!names.is_empty()).then(|| format!("the requests at {names} are missing: no answer"))
}
