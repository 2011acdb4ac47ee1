//! Volumes.

use weft_docker_types::json::volume;
use weft_proto::v1::{Node, VolumeBinding};

use super::draft::{Draft, NODES_ASKED, by_id, by_name};
use crate::view::text;

pub(super) async fn page(page: &mut Draft<'_>) {
    let cluster = page.cluster;
    if cluster.all.nodes.len() <= NODES_ASKED {
        return table(page, "", cluster.all.nodes.clone(), cluster.bindings.clone()).await;
    }
    page.note(
        "These are the volumes of services. The page of each node has all of its own, with sizes.",
    );
    bound(page, |_| true);
}

pub(super) async fn of_node(page: &mut Draft<'_>, node: &Node) {
    let bindings =
        page.cluster.bindings.iter().filter(|it| it.node_id == node.id).cloned().collect();
    table(page, &node.id, vec![node.clone()], bindings).await;
}

/// Adds volumes as the managers know them, without asking their nodes.
pub(super) fn bound(page: &mut Draft<'_>, is_wanted: impl Fn(&VolumeBinding) -> bool) {
    let bindings = page.cluster.bindings.iter().filter(|it| is_wanted(it)).collect();
    page.table(page.part("Volumes", bindings), |it| {
        vec![
            ("Name", text(&it.name)),
            (
                "Node",
                by_id("nodes", &it.node_hostname, &it.node_id).bad_if(it.node_state != "ready"),
            ),
            ("Used by", text(it.services.join(", "))),
        ]
    });
}

async fn table(page: &mut Draft<'_>, key: &str, nodes: Vec<Node>, bindings: Vec<VolumeBinding>) {
    let answer = page.source.volumes(key, nodes, bindings).await;
    let Some(answer) = page.loaded(answer) else { return };
    let (volumes, warnings) = &*answer;
    warnings.iter().for_each(|warning| page.note(format!("Warning: {warning}")));
    let mut volumes = Vec::from_iter(volumes);
    volumes.sort_by_key(|it| (it.volume.anonymous, &it.volume.name, &it.node));
    page.table(page.part("Volumes", volumes), |it| {
        let mut row = volume::row(&it.volume, it.is_sized);
        volume::add_place(&mut row, &it.volume, &it.node, it.binding.as_ref());
        let field = |key: &str| text(row.fields[key].as_str().unwrap_or(""));
        vec![
            ("Name", field("Name")),
            ("Node", by_name("nodes", &it.node)),
            ("Driver", field("Driver")),
            ("Size", field("Size")),
            ("Used by", field("UsedBy")),
        ]
    });
}
