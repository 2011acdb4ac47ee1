//! Summary of a cluster, for `weft top` and the web page. It has no environment variables,
//! commands or labels, because the page is served without authentication.

mod traffic;

use std::{collections::BTreeSet, time::Duration};

use serde::Serialize;
use tonic::Status;
use weft_proto::{
    convert::fault,
    v1::{self, Severity},
};

use crate::{
    objects::{Objects, is_running},
    problems::is_present,
};
use traffic::{Meter, Traffic};
use weft_client::Client;
use weft_docker_types::{json as docker, text::time};

/// Time between two samples.
pub const INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Serialize)]
pub struct Overview {
    pub nodes: Vec<Node>,
    pub services: Vec<Service>,
    pub networks: Vec<Network>,
    /// One line for each fault.
    pub faults: Vec<String>,
    /// Problems of routes.
    pub routes: Vec<Problem>,
    pub paths: Vec<BrokenPath>,
    /// The leader's problems that need action, and the rest of its list.
    pub problems: Vec<Trouble>,
    pub notes: Vec<Trouble>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Trouble {
    pub kind: String,
    pub name: String,
    pub cause: String,
    pub severity: &'static str,
    /// `problem`, `unknown` or `note`.
    #[serde(skip)]
    pub label: &'static str,
    #[serde(flatten)]
    pub problem: Problem,
}

#[derive(Debug, Serialize)]
pub struct BrokenPath {
    /// IDs of both ends.
    pub nodes: Vec<String>,
    #[serde(flatten)]
    pub problem: Problem,
    /// Whether all traffic passes by a detour.
    pub has_detour: bool,
}

impl From<&v1::Problem> for Trouble {
    fn from(problem: &v1::Problem) -> Self {
        Self {
            kind: problem.kind.clone(),
            name: problem.name.clone(),
            cause: problem.cause.clone(),
            severity: weft_manager_health::news::word(problem.severity()),
            label: match problem.severity() {
                _ if is_present(problem) => "problem",
                Severity::Unknown => "unknown",
                _ => "note",
            },
            problem: problem.into(),
        }
    }
}

impl From<&v1::Problem> for Problem {
    fn from(problem: &v1::Problem) -> Self {
        Self { text: problem.text.clone(), hint: problem.hint.clone() }
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct Problem {
    pub text: String,
    pub hint: String,
}

#[derive(Debug, Serialize)]
pub struct Node {
    pub id: String,
    pub name: String,
    pub role: &'static str,
    pub state: &'static str,
    pub availability: &'static str,
    pub tasks: usize,
    pub traffic: Traffic,
    pub problem: Option<Problem>,
}

#[derive(Debug, Serialize)]
pub struct Service {
    pub id: String,
    pub name: String,
    pub mode: &'static str,
    /// Running and desired tasks, such as `2/3`.
    pub replicas: String,
    /// IDs of its networks, and of the nodes of its running tasks.
    pub networks: BTreeSet<String>,
    pub nodes: BTreeSet<String>,
    pub traffic: Traffic,
    pub problem: Option<Problem>,
    /// News of a healthy service, such as an update in progress.
    pub note: Option<String>,
}

#[derive(Debug, Serialize)]
pub struct Network {
    pub id: String,
    pub name: String,
    pub driver: String,
    pub subnets: String,
    pub tasks: usize,
}

/// Takes samples of a cluster. Traffic is known from the second one on.
#[derive(Debug, Default)]
pub struct Sampler(Meter);

impl Sampler {
    pub async fn sample(&mut self, client: &Client) -> Result<Overview, Status> {
        let all = Objects::read(client).await?;
        let ready = all.nodes.iter().filter(|node| node.state() == v1::NodeState::Ready);
        self.0.read(client, ready.map(|node| node.id.clone()).collect()).await;
        Ok(self.sum_up(&all))
    }

    /// Returns the summaries in the order of the objects.
    pub fn sum_up(&self, all: &Objects) -> Overview {
        let of_kind = |kind| all.problems.iter().filter(move |problem| problem.kind == kind);
        let path = |problem: &v1::Problem| BrokenPath {
            nodes: problem.object_ids.clone(),
            problem: problem.into(),
            has_detour: !is_present(problem),
        };
        let (problems, notes): (Vec<_>, Vec<_>) =
            all.problems.iter().partition(|problem| problem.severity() >= Severity::Warning);
        Overview {
            nodes: all.nodes.iter().map(|node| self.node(node, all)).collect(),
            services: all.services.iter().map(|service| self.service(service, all)).collect(),
            networks: all.networks.iter().map(|own| network(own, all.running(&own.id))).collect(),
            paths: of_kind("path").map(path).collect(),
            faults: all.faults.iter().filter_map(fault_line).collect(),
            routes: of_kind("route")
                .filter(|problem| is_present(problem))
                .map(Problem::from)
                .collect(),
            problems: problems.into_iter().map(Trouble::from).collect(),
            notes: notes.into_iter().map(Trouble::from).collect(),
        }
    }

    fn node(&self, node: &v1::Node, all: &Objects) -> Node {
        let spec = node.spec.clone().unwrap_or_default();
        let leads = node.manager.as_ref().is_some_and(|manager| manager.leader);
        Node {
            id: node.id.clone(),
            name: node.hostname.clone(),
            role: if leads { "leader" } else { docker::node::role(spec.role()) },
            state: weft_proto::facts::node::state(node.state()),
            availability: docker::node::availability(spec.availability()),
            tasks: all.running(&node.id),
            traffic: self.0.of_node(&node.id),
            problem: all
                .problems_of(&node.id)
                .find(|problem| problem.kind == "node" && is_present(problem))
                .map(Problem::from),
        }
    }

    fn service(&self, service: &v1::Service, all: &Objects) -> Service {
        let tasks = &all.tasks_of(&service.id);
        let spec = service.spec.clone().unwrap_or_default();
        let attached = tasks.iter().flat_map(|it| &it.attachments).map(|it| &it.network_id);
        let problem =
            all.problems_of(&service.id).find(|problem| is_present(problem)).map(Problem::from);
        let note = all
            .problems_of(&service.id)
            .find(|problem| !is_present(problem))
            .map(|note| note.text.clone());
        Service {
            id: service.id.clone(),
            mode: docker::service::mode(&spec),
            replicas: docker::service::replicas_text(service, &spec),
            networks: spec.networks.iter().map(|it| &it.network).chain(attached).cloned().collect(),
            nodes: tasks.iter().filter(|it| is_running(it)).map(|it| it.node_id.clone()).collect(),
            traffic: self.0.of_tasks(tasks),
            problem,
            note,
            name: spec.name,
        }
    }
}

fn fault_line(fault: &v1::Fault) -> Option<String> {
    let left = time::go_duration(i128::from(fault.time_left?.seconds) * 1_000_000_000);
    Some(format!("fault {} ends in {left}", fault::summary(fault)))
}

fn network(network: &v1::Network, tasks: usize) -> Network {
    let spec = network.spec.clone().unwrap_or_default();
    let subnets: Vec<_> = network.ipam.iter().map(|it| it.subnet.as_str()).collect();
    let driver = spec.driver + if network.encrypted { ", encrypted" } else { "" };
    Network { id: network.id.clone(), name: spec.name, driver, subnets: subnets.join(", "), tasks }
}

/// Returns the problem of a reachable node whose disk is full.
pub fn full_disk(node: &v1::Node) -> Option<Problem> {
    (node.disk_full && node.state() == v1::NodeState::Ready).then(|| Problem {
        text: format!("the disk of node {} is full", node.hostname),
        hint: format!("weft --node {} system df", node.hostname),
    })
}
