//! `weft volume ls`: the volumes of one node, or on a manager those of all.

use weft_client::{Client, call};
use weft_docker_types::{filter::lists, json::volume as docker};
use weft_operations::volumes::cluster::{self as volumes, Listed};
use weft_proto::v1;

use super::{Context, binding, node, notices::print_notices, style};
use crate::{args::volume::VolumeLsArgs, error::Result, output::list};

pub(super) async fn ls(client: &Client, args: &VolumeLsArgs, context: &mut Context<'_>) -> Result {
    let VolumeLsArgs { list: args, cluster, all_nodes } = args;
    let matches = lists::volumes(&args.filters)?;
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
    volumes.retain(|it| (it.binding.is_some() || !cluster) && matches(&it.volume));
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

/// Returns the volumes of all nodes, and warnings.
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
    Ok(volumes::of_nodes(client, nodes, bindings, sizes).await)
}
