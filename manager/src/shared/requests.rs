//! Gathers requests from the edges: samples of the visitors', and probes of the leader's own.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, SystemTime},
};

use weft_manager_health::request::Request;
use weft_model::{Node, NodeId, State, Task};
use weft_proto::{
    convert::value,
    v1::{self, agent_service_client::AgentServiceClient},
};

use super::{Core, edges::task_of};

const READ_WITHIN: Duration = Duration::from_secs(2);
/// Longer than an edge waits for a task.
const PROBE_WITHIN: Duration = Duration::from_secs(6);
/// Size of a sample from all edges together, and the least share of one.
const SAMPLE: usize = 4_000;
const SAMPLE_OF_EDGE_MIN: usize = 20;
/// Most tasks in one probe.
pub(crate) const PROBED_MAX: usize = 8;

/// Remembers the time of the last known request of each edge.
#[derive(Default)]
pub(crate) struct Reader(BTreeMap<NodeId, SystemTime>);

#[derive(Default)]
pub(crate) struct Sample {
    /// By route: the oldest first, and those that still wait last.
    pub requests: BTreeMap<String, Vec<Request>>,
    pub edges: BTreeSet<NodeId>,
}

impl Reader {
    /// Returns the requests to these routes, or to all, since the last call.
    pub async fn read(&mut self, core: &Core, routes: &[String]) -> Sample {
        let edges = core.store.view().nodes().filter(|node| node.is_edge()).count();
        let call = |node: &Node, channel| {
            let request = v1::RouteLogsRequest {
                routes: routes.to_vec(),
                tail: (SAMPLE / edges.max(1)).max(SAMPLE_OF_EDGE_MIN) as u32,
                since: self.0.get(&node.id).map(|time| (*time).into()),
                sample: true,
                ..Default::default()
            };
            async { AgentServiceClient::new(channel).edge_logs(request).await }
        };
        let answers = core.ask_nodes(READ_WITHIN, Node::is_edge, call).await;
        let state = core.store.view();
        let mut sample = Sample::default();
        for (node, answer) in answers.given {
            sample.edges.insert(node.id);
            let last = answer.requests.iter().rfind(|request| request.status != 0);
            self.0.extend(last.and_then(|request| Some((node.id, request.time?.try_into().ok()?))));
            // A redirect or a refusal by the edge says nothing about the tasks.
            for request in answer
                .requests
                .into_iter()
                .filter(|request| !request.task.is_empty() || request.status >= 500)
            {
                sample
                    .requests
                    .entry(request.route.clone())
                    .or_default()
                    .push(evidence(&state, request));
            }
        }
        for requests in sample.requests.values_mut() {
            requests.sort_by_key(|request| (request.status == 0, request.time));
        }
        sample
    }
}

impl Core {
    /// Asks tasks for the first page of a route, each through the edge of its own node if it has one.
    pub(crate) async fn probe(&self, route: &str, tasks: &[&Task]) -> Vec<Request> {
        let state = self.store.view();
        let mut by_edge = BTreeMap::<NodeId, Vec<String>>::new();
        for task in tasks {
            let edges = state.nodes().filter(|node| can_probe(node));
            if let Some(edge) =
                edges.max_by_key(|edge| (Some(edge.id) == task.node, edge.id == self.node))
            {
                // The ingress network is the last one of a task.
                by_edge
                    .entry(edge.id)
                    .or_default()
                    .extend(task.attachments.last().map(ToString::to_string));
            }
        }
        let call = |node: &Node, channel| {
            let request =
                v1::EdgeProbeRequest { route: route.to_owned(), tasks: by_edge[&node.id].clone() };
            async { AgentServiceClient::new(channel).edge_probe(request).await }
        };
        let answers =
            self.ask_nodes(PROBE_WITHIN, |node| by_edge.contains_key(&node.id), call).await;
        answers
            .given
            .into_iter()
            .flat_map(|(_, answer)| answer.requests)
            .map(|probe| evidence(&state, probe))
            .collect()
    }
}

pub(crate) fn can_probe(node: &Node) -> bool {
    node.is_edge() && node.in_touch()
}

fn evidence(state: &State, request: v1::RoutedRequest) -> Request {
    let task = task_of(state, &request.task);
    let host = request.route.split('/').next().unwrap_or_default();
    Request {
        time: request.time.as_ref().map(value::time).unwrap_or_default(),
        client: request.client,
        page: format!("{} {host}{}", request.method, request.path),
        task: task.map(|task| task.id),
        spec_version: task.map(|task| task.spec_version),
        status: request.status,
        duration: request
            .duration
            .and_then(|duration| duration.try_into().ok())
            .unwrap_or_default(),
    }
}
