//! Logs of a service: reads them from the nodes of its tasks and merges them.

mod past;
mod task;

use std::{collections::BTreeSet, pin::Pin, sync::Arc, time::Duration};

use futures::{Stream, StreamExt as _, future::try_join_all, stream::FuturesUnordered};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Extensions, Status};
use weft_model::{ServiceId, State, Task, TaskId};
use weft_proto::{
    convert::environment::shown_to,
    v1::{AgentLogsRequest, KeptLogsRequest, ServiceLogsRequest, ServiceLogsResponse},
};

use crate::{manager::Manager, resolve};
use task::{Source, TaskLog};

/// Maximum number of tasks whose logs are read at once.
const TASKS_MAX: usize = 1_000;
const QUEUE: usize = 8;
/// Minimum time between two searches for new tasks.
const PACE: Duration = Duration::from_millis(50);
/// Time without a new task after which a job whose tasks have ended is over.
const JOB_SETTLED: Duration = Duration::from_secs(2);

pub(super) type Lines = Pin<Box<dyn Stream<Item = Result<ServiceLogsResponse, Status>> + Send>>;

type Sender = mpsc::Sender<Result<ServiceLogsResponse, Status>>;

#[derive(Clone, Copy)]
enum Target {
    Service(ServiceId),
    Task(TaskId),
}

impl Target {
    fn named(state: &State, text: &str) -> Result<Self, Status> {
        resolve::service(state, text).map(|service| Self::Service(service.id)).or_else(
            |no_service| {
                resolve::task(state, text).map(|task| Self::Task(task.id)).map_err(|_| no_service)
            },
        )
    }

    fn tasks(self, state: &State) -> Vec<Arc<Task>> {
        match self {
            Self::Service(id) => state.tasks_of(id).cloned().collect(),
            Self::Task(id) => state.task(id).into_iter().cloned().collect(),
        }
    }
}

/// Returns the log lines of all tasks. If some could not be read, the stream ends
/// with an error that names them, after the lines of the others.
pub(super) fn gather(
    manager: Manager,
    state: &State,
    request: &ServiceLogsRequest,
    caller: Extensions,
) -> Result<Lines, Status> {
    let mut targets = Vec::new();
    for name in request.others.iter().chain([&request.target]) {
        let target = Target::named(state, name)?;
        targets.push((target, target.tasks(state)));
        check_count(targets.iter().map(|(_, tasks)| tasks.len()).sum())?;
    }
    let ServiceLogsRequest { follow, tail, since, .. } = *request;
    let question = AgentLogsRequest { task_id: String::new(), follow, tail, since };
    let (sender, lines) = mpsc::channel(QUEUE);
    weft_proto::task::spawn(async move {
        tokio::select! {
            result = send(&manager, targets, question, &sender) => if let Err(status) = result {
                // Fails if the caller has disconnected.
                let _ = sender.send(Err(status)).await;
            },
            () = sender.closed() => {}
        }
    });
    Ok(ReceiverStream::new(lines).map(move |line| line.map(|line| shown_to(&caller, line))).boxed())
}

fn check_count(tasks: usize) -> Result<(), Status> {
    if tasks <= TASKS_MAX {
        return Ok(());
    }
    let message = format!("the service has {tasks} tasks, and logs are limited to {TASKS_MAX}");
    Err(Status::resource_exhausted(message))
}

