//! Summary of a cluster, for `weft top` and the web page. It has no environment variables,
//! commands or labels, because the page is served without authentication.

mod traffic;

use std::{collections::BTreeSet, time::Duration};

use jiff::Timestamp;
use serde::Serialize;
use tonic::Status;
use weft_proto::{convert::fault, v1};

use crate::{
    condition::{self, Severity},
    objects::{Objects, is_running, or_none},
    routes,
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
    pub paths: Vec<crate::paths::Broken>,
    /// The one list for `top`, the page, the metrics and the alerts.
    pub problems: Vec<Trouble>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Trouble {
    /// `node`, `service`, `hazard`, `route`, `path`, `alert` or `rollback`.
    pub kind: &'static str,
    pub name: String,
    #[serde(flatten)]
    pub problem: Problem,
}

impl Trouble {
    /// The service is healthy again, but whoever has started the release may not know of its end.
    pub fn is_rollback(&self) -> bool {
        self.kind == "rollback"
    }
}

/// Returns the problems of the cluster, without measuring its traffic.
pub async fn problems(client: &Client) -> Result<Vec<Trouble>, Status> {
    let all = Objects::read(client).await?;
    let routes =
        client.routes().list(v1::ListRoutesRequest { stats: true }).await?.into_inner().routes;
    Ok(Sampler::default().sum_up(&all, &routes).problems)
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
        let silent = self.0.read(client, ready.map(|node| node.id.clone()).collect()).await;
        let routes =
            or_none(client.routes().list(v1::ListRoutesRequest { stats: true }).await)?.routes;
        let mut overview = self.sum_up(&all, &routes);
        // Managers that cannot write still answer, with the last state that they have recorded.
        for node in overview.nodes.iter_mut().filter(|node| silent.contains(&node.id)) {
            let text = format!("node {} is recorded as ready, but does not answer", node.name);
            if node.problem.is_none() {
                let problem =
                    node.problem.insert(Problem { text, hint: "weft doctor".to_owned() }).clone();
                overview.problems.push(Trouble { kind: "node", name: node.name.clone(), problem });
            }
        }
        Ok(overview)
    }

    /// Returns the summaries in the order of the objects.
    pub fn sum_up(&self, all: &Objects, routes: &[v1::Route]) -> Overview {
        let ailing = routes.iter().filter_map(|it| {
            Some((&it.spec.as_ref()?.name, routes::condition(it, Timestamp::now())?))
        });
        let ailing = Vec::from_iter(
            ailing.map(|(name, it)| (name, Problem { text: it.text, hint: it.hint })),
        );
        let mut overview = Overview {
            nodes: all.nodes.iter().map(|it| self.node(it, all)).collect(),
            services: all
                .services
                .iter()
                .map(|it| self.service(it, &all.tasks_of(&it.id)))
                .collect(),
            networks: all.networks.iter().map(|it| network(it, all.running(&it.id))).collect(),
            paths: crate::paths::broken(&all.nodes),
            faults: all.faults.iter().filter_map(fault_line).collect(),
            routes: ailing.iter().map(|(_, it)| it.clone()).collect(),
            problems: Vec::new(),
        };
        let mut add = |kind, name: &str, problem: Option<Problem>| {
            overview.problems.extend(problem.map(|problem| Trouble {
                kind,
                name: name.to_owned(),
                problem,
            }))
        };
        overview.nodes.iter().for_each(|it| add("node", &it.name, it.problem.clone()));
        for (it, service) in overview.services.iter().zip(&all.services) {
            add("service", &it.name, it.problem.clone());
            for hazard in &service.hazards {
                add(
                    "hazard",
                    &it.name,
                    Some(Problem { text: hazard.reason.clone(), hint: hazard.hint.clone() }),
                );
            }
            let text = condition::recent_rollback(service, Timestamp::now())
                .map(|status| format!("service {}: {}", it.name, condition::update_text(status)));
            add(
                "rollback",
                &it.name,
                text.map(|text| Problem { text, hint: format!("weft service ps {}", it.name) }),
            );
        }
        ailing.into_iter().for_each(|(name, it)| add("route", name, Some(it)));
        for path in overview.paths.iter().filter(|it| !it.has_detour) {
            let ends = Vec::from_iter(
                all.nodes.iter().filter(|it| path.nodes.contains(&it.id)).map(|it| &*it.hostname),
            );
            add(
                "path",
                &ends.join(","),
                Some(Problem { text: path.text.clone(), hint: path.hint.clone() }),
            );
        }
        for v1::Alert { name, error, .. } in all.alerts.iter().filter(|it| !it.error.is_empty()) {
            add(
                "alert",
                name,
                Some(Problem {
                    text: format!("alert {name} is not delivered: {error}"),
                    hint: format!("weft alert test {name}"),
                }),
            );
        }
        overview
    }

    fn node(&self, node: &v1::Node, all: &Objects) -> Node {
        let fork = all.forks.iter().find(|it| it.node_id == node.id).cloned();
        let spec = node.spec.clone().unwrap_or_default();
        let leads = node.manager.as_ref().is_some_and(|manager| manager.leader);
        Node {
            id: node.id.clone(),
            name: node.hostname.clone(),
            role: if leads { "leader" } else { docker::node::role(spec.role()) },
            state: docker::node::state(node.state()),
            availability: docker::node::availability(spec.availability()),
            tasks: all.running(&node.id),
            traffic: self.0.of_node(&node.id),
            problem: node_problem(node)
                .or(fork.map(|it| Problem { text: it.message, hint: it.hint })),
        }
    }

    fn service(&self, service: &v1::Service, tasks: &[&v1::Task]) -> Service {
        let spec = service.spec.clone().unwrap_or_default();
        let attached = tasks.iter().flat_map(|it| &it.attachments).map(|it| &it.network_id);
        let (mut problem, mut note) = (None, None);
        if let Some(found) = condition::of(service, tasks, Timestamp::now()) {
            let text = format!("service {}: {}", spec.name, found.text);
            match found.severity {
                Severity::Note => note = Some(text),
                Severity::Short | Severity::Fault => {
                    problem = Some(Problem { text, hint: found.hint })
                }
            }
        }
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

fn node_problem(node: &v1::Node) -> Option<Problem> {
    let name = &node.hostname;
    let votes =
        |it: &v1::ManagerStatus| it.voter && it.reachability() == v1::Reachability::Reachable;
    let mut text = if node.state() != v1::NodeState::Ready {
        let since = node.state_since.as_ref().and_then(time::timestamp);
        let span = since.map(|since| time::human(Timestamp::now().duration_since(since).as_secs()));
        let span = span.map(|span| format!(" for {}", span.to_lowercase())).unwrap_or_default();
        format!("node {name} is {}{span}: {}", docker::node::state(node.state()), node.message)
    } else if !node.manager.as_ref().is_none_or(votes) {
        format!("manager {name} does not vote")
    } else if node.disk_full {
        return full_disk(node);
    } else if !node.unenforced.is_empty() {
        format!("node {name} is behind")
    } else {
        return None;
    };
    if !node.unenforced.is_empty() {
        text += &format!("; {}", node.unenforced);
    }
    Some(Problem { text, hint: format!("on {name}: weft doctor") })
}
