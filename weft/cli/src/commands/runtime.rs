//! `weft pause`, `unpause`, `rename`, `update` and `top`.

use weft_client::{Client, request_id};
use weft_docker_types::text::{escape::one_line, table};
use weft_proto::v1;

use super::{Context, containers::on_node, copy, stats};
use crate::{
    args::runtime::{RuntimeVerb, TopArgs, UpdateArgs},
    error::{CliError, Result},
    options::resources::ResourceFlags,
};

pub async fn run(client: &Client, verb: RuntimeVerb, context: &mut Context<'_>) -> Result {
    match verb {
        RuntimeVerb::Cp(args) => copy::cp(client, &args, context).await,
        RuntimeVerb::Stats(args) => stats::stats(client, &args, context).await,
        RuntimeVerb::Pause(args) => {
            context.all(&args.containers, |name| set_paused(client, name, true)).await
        }
        RuntimeVerb::Unpause(args) => {
            context.all(&args.containers, |name| set_paused(client, name, false)).await
        }
        RuntimeVerb::Update(args)
            if args.restart.is_none() && args.resources == ResourceFlags::default() =>
        {
            Err(CliError::usage("update", "at least one option is required"))
        }
        RuntimeVerb::Update(args) => {
            context.each(&args.containers, |name| update(client, name, &args)).await
        }
        RuntimeVerb::Rename { container, new_name: name } => {
            let rename = async |node: Client, container| {
                let request =
                    v1::RenameContainerRequest { container, name, request_id: request_id() };
                node.runtime().rename(request).await
            };
            on_node(client, "rename", &container, rename).await.map(drop)
        }
    }
}

async fn set_paused(client: &Client, name: &str, paused: bool) -> Result<String> {
    let change = async |node: Client, container| {
        let request = v1::PauseContainerRequest { container, request_id: request_id() };
        if paused {
            node.runtime().pause(request).await
        } else {
            node.runtime().unpause(request).await
        }
    };
    on_node(client, if paused { "pause" } else { "unpause" }, name, change).await?;
    Ok(name.to_owned())
}

async fn update(client: &Client, name: &str, args: &UpdateArgs) -> Result<String> {
    let flags = &args.resources;
    let update = async |node: Client, container| {
        let request = v1::UpdateContainerRequest {
            container,
            limits: Some(flags.limits()),
            cgroup: flags.cgroup(),
            restart: args.restart.clone().unwrap_or_default(),
            unlimited_pids: flags.pids_limit.is_some_and(|most| most <= 0),
            unlimited_cpu: flags.cpus == Some(0) || flags.cpu_quota == Some(-1),
            request_id: request_id(),
        };
        node.runtime().update(request).await
    };
    on_node(client, "update", name, update).await?;
    Ok(name.to_owned())
}

pub async fn top(client: &Client, args: TopArgs, context: &mut Context<'_>) -> Result {
    let name = args.container.ok_or_else(|| CliError::usage("top", "a container is required"))?;
    let ps_args = args.ps_options;
    let top = async |node: Client, container| {
        node.runtime().top(v1::TopRequest { container, ps_args }).await
    };
    let answer = on_node(client, "top", &name, top).await?.into_inner();
    let rows =
        [&answer.titles].into_iter().chain(answer.processes.iter().map(|process| &process.values));
    let rows: Vec<_> = rows.map(|row| row.iter().map(|cell| one_line(cell)).collect()).collect();
    Ok(context.out.write_all(table::align(&rows).as_bytes())?)
}
