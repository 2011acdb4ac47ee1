//! The objects of a cluster at one time.

use std::collections::BTreeMap;

use tonic::{Code, Status};
use weft_client::Client;
use weft_docker_types::json::task;
use weft_proto::{facts::task::state_of, v1};

/// Each list is ordered by name.
#[derive(Debug, Default)]
pub struct Objects {
    pub nodes: Vec<v1::Node>,
    pub services: Vec<v1::Service>,
    pub networks: Vec<v1::Network>,
    pub tasks: Vec<v1::Task>,
    pub faults: Vec<v1::Fault>,
    pub problems: Vec<v1::Problem>,
    /// Positions of tasks by the IDs of their node, service and networks, which are all unique.
    positions: BTreeMap<String, Vec<usize>>,
}

impl Objects {
    pub async fn read(client: &Client) -> Result<Self, Status> {
        let services = client.services().list(v1::ListServicesRequest::default()).await?;
        let nodes = client.nodes().list(v1::ListNodesRequest::default()).await?;
        let networks = client.networks().list(v1::ListNetworksRequest::default()).await?;
        let tasks = client.tasks().list(v1::ListTasksRequest::default()).await?;
        let faults = client.faults().list(v1::ListFaultsRequest::default()).await;
        let mut all = Self {
            nodes: nodes.into_inner().nodes,
            services: services.into_inner().services,
            networks: networks.into_inner().networks,
            tasks: tasks.into_inner().tasks,
            faults: or_none(faults)?.faults,
            problems: crate::problems::list(client, Vec::new()).await?,
            positions: BTreeMap::new(),
        };
        all.nodes.sort_by(|a, b| a.hostname.cmp(&b.hostname));
        all.services.sort_by(|a, b| service_name(a).cmp(service_name(b)));
        all.networks.sort_by(|a, b| network_name(a).cmp(network_name(b)));
        task::sort(&mut all.tasks);
        for (position, task) in all.tasks.iter().enumerate() {
            let networks = task.attachments.iter().map(|it| &it.network_id);
            for id in networks.chain([&task.node_id, &task.service_id]) {
                all.positions.entry(id.clone()).or_default().push(position);
            }
        }
        Ok(all)
    }

    /// Returns the problems and notes that concern the node or service with this ID.
    pub fn problems_of<'a>(&'a self, id: &'a String) -> impl Iterator<Item = &'a v1::Problem> {
        self.problems.iter().filter(|problem| problem.object_ids.contains(id))
    }

    /// Returns the tasks of the node, service or network with this ID.
    pub fn tasks_of(&self, id: &str) -> Vec<&v1::Task> {
        self.positions.get(id).into_iter().flatten().map(|at| &self.tasks[*at]).collect()
    }

    /// Returns how many of them run.
    pub fn running(&self, id: &str) -> usize {
        self.tasks_of(id).into_iter().filter(|task| is_running(task)).count()
    }
}

/// Returns an empty answer if the caller may not see that kind of object.
pub fn or_none<T: Default>(answer: Result<tonic::Response<T>, Status>) -> Result<T, Status> {
    match answer {
        Err(status) if status.code() == Code::PermissionDenied => Ok(T::default()),
        answer => Ok(answer?.into_inner()),
    }
}

pub fn is_running(task: &v1::Task) -> bool {
    state_of(task) == v1::TaskState::Running
}

pub fn service_name(service: &v1::Service) -> &str {
    service.spec.as_ref().map_or("", |spec| &spec.name)
}

pub fn network_name(network: &v1::Network) -> &str {
    network.spec.as_ref().map_or("", |spec| &spec.name)
}
