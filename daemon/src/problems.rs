//! Reads the problems of the cluster as `weft top` does, for the alerts and the metrics.

use std::{sync::Weak, time::Duration};

use weft_client::Client;
use weft_manager::alerts::{Alerter, INTERVAL, Problem};
use weft_operations::overview::{self, Trouble};

use crate::node::Node;

const PATIENCE: Duration = Duration::from_secs(8);

pub async fn read(node: &Node) -> Option<Vec<Trouble>> {
    tokio::time::timeout(PATIENCE, overview::problems(&Client::local(&node.settings().socket())))
        .await
        .ok()?
        .ok()
}

pub async fn alert(node: Weak<Node>) {
    let mut alerter = Alerter::default();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some((manager, node)) = node.upgrade().and_then(|node| Some((node.manager()?, node)))
        else {
            alerter = Alerter::default();
            continue;
        };
        let problem = |it: Trouble| Problem {
            subject: format!("{} {}", it.kind, it.name),
            text: it.problem.text,
            hint: it.problem.hint,
        };
        alerter
            .step(&manager, async { Some(read(&node).await?.into_iter().map(problem).collect()) })
            .await;
    }
}
