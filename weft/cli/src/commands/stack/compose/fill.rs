//! Fills new volumes from the directories of a project, before their first task starts.

mod docker;
pub(super) mod left_behind;
#[cfg(target_os = "linux")]
mod pack;

use std::{collections::BTreeSet, io::IsTerminal as _};

use weft_client::{Client, call, request_id};
use weft_docker_types::text::{escape::one_line, size};
use weft_model::stack::{self, SLOT};
use weft_proto::{facts::service::replicas, v1};

use super::mounts::{Directory, mounts_of};
use crate::{
    args::compose::DataFlags,
    commands::{Context, notices::warn, terminal, volume_backup},
    error::{CliError, Result},
};

const WHAT: &str = "--copy-data";

/// Returns the directories to copy. Data is never sent unasked, and never left behind unasked.
pub(super) async fn choose(
    client: &Client,
    mut directories: Vec<Directory>,
    request: &v1::DeployStackRequest,
    flags: DataFlags,
    is_plan: bool,
    context: &mut Context<'_>,
) -> Result<Vec<Directory>> {
    directories.retain(|directory| {
        let mut mounts = request.services.iter().flat_map(mounts_of);
        (directory.is_new || flags.copy_data)
            && directory.has_files
            && mounts.any(|mount| mount.source == directory.volume)
    });
    let mut chosen = Vec::new();
    for directory in directories {
        let shown = one_line(&directory.shown);
        if !directory.is_new || exists(client, &directory.volume).await {
            warn_of_existing(&directory, context)?;
            continue;
        }
        let copies = if flags.no_copy_data {
            false
        } else if is_plan {
            context.line(&format!(
                "{shown}: has files, which --copy-data copies into the new volume"
            ))?;
            continue;
        } else {
            flags.copy_data || ask(&shown, context)?
        };
        if copies {
            chosen.push(directory);
        } else {
            warn(
                &format!("the files in {shown} are not sent to volume {}", directory.volume),
                context,
            )?;
        }
    }
    Ok(chosen)
}

#[derive(Clone, Copy)]
pub(super) struct Options {
    pub flags: DataFlags,
    pub is_plan: bool,
    /// Whether the user has chosen to copy other data, or all.
    pub moves_in: bool,
}

/// Returns the volumes of the local Docker to copy, and names the new volumes that start empty
/// against the user's expectation. `known` are volumes that the cluster has.
pub(super) async fn choose_from_docker(
    client: &Client,
    project: &str,
    request: &v1::DeployStackRequest,
    known: &BTreeSet<String>,
    Options { flags, is_plan, moves_in }: Options,
    context: &mut Context<'_>,
) -> Result<Vec<Directory>> {
    let containers = tokio::sync::OnceCell::new();
    let mut seen = BTreeSet::new();
    let mut chosen = Vec::new();
    for (spec, mount, slot, volume) in volumes(request) {
        let is_plain = mount.volume_options.is_empty() && mount.volume_driver.is_empty();
        if !is_plain
            || mount.volume_labels.contains_key(stack::DIRECTORY)
            || (known.contains(&volume) && !moves_in)
            || !seen.insert(volume.clone())
        {
            continue;
        }
        let path = match mount.volume_labels.contains_key(stack::UNNAMED) {
            _ if flags.no_copy_data => None,
            true => containers
                .get_or_init(|| docker::Containers::of(project))
                .await
                .unnamed_volume(&spec.name, slot, &mount.target),
            false => docker::named_volume(&volume).await,
        };
        // The engine may be on another machine.
        let Some(path) = path.filter(|path| path.try_exists().unwrap_or(true)) else {
            let is_external = stack::name(&mount.volume_labels).is_none();
            if (moves_in || is_external) && !exists(client, &volume).await {
                if is_external && !known.contains(&volume) && !is_on_a_node(client, &volume).await {
                    let hint =
                        format!("correct its name, or create it: weft volume create {volume}");
                    let what = format!("volume {volume}");
                    return Err(
                        CliError::refused(what, "it is external, but no node has it").or_hint(hint)
                    );
                }
                if !is_external {
                    let text =
                        format!("volume {volume} starts empty: no Docker on this machine has it");
                    warn(&text, context)?;
                }
            }
            continue;
        };
        let is_new = !exists(client, &volume).await;
        let shown = format!("Docker's volume at {} of {}", mount.target, spec.name);
        let directory =
            Directory { path, shown, volume, is_new, has_files: true, is_declared: false };
        if !is_new {
            warn_of_existing(&directory, context)?;
        } else if is_plan || !(flags.copy_data || can_ask(context)) {
            // Scripts deploy from machines whose Docker has the volumes of a developer.
            warn(
                &format!(
                    "without --copy-data, the new volume {} does not get the files of {}",
                    directory.volume, directory.shown
                ),
                context,
            )?;
        } else if flags.copy_data || ask(&one_line(&directory.shown), context)? {
            chosen.push(directory);
        }
    }
    Ok(chosen)
}

