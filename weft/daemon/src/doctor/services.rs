//! Finds the services that are not healthy, with one entry for each.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use tonic::Code;
use weft_model::Task;
use weft_proto::{
    facts::task::runs,
    v1::{self, task_service_client::TaskServiceClient},
};
use weft_worker::diagnostics::doctor::{facts::AilingService, gather};

use super::CALL;
use crate::node::Node;

pub(super) fn forks(node: &Node) -> Vec<(String, String)> {
    let all = node.manager().map(|manager| weft_manager::forks::all(&manager.view()));
    all.into_iter().flatten().map(|fork| (fork.text, fork.hint)).collect()
}

/// A worker knows only its own failures, and asks the managers what has become of their slots.
pub(super) async fn of_worker(node: &Node) -> Vec<AilingService> {
    if node.manager().is_some() {
        return Vec::new();
    }
    let (mut failed, mut slots) = (gather::failed_tasks(node.worker()), BTreeSet::new());
    failed.retain(|task| slots.insert(task.name()));
    let recovered = join_all(failed.iter().map(|task| has_recovered(node, task))).await;
    let mut newest = BTreeMap::new();
    for (task, _) in failed.iter().zip(recovered).filter(|(_, recovered)| !recovered) {
        newest.entry(&task.service_name).or_insert(task);
    }
    let entry = |task: &Task| {
        let times =
            if task.attempt > 0 { format!(" {} times", task.attempt + 1) } else { String::new() };
        AilingService {
            name: task.service_name.clone(),
            text: format!("{} failed{times}: {}", task.name(), task.status.error),
            hint: match task.status.exit_code {
                Some(_) => format!("weft logs {}", task.id.short()),
                None => format!("on a manager: weft service ps {}", task.service_name),
            },
            is_fault: true,
        }
    };
    newest.into_values().map(entry).collect()
}

async fn has_recovered(node: &Node, failed: &Task) -> bool {
    let mut client = TaskServiceClient::new(weft_identity::unix_channel(&node.settings().socket()));
    let asked = client.get(v1::GetTaskRequest { task: failed.name() });
    match tokio::time::timeout(CALL, asked).await {
        Ok(Ok(answer)) => answer.into_inner().task.is_some_and(|now| {
            let is_complete =
                now.status.as_ref().is_some_and(|it| it.state() == v1::TaskState::Complete);
            // A task of an earlier spec goes on running while its successors fail.
            now.spec_version >= failed.spec_version && (runs(&now) || is_complete)
        }),
        Ok(Err(status)) => status.code() == Code::NotFound,
        Err(_) => false,
    }
}
