//! One call to many nodes.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream};
use tonic::{Response, Status, transport::Channel};
use weft_model::Node;

use super::Core;

/// Maximum number of nodes that are asked at once.
const PARALLEL: usize = 64;

pub(crate) struct Answers<T> {
    pub given: Vec<(Arc<Node>, T)>,
    /// Names of the other selected nodes.
    pub missing: BTreeSet<String>,
}

impl Core {
    /// Calls the selected nodes, and returns the answers that arrive in time.
    pub(crate) async fn ask_nodes<T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        patience: Duration,
        selected: impl Fn(&Node) -> bool,
        call: impl Fn(&Node, Channel) -> F,
    ) -> Answers<T> {
        let mut calls = Vec::new();
        for node in self.store.view().nodes().filter(|node| selected(node)).cloned() {
            let open = || self.channels.node(&node.description.address.to_string(), node.id).ok();
            let answer = node.in_touch().then(open).flatten().map(|channel| call(&node, channel));
            let answer = async move { tokio::time::timeout(patience, answer?).await.ok()?.ok() };
            calls.push(async { (node, answer.await) });
        }
        let mut calls = stream::iter(calls).buffer_unordered(PARALLEL);
        let mut answers = Answers { given: Vec::new(), missing: BTreeSet::new() };
        while let Some((node, answer)) = calls.next().await {
            match answer {
                Some(answer) => answers.given.push((node, answer.into_inner())),
                None => _ = answers.missing.insert(node.description.hostname.clone()),
            }
        }
        answers
    }
}
