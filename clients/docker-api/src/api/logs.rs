//! Logs of containers, services and tasks.

use std::future::{pending, ready};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use jiff::Timestamp;
use tonic::Status;
use weft_docker_types::{
    protobuf::{ProtoTimestamp, timestamp},
    text::{log::details, time},
};
use weft_proto::{convert::environment::Environment as _, v1};

use super::{containers, services, tasks};
use crate::{
    Call, Error, Result, query,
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

/// IDs of a line's task, service and node, by the names of their details.
type Origin = Vec<(&'static str, String)>;

fn respond(
    call: &Call,
    range: Range,
    tty: bool,
    records: impl Stream<Item = std::result::Result<(Origin, v1::LogRecord), Status>> + Send + 'static,
) -> Reply {
    let output = output(call, tty);
    let (with_time, with_details) = (call.query.flag("timestamps"), call.query.flag("details"));
    let is_read_only = call.is_read_only();
    let parts = records.try_filter_map(move |(origin, mut record)| {
        if is_read_only {
            record.hide_environment();
        }
        let time = record.time.as_ref().and_then(time::timestamp).unwrap_or_default();
        let origin: Vec<_> = origin.iter().map(|(name, id)| (*name, id.as_str())).collect();
        let prefix = [
            with_time.then(|| format!("{time:.9} ")),
            with_details.then(|| details(&record, &origin) + " "),
        ];
        let prefix: String = prefix.into_iter().flatten().collect();
        let wanted = range.until.is_none_or(|until| time <= until);
        ready(Ok(wanted.then(|| frames(output, &prefix, &record))))
    });
    let parts = parts.take_until(range.end()).flat_map(move |part| match part {
        Ok(part) => stream::iter([Ok(part)]).left_stream(),
        Err(status) => failure(output, status).right_stream(),
    });
    reply::stream(output.content_type(call.version), parts)
}

/// Tells the client why a log ends, and makes it fail.
fn failure(
    output: Output,
    status: Status,
) -> impl Stream<Item = std::result::Result<Bytes, Status>> {
    let text = output.failure(&format!("Error grabbing logs: {}", status.message()));
    // Without frames, only an aborted connection is an error. The text is flushed in the pause.
    let abort = stream::iter(output.tty.then_some(status)).then(|status| async {
        tokio::task::yield_now().await;
        Err(status)
    });
    stream::iter([Ok(text)]).chain(abort)
}

pub async fn container(call: &Call, name: &str) -> Reply {
    let range @ Range { follow, tail, since, .. } = Range::of(call)?;
    let container = containers::get(call, name).await?;
    let tty = container.spec.is_some_and(|spec| spec.tty);
    if container.started_at.is_none() {
        return respond(call, range, tty, stream::empty());
    }
    let records = rpc!(
        call,
        containers.logs(ContainerLogsRequest { container: container.id, follow, tail, since })
    )
    .await?;
    respond(call, range, tty, records.map_ok(|record| (Origin::new(), record)))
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
        let task = weft_docker_types::json::task::swarm_task_id(&line.task_id).to_owned();
        let origin = vec![
            ("com.docker.swarm.node.id", line.node_id),
            ("com.docker.swarm.service.id", service.clone()),
            ("com.docker.swarm.task.id", task),
        ];
        (origin, line.record.unwrap_or_default())
    });
    respond(call, range, tty, records)
}
