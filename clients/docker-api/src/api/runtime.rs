//! Processes and resources of containers.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use tonic::{Code, Status};
use weft_docker_types::json::{
    answer::{Top, Updated},
    container::create::Update,
    stats::Stats,
};
use weft_proto::v1;

use super::containers::get;
use crate::{Call, Reply, reply};

const STATS_INTERVAL: Duration = Duration::from_secs(1);

pub async fn pause(call: &Call, name: &str) -> Reply {
    let container = get(call, name).await?.id;
    change!(call, runtime.pause(PauseContainerRequest { container })).await?;
    reply::no_content()
}

pub async fn unpause(call: &Call, name: &str) -> Reply {
    let container = get(call, name).await?.id;
    change!(call, runtime.unpause(PauseContainerRequest { container })).await?;
    reply::no_content()
}

pub async fn rename(call: &Call, name: &str) -> Reply {
    let container = get(call, name).await?.id;
    let name = call.query.text("name").trim_start_matches('/').to_owned();
    change!(call, runtime.rename(RenameContainerRequest { container, name })).await?;
    reply::no_content()
}

pub async fn update(call: &Call, name: &str) -> Reply {
    let mut request = call.body(|body: Update, _| body.into_proto()).await?;
    request.container = get(call, name).await?.id;
    call.client().runtime().update(request).await?;
    reply::json(Updated::default())
}

pub async fn top(call: &Call, name: &str) -> Reply {
    let container = get(call, name).await?.id;
    let ps_args = call.query.text("ps_args").split_whitespace().map(String::from).collect();
    let answer = rpc!(call, runtime.top(TopRequest { container, ps_args })).await?;
    let processes: Vec<_> = answer.processes.into_iter().map(|process| process.values).collect();
    reply::json(Top { titles: answer.titles, processes })
}

async fn sample(call: &Call, id: &str) -> Result<v1::ContainerStats, Status> {
    let mut answer =
        rpc!(call, runtime.stats(StatsRequest { containers: vec![id.into()] })).await?;
    answer.stats.pop().ok_or_else(|| Status::not_found("the container was removed"))
}

pub async fn stats(call: &Call, name: &str) -> Reply {
    let first = sample(call, &get(call, name).await?.id).await?;
    let initial = Stats::new(&first, &v1::ContainerStats::default());
    let later = stream::try_unfold((call.clone(), first), |(call, before)| async move {
        tokio::time::sleep(STATS_INTERVAL).await;
        match sample(&call, &before.id).await {
            Ok(now) => Ok(Some((Stats::new(&now, &before), (call, now)))),
            Err(status) if status.code() == Code::NotFound => Ok(None),
            Err(status) => Err(status),
        }
    });
    match (call.query.flag_or_true("stream"), call.query.flag("one-shot")) {
        (true, _) => reply::lines(stream::iter([Ok(initial)]).chain(later)),
        (false, true) => reply::json(initial),
        (false, false) => reply::lines(later.take(1)),
    }
}
