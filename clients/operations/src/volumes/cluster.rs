//! The volumes of several nodes.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::time::timeout;
use weft_client::Client;
use weft_proto::v1;

/// Time for a node's answer. A plugin may take three seconds of it.
const PATIENCE: Duration = Duration::from_secs(8);
const PARALLEL: usize = 50;

#[derive(Default)]
pub struct Listed {
    pub volume: v1::Volume,
    pub node: String,
    pub is_sized: bool,
    pub binding: Option<v1::VolumeBinding>,
}

/// Returns the volumes of the nodes, and warnings. Of a node that is away, the bound ones are known.
pub async fn of_nodes(
    client: &Client,
    nodes: Vec<v1::Node>,
    mut bindings: Vec<v1::VolumeBinding>,
    sizes: bool,
) -> (Vec<Listed>, Vec<String>) {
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
    (all, warnings)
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
        answer.map(|answer| match answer {
            Err(status) if status.code() == tonic::Code::PermissionDenied => {
                let warnings = vec![format!("its volumes are left out: {}", status.message())];
                Some((v1::ListVolumesResponse { volumes: Vec::new(), warnings }, sizes))
            }
            answer => answer.ok().map(|answer| (answer.into_inner(), sizes)),
        })
    };
    match list(sizes).await {
        Err(_) if sizes => list(false).await.ok()?,
        answer => answer.ok()?,
    }
}
