//! The broken paths of a cluster, from the reports of both ends.

use std::collections::{BTreeMap, BTreeSet};

use weft_proto::v1;

#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Broken {
    /// IDs of both ends.
    pub nodes: [String; 2],
    pub text: String,
    pub hint: String,
    /// Whether all traffic passes by a detour.
    pub has_detour: bool,
}

/// Returns one entry for each pair of ready nodes. A node that is away has a problem of its own.
pub fn broken(nodes: &[v1::Node]) -> Vec<Broken> {
    let ready = nodes.iter().filter(|it| it.state() == v1::NodeState::Ready);
    let ready = BTreeMap::from_iter(ready.map(|it| (&it.id, it)));
    // Whether the lost packets are those of the first node, and whether they are encrypted.
    let mut pairs = BTreeMap::<_, (BTreeSet<bool>, BTreeSet<bool>)>::new();
    for (node, path) in
        ready.values().flat_map(|node| node.broken_paths.iter().map(move |it| (node, it)))
    {
        let Some(peer) = ready.get(&path.peer_id) else { continue };
        let [own, other] = [node, peer].map(|it| (&it.hostname, &it.id));
        let (ways, kinds) = pairs.entry([own.min(other), own.max(other)]).or_default();
        if !path.detour {
            ways.insert(path.outward == (own < other));
            kinds.insert(path.encrypted);
        }
    }
    let all = pairs.into_iter().map(|([(a, first), (b, second)], (ways, kinds))| {
        let ports = Vec::from_iter(kinds.iter().map(|it| if *it { "WireGuard" } else { "VXLAN" }))
            .join(" and ");
        let what = match Vec::from_iter(ways)[..] {
            [] => "encrypted networks take a detour".to_owned(),
            [true] => format!("{ports} packets from {a} to {b} are lost"),
            [false] => format!("{ports} packets from {b} to {a} are lost"),
            _ => format!("{ports} packets are lost in both directions"),
        };
        Broken {
            nodes: [first.clone(), second.clone()],
            text: format!("the path between {a} and {b} is broken: {what}"),
            hint: format!(
                "both reach a manager, so check routes and UDP in firewalls; on {a}: weft doctor"
            ),
            has_detour: kinds.is_empty(),
        }
    });
    all.collect()
}
