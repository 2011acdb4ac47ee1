//! Containers from `create` to their removal.

use std::time::Duration;

use http::StatusCode;
use tonic::{Code, Status};
use weft_docker_types::{
    json::{
        answer::{Created, Pruned},
        container::{create::Create, details::Container, is_stopped},
    },
    protobuf::{ProtoDuration, duration},
    values,
};
use weft_operations::{images::other_platform, volumes};
use weft_proto::{convert::status::is_missing_image, v1};

use super::containers::{self, get};
use crate::{Call, Error, Reply, Result, filter, reply};

pub async fn create(call: &Call) -> Reply {
    let (mut spec, mut warnings) = call.body_with_warnings(Create::into_proto).await?;
    call.query.text("name").trim_start_matches('/').clone_into(&mut spec.name);
    let image = spec.container.as_ref().map_or("", |container| &container.image);
    if let Some(platform) = call.query.parsed("platform", values::platform)?
        && let Some(other) = other_platform(call.client(), image, &platform).await
    {
        return Err(Error::no_such("image", &format!("{image} for {platform}, only for {other}")));
    }
    let (spec, platform_chosen) = (Some(spec), !call.query.text("platform").is_empty());
    let answer =
        change!(call, containers.create(CreateContainerRequest { spec, platform_chosen })).await;
    let answer = answer.map_err(|status| match status.code() {
        // Clients take 404 for a missing image, and pull it.
        Code::NotFound if !is_missing_image(&status) => Error::invalid(Error::from(status).message),
        _ => status.into(),
    })?;
    warnings.extend(answer.warnings);
    reply::created(Created { id: answer.container_id, warnings: Some(warnings), warning: None })
}

pub async fn start(call: &Call, name: &str) -> Reply {
    // Before version 1.24, this request had settings.
    call.body(|(), _| ()).await?;
    let v1::Container { id, status, run, .. } = get(call, name).await?;
    if status == "running" {
        return reply::empty(StatusCode::NOT_MODIFIED);
    }
    let start = change!(call, containers.start(StartContainerRequest { container: id.clone() }));
    let Err(failure) = start.await else { return reply::no_content() };
    if run.is_some_and(|run| run.auto_remove) {
        // The client waits for the removal. The daemon may have been faster.
        let _ = remove_one(call, &id, false).await;
    }
    Err(not_started(failure))
}

/// Adds the words from which the docker command derives its exit code.
fn not_started(status: Status) -> Error {
    let words = match weft_client::status::exit_code(&status) {
        Some(126) => "permission denied",
        Some(127) => "executable file not found",
        _ => return status.into(),
    };
    match status.message() {
        message if message.contains(words) => Error::invalid(message),
        message => Error::invalid(format!("{words}: {message}")),
    }
}

/// Returns the time between the stop signal and KILL, if the request has one.
fn grace(call: &Call) -> Result<Option<ProtoDuration>> {
    if !call.query.text("signal").is_empty() {
        return Err(Error::unsupported("another signal than the container's StopSignal"));
    }
    let seconds = call.query.parsed("t", values::seconds)?;
    Ok(seconds.map(|seconds| duration(Duration::from_secs(seconds.into()))))
}

pub async fn stop(call: &Call, name: &str) -> Reply {
    let grace = grace(call)?;
    let found = get(call, name).await?;
    let status = if is_stopped(&found) { StatusCode::NOT_MODIFIED } else { StatusCode::NO_CONTENT };
    // A container that looks stopped may be starting.
    change!(call, containers.stop(StopContainerRequest { container: found.id, grace })).await?;
    reply::empty(status)
}

pub async fn restart(call: &Call, name: &str) -> Reply {
    let (grace, container) = (grace(call)?, get(call, name).await?.id);
    change!(call, containers.restart(RestartContainerRequest { container, grace })).await?;
    reply::no_content()
}

pub async fn kill(call: &Call, name: &str) -> Reply {
    let signal = call.query.parsed("signal", values::signal)?.unwrap_or(0);
    let container = get(call, name).await?.id;
    change!(call, containers.kill(KillContainerRequest { container, signal })).await?;
    reply::no_content()
}

async fn remove_one(call: &Call, id: &str, force: bool) -> std::result::Result<(), Status> {
    let container = id.to_owned();
    change!(call, containers.remove(RemoveContainerRequest { container, force })).await.map(drop)
}

pub async fn remove(call: &Call, name: &str) -> Reply {
    if call.query.flag("link") {
        return Err(Error::unsupported("the removal of a link"));
    }
    let container = get(call, name).await?;
    let volumes = match call.query.consent("v")? {
        true => volumes::anonymous_of(call.client(), &container.id).await?,
        false => Vec::new(),
    };
    let force = call.query.consent("force")?;
    if !force && container.status != "removing" && !is_stopped(&container) {
        // Clients look for these words.
        return Err(Error::conflict(format!(
            "cannot remove container \"/{}\": container is {}: stop the container before removing or \
             force remove",
            container.name, container.status
        )));
    }
    remove_one(call, &container.id, force).await?;
    for name in volumes {
        filter::pruned(volumes::remove(call.client(), name).await)?;
    }
    reply::no_content()
}

pub async fn prune(call: &Call) -> Reply {
    let mut stopped = containers::all(call, true).await?;
    stopped.retain(|container| is_stopped(container) && container.service_id.is_empty());
    let selection = filter::of_prune(call, &[])?;
    stopped.retain(|container| selection.matches(&container.labels, container.created_at));
    let sizes = super::sizes::Sizes::measure(call).await?;
    let (mut removed, mut reclaimed) = (Vec::new(), 0);
    for Container { id, image, .. } in stopped.iter().map(Container::new) {
        if filter::pruned(remove_one(call, &id, false).await)?.is_some() {
            reclaimed += sizes.container(&id, &image).own.unwrap_or(0);
            removed.push(id);
        }
    }
    reply::json(Pruned {
        containers: Some(removed),
        reclaimed: Some(reclaimed),
        ..Pruned::default()
    })
}
