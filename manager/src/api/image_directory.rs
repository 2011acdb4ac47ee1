//! Tells nodes where to get the images of their tasks.
//!
//! The nodes that run one image form a binary tree, in the order of their oldest tasks. Each reads
//! from its ancestors, so only the root needs the registry, and no node serves more than two others
//! unless one fails.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tonic::{Request, Response, Status, transport::Channel};
use weft_model::{Node, State, Task, spec::Role};
use weft_proto::{
    convert::pin,
    v1::{
        self, image_directory_service_server::ImageDirectoryService,
        image_peer_service_client::ImagePeerServiceClient,
    },
};

use super::{Answer, Api};
use crate::{api::calling_node, manager::Manager};

/// Time for one node to answer from its store.
const ANSWER: Duration = Duration::from_secs(3);
/// Maximum number of blobs in a search: the layers of an image.
const KEYS_MAX: usize = 500;
/// Maximum number of nodes per blob in the result of a search.
const HOLDERS_MAX: usize = 4;

#[tonic::async_trait]
impl ImageDirectoryService for Api {
    async fn sources(
        &self,
        request: Request<v1::ImageSourcesRequest>,
    ) -> Answer<v1::ImageSourcesResponse> {
        let caller = calling_node(&request)?;
        let state = self.manager()?.current().await?;
        let task = request.get_ref().task_id.parse().ok().and_then(|id| state.task(id));
        let task = task.filter(|task| {
            (task.node == Some(caller) || state.is_moving_to(task, caller)) && task.is_live()
        });
        let Some((task, node)) = task.zip(state.node(caller)) else {
            return Err(Status::not_found("the calling node has no such task"));
        };
        let auth = state.service(task.service).and_then(|found| found.spec.registry_auth.clone());
        let older = older_nodes(&state, task, node);
        Ok(Response::new(v1::ImageSourcesResponse {
            peers: ancestors(older.len()).map(|index| peer(older[index], Vec::new())).collect(),
            credentials_image: auth.as_ref().map(|auth| auth.image.clone()).unwrap_or_default(),
            credentials: auth.map(pin::credentials),
        }))
    }

    async fn search(
        &self,
        request: Request<v1::SearchBlobsRequest>,
    ) -> Answer<v1::SearchBlobsResponse> {
        let (caller, request) = (calling_node(&request)?, request.into_inner());
        if request.keys.len() > KEYS_MAX {
            return Err(Status::invalid_argument(format!("at most {KEYS_MAX} keys")));
        }
        let list = |mut client: Client| {
            let request = request.clone();
            async move { client.list_blobs(request).await }
        };
        let mut peers: Vec<v1::ImagePeer> = Vec::new();
        for (node, mut found) in ask_nodes(&self.manager()?, |node| node.id != caller, list).await {
            let holders = |blob: &String| peers.iter().filter(|p| p.blobs.contains(blob)).count();
            found.blobs.truncate(KEYS_MAX);
            found.blobs.retain(|blob| holders(blob) < HOLDERS_MAX);
            if !found.blobs.is_empty() {
                peers.push(peer(&node, found.blobs));
            }
        }
        Ok(Response::new(v1::SearchBlobsResponse { peers }))
    }

    async fn pinned(
        &self,
        request: Request<v1::PinnedImagesRequest>,
    ) -> Answer<v1::PinnedImagesResponse> {
        let state = self.manager()?.current().await?;
        let mut answer = needed(&state, request.get_ref());
        if state.node(calling_node(&request)?).is_none_or(|it| it.spec.role != Role::Manager) {
            answer.services.clear();
        }
        Ok(Response::new(answer))
    }
}

fn needed(state: &State, asked: &v1::PinnedImagesRequest) -> v1::PinnedImagesResponse {
    let specs = state.services().flat_map(|found| found.previous.iter().chain([&found.spec]));
    let specs = state.restorable_specs().filter(|_| !asked.without_history).chain(specs);
    // After several paused updates, tasks restart with a spec that is older than the previous one.
    let tasks =
        state.tasks().filter(|it| it.is_live()).map(|it| (&*it.container, &it.service_name));
    let ids = BTreeSet::from_iter(&asked.ids);
    let may_be_asked = |image: &&String| {
        let base = image.rsplit('/').next().and_then(|last| last.split([':', '@']).next());
        asked.base_names.iter().any(|name| Some(name.as_str()) == base)
            || ids.iter().any(|id| id.contains(image.as_str()))
    };
    let mut services = BTreeMap::new();
    for (container, service) in specs.map(|it| (&it.container, &it.name)).chain(tasks) {
        let pinned = container.image_pin.iter().flat_map(|pin| pin.platforms.values());
        let unpinned = container.image_pin.is_none().then_some(&container.image);
        for image in pinned.filter(|id| ids.contains(id)).chain(unpinned.filter(may_be_asked)) {
            services.insert(image.clone(), service.clone());
        }
    }
    let (ids, unpinned) = services.keys().cloned().partition(|image| ids.contains(image));
    v1::PinnedImagesResponse { ids, unpinned, services }
}

/// Returns the nodes that got a task with the same image before `own` did, the earliest first.
fn older_nodes<'a>(state: &'a State, task: &Task, own: &Node) -> Vec<&'a Arc<Node>> {
    let pin = &task.container.image_pin;
    let same = |other: &&Arc<Task>| pin.is_some() && other.container.image_pin == *pin;
    let tasks = state.tasks().filter(same).filter(|other| other.is_live());
    let by_age: BTreeSet<_> =
        tasks.filter_map(|other| Some((other.meta.created, other.node?))).collect();
    let mut seen = BTreeSet::new();
    by_age
        .into_iter()
        .map(|(_, node)| node)
        .take_while(|node| *node != own.id)
        .filter(|node| seen.insert(*node))
        .filter_map(|node| state.node(node))
        .filter(|node| node.in_touch())
        .filter(|node| node.description.architecture == own.description.architecture)
        .collect()
}

/// Returns the ancestors of a position in a binary heap, the parent first.
fn ancestors(position: usize) -> impl Iterator<Item = usize> {
    std::iter::successors(Some(position), |child| Some(child.checked_sub(1)? / 2)).skip(1)
}

fn peer(node: &Node, blobs: Vec<String>) -> v1::ImagePeer {
    let addr = node.description.address.to_string();
    v1::ImagePeer { node_id: node.id.to_string(), addr, blobs }
}

pub(super) type Client = ImagePeerServiceClient<Channel>;

pub(super) fn client(manager: &Manager, node: &Node) -> Option<Client> {
    let channel = manager.core.channels.node(&node.description.address.to_string(), node.id);
    channel.ok().map(Client::new)
}

/// Calls the selected nodes, and returns the answers that arrive in time.
pub(super) async fn ask_nodes<T, F>(
    manager: &Manager,
    selected: impl Fn(&Node) -> bool,
    call: impl Fn(Client) -> F,
) -> Vec<(Arc<Node>, T)>
where
    F: Future<Output = Answer<T>>,
{
    manager.core.ask_nodes(ANSWER, selected, |_, channel| call(Client::new(channel))).await.given
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ancestors_lead_to_the_root() {
        let all = [0, 1, 2, 3, 12].map(|position| ancestors(position).collect::<Vec<_>>());
        assert_eq!(all, [vec![], vec![0], vec![0], vec![1, 0], vec![5, 2, 0]]);
    }
}
