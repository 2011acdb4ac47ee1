//! Keeps two copies of the images of services that are in no registry, as they and the nodes change.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::time::{sleep, timeout};
use tonic::Status;
use tracing::{info, warn};
use weft_model::{
    Node, NodeId, State,
    object::NodeState,
    spec::{Availability, ImagePin, Role},
};
use weft_proto::v1::{self, image_peer_service_client::ImagePeerServiceClient};

use crate::shared::Core;

const COPIES: usize = 2;
/// Interval at which the nodes are compared, however often the state changes.
const INTERVAL: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_secs(60);
/// Time for a node to answer from its store.
const ANSWER: Duration = Duration::from_secs(10);
const COPY: Duration = Duration::from_secs(3600);
/// Most nodes that are asked in vain for a copy of one image.
const FAILURES: usize = 3;

pub(super) async fn run(core: Arc<Core>) {
    let mut changes = core.store.watch();
    let mut handled = Default::default();
    loop {
        changes.mark_unchanged();
        let state = core.store.view();
        let staying =
            BTreeSet::from_iter(state.nodes().filter(|node| stays(node)).map(|node| node.id));
        // A node that is away for a moment may have the second copy.
        let is_settled =
            state.nodes().all(|node| node.in_touch() || node.is_stopped() || !stays(node));
        let images = BTreeSet::from_iter(unregistered(&state).into_iter().map(str::to_owned));
        let present = (staying, images);
        if present != handled && is_settled {
            if !replicate(&core, &state).await {
                sleep(RETRY).await;
                continue;
            }
            handled = present;
        }
        sleep(INTERVAL).await;
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Returns whether a node can be relied on to keep a copy.
fn stays(node: &Node) -> bool {
    node.state != NodeState::Down
        && (node.spec.availability != Availability::Drain || node.is_rebooting())
}

/// Returns the IDs of the images that services need, now or after a rollback, and that no registry has.
fn unregistered(state: &State) -> BTreeSet<&str> {
    let specs = state.services().flat_map(|service| service.previous.iter().chain([&service.spec]));
    let pins =
        state.restorable_specs().chain(specs).filter_map(|spec| spec.container.image_pin.as_ref());
    pins.filter(|pin| pin.digest.is_empty())
        .flat_map(|pin| pin.platforms.values())
        .map(String::as_str)
        .collect()
}

/// Returns false if another attempt may make a missing copy.
async fn replicate(core: &Core, state: &State) -> bool {
    let images = unregistered(state);
    if images.is_empty() {
        return true;
    }
    let request =
        v1::SearchBlobsRequest { keys: images.iter().map(|id| ImagePin::blob_key(id)).collect() };
    let list = |_: &Node, channel| {
        let request = request.clone();
        async move { ImagePeerServiceClient::new(channel).list_blobs(request).await }
    };
    let mut answers = core.ask_nodes(ANSWER, |_| true, list).await.given;
    // As after a build, so that the same nodes have the layers of each version.
    answers.sort_by_key(|(node, _)| (node.spec.role != Role::Manager, node.number));
    let mut holders = BTreeMap::<&str, BTreeSet<NodeId>>::new();
    for (node, answer) in &answers {
        for image in answer.blobs.iter().filter(|blob| images.contains(blob.as_str())) {
            holders.entry(image).or_default().insert(node.id);
        }
    }
    let all_answered = answers.len() >= state.nodes().filter(|node| node.in_touch()).count();
    let mut is_complete = true;
    for (image, holders) in holders {
        let nodes = answers.iter().map(|(node, _)| &**node);
        let (with_copy, targets): (Vec<_>, Vec<_>) =
            nodes.filter(|node| stays(node)).partition(|node| holders.contains(&node.id));
        let mut copies = with_copy.len();
        let mut failures = 0;
        for target in targets {
            if copies >= COPIES || failures >= FAILURES {
                break;
            }
            let node = &target.description.hostname;
            match copy(core, image, target).await {
                Ok(()) => {
                    info!(image, node, "copied an image that is in no registry");
                    copies += 1;
                }
                Err(status) => {
                    warn!(
                        image,
                        node,
                        error = status.message(),
                        "failed to copy an image that is in no registry"
                    );
                    failures += 1;
                }
            }
        }
        is_complete &= copies >= COPIES || (failures == 0 && all_answered);
    }
    is_complete
}

async fn copy(core: &Core, image: &str, target: &Node) -> Result<(), Status> {
    let channel = core.channels.node(&target.description.address.to_string(), target.id);
    let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
    let request = v1::ReplicateImageRequest { image_id: image.to_owned() };
    let late = |_| Status::deadline_exceeded("the copy takes too long");
    timeout(COPY, ImagePeerServiceClient::new(channel).replicate(request))
        .await
        .map_err(late)??;
    Ok(())
}
