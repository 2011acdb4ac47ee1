//! Merges the lines that tasks have written so far in the order of their times.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use weft_model::{Node, TaskState};
use weft_proto::v1::{self, agent_service_client::AgentServiceClient};

use super::{
    QUEUE, Sender,
    task::{Source, TaskLog},
};
use crate::manager::Manager;

const PATIENCE: Duration = Duration::from_secs(3);

/// Logs with the times before which they have no lines; `None` if that is not known.
pub(super) type Sources = Vec<(Option<SystemTime>, Source)>;

/// Asks all nodes for the logs of removed tasks.
pub(super) async fn kept(manager: &Manager, request: v1::KeptLogsRequest) -> Sources {
    let call = |_: &Node, channel| {
        let request = request.clone();
        async { AgentServiceClient::new(channel).kept_logs(request).await }
    };
    let answers = manager.core.ask_nodes(PATIENCE, |_| true, call).await.given;
    let all = answers
        .into_iter()
        .flat_map(|(node, it)| it.logs.into_iter().map(move |log| (node.id, log)));
    let sources = all.filter_map(|(node, log)| {
        let (id, name) = (log.task_id.parse().ok()?, log.task_name);
        Some((
            log.begins?.try_into().ok(),
            Source { id, name, node: Some(node), state: TaskState::Shutdown },
        ))
    });
    sources.collect()
}

/// Sends the lines, and returns the errors. A log is opened when its time has come, so that a thousand
/// runs of a job need one stream.
pub(super) async fn send(
    manager: &Manager,
    mut sources: Sources,
    question: &v1::AgentLogsRequest,
    sender: &Sender,
) -> Vec<Status> {
    let open = |source| {
        let (manager, question) =
            (manager.clone(), v1::AgentLogsRequest { follow: false, ..question.clone() });
        let (lines, receiver) = mpsc::channel(QUEUE);
        let reading = weft_proto::task::spawn(async move {
            TaskLog::new(&manager, source, question, &lines).run().await
        });
        (receiver, AbortOnDropHandle::new(reading))
    };
    sources.sort_by_key(|(begins, _)| Reverse(*begins));
    let (mut heads, mut unread, mut errors) = (BTreeMap::new(), Vec::new(), Vec::new());
    loop {
        let next = heads.keys().next().map(|(time, _)| *time).or(sources.last().map(|it| it.0));
        while let Some((_, source)) = sources.pop_if(|(begins, _)| Some(*begins) <= next) {
            unread.push((sources.len(), open(source)));
        }
        if unread.is_empty() {
            let Some(((_, number), (line, log))) = heads.pop_first() else { return errors };
            // Without a caller, `gather` ends the work.
            let _ = sender.send(Ok(line)).await;
            unread.push((number, log));
        }
        for (number, mut log) in std::mem::take(&mut unread) {
            if let Some(Ok(line)) = log.0.recv().await {
                let time = line.record.as_ref().and_then(|it| SystemTime::try_from(it.time?).ok());
                heads.insert((time, number), (line, log));
            } else {
                errors.extend(
                    log.1
                        .await
                        .unwrap_or_else(|error| Err(Status::internal(error.to_string())))
                        .err(),
                );
            }
        }
    }
}
