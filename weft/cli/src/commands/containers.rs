//! `weft ps` and commands for existing containers.

use std::collections::BTreeSet;

use tonic::Status;
use weft_client::{Client, call, request_id, retry};
use weft_docker_types::{
    json::{self as docker, Trunc},
    protobuf::duration,
    row::Row,
    text::{
        escape::{one_line, what},
        size::human,
    },
};
use weft_operations::{containers::Selection, volumes};
use weft_proto::v1;

use super::{
    Context,
    reach::{Side, of_own, reach, running_task},
    stand_in::refuse_as_id,
    style,
};
use crate::{
    args::{
        container::{KillArgs, PsArgs, StopArgs},
        run::{P2pArgs, PortArgs, RmArgs, WaitArgs},
    },
    error::{CliError, Result},
    output::list,
};

pub async fn ps(client: &Client, args: &PsArgs, context: &mut Context<'_>) -> Result {
    let selection = Selection::new(client, &args.list.filters).await?;
    let most = if args.latest { Some(1) } else { args.last };
    let all = args.all || most.is_some() || selection.includes_stopped();
    let mut containers =
        call!(client, "ps", containers.list(v1::ListContainersRequest { all }))?.containers;
    let here: BTreeSet<String> = containers.iter().map(|container| container.id.clone()).collect();
    containers.retain(|container| selection.matches(container));
    if containers.is_empty() {
        let names = args.list.filters.iter().filter(|(key, _)| key == "name");
        for (_, pattern) in names {
            let task = running_task(client, pattern).await;
            if let Some(task) = task.filter(|task| !here.contains(&task.id)) {
                let (name, node) = (one_line(&task.name), one_line(&task.node_hostname));
                writeln!(context.err, "task {name} runs on node {node}")?;
                writeln!(context.err, "hint: on a manager: weft --node {node} ps")?;
            }
        }
    }
    // Newest first.
    containers.sort_by_key(|container| {
        let created = container.created_at.as_ref().map(|time| (time.seconds, time.nanos));
        (std::cmp::Reverse(created), container.name.clone())
    });
    containers.truncate(most.unwrap_or(usize::MAX));
    let (now, trunc) = ((context.now)(), Trunc::unless(args.list.no_trunc));
    let mut rows: Vec<_> =
        containers.iter().map(|container| docker::container::row(container, now, trunc)).collect();
    if args.size || args.list.format.as_deref().is_some_and(|format| format.contains(".Size")) {
        add_sizes(client, &containers, &mut rows)
            .await
            .map_err(|status| client.refused("ps", &status))?;
    }
    let columns =
        if args.size { docker::container::COLUMNS_WITH_SIZE } else { docker::container::COLUMNS };
    list::print(columns, &rows, style(&args.list), context.out)
}

async fn add_sizes(
    client: &Client,
    containers: &[v1::Container],
    rows: &mut [Row],
) -> Result<(), Status> {
    let usage = client.layers().disk_usage(v1::DiskUsageRequest {}).await?.into_inner();
    let images = client.images().list(v1::ListImagesRequest::default()).await?.into_inner().images;
    for (container, row) in containers.iter().zip(rows) {
        let own = usage.containers.get(&container.id).copied().unwrap_or(0);
        let image = images.iter().find(|image| image.id == container.image_id);
        let whole = own + image.map_or(0, |image| image.size);
        row.fields
            .insert("Size".into(), format!("{} (virtual {})", human(own), human(whole)).into());
    }
    Ok(())
}

/// Returns the stop timeout given by the flags; `None` means that of the container.
fn grace(args: &StopArgs) -> Option<weft_docker_types::protobuf::ProtoDuration> {
    args.timeout.map(|seconds| duration(std::time::Duration::from_secs(seconds.into())))
}

pub async fn stop(client: &Client, args: &StopArgs, context: &mut Context<'_>) -> Result {
    let grace = grace(args);
    context
        .all(&args.containers, |name| async move {
            let (container, request_id) = (name.to_owned(), request_id());
            let request = v1::StopContainerRequest { container, grace, request_id };
            let stop = async |side: Side| match side {
                Side::Node => client.containers().stop(request.clone()).await,
                Side::Cluster => client.task_containers().stop(request.clone()).await,
            };
            refuse_as_id(client, "stop", name).await?;
            let result = reach(client, name, stop).await;
            result.map_err(|status| client.refused(&what("stop", name), &status))?;
            Ok(name.to_owned())
        })
        .await
}

pub async fn kill(client: &Client, args: &KillArgs, context: &mut Context<'_>) -> Result {
    let signal = args.signal;
    context
        .all(&args.containers, |name| async move {
            let (container, request_id) = (name.to_owned(), request_id());
            let request = v1::KillContainerRequest { container, signal, request_id };
            let kill = async |side: Side| match side {
                Side::Node => client.containers().kill(request.clone()).await,
                Side::Cluster => client.task_containers().kill(request.clone()).await,
            };
            refuse_as_id(client, "kill", name).await?;
            let result = reach(client, name, kill).await;
            result.map_err(|status| client.refused(&what("kill", name), &status))?;
            Ok(name.to_owned())
        })
        .await
}

