//! `weft volume ls`: the volumes of one node, or on a manager those of all.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::time::timeout;
use weft_client::{Client, call};
use weft_docker_types::{filter::Filters, json::volume as docker, values::boolean};
use weft_proto::v1;

use super::{Context, binding, node, notices::print_notices, style};
use crate::{args::volume::VolumeLsArgs, error::Result, output::list};

/// Time for a node's answer. A plugin may take three seconds of it.
const PATIENCE: Duration = Duration::from_secs(8);
const PARALLEL: usize = 50;

#[derive(Default)]
struct Listed {
    volume: v1::Volume,
    node: String,
    is_sized: bool,
    binding: Option<v1::VolumeBinding>,
}

pub(super) async fn ls(client: &Client, args: &VolumeLsArgs, context: &mut Context<'_>) -> Result {
    let VolumeLsArgs { list: args, cluster, all_nodes } = args;
    let filters = Filters::new(&args.filters, &["dangling", "driver", "label", "name"])?;
    filters.check("dangling", boolean)?;
    let names = filters.pattern("name")?;
    let asks_for = |field| args.format.as_deref().is_some_and(|format| format.contains(field));
    let is_table = !args.quiet && args.format.is_none();
    let asks_for_place = [".Node", ".Services", ".UsedBy"].into_iter().any(asks_for);
    // Scripts pass the names to commands that work on one node, so they get others only on request.
    let bindings = match *cluster || *all_nodes {
        true => Some(binding::list(client).await?),
        false if asks_for_place || (is_table && !client.has_target_node()) => {
            binding::list_if_known(client, context).await?
        }
        false => None,
    };
    let has_place = asks_for_place || bindings.is_some();
    // Sizes take time.
    let sizes = asks_for(".Size") || (has_place && (is_table || asks_for("json")));
    let (mut volumes, warnings) = match bindings {
        Some(bindings) => of_cluster(client, bindings, sizes).await?,
        None => {
            let own = call!(client, "volume ls", volumes.list(v1::ListVolumesRequest { sizes }))?;
            let listed = |volume| Listed { volume, is_sized: sizes, ..Listed::default() };
            (own.volumes.into_iter().map(listed).collect(), own.warnings)
        }
    };
    print_notices(&warnings, context)?;
    volumes.retain(|Listed { volume, binding, .. }| {
        let is_dangling = volume.used_by.is_empty() && !volume.bound;
        (binding.is_some() || !cluster)
            && names.matches(&volume.name)
            && filters.any("driver", |name| docker::has_driver(volume, name))
            && filters.labels("label", &volume.labels)
            && filters.any("dangling", |value| boolean(value) == Ok(is_dangling))
    });
    volumes.sort_by(|a, b| (&a.volume.name, &a.node).cmp(&(&b.volume.name, &b.node)));
    let row = |it: &Listed| {
        let mut row = docker::row(&it.volume, it.is_sized);
        if has_place {
            docker::add_place(&mut row, &it.volume, &it.node, it.binding.as_ref());
        }
        row
    };
    let columns = if has_place { docker::CLUSTER_COLUMNS } else { docker::COLUMNS };
    list::print(columns, &volumes.iter().map(row).collect::<Vec<_>>(), style(args), context.out)
}

/// Returns the volumes of all nodes, and warnings. Of a node that is away, the bound ones are known.
async fn of_cluster(
    client: &Client,
    mut bindings: Vec<v1::VolumeBinding>,
    sizes: bool,
) -> Result<(Vec<Listed>, Vec<String>)> {
    let mut nodes = node::list(client).await?;
    if let Some(only) = client.target_node() {
        nodes = vec![node::get_node(client, only).await?];
        bindings.retain(|binding| binding.node_id == nodes[0].id);
    }
    let asked =
        nodes.into_iter().map(|node| async move { (ask(client, &node, sizes).await, node) });
    let mut answers = stream::iter(asked).buffer_unordered(PARALLEL);
    let (mut all, mut warnings, mut away) = (Vec::new(), Vec::new(), Vec::new());
    while let Some((answer, node)) = answers.next().await {
        let Some((answer, is_sized)) = answer else {
            away.push(node.hostname);
            continue;
        };
        warnings.extend(answer.warnings.iter().map(|text| format!("{}: {text}", node.hostname)));
        for volume in answer.volumes {
            let bound =
                bindings.iter().position(|it| it.name == volume.name && it.node_id == node.id);
            let binding = bound.map(|position| bindings.swap_remove(position));
            all.push(Listed { volume, node: node.hostname.clone(), is_sized, binding });
        }
    }
    all.extend(bindings.into_iter().map(|binding| Listed {
        volume: v1::Volume { name: binding.name.clone(), bound: true, ..v1::Volume::default() },
        node: binding.node_hostname.clone(),
        is_sized: false,
        binding: Some(binding),
    }));
    if !away.is_empty() {
        away.sort();
        warnings.push(format!(
            "no answer from {}; only bound volumes are shown there",
            away.join(", ")
        ));
    }
    Ok((all, warnings))
}

/// Returns a node's volumes, and whether they have sizes. Millions of files take too long for that.
async fn ask(
    client: &Client,
    node: &v1::Node,
    sizes: bool,
) -> Option<(v1::ListVolumesResponse, bool)> {
    if matches!(node.state(), v1::NodeState::Down | v1::NodeState::Silent) {
        return None;
    }
    let list = |sizes| async move {
        let mut stub = client.on_node(&node.id).volumes();
        let answer = timeout(PATIENCE, stub.list(v1::ListVolumesRequest { sizes })).await;
        answer.map(|answer| answer.ok().map(|answer| (answer.into_inner(), sizes)))
    };
    match list(sizes).await {
        Err(_) if sizes => list(false).await.ok()?,
        answer => answer.ok()?,
    }
}
