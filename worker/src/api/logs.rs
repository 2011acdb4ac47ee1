//! Streaming of a container's output.

use std::{pin::Pin, time::SystemTime};

use futures::{Stream, StreamExt as _};
use tonic::{Code, Extensions, Status};
use weft_proto::{
    convert::{environment::shown_to, status::hinted},
    v1::{self, ContainerLogsRequest},
};
use weft_worker_runtime::{
    ContainerId, LogDetails, LogError, LogQuery, LogRecord, LogStream, OutputStream,
    kept_logs::KeptLogs,
};

use super::{Sources, refusal};

/// Ordered log records. A slow reader blocks the reading of the files; a disconnect ends it.
pub(super) type Records = Pin<Box<dyn Stream<Item = Result<v1::LogRecord, Status>> + Send>>;

pub(super) fn query(request: &ContainerLogsRequest) -> Result<LogQuery, Status> {
    let time = |stamp| {
        SystemTime::try_from(stamp)
            .map_err(|_| Status::invalid_argument(format!("invalid since time {stamp}")))
    };
    let since = request.since.map(time).transpose()?;
    // A number above the address space selects all lines.
    let tail = request.tail.map(|lines| usize::try_from(lines).unwrap_or(usize::MAX));
    Ok(LogQuery { follow: request.follow, tail, since })
}

pub(super) async fn read(
    sources: &Sources,
    id: &ContainerId,
    query: LogQuery,
    caller: Extensions,
) -> Result<Records, Status> {
    let kept = |error| KeptLogs::new(&sources.state_dir).read(id, query).ok_or(error);
    let records = sources.runtime.logs(id, query).await.or_else(kept).map_err(refusal::status)?;
    let records = futures::stream::unfold(records, next);
    Ok(Box::pin(records.map(move |record| record.map(|record| shown_to(&caller, record)))))
}

async fn next(mut records: LogStream) -> Option<(Result<v1::LogRecord, Status>, LogStream)> {
    let item = match records.next().await? {
        Ok(record) => Ok(to_wire(record, records.details.clone())),
        Err(error @ LogError::Read(_)) => Err(Status::internal(error.to_string())),
        Err(error @ LogError::Overtaken) => {
            let hint = "read faster, or keep more with --log-opt max-size and max-file";
            Err(hinted(Code::DataLoss, error.to_string(), Some(hint)))
        }
    };
    Some((item, records))
}

fn to_wire(record: LogRecord, details: LogDetails) -> v1::LogRecord {
    let stream = match record.stream {
        OutputStream::Stdout => v1::LogStream::Stdout,
        OutputStream::Stderr => v1::LogStream::Stderr,
    };
    v1::LogRecord {
        time: Some(record.time.into()),
        stream: stream.into(),
        data: record.data.into(),
        labels: details.labels.into_iter().collect(),
        env: details.env.into_iter().collect(),
    }
}

pub(super) fn kept(
    state_dir: &std::path::Path,
    request: &v1::KeptLogsRequest,
) -> v1::KeptLogsResponse {
    let since = request.since.and_then(|time| SystemTime::try_from(time).ok());
    let mut all = KeptLogs::new(state_dir).list();
    // The times of files are coarse.
    all.retain(|it| {
        request.service_ids.contains(&it.service_id)
            && Some(it.ends + std::time::Duration::from_secs(1)) >= since
    });
    let logs = all.into_iter().map(|it| v1::kept_logs_response::Log {
        task_id: it.task_id,
        task_name: it.task_name,
        begins: Some(it.begins.into()),
    });
    v1::KeptLogsResponse { logs: logs.collect() }
}