pub async fn restart<'a>(client: &Client, args: &'a StopArgs, context: &mut Context<'_>) -> Result {
    let grace = grace(args);
    let restart = |name: &'a str| async move {
        refuse_as_id(client, "restart", name).await?;
        let container = name.to_owned();
        let request = v1::RestartContainerRequest { container, grace, request_id: request_id() };
        let answer = retry!(client, containers.restart(request)).await;
        of_own(client, "restart", name, answer).await?;
        Ok(name.to_owned())
    };
    context.all(&args.containers, restart).await
}

pub async fn rm<'a>(client: &Client, args: &'a RmArgs, context: &mut Context<'_>) -> Result {
    let remove = |name: &'a str| async move {
        refuse_as_id(client, "rm", name).await?;
        // Without an answer they stay, for `weft volume prune`.
        let anonymous = match args.volumes {
            true => volumes::anonymous_of(client, name).await.unwrap_or_default(),
            false => Vec::new(),
        };
        let (container, force) = (name.to_owned(), args.force);
        let request = v1::RemoveContainerRequest { container, force, request_id: request_id() };
        of_own(client, "rm", name, retry!(client, containers.remove(request)).await).await?;
        for volume in anonymous {
            let removed = volumes::remove(client, volume).await;
            removed.map_err(|status| client.refused(&what("rm", name), &status))?;
        }
        Ok(name.to_owned())
    };
    context.all(&args.containers, remove).await
}

pub async fn wait<'a>(client: &Client, args: &'a WaitArgs, context: &mut Context<'_>) -> Result {
    let wait = |name: &'a str| async move {
        let request = v1::WaitContainerRequest { container: name.to_owned() };
        let answer = client.containers().wait(request).await;
        Ok(of_own(client, "wait", name, answer).await?.into_inner().exit_code.to_string())
    };
    context.all(&args.containers, wait).await
}

/// Returns a container of this node, or of a task on any node.
pub async fn get(client: &Client, name: &str) -> Result<v1::Container, Status> {
    let request = v1::GetContainerRequest { container: name.to_owned() };
    let answer = reach(client, name, async |side| match side {
        Side::Node => client.containers().get(request.clone()).await,
        Side::Cluster => client.task_containers().get(request.clone()).await,
    });
    Ok(answer.await?.into_inner().container.unwrap_or_default())
}

pub async fn port(client: &Client, args: &PortArgs, context: &mut Context<'_>) -> Result {
    let what = what("port", &args.container);
    let container = get(client, &args.container).await;
    let mut ports = container.map_err(|status| client.refused(&what, &status))?.ports;
    ports.sort_by(|a, b| {
        let key = |p: &v1::PortBinding| {
            (p.container_port, p.protocol.clone(), p.host_ip.contains(':'), p.host_port)
        };
        key(a).cmp(&key(b))
    });
    let Some(asked) = &args.port else {
        for port in &ports {
            let to = docker::container::host_address(port);
            context.line(&format!("{}/{} -> {to}", port.container_port, port.protocol))?;
        }
        return Ok(());
    };
    let (number, protocol) = asked.split_once('/').unwrap_or((asked, "tcp"));
    let fits = |port: &&v1::PortBinding| {
        port.container_port.to_string() == number && port.protocol.eq_ignore_ascii_case(protocol)
    };
    let found: Vec<_> = ports.iter().filter(fits).collect();
    if found.is_empty() {
        let why = format!("no public port {number}/{protocol} published");
        return Err(CliError::refused(what, weft_docker_types::text::escape::one_line(&why)));
    }
    for port in found {
        context.line(&docker::container::host_address(port))?;
    }
    Ok(())
}

pub async fn p2p(client: &Client, args: &P2pArgs, context: &mut Context<'_>) -> Result {
    let request = v1::ConnectPairRequest {
        containers: vec![args.first.clone(), args.second.clone()],
        subnet: args.subnet.map(|subnet| subnet.to_string()).unwrap_or_default(),
        request_id: request_id(),
    };
    let answer = call!(client, "p2p", containers.connect_pair(request))?;
    for end in &answer.ends {
        context.line(&format!("{} {} {}", end.container_name, end.interface, end.address))?;
    }
    Ok(())
}

/// Calls `work` with a client for the container's node, and the container's ID.
pub(super) async fn on_node<T>(
    client: &Client,
    command: &str,
    name: &str,
    work: impl AsyncFnOnce(Client, String) -> Result<T, Status>,
) -> Result<T> {
    let refused = |status| CliError::from(client.refused(&what(command, name), &status));
    let container = get(client, name).await.map_err(refused)?;
    let node = if container.node_id.is_empty() {
        client.clone()
    } else {
        client.on_node(&container.node_id)
    };
    work(node, container.id).await.map_err(refused)
}
