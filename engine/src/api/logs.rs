//! Logs of containers, services and tasks.

use std::future::{pending, ready};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use jiff::Timestamp;
use tonic::Status;
use weft_client::{
    output::time,
    protobuf::{ProtoTimestamp, timestamp},
};
use weft_proto::v1;

use super::{containers, services, tasks};
use crate::{
    call::Call,
    error::{Error, Result},
    query,
    reply::{self, Output, Reply},
};

/// The part of a log that a client wants.
#[derive(Clone, Copy)]
struct Range {
    follow: bool,
    tail: Option<u64>,
    since: Option<ProtoTimestamp>,
    until: Option<Timestamp>,
}

impl Range {
    fn of(call: &Call) -> Result<Self> {
        let query = &call.query;
        if !query.flag("stdout") && !query.flag("stderr") {
            return Err(Error::invalid("choose at least one stream: stdout or stderr"));
        }
        let until = query.parsed("until", query::time)?.filter(|time| !time.is_zero());
        let tail = if query.text("tail") == "all" { None } else { query.number::<i64>("tail")? };
        Ok(Self {
            follow: query.flag("follow") && until.is_none_or(|until| until > Timestamp::now()),
            tail: tail.and_then(|lines| lines.try_into().ok()),
            since: query.parsed("since", query::time)?.map(timestamp),
            until,
        })
    }

    /// Returns when a followed log has reached its end time.
    async fn end(self) {
        let Some(until) = self.until.filter(|_| self.follow) else { return pending().await };
        tokio::time::sleep(Timestamp::now().duration_until(until).unsigned_abs()).await;
    }
}

pub fn output(call: &Call, tty: bool) -> Output {
    Output { stdout: call.query.flag("stdout"), stderr: call.query.flag("stderr"), tty }
}

/// Returns one frame for each line of a record, with a prefix.
pub fn frames(output: Output, prefix: &str, record: &v1::LogRecord) -> Bytes {
    let lines = record.data.split_inclusive(|byte| *byte == b'\n');
    let frames =
        lines.map(|line| [prefix.as_bytes(), line].concat()).map(|line| match record.stream() {
            v1::LogStream::Stderr => output.stderr(&line),
            v1::LogStream::Stdout | v1::LogStream::Unspecified => output.stdout(&line),
        });
    frames.collect::<Vec<_>>().concat().into()
}

/// Streams records, each with the text that the parameter `details` asks for.
fn respond(
    call: &Call,
    range: Range,
    tty: bool,
    records: impl Stream<Item = std::result::Result<(String, v1::LogRecord), Status>> + Send + 'static,
) -> Reply {
    let output = output(call, tty);
    let (with_time, with_details) = (call.query.flag("timestamps"), call.query.flag("details"));
    let parts = records.try_filter_map(move |(details, record)| {
        let time = record.time.as_ref().and_then(time::timestamp).unwrap_or_default();
        let prefix =
            [with_time.then(|| format!("{time:.9} ")), with_details.then(|| details + " ")];
        let prefix: String = prefix.into_iter().flatten().collect();
        let wanted = range.until.is_none_or(|until| time <= until);
        ready(Ok(wanted.then(|| frames(output, &prefix, &record))))
    });
    reply::stream(output.content_type(call.version), parts.take_until(range.end()))
}

pub async fn container(call: &Call, name: &str) -> Reply {
    let range @ Range { follow, tail, since, .. } = Range::of(call)?;
    let container = containers::get(call, name).await?;
    let tty = container.spec.is_some_and(|spec| spec.tty);
    if container.started_at.is_none() {
        return respond(call, range, tty, futures::stream::empty());
    }
    let records = rpc!(
        call,
        containers.logs(ContainerLogsRequest { container: container.id, follow, tail, since })
    )
    .await?;
    respond(call, range, tty, records.map_ok(|record| (String::new(), record)))
}

pub async fn service(call: &Call, name: &str) -> Reply {
    let service = services::get(call, name).await?;
    let container = service.spec.and_then(|spec| spec.container);
    of_tasks(call, service.id.clone(), service.id, container.is_some_and(|spec| spec.tty)).await
}

pub async fn task(call: &Call, name: &str) -> Reply {
    let task = tasks::get(call, name).await?;
    of_tasks(call, task.id, task.service_id, task.container.is_some_and(|spec| spec.tty)).await
}

async fn of_tasks(call: &Call, target: String, service: String, tty: bool) -> Reply {
    let range @ Range { follow, tail, since, .. } = Range::of(call)?;
    let lines =
        rpc!(call, services.logs(ServiceLogsRequest { target, follow, tail, since })).await?;
    let records = lines.map_ok(move |line| {
        let task = weft_client::docker::task::swarm_task_id(&line.task_id);
        let ids = [("node", line.node_id.as_str()), ("service", &service), ("task", task)];
        let details = ids.map(|(kind, id)| format!("com.docker.swarm.{kind}.id={id}")).join(",");
        (details, line.record.unwrap_or_default())
    });
    respond(call, range, tty, records)
}
