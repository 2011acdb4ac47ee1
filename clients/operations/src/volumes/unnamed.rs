//! Finds the volumes without a name in the tasks of services. Most come from the image, so a spec
//! alone does not show them.

use std::{collections::BTreeMap, time::Duration};

use futures::{StreamExt as _, stream};
use tokio::time::timeout;
use weft_client::Client;
use weft_docker_types::json::container::show::is_anonymous;
use weft_model::spec::{ROOTFS, unnamed_volume_warning};
use weft_proto::{
    facts::{task::state_of, volumes::unnamed_targets},
    v1::{self, TaskState},
};

/// Time for a node or a registry. A warning must not hold up a repair for long.
const PATIENCE: Duration = Duration::from_secs(3);
const PARALLEL: usize = 50;

/// Returns the paths that the image of a spec declares as volumes; none if it is not found.
async fn declared(client: &Client, spec: &v1::ContainerSpec) -> Vec<String> {
    if spec.image.starts_with(ROOTFS) {
        return Vec::new();
    }
    let request = v1::ImageVolumesRequest {
        image: spec.image.clone(),
        pin: spec.image_pin.clone(),
        credentials: None,
    };
    let answer = timeout(PATIENCE, client.service_images().list_volumes(request)).await;
    answer.ok().and_then(Result::ok).map(|it| it.into_inner().paths).unwrap_or_default()
}

/// Returns the warnings for the containers that these tasks have now.
pub async fn of_tasks(client: &Client, mut tasks: Vec<v1::Task>) -> Vec<String> {
    tasks.retain(|it| {
        it.node_down || matches!(state_of(it), TaskState::Starting | TaskState::Running)
    });
    let mut kinds = BTreeMap::new();
    for task in tasks {
        // Without a pin, each node may have another image.
        let is_pinned = task.container.as_ref().is_some_and(|it| it.image_pin.is_some());
        let node = (!is_pinned).then(|| task.node_id.clone());
        kinds.insert((task.service_name.clone(), task.spec_version, node), task);
    }
    stream::iter(kinds.into_values())
        .map(|task| of_task(client, task))
        .buffered(PARALLEL)
        .concat()
        .await
}

async fn of_task(client: &Client, task: v1::Task) -> Vec<String> {
    let (service, spec) = (&task.service_name, task.container.unwrap_or_default());
    let request = v1::GetContainerRequest { container: task.id };
    if !task.node_down
        && !spec.image.starts_with(ROOTFS)
        && let Ok(Ok(found)) = timeout(PATIENCE, client.task_containers().get(request)).await
    {
        let mounts = found.into_inner().container.unwrap_or_default().mounts.into_iter();
        // The files of a volume with options are elsewhere.
        let unnamed = mounts.filter(|mount| is_anonymous(mount) && mount.volume_options.is_empty());
        return unnamed.map(|mount| unnamed_volume_warning(service, &mount.target)).collect();
    }
    let targets = unnamed_targets(&spec, &declared(client, &spec).await);
    targets.iter().map(|target| unnamed_volume_warning(service, target)).collect()
}
