//! `/events`, and waiting for a container.

use std::time::Duration;

use futures::{TryStreamExt as _, stream};
use tonic::{Status, Streaming};
use weft_docker_types::{
    json::{
        answer::{Exit, ExitError},
        container::is_stopped,
        event::Event,
    },
    protobuf::timestamp,
};
use weft_proto::v1;

use super::containers::get;
use crate::{Call, Error, Reply, query, reply};

/// Maximum time between the event of an exit and its effect on the state of the container.
const SETTLE_TIME: Duration = Duration::from_secs(2);

pub async fn events(call: &Call) -> Reply {
    let since = call.query.parsed("since", query::time)?.map(timestamp);
    let until = call.query.parsed("until", query::time)?.map(timestamp);
    let filters =
        call.query.filters()?.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let events = rpc!(call, events.events(EventsRequest { since, until, filters })).await?;
    reply::lines(events.map_ok(Event::new))
}

#[derive(Clone, Copy, PartialEq)]
enum Condition {
    NotRunning,
    NextExit,
    Removed,
}

/// Sends the headers as soon as no exit can be missed: `docker run` starts the container only then.
pub async fn wait(call: &Call, name: &str) -> Reply {
    let condition = match call.query.text("condition") {
        "" | "not-running" => Condition::NotRunning,
        "next-exit" => Condition::NextExit,
        "removed" => Condition::Removed,
        _ => return Err(Error::invalid("condition: expected not-running, next-exit or removed")),
    };
    let asked = timestamp(jiff::Timestamp::now());
    let container = get(call, name).await?;
    let is_removed = container.run.as_ref().is_some_and(|run| run.auto_remove);
    // The state lags behind the events, so a container that seems to run may have ended before.
    let (condition, since) = match condition {
        Condition::NotRunning if is_stopped(&container) => {
            return reply::json(Exit { code: container.exit_code.unwrap_or(0), error: None });
        }
        Condition::NotRunning if is_removed => (Condition::Removed, container.created_at),
        Condition::Removed => (condition, container.created_at),
        _ if container.status == "running" => (condition, container.started_at),
        _ => (condition, Some(asked)),
    };
    let filters = vec!["type=container".to_owned(), format!("container={}", container.id)];
    let events = rpc!(call, events.events(EventsRequest { since, filters })).await?;
    let call = call.clone();
    reply::lines(stream::once(async move {
        Ok(match until(&call, container, condition, events).await {
            Ok(code) => Exit { code, error: None },
            Err(status) => {
                Exit { code: -1, error: Some(ExitError { message: status.message().into() }) }
            }
        })
    }))
}

async fn until(
    call: &Call,
    container: v1::Container,
    condition: Condition,
    events: Streaming<v1::Event>,
) -> Result<i32, Status> {
    let last = container.exit_code.unwrap_or(0);
    if condition == Condition::Removed {
        return exit_code(events, "destroy", last).await;
    }
    let stopped =
        || rpc!(call, containers.wait(WaitContainerRequest { container: container.id.clone() }));
    let code = tokio::select! {
        // Fails for the container of a task, and does not return for one that is restarted.
        Ok(end) = stopped(), if condition == Condition::NotRunning => return Ok(end.exit_code),
        code = exit_code(events, "die", last) => code?,
    };
    // The client's next request must find the container stopped, unless it is restarted.
    let _ = tokio::time::timeout(SETTLE_TIME, stopped()).await;
    Ok(code)
}

/// Waits for an action or the container's removal, and returns the exit code at that time.
async fn exit_code(
    mut events: Streaming<v1::Event>,
    action: &str,
    mut code: i32,
) -> Result<i32, Status> {
    while let Some(event) = events.message().await? {
        if event.action == "die" {
            code =
                event.attributes.get("exitCode").and_then(|code| code.parse().ok()).unwrap_or(code);
        }
        if event.action == action || event.action == "destroy" {
            return Ok(code);
        }
    }
    Err(Status::unavailable("the daemon is shutting down"))
}
