//! `weft volume ...`

use tonic::{Code, Status};
use weft_client::{Client, once, request_id, status::is_forbidden};
use weft_docker_types::{
    json::volume::{Binding, Volume},
    text::{
        escape::{one_line, what},
        size::human,
    },
};
use weft_operations::volumes::{get, remove};
use weft_proto::{convert::status::hint_of, v1};

use super::{
    Context, binding, details,
    notices::{each_with_notices, print_notices},
    prune_filter::{Matching, print_removed},
    terminal, volume_backup, volume_list,
};
use crate::{
    args::volume::{
        VolumeCommand, VolumeCreateArgs, VolumeInspectArgs, VolumePruneArgs, VolumeRmArgs,
    },
    error::Result,
};

/// Shown before the confirmation prompt.
const WARNING: &str =
    "WARNING! This will remove anonymous local volumes not used by at least one container.";
const WARNING_ALL: &str =
    "WARNING! This will remove all local volumes not used by at least one container.";

/// Runs a volume command.
pub async fn run(client: &Client, command: VolumeCommand, context: &mut Context<'_>) -> Result {
    match command {
        VolumeCommand::Create(args) => create(client, args, context).await,
        VolumeCommand::Ls(args) => volume_list::ls(client, &args, context).await,
        VolumeCommand::Inspect(args) => inspect_volumes(client, &args, context).await,
        VolumeCommand::Rm(args) => rm(client, &args, context).await,
        VolumeCommand::Backup(args) => volume_backup::backup(client, &args, context).await,
        VolumeCommand::Restore(args) => volume_backup::restore(client, &args, context).await,
        VolumeCommand::Prune(args) => prune(client, &args, context).await,
        VolumeCommand::Bind(args) => binding::bind(client, &args, context).await,
        VolumeCommand::Forget(args) => binding::forget(client, &args, context).await,
        VolumeCommand::Move(args) => {
            if args.target.is_some() {
                let bound = binding::locate(client, &args.volume).await.binding.unwrap_or_default();
                super::unnamed_volumes::of_services(client, bound.services, context).await?;
            }
            super::volume_move::run(client, args, context).await
        }
        VolumeCommand::Moves(args) => super::volume_move::ls(client, &args, context).await,
    }
}

async fn create(client: &Client, args: VolumeCreateArgs, context: &mut Context<'_>) -> Result {
    let name = args.name.unwrap_or_default();
    let what = match name.as_str() {
        "" => "volume create".to_owned(),
        name => what("volume create", name),
    };
    let (labels, options) = (args.label.into_iter().collect(), args.opt.into_iter().collect());
    let (driver, request_id) = (args.driver, request_id());
    let request = v1::CreateVolumeRequest { name, labels, options, driver, request_id };
    let answer = once!(client, &what, volumes.create(request.clone()))?;
    let volume = answer.volume.unwrap_or_default();
    context.line(&one_line(&volume.name))?;
    print_notices(&answer.warnings, context)?;
    let has_options = request.options.is_empty() || request.options == volume.options;
    if has_options && request.labels.iter().all(|(key, it)| volume.labels.get(key) == Some(it)) {
        return Ok(());
    }
    let notice =
        format!("volume {} exists with other options or labels, and keeps them", volume.name);
    print_notices(&[notice], context)
}

async fn inspect_volumes(
    client: &Client,
    args: &VolumeInspectArgs,
    context: &mut Context<'_>,
) -> Result {
    details::print(&args.volumes, args.format.as_deref(), context, async |name| {
        let volume = match get(client, name).await {
            Ok(volume) => volume,
            Err(status) => {
                let status = binding::explain(client, "inspect", name, status).await;
                return Err(client.refused(&what("volume inspect", name), &status).into());
            }
        };
        let binding = if volume.bound { binding::locate(client, name).await.binding } else { None };
        Ok(Volume { binding: binding.map(Binding::new), ..Volume::new(volume) })
    })
    .await
}

async fn rm(client: &Client, args: &VolumeRmArgs, context: &mut Context<'_>) -> Result {
    let remove_one = async |name: &str| {
        // Without force, to learn whether the volume was here.
        let request = v1::RemoveVolumeRequest {
            name: name.to_owned(),
            force: false,
            request_id: request_id(),
        };
        let Err(own) = client.volumes().remove(request).await else { return Ok(Vec::new()) };
        if args.force && own.code() == Code::FailedPrecondition {
            let removed = remove(client, name.to_owned()).await;
            removed.map_err(|status| client.refused(&what("volume rm", name), &status))?;
            return Ok(vec![format!("{}; this node has forgotten the volume", own.message())]);
        }
        let status = binding::explain(client, "rm", name, own).await;
        if !args.force || status.code() != Code::NotFound {
            return Err(client.refused(&what("volume rm", name), &status).into());
        }
        Ok(Vec::from_iter(hint_of(&status).map(|hint| format!("{}: {hint}", status.message()))))
    };
    each_with_notices(&args.volumes, remove_one, context).await
}

async fn prune(client: &Client, args: &VolumePruneArgs, context: &mut Context<'_>) -> Result {
    let only = Matching::new(&args.only, context)?;
    let warning = if args.all { WARNING_ALL } else { WARNING };
    if !args.force && !terminal::confirm(context, warning)? {
        return Ok(());
    }
    let answer = match only {
        Some(only) => only.volumes(client, args.all).await,
        None => {
            let request = v1::PruneVolumesRequest { all: args.all, request_id: request_id() };
            client.volumes().prune(request).await.map(tonic::Response::into_inner)
        }
    };
    let answer = answer.map_err(|status| client.refused("volume prune", &status))?;
    print_pruned(&answer, context)?;
    context.line(&format!("Total reclaimed space: {}", human(answer.reclaimed)))
}

/// Prints the volumes that were removed, and those that were kept because they are bound.
pub fn print_pruned(answer: &v1::PruneVolumesResponse, context: &mut Context<'_>) -> Result {
    print_removed("Deleted Volumes:", &answer.removed, context)?;
    let kept = |name: &String| {
        format!(
            "volume {name} has the data of a service, and stays; to delete it, on that node: weft volume rm {name}"
        )
    };
    print_notices(&answer.bound.iter().map(kept).collect::<Vec<_>>(), context)
}

/// Removes unused anonymous volumes for `system prune`. A client that may not change volumes
/// removes none.
pub async fn prune_anonymous(client: &Client) -> Result<v1::PruneVolumesResponse, Status> {
    let request = v1::PruneVolumesRequest { all: false, request_id: request_id() };
    match client.volumes().prune(request).await {
        Ok(answer) => Ok(answer.into_inner()),
        Err(status) if is_forbidden(&status) => Ok(v1::PruneVolumesResponse::default()),
        Err(status) => Err(status),
    }
}
