//! Warns of volumes without a name before a command ends the tasks that have them.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use weft_client::{Client, pages};
use weft_operations::volumes::unnamed;
use weft_proto::v1;

use super::{Context, MAX_PARALLEL, notices::warn_of_loss};
use crate::error::Result;

/// Time for the list of tasks. If the managers do not answer, the command itself reports that.
const PATIENCE: Duration = Duration::from_secs(3);

/// Warns of the volumes that the tasks of these services have.
pub(super) async fn of_services(
    client: &Client,
    services: Vec<String>,
    context: &mut Context<'_>,
) -> Result {
    let requests =
        services.into_iter().map(|service| v1::ListTasksRequest { service, ..Default::default() });
    of_tasks(client, requests.collect(), context).await
}

/// Warns of the volumes that the tasks on a node have.
pub(super) async fn of_node(client: &Client, node: &str, context: &mut Context<'_>) -> Result {
    of_tasks(
        client,
        vec![v1::ListTasksRequest { node: node.to_owned(), ..Default::default() }],
        context,
    )
    .await
}

async fn of_tasks(
    client: &Client,
    requests: Vec<v1::ListTasksRequest>,
    context: &mut Context<'_>,
) -> Result {
    let lists = stream::iter(requests).map(|request| async move {
        let list = async { Result::<_>::Ok(pages!(client, "service ps", tasks, request)?) };
        let listed = tokio::time::timeout(PATIENCE, list).await;
        listed.ok().and_then(Result::ok).unwrap_or_default()
    });
    let tasks = lists.buffered(MAX_PARALLEL).concat().await;
    warn_of_loss(unnamed::of_tasks(client, tasks).await, context)
}
