//! `weft trace`: shows each hop of a connection, and where it stops.

use weft_proto::v1;

use super::{
    Context,
    containers::{self, on_node},
};
use crate::{
    args::trace::TraceArgs,
    client::Client,
    docker,
    error::CliError,
    output::{escape::one_line, table::align},
};

pub async fn trace(
    client: &Client,
    args: &TraceArgs,
    context: &mut Context<'_>,
) -> Result<(), CliError> {
    let ((destination, port), ipv6) = (args.destination.clone(), args.ipv6);
    let ask = async |node: Client, container| {
        let request = v1::TraceRequest { container, destination, port: port.into(), ipv6 };
        node.traces().trace(request).await
    };
    let task = task_of_service(client, &args.container).await;
    let source = task.as_ref().unwrap_or(&args.container);
    let hops = on_node(client, "trace", source, ask).await?.into_inner().hops;
    let row = |hop: &v1::TraceHop| {
        let result = if hop.failed { "STOPS" } else { "ok" };
        vec![result.to_owned(), one_line(&hop.kind), one_line(&hop.text)]
    };
    write!(context.out, "{}", align(&hops.iter().map(row).collect::<Vec<_>>()))?;
    match hops.into_iter().find(|hop| hop.failed) {
        Some(hop) => Err(CliError::refused("trace", hop.text).or_hint(hop.hint)),
        None => Ok(()),
    }
}

/// Returns the ID of the first running task of the service `name`, unless that names a container.
async fn task_of_service(client: &Client, name: &str) -> Option<String> {
    if name.is_empty() || containers::get(client, name).await.is_ok() {
        return None;
    }
    let request = v1::ListTasksRequest { service: name.to_owned(), ..Default::default() };
    let mut tasks = client.tasks().list(request).await.ok()?.into_inner().tasks;
    docker::task::sort(&mut tasks);
    let runs = |task: &v1::Task| docker::task::state_of(task) == v1::TaskState::Running;
    tasks.into_iter().find(runs).map(|task| task.id)
}
