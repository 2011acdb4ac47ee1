//! Nodes.

use weft_operations::{overview, usage::Query};
use weft_proto::v1;

use super::{
    draft::{Draft, ago, by_id, find},
    links,
    services::resources,
    tasks, volumes,
};
use crate::{
    source::Snapshot,
    view::{Finding, text},
};

type Node<'a> = (&'a v1::Node, &'a overview::Node);

pub(super) fn all(cluster: &Snapshot) -> impl Iterator<Item = Node<'_>> + Clone {
    cluster.all.nodes.iter().zip(&cluster.overview.nodes)
}

pub(super) async fn table(page: &mut Draft<'_>, mut nodes: Vec<Node<'_>>) {
    nodes.sort_by_key(|(node, it)| (it.problem.is_none(), node.manager.is_none()));
    let part = page.part("Nodes", nodes);
    let query = Query::of_nodes(part.items.iter().map(|it| it.0));
    page.measured_table(part, query, |(node, it)| {
        let cells = vec![
            ("Name", by_id("nodes", &it.name, &it.id).bad_if(it.problem.is_some())),
            ("Role", text(it.role)),
            ("Status", text(it.state).bad_if(it.problem.is_some())),
            ("Availability", text(it.availability)),
            ("Address", text(&node.data_path_addr)),
            ("Version", text(&node.engine_version)),
            ("Tasks", text(it.tasks)),
        ];
        (&it.id, cells)
    })
    .await;
}

pub(super) async fn page(page: &mut Draft<'_>, name: &str) -> Option<()> {
    let cluster = page.cluster;
    let (node, it) = find(all(cluster), name, |(_, it)| [&it.name, &it.id])?;
    page.view.title = format!("Node {}", it.name);
    page.status("Ready", cluster.all.problems_of(&node.id).map(Finding::of).collect());
    page.facts([
        ("Role", text(it.role)),
        ("Availability", text(it.availability)),
        (
            "Status",
            text(format!("{} since {}", it.state, ago(cluster, node.state_since.as_ref()).text)),
        ),
        ("Address", text(&node.addr)),
        ("Address", text(if node.closed { "behind NAT or a firewall" } else { "" })),
        ("Private address", text(&node.private_addr)),
        ("Resources", resources(node.nano_cpus, node.memory_bytes)),
        ("Version", text(format!("{}, {}", node.engine_version, node.architecture))),
    ]);
    page.charts(Query::of_nodes([node])).await;
    tasks::table(page, cluster.all.tasks_of(&it.id)).await;
    tasks::recent_failures(page, cluster.all.tasks_of(&it.id));
    links::table(page, vec![node]).await;
    volumes::of_node(page, node).await;
    Some(())
}
