//! Follows the logs of single tasks. Unlike that of a service, each of these streams has an end.

use std::{collections::BTreeMap, time::Duration};

use futures::future::select_all;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tonic::{Status, Streaming};
use weft_client::Client;
use weft_docker_types::values::Tail;
use weft_proto::v1;

use super::{Outputs, Prefixes};
use crate::{
    args::{container::LogFlags, service::TaskLogFlags},
    commands::{Context, notices::warn},
    error::Result,
};

/// Longest wait for the next line of a task that has ended.
const PATIENCE: Duration = Duration::from_secs(10);
const STYLE: TaskLogFlags = TaskLogFlags {
    flags: LogFlags {
        details: false,
        follow: true,
        tail: Tail::All,
        since: None,
        until: None,
        timestamps: false,
    },
    raw: false,
    no_trunc: false,
    no_task_ids: true,
    no_resolve: false,
};

#[derive(Default)]
pub struct Follower {
    /// The open streams, by the IDs of their tasks.
    streams: BTreeMap<String, Streaming<v1::ServiceLogsResponse>>,
    prefixes: Prefixes,
    outputs: Outputs,
}

impl Follower {
    /// Begins to follow a task, from the last `tail` lines or else from its start.
    pub async fn add(
        &mut self,
        client: &Client,
        task: &str,
        tail: Option<u64>,
        context: &mut Context<'_>,
    ) -> Result {
        let request = v1::ServiceLogsRequest {
            target: task.to_owned(),
            follow: true,
            tail,
            ..Default::default()
        };
        match client.services().logs(request).await {
            Ok(stream) => _ = self.streams.insert(task.to_owned(), stream.into_inner()),
            Err(status) => self.print(task, Err(status), context)?,
        }
        Ok(())
    }

    /// Prints the lines that arrive within a time.
    pub async fn print_for(&mut self, time: Duration, context: &mut Context<'_>) -> Result {
        let deadline = Instant::now() + time;
        while !self.streams.is_empty() && Instant::now() < deadline {
            let mut reads = Vec::new();
            for (task, stream) in &mut self.streams {
                reads.push(Box::pin(async move { (stream.message().await, task.clone()) }));
            }
            let Ok(((message, task), ..)) = timeout_at(deadline, select_all(reads)).await else {
                break;
            };
            self.print(&task, message, context)?;
        }
        sleep_until(deadline).await;
        Ok(())
    }

    /// Prints the remaining lines of a task that has ended.
    pub async fn finish(&mut self, task: &str, context: &mut Context<'_>) -> Result {
        while let Some(stream) = self.streams.get_mut(task) {
            let message = timeout(PATIENCE, stream.message())
                .await
                .unwrap_or_else(|_| Err(Status::deadline_exceeded("its node does not answer")));
            self.print(task, message, context)?;
        }
        Ok(())
    }

    fn print(
        &mut self,
        task: &str,
        message: Result<Option<v1::ServiceLogsResponse>, Status>,
        context: &mut Context<'_>,
    ) -> Result {
        if let Err(status) = &message {
            warn(&format!("the log of task {task} is incomplete: {}", status.message()), context)?;
        }
        let Ok(Some(message)) = message else {
            self.streams.remove(task);
            return Ok(());
        };
        let prefix = self.prefixes.of(&message, &STYLE);
        message.record.map_or(Ok(()), |record| {
            self.outputs.write(&record, task, &prefix, &STYLE.flags, context)
        })
    }
}