/// Sends the past in the order of time. A follower gets the lines of unfinished tasks as they arrive.
async fn send(
    manager: &Manager,
    targets: Vec<(Target, Vec<Arc<Task>>)>,
    question: AgentLogsRequest,
    sender: &Sender,
) -> Result<(), Status> {
    let known = || targets.iter().flat_map(|(_, tasks)| tasks);
    let mut sources = Vec::new();
    let service_ids = Vec::from_iter(targets.iter().filter_map(|(target, _)| match target {
        Target::Service(id) => Some(id.to_string()),
        Target::Task(_) => None,
    }));
    // Who asks for the last lines, or for those to come, does not mean a week of removed tasks.
    if !service_ids.is_empty()
        && (question.since.is_some() || (question.tail.is_none() && !question.follow))
    {
        sources = past::kept(manager, KeptLogsRequest { service_ids, since: question.since }).await;
        sources.retain(|(_, kept)| known().all(|task| task.id != kept.id));
    }
    let state = manager.view();
    let is_past = |task: &Task| {
        !question.follow
            || (task.status.state.is_final()
                && task.node.and_then(|id| state.node(id)).is_some_and(|node| node.in_touch()))
    };
    sources.extend(known().filter(|task| is_past(task)).map(|task| (None, Source::of(task))));
    let sent = sources.iter().map(|(_, task)| task.id).collect();
    drop(state);
    let mut errors = past::send(manager, sources, &question, sender).await;
    let followed = targets
        .iter()
        .filter(|_| question.follow)
        .map(|(target, tasks)| follow(manager, *target, tasks, &sent, &question, sender));
    errors.extend(try_join_all(Vec::from_iter(followed)).await?.concat());
    let Some(first) = errors.first() else { return Ok(()) };
    let words: Vec<_> = errors.iter().map(Status::message).collect();
    Err(weft_proto::convert::status::hinted(first.code(), words.join("; "), None))
}

/// Follows the `tasks` that were not `sent`, and the later tasks of a service. Returns their errors.
async fn follow(
    manager: &Manager,
    target: Target,
    tasks: &[Arc<Task>],
    sent: &BTreeSet<TaskId>,
    question: &AgentLogsRequest,
    sender: &Sender,
) -> Result<Vec<Status>, Status> {
    let read = |task: Arc<Task>, tail| {
        TaskLog::new(
            manager,
            Source::of(&task),
            AgentLogsRequest { tail, ..question.clone() },
            sender,
        )
        .run()
    };
    let mut known: BTreeSet<TaskId> = tasks.iter().map(|task| task.id).collect();
    let mut logs: FuturesUnordered<_> = tasks
        .iter()
        .filter(|task| !sent.contains(&task.id))
        .map(|task| read(Arc::clone(task), question.tail))
        .collect();
    let mut errors: Vec<Status> = Vec::new();
    let mut changes = manager.store().watch();
    // Tasks may have been created since `tasks` was read.
    changes.mark_changed();
    let (mut next_search, mut last_end) = (Instant::now(), Instant::now());
    loop {
        let state = manager.view();
        let service = match target {
            Target::Service(id) => state.service(id),
            Target::Task(_) => None,
        };
        // After such a refusal, as with the log driver `none`, later tasks would give no lines either.
        let is_refused = errors.iter().any(|error| {
            matches!(error.code(), Code::FailedPrecondition | Code::ResourceExhausted)
        });
        if logs.is_empty() && (service.is_none() || is_refused) {
            break;
        }
        let is_job = service.is_some_and(|it| it.spec.mode.is_job() && it.spec.schedule.is_none());
        let is_finite = logs.is_empty() && is_job;
        let is_followed = service.is_some();
        drop(state);
        let changed = async {
            sleep_until(next_search).await;
            changes.changed().await
        };
        let is_settling = is_finite && !known.is_empty();
        tokio::select! {
            Some(result) = logs.next() => {
                last_end = Instant::now();
                errors.extend(result.err());
            }
            changed = changed, if is_followed => {
                changed.map_err(|_| Status::unavailable("this manager is shutting down"))?;
                next_search = Instant::now() + PACE;
                let tasks = target.tasks(&manager.view());
                let now = tasks.iter().map(|task| task.id).collect();
                let new = tasks.into_iter().filter(|task| !known.contains(&task.id));
                logs.extend(new.map(|task| read(task, None)));
                known = now;
                check_count(logs.len())?;
            }
            () = sleep_until(last_end + JOB_SETTLED), if is_settling => break,
        }
    }
    Ok(errors)
}
