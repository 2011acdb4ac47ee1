//! Network traffic of containers, from two readings of their counters.

use std::{collections::BTreeMap, time::Duration};

use futures::StreamExt as _;
use serde::Serialize;
use tokio::time::{Instant, sleep};
use weft_client::Client;
use weft_docker_types::text::size::human;
use weft_proto::v1;

/// Time for all nodes to answer; the traffic of slower ones is unknown.
const TIMEOUT: Duration = Duration::from_secs(2);
const PARALLEL: usize = 32;

/// Bytes per second, received and sent.
type Rate = [u64; 2];

/// Formatted rates; `-` if unknown.
#[derive(Debug, Serialize)]
pub struct Traffic {
    pub received: String,
    pub sent: String,
}

/// The last reading of each container, by ID.
#[derive(Debug, Default)]
pub(super) struct Meter(BTreeMap<String, Reading>);

#[derive(Debug)]
struct Reading {
    node: String,
    at: Instant,
    bytes: [u64; 2],
    rate: Option<Rate>,
}

impl Meter {
    pub(super) async fn read(&mut self, client: &Client, nodes: Vec<String>) {
        let ask = |node: String| {
            let mut runtime = client.on_node(&node).runtime();
            async move { (runtime.stats(v1::StatsRequest::default()).await, node, Instant::now()) }
        };
        let answers = futures::stream::iter(nodes).map(ask).buffer_unordered(PARALLEL);
        let answers: Vec<_> = answers.take_until(sleep(TIMEOUT)).collect().await;
        let previous = std::mem::take(&mut self.0);
        for (answer, node, at) in answers {
            for stats in answer.map(|it| it.into_inner().stats).unwrap_or_default() {
                let bytes =
                    stats.networks.values().map(|it| [it.rx_bytes, it.tx_bytes]).fold([0; 2], add);
                let rate = previous.get(&stats.id).map(|last| {
                    let seconds = (at - last.at).as_secs_f64();
                    [0, 1].map(|way| {
                        (bytes[way].saturating_sub(last.bytes[way]) as f64 / seconds) as u64
                    })
                });
                self.0.insert(stats.id, Reading { node: node.clone(), at, bytes, rate });
            }
        }
    }

    pub(super) fn of_node(&self, node: &str) -> Traffic {
        total(self.0.values().filter(|reading| reading.node == node))
    }

    pub(super) fn of_tasks(&self, tasks: &[&v1::Task]) -> Traffic {
        total(tasks.iter().filter_map(|task| self.0.get(&task.id)))
    }
}

fn add(sum: Rate, more: Rate) -> Rate {
    [0, 1].map(|way| sum[way].saturating_add(more[way]))
}

fn total<'a>(readings: impl Iterator<Item = &'a Reading>) -> Traffic {
    let sum = readings.filter_map(|reading| reading.rate).reduce(add);
    let text =
        |way: usize| sum.map_or_else(|| "-".to_owned(), |sum| format!("{}/s", human(sum[way])));
    Traffic { received: text(0), sent: text(1) }
}
