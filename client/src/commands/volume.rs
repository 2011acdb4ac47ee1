//! `weft volume ...`

use tonic::{Code, Status};
use weft_proto::v1;

use super::{
    Context, details,
    filter::Filters,
    prune_filter::{Matching, print_removed},
    reach::is_forbidden,
    style, terminal,
};
use crate::{
    args::{
        ListArgs,
        boolean::boolean,
        volume::{
            VolumeCommand, VolumeCreateArgs, VolumeInspectArgs, VolumePruneArgs, VolumeRmArgs,
        },
    },
    client::{Client, request_id},
    docker,
    error::{CliError, what},
    output::{escape::one_line, list, size::human},
};

/// Shown before the confirmation prompt.
const WARNING: &str =
    "WARNING! This will remove anonymous local volumes not used by at least one container.";
const WARNING_ALL: &str =
    "WARNING! This will remove all local volumes not used by at least one container.";

/// Runs a volume command.
pub async fn run(
    client: &Client,
    command: VolumeCommand,
    context: &mut Context<'_>,
) -> Result<(), CliError> {
    match command {
        VolumeCommand::Create(args) => create(client, args, context).await,
        VolumeCommand::Ls(args) => ls(client, &args, context).await,
        VolumeCommand::Inspect(args) => inspect_volumes(client, &args, context).await,
        VolumeCommand::Rm(args) => rm(client, &args, context).await,
        VolumeCommand::Prune(args) => prune(client, &args, context).await,
    }
}

async fn create(
    client: &Client,
    args: VolumeCreateArgs,
    context: &mut Context<'_>,
) -> Result<(), CliError> {
    let name = args.name.unwrap_or_default();
    let what = match name.as_str() {
        "" => "volume create".to_owned(),
        name => what("volume create", name),
    };
    let (labels, options) = (args.label.into_iter().collect(), args.opt.into_iter().collect());
    let answer = client
        .volumes()
        .create(v1::CreateVolumeRequest { name, labels, options, request_id: request_id() })
        .await;
    let answer = answer.map_err(|status| client.refused(&what, &status))?.into_inner();
    context.line(&one_line(&answer.volume.unwrap_or_default().name))
}

async fn ls(client: &Client, args: &ListArgs, context: &mut Context<'_>) -> Result<(), CliError> {
    let filters = Filters::new(&args.filters, &["dangling", "driver", "label", "name"])?;
    filters.check("dangling", boolean)?;
    let names = filters.pattern("name")?;
    // Sizes take time.
    let sizes = args.format.as_deref().is_some_and(|format| format.contains(".Size"));
    let answer = client
        .call("volume ls", || {
            let mut stub = client.volumes();
            async move { stub.list(v1::ListVolumesRequest { sizes }).await }
        })
        .await?;
    let mut volumes = answer.volumes;
    volumes.retain(|volume| {
        names.matches(&volume.name)
            && filters.word("driver", "local")
            && filters.labels("label", &volume.labels)
            && filters.any("dangling", |value| boolean(value) == Ok(volume.used_by.is_empty()))
    });
    volumes.sort_by(|a, b| a.name.cmp(&b.name));
    let rows: Vec<_> = volumes.iter().map(|volume| docker::volume::row(volume, sizes)).collect();
    list::print(docker::volume::COLUMNS, &rows, style(args), context.out)
}

/// Returns a volume by name.
pub async fn get(client: &Client, name: &str) -> Result<v1::Volume, Status> {
    let answer = client
        .try_call(|| {
            let request = v1::GetVolumeRequest { name: name.to_owned() };
            let mut stub = client.volumes();
            async move { stub.get(request).await }
        })
        .await?;
    Ok(answer.volume.unwrap_or_default())
}

async fn inspect_volumes(
    client: &Client,
    args: &VolumeInspectArgs,
    context: &mut Context<'_>,
) -> Result<(), CliError> {
    details::print(&args.volumes, args.format.as_deref(), context, async |name| {
        let volume = get(client, name).await;
        let volume =
            volume.map_err(|status| client.refused(&what("volume inspect", name), &status))?;
        Ok(docker::volume::inspect(&volume))
    })
    .await
}

async fn rm(
    client: &Client,
    args: &VolumeRmArgs,
    context: &mut Context<'_>,
) -> Result<(), CliError> {
    let force = args.force;
    context
        .each(&args.volumes, |name| async move {
            let request =
                v1::RemoveVolumeRequest { name: name.to_owned(), force, request_id: request_id() };
            let answer = client.volumes().remove(request).await;
            answer.map_err(|status| client.refused(&what("volume rm", name), &status))?;
            Ok(name.to_owned())
        })
        .await
}

async fn prune(
    client: &Client,
    args: &VolumePruneArgs,
    context: &mut Context<'_>,
) -> Result<(), CliError> {
    let only = Matching::new(&args.only, context)?;
    let warning = if args.all { WARNING_ALL } else { WARNING };
    if !args.force && !terminal::confirm(context, warning)? {
        return Ok(());
    }
    let answer = match only {
        Some(only) => only.volumes(client, args.all).await,
        None => client
            .volumes()
            .prune(v1::PruneVolumesRequest { all: args.all, request_id: request_id() })
            .await
            .map(tonic::Response::into_inner),
    };
    let answer = answer.map_err(|status| client.refused("volume prune", &status))?;
    print_removed("Deleted Volumes:", &answer.removed, context)?;
    context.line(&format!("Total reclaimed space: {}", human(answer.reclaimed)))
}

/// Removes unused anonymous volumes for `system prune`. A client that may not change volumes
/// removes none.
pub async fn prune_anonymous(client: &Client) -> Result<v1::PruneVolumesResponse, Status> {
    match client
        .volumes()
        .prune(v1::PruneVolumesRequest { all: false, request_id: request_id() })
        .await
    {
        Ok(answer) => Ok(answer.into_inner()),
        Err(status) if is_forbidden(&status) => Ok(v1::PruneVolumesResponse::default()),
        Err(status) => Err(status),
    }
}

/// Returns the names of the anonymous volumes that only this container uses.
pub async fn anonymous_of(client: &Client, container: &str) -> Result<Vec<String>, Status> {
    let request = v1::GetContainerRequest { container: container.to_owned() };
    let container = client.containers().get(request).await?.into_inner().container;
    let container = container.unwrap_or_default().name;
    let volumes = client.volumes().list(v1::ListVolumesRequest { sizes: false }).await?;
    let volumes = volumes.into_inner().volumes.into_iter();
    let own = |volume: &v1::Volume| volume.anonymous && volume.used_by == [container.as_str()];
    Ok(volumes.filter(own).map(|volume| volume.name).collect())
}

/// Removes a volume that may be gone.
pub async fn remove(client: &Client, name: String) -> Result<(), Status> {
    let request = v1::RemoveVolumeRequest { name, force: true, request_id: request_id() };
    match client.volumes().remove(request).await {
        Err(status) if status.code() != Code::NotFound => Err(status),
        _ => Ok(()),
    }
}