/// Returns each mount of a volume in each slot, with the name that the volume has there.
fn volumes(request: &v1::DeployStackRequest) -> Vec<(&v1::ServiceSpec, &v1::Mount, u32, String)> {
    let mut all = Vec::new();
    for spec in &request.services {
        for mount in mounts_of(spec).iter().filter(|mount| mount.r#type == "volume") {
            let slots = 1..=replicas(spec).unwrap_or(1).max(1);
            all.extend(
                slots.map(|slot| {
                    (spec, mount, slot, mount.source.replace(SLOT, &format!(".{slot}")))
                }),
            );
        }
    }
    all
}

async fn exists(client: &Client, volume: &str) -> bool {
    let known = crate::commands::binding::locate(client, volume).await;
    // A node reports the removal of a volume only after seconds.
    for node in &known.nodes {
        let found = weft_operations::volumes::get(&client.on_node(node), volume).await;
        if !found.is_err_and(|status| status.code() == tonic::Code::NotFound) {
            return true;
        }
    }
    known.binding.is_some()
}

/// Asks each node, because an empty volume is not reported. One that cannot be asked may have it.
async fn is_on_a_node(client: &Client, volume: &str) -> bool {
    let Ok(nodes) = crate::commands::node::list(client).await else { return true };
    let ask = async |node: &v1::Node| {
        let found = weft_operations::volumes::get(&client.on_node(&node.id), volume).await;
        !found.is_err_and(|status| status.code() == tonic::Code::NotFound)
    };
    futures::future::join_all(nodes.iter().map(ask)).await.contains(&true)
}

fn warn_of_existing(
    Directory { shown, volume, .. }: &Directory,
    context: &mut Context<'_>,
) -> Result {
    let text = format!(
        "{shown} is not copied, because volume {volume} exists; to discard the cluster's data instead: weft compose down, then weft volume rm {volume} on its node"
    );
    warn(&text, context)
}

fn can_ask(context: &Context<'_>) -> bool {
    context.terminal.err && std::io::stdin().is_terminal()
}

fn ask(shown: &str, context: &mut Context<'_>) -> Result<bool> {
    if can_ask(context) {
        let question = format!(
            "{shown} has files. Copy them to the cluster? With no, its volume starts empty. [yes/no] "
        );
        match terminal::line(context, &question)?.to_ascii_lowercase().as_str() {
            "y" | "yes" => return Ok(true),
            "n" | "no" => return Ok(false),
            _ => {}
        }
    }
    let hint = "stop the programs that write them, and deploy with --copy-data; or start without them: --no-copy-data";
    Err(CliError::refused(shown, "has files, and its new volume would be empty").or_hint(hint))
}

