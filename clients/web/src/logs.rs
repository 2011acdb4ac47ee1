//! The output of a service or task, as one JSON object for each record.

use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use serde_json::json;
use weft_client::Client;
use weft_docker_types::text::time::timestamp;
use weft_proto::v1;

/// Number of earlier lines of each task.
const TAIL: u64 = 100;

pub(crate) fn follow(client: Client, target: String) -> impl Stream<Item = String> {
    let request = v1::ServiceLogsRequest {
        target,
        follow: true,
        tail: Some(TAIL),
        since: None,
        others: Vec::new(),
    };
    let records = async move { client.services().logs(request).await.map(|it| it.into_inner()) };
    stream::once(records).try_flatten().map(|answer| {
        let object = match answer {
            Ok(answer) => {
                let record = answer.record.unwrap_or_default();
                json!({
                    "task": answer.task_name,
                    "time": record.time.as_ref().and_then(timestamp).map(|it| it.as_millisecond()),
                    "text": String::from_utf8_lossy(&record.data),
                })
            }
            Err(status) => json!({"error": status.message()}),
        };
        format!("{object}\n")
    })
}
