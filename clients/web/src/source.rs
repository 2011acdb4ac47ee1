//! Reads what the pages show. Nothing is read while nobody looks.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream};
use jiff::Timestamp;
use tokio::{sync::watch, time::timeout};
use tonic::Status;
use weft_client::{Client, Error};
use weft_operations::usage::Past;
use weft_operations::{
    objects::{Objects, or_none},
    overview::{Overview, Problem, Sampler},
    usage::{Query, Usage},
    volumes::cluster::{self, Listed},
};
use weft_proto::{
    convert::{status::hint_of, usage::INTERVAL},
    v1,
};

use crate::cache::Cache;

/// Time for all lists of the managers.
const MANAGER_TIMEOUT: Duration = Duration::from_secs(10);
const NODE_TIMEOUT: Duration = Duration::from_secs(4);
const PARALLEL: usize = 32;

pub(crate) struct Snapshot {
    pub at: Timestamp,
    pub all: Objects,
    pub overview: Overview,
    pub routes: v1::ListRoutesResponse,
    pub bindings: Vec<v1::VolumeBinding>,
}

/// By node ID: the links of a node, or why they are unknown.
pub(crate) type Links = BTreeMap<String, Result<Vec<v1::TunnelPeer>, String>>;

pub(crate) struct Source {
    client: watch::Sender<Client>,
    snapshots: Cache<Result<Snapshot, Problem>>,
    usage: Cache<Usage>,
    links: Cache<Links>,
    audit: Cache<Result<v1::AuditResponse, Status>>,
    releases: Cache<Vec<v1::StackRelease>>,
    past: Past,
    flows: Cache<Result<v1::ListFlowsResponse, Status>>,
    volumes: Cache<(Vec<Listed>, Vec<String>)>,
}

impl Source {
    pub fn new(client: Client) -> Self {
        Self {
            client: watch::Sender::new(client),
            snapshots: Cache::new(Duration::from_secs(1)),
            usage: Cache::new(INTERVAL / 2),
            links: Cache::new(INTERVAL),
            audit: Cache::new(INTERVAL / 2),
            releases: Cache::new(Duration::from_secs(1)),
            past: Past::default(),
            flows: Cache::new(INTERVAL / 2),
            // For the sizes, the nodes visit every file.
            volumes: Cache::new(Duration::from_secs(60)),
        }
    }

    pub fn client(&self) -> Client {
        self.client.borrow().clone()
    }

    pub async fn audit(&self) -> Option<Arc<Result<v1::AuditResponse, Status>>> {
        let (mut stub, request) =
            (self.client().audit(), v1::AuditRequest { tail: 1_000, ..Default::default() });
        self.audit.get("", async move { Ok(stub.list(request).await?.into_inner()) }).await
    }

    pub async fn releases(&self, stack: &str) -> Option<Arc<Vec<v1::StackRelease>>> {
        let (mut stub, request) =
            (self.client().stacks(), v1::StackHistoryRequest { stack: stack.to_owned() });
        self.releases
            .get(stack, async move {
                stub.history(request).await.map(|it| it.into_inner().releases).unwrap_or_default()
            })
            .await
    }

    pub async fn flows(&self, stack: &str) -> Option<Arc<Result<v1::ListFlowsResponse, Status>>> {
        let (mut stub, request) = (
            self.client().flows(),
            v1::ListFlowsRequest { stack: stack.to_owned(), ..Default::default() },
        );
        self.flows.get(stack, async move { Ok(stub.list(request).await?.into_inner()) }).await
    }

    pub async fn snapshot(&self) -> Option<Arc<Result<Snapshot, Problem>>> {
        let (client, slot) = (self.client(), self.client.clone());
        let load = async move {
            let status = match timeout(MANAGER_TIMEOUT, read(&client)).await {
                Ok(Ok(snapshot)) => return Ok(snapshot),
                Ok(Err(status)) => status,
                Err(_) => Status::unavailable("the manager does not answer"),
            };
            let error = client.refused("cannot read the cluster", &status);
            // A connection through ssh does not return by itself.
            if matches!(error, Error::Unreachable { .. })
                && let Ok(Ok(another)) = timeout(NODE_TIMEOUT, client.another()).await
            {
                slot.send_replace(another);
            }
            Err(Problem { text: error.to_string(), hint: hint_of(&status).unwrap_or_default() })
        };
        self.snapshots.get("", load).await
    }

    pub async fn usage(&self, key: &str, query: Query) -> Option<Arc<Usage>> {
        self.usage.get(key, query.ask_with(self.client(), self.past.clone())).await
    }

    /// With `measure`, the nodes ping their peers.
    pub async fn links(&self, nodes: Vec<String>, measure: bool) -> Option<Arc<Links>> {
        let (client, key) = (self.client(), format!("{measure} {}", nodes.concat()));
        let ask = move |node: String| {
            let (mut stub, request) =
                (client.nodes(), v1::NodeLinksRequest { node: node.clone(), measure });
            async move {
                let links = match timeout(NODE_TIMEOUT, stub.links(request)).await {
                    Ok(Ok(answer)) => {
                        Ok(answer.into_inner()).map(|it| [it.peers, it.plain_peers].concat())
                    }
                    Ok(Err(status)) => Err(status.message().to_owned()),
                    Err(_) => Err("the node does not answer".to_owned()),
                };
                (node, links)
            }
        };
        self.links
            .get(&key, stream::iter(nodes).map(ask).buffer_unordered(PARALLEL).collect())
            .await
    }

    /// Returns the volumes of `nodes` and those of `bindings`, and warnings.
    pub async fn volumes(
        &self,
        key: &str,
        nodes: Vec<v1::Node>,
        bindings: Vec<v1::VolumeBinding>,
    ) -> Option<Arc<(Vec<Listed>, Vec<String>)>> {
        let client = self.client();
        // A volume that has moved is shown in its new place at once.
        let generations = bindings.iter().map(|it| it.generation).fold(0, u64::wrapping_add);
        let load = async move { cluster::of_nodes(&client, nodes, bindings, true).await };
        self.volumes.get(&format!("{key} {generations}"), load).await
    }
}

async fn read(client: &Client) -> Result<Snapshot, Status> {
    let (at, all) = (Timestamp::now(), Objects::read(client).await?);
    let routes = or_none(client.routes().list(v1::ListRoutesRequest { stats: true }).await)?;
    let bindings = or_none(client.bindings().list(v1::ListBindingsRequest {}).await)?.bindings;
    Ok(Snapshot { at, overview: Sampler::default().sum_up(&all), all, routes, bindings })
}
