//! The resource use of services, tasks and nodes in the last hour, added up from what each node has
//! recorded.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::time::timeout;
use weft_client::Client;
use weft_docker_types::text::size;
use weft_proto::{
    convert::usage::{INTERVAL, POINTS, add},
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
    is_down: bool,
}

#[derive(Debug, Default)]
pub struct Usage {
    series: BTreeMap<String, UsageSeries>,
    /// Names of the nodes whose share is missing.
    missing: BTreeSet<String>,
    refusal: Option<String>,
}

/// The last series that each node has sent, by its ID and that of the series.
#[derive(Clone, Default)]
pub struct Past(Arc<Mutex<BTreeMap<[String; 2], (Instant, UsageSeries)>>>);

impl Past {
    /// Keeps an answer, or else returns the last one, followed by zeros for the time since.
    fn complete(
        &self,
        node: &str,
        ids: &BTreeSet<String>,
        answer: Option<BTreeMap<String, UsageSeries>>,
    ) -> BTreeMap<String, UsageSeries> {
        let (mut kept, age) =
            (self.0.lock(), |at: &Instant| at.elapsed().div_duration_f32(INTERVAL).ceil() as usize);
        kept.retain(|_, (at, _)| age(at) < POINTS);
        if let Some(answer) = answer {
            kept.extend(
                answer
                    .iter()
                    .map(|(id, it)| ([node.to_owned(), id.clone()], (Instant::now(), it.clone()))),
            );
            return answer;
        }
        let wanted = kept.iter().filter(|([of, id], _)| {
            of == node && (ids.contains(id) || ids.is_empty() && id.is_empty())
        });
        let aged = |at, it: &UsageSeries| {
            std::iter::repeat_n(UsagePoint::default(), age(at))
                .chain(it.points.iter().copied())
                .take(POINTS)
                .collect()
        };
        wanted
            .map(|([_, id], (at, it))| (id.clone(), UsageSeries { points: aged(at, it) }))
            .collect()
    }
}

impl Query {
    pub fn of_nodes<'a>(nodes: impl IntoIterator<Item = &'a v1::Node>) -> Self {
        let question = |node: &v1::Node| {
            let is_down = node.state() == v1::NodeState::Down;
            Question {
                hostname: node.hostname.clone(),
                ids: BTreeSet::new(),
                is_needed: !is_down,
                is_down,
            }
        };
        let nodes = nodes.into_iter().map(|node| (node.id.clone(), question(node))).collect();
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
        for task in tasks.into_iter().filter(|task| !task.node_id.is_empty()) {
            let question = query.nodes.entry(task.node_id.clone()).or_default();
            question.hostname.clone_from(&task.node_hostname);
            question.ids.insert(id(task).clone());
            question.is_needed |= is_running(task);
            question.is_down |= task.node_down;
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
        self.ask_with(client, Past::default()).await
    }

    /// Like [`Self::ask`]. The share of a node that does not answer is its last answer in `past`.
    pub async fn ask_with(self, client: Client, past: Past) -> Usage {
        let ask = |(node, question): (String, Question)| {
            let ids = question.ids.iter().cloned().collect();
            let request = v1::UsageHistoryRequest { ids, newest: self.newest };
            let mut runtime = client.on_node(&node).runtime();
            async move {
                let answer = if question.is_down {
                    None
                } else {
                    timeout(PATIENCE, runtime.history(request)).await.ok()
                };
                (answer, node, question)
            }
        };
        let mut answers = stream::iter(self.nodes).map(ask).buffer_unordered(PARALLEL);
        let mut usage = Usage::default();
        while let Some((answer, node, question)) = answers.next().await {
            if let Some(Err(status)) = &answer
                && status.code() == tonic::Code::PermissionDenied
            {
                usage.refusal = Some(status.message().to_owned());
                continue;
            }
            let answer = answer.and_then(Result::ok).map(|it| it.into_inner().series);
            usage
                .missing
                .extend((question.is_needed && answer.is_none()).then_some(question.hostname));
            let all = if self.newest {
                answer.unwrap_or_default()
            } else {
                past.complete(&node, &question.ids, answer)
            };
            for (id, series) in all {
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
            .then(|| format!("the figures lack {names}: no answer"))
            .or_else(|| self.refusal.clone())
    }
}
