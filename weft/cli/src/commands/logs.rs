//! `weft logs` and `weft service logs`. Each output stream of a container goes to the same local
//! stream.

pub mod follower;

use std::{collections::HashMap, time::Duration};

use jiff::Timestamp;
use weft_client::Client;
use weft_docker_types::{
    json::{SHORT_ID, Trunc},
    protobuf::{ProtoTimestamp, timestamp},
    text::{
        escape::{one_line, what},
        log::details,
        time,
    },
    values::Tail,
};
use weft_proto::v1;

use super::{
    Context,
    reach::{Side, reach},
};
use crate::{
    args::{
        container::{LogFlags, LogsArgs},
        service::TaskLogFlags,
    },
    error::Result,
    output::lines::Lines,
};

/// How long after `--until` earlier lines may still arrive.
const IN_TRANSIT: Duration = Duration::from_secs(1);

fn since(flags: &LogFlags, now: Timestamp) -> Option<ProtoTimestamp> {
    flags.since.map(|since| timestamp(since.at(now)))
}

fn tail(flags: &LogFlags) -> Option<u64> {
    match flags.tail {
        Tail::All => None,
        Tail::Lines(lines) => Some(lines),
    }
}

/// `weft logs`
pub async fn container(client: &Client, args: &LogsArgs, context: &mut Context<'_>) -> Result {
    let refused = |status: tonic::Status| client.refused(&what("logs", &args.container), &status);
    let now = (context.now)();
    let until = args.flags.until.map(|until| until.at(now));
    let follow = args.flags.follow && until.is_none_or(|until| until > now);
    let request = v1::ContainerLogsRequest {
        container: args.container.clone(),
        follow,
        tail: tail(&args.flags),
        since: since(&args.flags, (context.now)()),
    };
    let open = async |side: Side| match side {
        Side::Node => client.containers().logs(request.clone()).await,
        Side::Cluster => client.task_containers().logs(request.clone()).await,
    };
    let answer = reach(client, &args.container, open).await;
    let mut stream = answer.map_err(refused)?.into_inner();
    let mut outputs = Outputs::default();
    while let Ok(message) =
        tokio::time::timeout(left(until.filter(|_| follow), context), stream.message()).await
        && let Some(record) = message.map_err(refused)?
    {
        if until.is_some() && record.time.as_ref().and_then(time::timestamp) > until {
            break;
        }
        outputs.write(&record, "", "", &args.flags, context)?;
    }
    Ok(())
}

/// Returns how long a follower waits for the next line.
fn left(until: Option<Timestamp>, context: &Context<'_>) -> Duration {
    until.map_or(Duration::MAX, |until| {
        Duration::try_from(until.duration_since((context.now)())).unwrap_or_default() + IN_TRANSIT
    })
}

/// Prints the logs of services, or of one task.
pub async fn services(
    client: &Client,
    what: &str,
    mut others: Vec<String>,
    args: &TaskLogFlags,
    context: &mut Context<'_>,
) -> Result {
    let (refused, now) = (|status: tonic::Status| client.refused(what, &status), (context.now)());
    let until = args.flags.until.map(|until| until.at(now));
    let follow = args.flags.follow && until.is_none_or(|until| until > now);
    let target = others.pop().unwrap_or_default();
    let request = v1::ServiceLogsRequest {
        target,
        others,
        follow,
        tail: tail(&args.flags),
        since: since(&args.flags, now),
    };
    let mut stream = client.services().logs(request).await.map_err(refused)?.into_inner();
    let (mut prefixes, mut outputs) = (Prefixes::default(), Outputs::default());
    while let Ok(message) =
        tokio::time::timeout(left(until.filter(|_| follow), context), stream.message()).await
        && let Some(message) = message.map_err(refused)?
    {
        let prefix = if args.raw { String::new() } else { prefixes.of(&message, args) };
        let Some(record) = &message.record else { continue };
        // The lines of other tasks may still be earlier.
        if until.is_some() && record.time.as_ref().and_then(time::timestamp) > until {
            if follow && Some((context.now)() - IN_TRANSIT) > until {
                break;
            }
            continue;
        }
        outputs.write(record, &message.task_id, &prefix, &args.flags, context)?;
    }
    Ok(())
}

/// Line prefixes, padded to the longest one so far.
#[derive(Default)]
struct Prefixes {
    known: HashMap<String, String>,
    width: usize,
}

impl Prefixes {
    /// `web.1.0123456789ab@node1    | `
    fn of(&mut self, message: &v1::ServiceLogsResponse, args: &TaskLogFlags) -> String {
        let name = self.known.entry(message.task_id.clone()).or_insert_with(|| {
            let trunc = if args.no_trunc { Trunc::No } else { Trunc::Yes };
            let node = match (args.no_resolve, message.node_hostname.as_str()) {
                (false, name) if !name.is_empty() => name.to_owned(),
                _ => message.node_id.chars().take(SHORT_ID).collect(),
            };
            let task = if args.no_task_ids {
                message.task_name.clone()
            } else {
                format!("{}.{}", message.task_name, trunc.id(&message.task_id))
            };
            one_line(&format!("{task}@{node}"))
        });
        self.width = self.width.max(name.chars().count());
        format!("{name:<width$}    | ", width = self.width)
    }
}

/// Line state of standard output and standard error.
#[derive(Default)]
struct Outputs([Lines; 2]);

impl Outputs {
    /// Writes a record of `source`, with a timestamp and prefix before each line.
    fn write(
        &mut self,
        record: &v1::LogRecord,
        source: &str,
        prefix: &str,
        flags: &LogFlags,
        context: &mut Context<'_>,
    ) -> Result {
        let time = flags.timestamps.then(|| format!("{} ", time::rfc3339(record.time.as_ref())));
        let details = flags.details.then(|| details(record, &[]) + " ");
        let head = time.unwrap_or_default() + prefix + &details.unwrap_or_default();
        let [stdout, stderr] = &mut self.0;
        let (lines, out): (_, &mut (dyn std::io::Write + Send)) = match record.stream() {
            v1::LogStream::Stderr => (stderr, &mut *context.err),
            v1::LogStream::Stdout | v1::LogStream::Unspecified => (stdout, &mut *context.out),
        };
        Ok(lines.write(out, source, &head, &record.data)?)
    }
}
