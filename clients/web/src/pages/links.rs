//! The links between nodes.

use weft_docker_types::json::links;
use weft_proto::v1::{LinkPath, Node};

use super::draft::{Draft, by_id};
use crate::view::text;

/// Maximum number of nodes for one list of all links, whose number grows with its square.
const NODES_MAX: usize = 30;

pub(super) async fn page(page: &mut Draft<'_>) {
    let mut nodes = Vec::from_iter(&page.cluster.all.nodes);
    if nodes.len() > NODES_MAX {
        nodes.sort_by_key(|node| (!node.closed, node.manager.is_none()));
        nodes.truncate(NODES_MAX);
        page.note(format!("These are the links of {NODES_MAX} nodes, those behind NAT first. The page of each node has its own."));
    }
    table(page, nodes).await;
    page.note("Two nodes have a link while they share an overlay network.");
}

pub(super) async fn table(page: &mut Draft<'_>, nodes: Vec<&Node>) {
    let measure = page.cluster.all.nodes.len() <= NODES_MAX;
    let ids = Vec::from_iter(nodes.iter().map(|node| node.id.clone()));
    let answers = page.source.links(ids, measure).await;
    let Some(answers) = page.loaded(answers) else { return };
    let mut all = Vec::new();
    let mut unknown = std::collections::BTreeMap::<_, Vec<&str>>::new();
    for node in nodes {
        match answers.get(&node.id) {
            Some(Ok(peers)) => all.extend(peers.iter().map(|peer| (node, peer))),
            Some(Err(why)) => unknown.entry(why).or_default().push(&node.hostname),
            None => {}
        }
    }
    for (why, names) in unknown {
        page.note(format!("The links of {} are unknown: {why}", names.join(", ")));
    }
    // Without a probe, a link that was never used has no path either.
    let is_broken = |path, probed| path == LinkPath::None && (measure || probed);
    all.sort_by_key(|&(node, peer)| {
        (!is_broken(peer.path(), peer.probed), &node.hostname, &peer.hostname)
    });
    page.table(page.part("Links", all), |(node, peer)| {
        let path = links::path(peer).unwrap_or_else(|| "unknown".to_owned());
        vec![
            ("From", by_id("nodes", &node.hostname, &node.id)),
            ("To", by_id("nodes", &peer.hostname, &peer.node_id)),
            ("Path", text(path).bad_if(is_broken(peer.path(), peer.probed))),
            ("Round trip", text(links::round_trip(peer))),
            ("Loss", text(links::loss(peer))),
            ("Reason", text(&peer.why)),
        ]
    });
}