/// Creates each volume on the node that the managers would choose for it.
pub(super) async fn copy(
    client: &Client,
    directories: &[Directory],
    request: &v1::DeployStackRequest,
    context: &mut Context<'_>,
) -> Result {
    if directories.is_empty() {
        return Ok(());
    }
    let project =
        request.services.first().and_then(|spec| stack::name(&spec.labels)).unwrap_or_default();
    let paths = Vec::from_iter(directories.iter().map(|directory| directory.path.as_path()));
    if let Some(name) = docker::writer(project, &paths).await {
        let why =
            format!("{name} still runs in Docker, and what it writes from now on would be lost");
        return Err(CliError::refused(WHAT, why).or_hint("docker compose stop"));
    }
    let mut plan = v1::DeployStackRequest {
        plan: true,
        no_start: false,
        no_recreate: false,
        schema_level: weft_proto::convert::level::LEVEL,
        ..request.clone()
    };
    // Only a task gets a node.
    for spec in &mut plan.services {
        spec.schedule = None;
        if replicas(spec) == Some(0) {
            crate::commands::service_spec::scale(spec, 1)?;
        }
    }
    let planned = call!(client, WHAT, stacks.deploy(plan))?;
    let node_of = |directory: &Directory| {
        let unplaced = || {
            CliError::refused(
                &directory.shown,
                "cannot be copied, because its volume gets no single node",
            )
            .or_hint("weft compose up --plan")
        };
        planned.volume_nodes.get(&directory.volume).ok_or_else(unplaced)
    };
    let nodes: Vec<_> = directories.iter().map(node_of).collect::<Result<_>>()?;
    let mut made = Vec::new();
    let result =
        send_all(client, directories.iter().zip(nodes).collect(), request, &mut made, context)
            .await;
    // The next attempt must not mix the files of two moments.
    for (volume, node) in made.into_iter().filter(|_| result.is_err()) {
        let removal = v1::RemoveVolumeRequest {
            name: volume.clone(),
            force: false,
            request_id: request_id(),
        };
        let node = client.on_node(node);
        match call!(&node, volume, volumes.remove(removal)) {
            Ok(_) => context.line(&format!("Removing volume {volume}"))?,
            Err(error) => {
                warn(&format!("volume {volume} stays, and is not copied again: {error}"), context)?
            }
        }
    }
    result
}

/// Adds the name and the node of each volume that it has created to `made`.
async fn send_all<'a>(
    client: &Client,
    places: Vec<(&'a Directory, &'a String)>,
    request: &v1::DeployStackRequest,
    made: &mut Vec<(&'a String, &'a String)>,
    context: &mut Context<'_>,
) -> Result {
    for (directory, node) in places {
        let Directory { shown, volume, .. } = directory;
        let labels = volumes(request)
            .into_iter()
            .find(|(.., name)| name == volume)
            .map(|(_, mount, ..)| mount.volume_labels.clone());
        let archive = pack::start(directory, labels.unwrap_or_default())?;
        let sent = volume_backup::send(&client.on_node(node), shown, volume, (archive, 0), context)
            .await?;
        made.push((volume, node));
        if !sent.kept.is_empty() {
            warn(
                &format!("volume {volume} had files, which are now in volume {}", sent.kept),
                context,
            )?;
        }
        let bind = v1::BindVolumeRequest {
            service: String::new(),
            name: volume.clone(),
            node: node.clone(),
            request_id: request_id(),
            ..Default::default()
        };
        call!(client, shown, bindings.bind(bind))?;
        context.line(&one_line(&format!(
            "{shown}: copied {} into volume {volume}",
            size::human(sent.bytes)
        )))?;
    }
    Ok(())
}

#[cfg(not(target_os = "linux"))]
mod pack {
    use super::{CliError, Directory, Result};

    pub(super) fn start(
        directory: &Directory,
        _: std::collections::BTreeMap<String, String>,
    ) -> Result<Box<dyn std::io::Read + Send>> {
        let hint = "use --no-copy-data, then weft compose cp";
        Err(CliError::refused(
            &directory.shown,
            "can be copied only on Linux, where it has the owners that containers see",
        )
        .or_hint(hint))
    }
}
