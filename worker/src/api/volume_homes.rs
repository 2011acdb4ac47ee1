//! Warnings for those who name a volume on this node while its services use another node's.

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;
use weft_proto::v1;
use weft_worker_runtime::volumes;

use super::Sources;

/// Time for the managers to answer. Containers and volumes do not depend on them.
const PATIENCE: Duration = Duration::from_secs(2);

/// Returns a warning for each of the volumes that is bound to another node.
pub(super) async fn warnings(sources: &Sources, mut names: BTreeSet<&str>) -> Vec<String> {
    let leader = sources.local.as_ref().and_then(|local| local.backend.leader());
    let own = volumes::bound(&sources.assigned.borrow().1);
    names.retain(|name| !name.is_empty() && !own.contains_key(*name));
    let mut asked = Vec::new();
    for name in names {
        asked.push(async move {
            let node = tokio::time::timeout(PATIENCE, leader?.other_home(name)).await.ok()??;
            Some(format!(
                "volume {name} is on {node}, and this node has a separate one of that name; to \
                 reach its data, use --node {node} on a manager"
            ))
        });
    }
    join_all(asked).await.into_iter().flatten().collect()
}

/// Like [`warnings`], for the mounts of a container.
pub(super) async fn of_container(sources: &Sources, spec: &v1::RunSpec) -> Vec<String> {
    let mounts = spec.container.iter().flat_map(|container| &container.mounts);
    let volumes = mounts.filter(|mount| mount.r#type == "volume" && mount.volume_scope != "node");
    let names = volumes.map(|mount| mount.source.as_str()).collect();
    warnings(sources, names).await
}
