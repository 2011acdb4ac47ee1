//! The volumes that `down --volumes` deletes.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use weft_client::{Client, call, pages, request_id};
use weft_model::stack::{self, SLOT};
use weft_operations::volumes::cluster;
use weft_proto::v1;

use super::{Plan, Selection, WHAT};
use crate::{
    commands::{
        Context,
        notices::{print_notices, warn},
        service,
        stack::compose::{mounts::mounts_of, names::owner_of, project::Project},
    },
    error::{CliError, Result},
    stack_file::compose_name,
};

/// Time for the nodes to remove the containers of ended tasks, which keep their volumes in use.
const FREE_WITHIN: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(200);

pub(super) struct Choice<'a> {
    pub project: &'a Project,
    pub selection: &'a Selection,
    /// The services of the command line.
    pub named: &'a BTreeSet<String>,
    pub plan: &'a Plan,
    /// Whether volumes with a name in the files stay.
    pub only_unnamed: bool,
}

impl Choice<'_> {
    fn has_service(&self, name: &str) -> bool {
        if self.named.is_empty() { self.selection.has(name) } else { self.named.contains(name) }
    }

    /// Returns `None` for an unnamed volume whose service is unknown.
    fn has_volume(&self, volume: &v1::Volume) -> Option<bool> {
        // Compose deletes no directory that was mounted.
        if stack::name(&volume.labels) != Some(&self.project.name)
            || volume.labels.contains_key(stack::DIRECTORY)
        {
            return Some(false);
        }
        let is_whole = matches!(self.selection, Selection::Whole) && self.named.is_empty();
        if !volume.labels.contains_key(stack::UNNAMED) {
            if self.only_unnamed {
                return Some(false);
            }
            let mut declared = self.project.own_volumes().into_iter();
            return Some(
                declared
                    .any(|(key, name)| name == volume.name && (is_whole || self.is_mounted(key))),
            );
        }
        if is_whole {
            return Some(true);
        }
        let owner = owner_of(&volume.name).or_else(|| {
            let mut members = self.plan.removed().chain(&self.plan.staying);
            let found = members
                .find(|member| member.parent().is_none() && mounts(&member.spec, &volume.name));
            found.map(|member| member.spec.name.as_str())
        });
        owner.map(|name| self.has_service(name))
    }

    /// Returns whether the files give the volume with this key to a chosen service.
    fn is_mounted(&self, volume: &str) -> bool {
        let Project { name, file, .. } = self.project;
        file.root
            .entries_of("services")
            .filter(|(key, _)| self.has_service(&compose_name(name, key)))
            .flat_map(|(_, service)| service.items_of("volumes"))
            .any(|mount| mount.text_of("type") == "volume" && mount.text_of("source") == volume)
    }
}

fn mounts(spec: &v1::ServiceSpec, volume: &str) -> bool {
    let without_slot = volume.rsplit_once('.').map(|(name, _)| name);
    mounts_of(spec).iter().any(|mount| match mount.source.strip_suffix(SLOT) {
        Some(name) => without_slot == Some(name),
        None => mount.source == volume,
    })
}

pub(super) async fn delete(
    client: &Client,
    choice: &Choice<'_>,
    context: &mut Context<'_>,
) -> Result {
    let nodes: Vec<v1::Node> = pages!(client, WHAT, nodes, v1::ListNodesRequest::default())?;
    let (all, unanswered) = cluster::of_nodes(client, nodes, Vec::new(), false).await;
    let others = Vec::from_iter(
        service::all(client, WHAT).await?.into_iter().filter_map(|service| service.spec),
    );
    let deadline = Instant::now() + FREE_WITHIN;
    let mut failed = None;
    for cluster::Listed { volume, node, .. } in all {
        let name = &volume.name;
        let stays = format!("volume {name} stays on {node},");
        let Some(is_chosen) = choice.has_volume(&volume) else {
            warn(&format!("{stays} because its service is unknown; see weft volume rm"), context)?;
            continue;
        };
        if !is_chosen {
            let is_own = stack::name(&volume.labels) == Some(&choice.project.name)
                && !volume.labels.contains_key(stack::DIRECTORY);
            if is_own && !choice.only_unnamed && !volume.labels.contains_key(stack::UNNAMED) {
                warn(&format!("{stays} because no selected service mounts it"), context)?;
            }
            continue;
        }
        if let Some(user) = others.iter().find(|spec| mounts(spec, name)) {
            warn(&format!("{stays} because {} mounts it", user.name), context)?;
            continue;
        }
        match delete_when_free(&client.on_node(&node), name, deadline).await {
            Ok(()) => context.line(&format!("Removing volume {name} on {node}"))?,
            Err(error) => context.go_on(&mut failed, error),
        }
    }
    print_notices(&unanswered, context)?;
    failed.or((!unanswered.is_empty()).then_some(CliError::Reported)).map_or(Ok(()), Err)
}

async fn delete_when_free(node: &Client, name: &str, deadline: Instant) -> Result {
    loop {
        let request = v1::RemoveVolumeRequest {
            name: name.to_owned(),
            force: false,
            request_id: request_id(),
        };
        match call!(node, WHAT, volumes.remove(request)) {
            Ok(_) => return Ok(()),
            Err(_) if Instant::now() < deadline => tokio::time::sleep(POLL).await,
            Err(error) => return Err(error.into()),
        }
    }
}
