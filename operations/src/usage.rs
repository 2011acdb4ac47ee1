//! The resource use of services, tasks and nodes in the last hour, added up from what each node has
//! recorded.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{StreamExt as _, stream};
use tokio::time::timeout;
use weft_client::Client;
use weft_docker_types::text::size;
use weft_proto::{
    convert::usage::add,
    v1::{self, UsagePoint, UsageSeries},
};

use crate::objects::is_running;

/// Time for a node's answer.
const PATIENCE: Duration = Duration::from_secs(3);
const PARALLEL: usize = 32;
/// Maximum number of nodes that a warning names.
const NAMED: usize = 5;

/// One of the figures in a point.
pub struct Figure {
    pub name: &'static str,
    pub of: fn(&UsagePoint) -> u64,
    pub text: fn(u64) -> String,
}

/// 100 % is one processor, as in `docker stats`.
pub const CPU: Figure =
    Figure { name: "CPU", of: |it| it.nano_cpus, text: |it| format!("{:.2}%", it as f64 / 1e7) };
pub const MEMORY: Figure = Figure { name: "Memory", of: |it| it.memory_bytes, text: size::binary };
pub const RECEIVED: Figure = Figure { name: "In", of: |it| it.rx_rate, text: rate };
pub const SENT: Figure = Figure { name: "Out", of: |it| it.tx_rate, text: rate };

fn rate(bytes: u64) -> String {
    format!("{}/s", size::human(bytes))
}

impl Figure {
    /// Formats the newest value; `-` if there is none.
    pub fn now(&self, points: &[UsagePoint]) -> String {
        points.first().map(self.of).map_or_else(|| "-".to_owned(), self.text)
    }

    /// Formats the greatest value; `-` if there is none.
    pub fn peak(&self, points: &[UsagePoint]) -> String {
        points.iter().map(self.of).max().map_or_else(|| "-".to_owned(), self.text)
    }
}

/// The series to ask for.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Query {
    /// By node ID.
    nodes: BTreeMap<String, Question>,
    newest: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Question {
    hostname: String,
    ids: BTreeSet<String>,
    /// Whether the present figures are incomplete without an answer.
    is_needed: bool,
}

#[derive(Debug, Default)]
pub struct Usage {
    series: BTreeMap<String, UsageSeries>,
    /// Names of the nodes whose share is missing.
    missing: BTreeSet<String>,
}

impl Query {
    pub fn of_nodes<'a>(nodes: impl IntoIterator<Item = &'a v1::Node>) -> Self {
        let up = nodes.into_iter().filter(|node| node.state() != v1::NodeState::Down);
        let question = |hostname| Question { hostname, ids: BTreeSet::new(), is_needed: true };
        let nodes = up.map(|node| (node.id.clone(), question(node.hostname.clone()))).collect();
        Self { nodes, newest: false }
    }

    pub fn of_tasks<'a>(tasks: impl IntoIterator<Item = &'a v1::Task>) -> Self {
        Self::by(tasks, |task| &task.id)
    }

    /// Asks for the services of these tasks.
    pub fn of_services<'a>(tasks: impl IntoIterator<Item = &'a v1::Task>) -> Self {
        Self::by(tasks, |task| &task.service_id)
    }

    fn by<'a>(tasks: impl IntoIterator<Item = &'a v1::Task>, id: fn(&v1::Task) -> &String) -> Self {
        let mut query = Self::default();
        for task in tasks.into_iter().filter(|task| !task.node_id.is_empty() && !task.node_down) {
            let question = query.nodes.entry(task.node_id.clone()).or_default();
            question.hostname.clone_from(&task.node_hostname);
            question.ids.insert(id(task).clone());
            question.is_needed |= is_running(task);
        }
        query
    }

    /// Asks only for the newest point of each series.
    #[must_use]
    pub fn newest(self) -> Self {
        Self { newest: true, ..self }
    }

    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    pub async fn ask(self, client: Client) -> Usage {
        let ask = |(node, question): (String, Question)| {
            let ids = question.ids.iter().cloned().collect();
            let request = v1::UsageHistoryRequest { ids, newest: self.newest };
            let mut runtime = client.on_node(&node).runtime();
            async move { (timeout(PATIENCE, runtime.history(request)).await, node, question) }
        };
        let mut answers = stream::iter(self.nodes).map(ask).buffer_unordered(PARALLEL);
        let mut usage = Usage::default();
        while let Some((answer, node, question)) = answers.next().await {
            let Ok(Ok(answer)) = answer else {
                usage.missing.extend(question.is_needed.then_some(question.hostname));
                continue;
            };
            for (id, series) in answer.into_inner().series {
                let id = if id.is_empty() { node.clone() } else { id };
                add(usage.series.entry(id).or_default(), series.points);
            }
        }
        usage
    }
}

impl Usage {
    /// Returns the points of a service, task or node, the newest first.
    pub fn of(&self, id: &str) -> &[UsagePoint] {
        self.series.get(id).map_or(&[], |series| &series.points)
    }

    /// Returns the sum of all series.
    pub fn total(&self) -> Vec<UsagePoint> {
        let mut sum = UsageSeries::default();
        self.series.values().for_each(|series| add(&mut sum, series.points.iter().copied()));
        sum.points
    }

    /// Names the nodes that the figures lack.
    pub fn warning(&self) -> Option<String> {
        let mut names = Vec::from_iter(self.missing.iter().take(NAMED).cloned()).join(", ");
        if self.missing.len() > NAMED {
            names += &format!(" and {} more", self.missing.len() - NAMED);
        }
        (!self.missing.is_empty())
            .then(|| format!("the figures lack {names}: no answer, or a release before 0.3.0"))
    }
}
