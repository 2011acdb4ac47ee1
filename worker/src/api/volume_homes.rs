//! Warnings and refusals for those who name a volume on this node while other nodes use that name.

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;
use tonic::{Code, Status};
use weft_proto::{convert::status::hinted, v1};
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

/// Refuses to delete a volume that a plugin has on all nodes while another node uses it. With `force`, the
/// managers need not answer.
pub(super) async fn check_not_held(
    sources: &Sources,
    name: &str,
    force: bool,
) -> Result<(), Status> {
    let Some(leader) = sources.local.as_ref().and_then(|local| local.backend.leader()) else {
        return Ok(());
    };
    // A node reports the end of a container a moment later.
    let deadline = tokio::time::Instant::now() + PATIENCE;
    loop {
        let holders = match leader.locate(name).await {
            Ok(found) => found.held_on,
            Err(_) if force => Vec::new(),
            Err(status) => {
                let text = format!("remove {name}: other nodes may use it: {}", status.message());
                return Err(hinted(
                    status.code(),
                    text,
                    Some("try again when the managers can be reached"),
                ));
            }
        };
        let Some(first) = holders.first() else { return Ok(()) };
        if tokio::time::Instant::now() >= deadline {
            let text = format!("remove {name}: volume is in use on {}", holders.join(", "));
            let hint = format!("weft --node {first} ps --filter volume={name}");
            return Err(hinted(Code::FailedPrecondition, text, Some(&hint)));
        }
        tokio::time::sleep(PATIENCE / 10).await;
    }
}

/// Refuses a new local volume if its name means a share or the volume of a plugin on other nodes. A task
/// that came here would get it instead.
pub(super) async fn check_not_mounted(sources: &Sources, name: &str) -> Result<(), Status> {
    let leader = sources.local.as_ref().and_then(|local| local.backend.leader());
    let asked = async { tokio::time::timeout(PATIENCE, leader?.locate(name)).await.ok()?.ok() };
    let nodes = asked.await.map(|found| found.mounted_on).unwrap_or_default();
    if nodes.is_empty() {
        return Ok(());
    }
    let text =
        format!("volume {name} has a plugin or mounts another file system on {}", nodes.join(", "));
    let hint =
        "restore it under another name, and copy the files with a container that mounts both";
    Err(hinted(Code::FailedPrecondition, text, Some(hint)))
}
