//! The log of one task, from its node.

use std::{
    error::Error as _,
    time::{Duration, SystemTime},
};

use tokio::time::{sleep, timeout};
use tonic::{Code, Status};
use weft_model::{Node, NodeId, State, Task, TaskId, TaskState};
use weft_proto::v1::{
    AgentLogsRequest, LogRecord, LogStream, ServiceLogsResponse,
    agent_service_client::AgentServiceClient,
};

use super::Sender;
use crate::{manager::Manager, shared::Reserved};

/// Pause before a follower asks a node again.
const RETRY: Duration = Duration::from_secs(1);

/// A task, which the managers may have forgotten.
#[derive(Clone)]
pub(super) struct Source {
    pub id: TaskId,
    pub name: String,
    pub node: Option<NodeId>,
    pub state: TaskState,
}

impl Source {
    pub(super) fn of(task: &Task) -> Self {
        Self { id: task.id, name: task.name(), node: task.node, state: task.status.state }
    }
}

pub(super) struct TaskLog<'a> {
    manager: &'a Manager,
    task: Source,
    /// Asks for the lines that the caller does not have yet.
    question: AgentLogsRequest,
    /// Why the node cannot be asked at present. The caller was told.
    interrupted: Option<Status>,
    sender: &'a Sender,
}

impl<'a> TaskLog<'a> {
    pub(super) fn new(
        manager: &'a Manager,
        task: Source,
        question: AgentLogsRequest,
        sender: &'a Sender,
    ) -> Self {
        let question = AgentLogsRequest { task_id: task.id.to_string(), ..question };
        Self { manager, task, question, interrupted: None, sender }
    }

    /// Sends the task's lines. A follower waits for the container, and for a node that is away.
    pub(super) async fn run(mut self) -> Result<(), Status> {
        loop {
            let (id, before, follow) = (self.task.id, self.task.state, self.question.follow);
            let node = self.task.node.and_then(|node| self.manager.view().node(node).cloned());
            let result = match &node {
                Some(node) if before != TaskState::Rejected => self.read(node).await,
                Some(_) | None => Err(Status::not_found("the task has no container")),
            };
            let has_moved =
                |state: &State| state.task(id).is_none_or(|task| task.status.state != before);
            match (result, node) {
                (Err(status), Some(node)) if follow && is_broken(&status) => {
                    self.interrupt(&node, &status).await;
                    sleep(RETRY).await;
                    let is_back =
                        |state: &State| state.node(node.id).is_none_or(|it| it.in_touch());
                    self.until(|state| is_back(state) || state.task(id).is_none()).await;
                }
                (Err(status), Some(node)) if status.code() != Code::NotFound => {
                    let status = self.named(&node, &status);
                    // A follower may wait long for the end, at which errors are reported.
                    if follow && !matches!(status.code(), Code::DataLoss | Code::FailedPrecondition)
                    {
                        self.notice(&node, status.message()).await;
                    }
                    return Err(status);
                }
                _ if !follow || before.is_final() => return self.interrupted.map_or(Ok(()), Err),
                // The container has ended, or its node's daemon is about to.
                (Ok(()), _) => drop(timeout(RETRY, self.until(has_moved)).await),
                (Err(_), _) => {
                    // All that the container will write is new.
                    self.question.tail = None;
                    self.until(has_moved).await;
                }
            }
            match self.manager.view().task(id) {
                Some(task) => self.task = Source::of(task),
                None => return self.interrupted.map_or(Ok(()), Err),
            }
        }
    }

    /// Asks the node once, and passes on its answer.
    async fn read(&mut self, node: &Node) -> Result<(), Status> {
        let address = node.description.address.to_string();
        self.manager.core.channels.admit_log(&address, node.id)?;
        let reserved = self.manager.core.channels.reserve_node(&address, node.id);
        let Reserved { channel, stream: _reserved } =
            reserved.map_err(|error| Status::unavailable(error.to_string()))?;
        let asked = SystemTime::now();
        let answer = AgentServiceClient::new(channel).logs(self.question.clone()).await;
        self.interrupted.take_if(|_| !answer.as_ref().is_err_and(is_broken));
        let mut records = answer?.into_inner();
        if self.question.tail.take() == Some(0) {
            self.continue_from(asked);
        }
        while let Some(record) = records.message().await? {
            if let Some(time) = record.time.and_then(|time| SystemTime::try_from(time).ok()) {
                self.continue_from(time + Duration::from_nanos(1));
            }
            self.send(node, record).await;
        }
        Ok(())
    }

    fn continue_from(&mut self, time: SystemTime) {
        let since = self.question.since.and_then(|since| SystemTime::try_from(since).ok());
        self.question.since = Some(since.map_or(time, |since| since.max(time)).into());
    }

    async fn interrupt(&mut self, node: &Node, cause: &Status) {
        let cause = self.named(node, &Status::unavailable(cause.message()));
        if self.interrupted.replace(cause).is_none() {
            let name = &node.description.hostname;
            self.notice(node, &format!("node {name} is unreachable; this log waits for it")).await;
        }
    }

    async fn until(&self, is_met: impl Fn(&State) -> bool) {
        let mut changes = self.manager.store().watch();
        while !is_met(&self.manager.view()) {
            if changes.changed().await.is_err() {
                // The manager shuts down, which ends the call.
                return std::future::pending().await;
            }
        }
    }

    fn named(&self, node: &Node, status: &Status) -> Status {
        let (task, node) = (&self.task.name, &node.description.hostname);
        Status::new(status.code(), format!("{task} on node {node}: {}", status.message()))
    }

    async fn notice(&self, node: &Node, text: &str) {
        let record = LogRecord {
            time: Some(SystemTime::now().into()),
            stream: LogStream::Stderr.into(),
            data: format!("weft: {text}\n").into_bytes(),
            ..LogRecord::default()
        };
        self.send(node, record).await;
    }

    async fn send(&self, node: &Node, record: LogRecord) {
        let line = ServiceLogsResponse {
            task_id: self.task.id.to_string(),
            task_name: self.task.name.clone(),
            node_id: node.id.to_string(),
            node_hostname: node.description.hostname.clone(),
            record: Some(record),
        };
        // Without a caller, `gather` ends the work.
        let _ = self.sender.send(Ok(line)).await;
    }
}

/// Whether the connection has failed. A status that the node has sent has no source.
fn is_broken(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Cancelled) || status.source().is_some()
}
