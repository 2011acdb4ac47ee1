//! Lists and details of containers.

use std::cmp::Reverse;

use jiff::Timestamp;
use serde_json::{Value, to_value};
use tonic::Code;
use weft_docker_types::json::{
    Trunc,
    container::{details::Summary, is_stopped},
    endpoint::FixedAddresses,
    of_family,
    process::signal_name,
};
use weft_operations::containers::{Selection, details};
use weft_proto::v1;

use super::sizes::Sizes;
use crate::{Call, Error, Reply, Result, reply};

pub async fn get(call: &Call, name: &str) -> Result<v1::Container> {
    match rpc!(call, containers.get(GetContainerRequest { container: name.into() })).await {
        Ok(answer) => Ok(call.visible(answer.container).unwrap_or_default()),
        Err(status) if status.code() == Code::NotFound => Err(Error::no_such("container", name)),
        Err(status) => Err(status.into()),
    }
}

pub async fn running(call: &Call, name: &str) -> Result<v1::Container> {
    let container = get(call, name).await?;
    match container.status.as_str() {
        "running" => Ok(container),
        status => Err(Error::conflict(format!("container {name} is not running: it is {status}"))),
    }
}

/// Returns the containers, the newest first.
pub async fn all(call: &Call, stopped: bool) -> Result<Vec<v1::Container>> {
    let answer = rpc!(call, containers.list(ListContainersRequest { all: stopped })).await?;
    let mut containers = call.visible(answer.containers);
    containers.sort_by_key(|one| Reverse(one.created_at.map(|time| (time.seconds, time.nanos))));
    Ok(containers)
}

pub async fn list(call: &Call) -> Reply {
    let mut filters = call.query.filters()?;
    for key in ["since", "before"].into_iter().filter(|key| !call.query.text(key).is_empty()) {
        filters.push((key.into(), call.query.text(key).into()));
    }
    let selection = Selection::new(call.client(), &filters).await?;
    let limit = call.query.number::<isize>("limit")?.filter(|limit| *limit > 0);
    let stopped = call.query.flag("all") || limit.is_some() || selection.includes_stopped();
    let mut containers = all(call, stopped).await?;
    containers
        .retain(|container| selection.matches(container) && (stopped || !is_stopped(container)));
    containers.truncate(limit.map_or(usize::MAX, isize::unsigned_abs));
    reply::json(summaries(&containers, Sizes::if_asked(call).await?.as_ref()))
}

pub fn summaries(containers: &[v1::Container], sizes: Option<&Sizes>) -> Vec<Summary> {
    let summary = |container| {
        let summary = Summary::new(container, Timestamp::now());
        let size = sizes.map(|sizes| sizes.container(&summary.id, &summary.image_id));
        Summary { size: size.unwrap_or_default(), ..summary }
    };
    containers.iter().map(summary).collect()
}

/// Returns what Docker calls aliases: those that were given, then the short ID. `DNSNames` has all
/// names.
fn aliases(container: &v1::Container, network: &str) -> Vec<String> {
    let endpoints = container.run.iter().flat_map(|run| &run.networks);
    let given = endpoints.filter(|it| it.network == network).flat_map(|it| &it.aliases);
    let short = Trunc::Yes.id(&container.id);
    given.filter(|alias| **alias != short).chain([&short]).cloned().collect()
}

pub async fn inspect(call: &Call, name: &str) -> Reply {
    let container = get(call, name).await?;
    let mut shown = details(call.client(), &container).await;
    // Clients have usually sent the name.
    if let Some(name) = shown.config.stop_signal.parse().ok().and_then(signal_name) {
        shown.config.stop_signal = name.into();
    }
    // In Docker, these are null unless they were set.
    let host = &mut shown.host_config;
    host.init = host.init.filter(|_| container.spec.iter().any(|it| it.init || it.init_declined));
    host.limits.pids_limit = host.limits.pids_limit.filter(|limit| *limit != 0);
    for (network, endpoint) in &mut shown.network_settings.networks.0 {
        if !matches!(network.as_str(), "bridge" | "host" | "none") {
            endpoint.aliases = aliases(&container, network);
        }
        // Tools that replace a container take its fixed addresses from here.
        let mut given = container.run.iter().flat_map(|run| &run.networks);
        if let Some(given) = given.rfind(|it| it.network == *network && !it.addresses.is_empty()) {
            let [v4, v6] = [false, true].map(|v6| of_family(&given.addresses, v6).to_owned());
            endpoint.ipam_config = Some(FixedAddresses { v4, v6 });
        }
    }
    if let Some(sizes) = Sizes::if_asked(call).await? {
        shown.size = sizes.container(&shown.id, &shown.image);
    }
    // With the ID of a task, `docker exec` asks here for its container, and `docker inspect` for itself.
    if weft_docker_types::json::task::swarm_task_id(&container.id).starts_with(name)
        && !container.id.starts_with(name)
        && let Ok(task) = super::tasks::details(call, &container.id).await
        && let (Ok(Value::Object(mut both)), Ok(Value::Object(task))) =
            (to_value(&shown), to_value(task))
    {
        both.extend(task);
        return reply::json(both);
    }
    reply::json(shown)
}
