//! `weft service run SERVICE -- COMMAND`: creates a job, attaches to its task, and removes it.

use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};
use weft_client::{Client, call, pages, request_id};
use weft_docker_types::text::escape::what;
use weft_operations::condition::end_reason;
use weft_proto::{
    facts::task::{pull_progress, state_of},
    v1::{self, TaskState},
};

use super::{
    Context,
    attached::{self, Streams},
    exec::exit_with,
    run_spec,
};
use crate::{
    args::service::OneOffFlags,
    error::{CliError, Result},
};

/// The exit codes of a container whose command could not be run.
const NOT_STARTED: std::ops::RangeInclusive<u8> = 125..=128;
const POLL: Duration = Duration::from_millis(100);
/// Time for a task to find a node, and for the report of its end.
const PATIENCE: Duration = Duration::from_secs(5);
/// Time from the end of a pull until the container accepts its client.
const READY_WITHIN: Duration = Duration::from_secs(60);

pub(super) async fn run(
    client: &Client,
    mut request: v1::RunCommandRequest,
    flags: &OneOffFlags,
    context: &mut Context<'_>,
) -> Result {
    let what = what("service run", &request.service);
    let streams =
        Streams { stdin: request.stdin, tty: request.tty, signals: true, keys: Default::default() };
    let whole = async {
        if request.tty && request.stdin {
            attached::needs_terminal(&what)?;
        }
        if let Some(line) = &flags.entrypoint {
            request.entrypoint = shlex::split(line)
                .ok_or_else(|| CliError::usage("--entrypoint", "missing closing quote"))?;
            // One empty word stands for no entrypoint.
            request.entrypoint.resize(request.entrypoint.len().max(1), String::new());
        }
        request.env = run_spec::environment(&[], &flags.env)?;
        request.env.retain(|entry| entry.contains('='));
        request.user = flags.user.clone().unwrap_or_default();
        request.workdir = flags.workdir.clone().unwrap_or_default();
        request.request_id = request_id();
        let detach = request.detach;
        let service =
            call!(client, &what, services.run_command(request))?.service.unwrap_or_default();
        let job = service.id;
        let code = if detach {
            await_start(client, &what, &job).await.map(|()| 0)
        } else {
            attend(client, &what, &job, streams, context).await
        };
        if detach && code.is_ok() {
            return context.line(&service.spec.unwrap_or_default().name).and(code);
        }
        // If this fails, the leader removes the job a little later.
        let _ = client
            .services()
            .remove(v1::RemoveServiceRequest {
                service: job,
                keep_routes: false,
                refuse_if_routed: false,
                request_id: request_id(),
            })
            .await;
        code
    };
    exit_with(whole.await, context)
}

async fn await_start(client: &Client, what: &str, job: &str) -> Result {
    let since = Instant::now();
    loop {
        let task = task_of(client, what, job).await?;
        let exit_code =
            task.status.as_ref().and_then(|status| u8::try_from(status.exit_code?).ok());
        if task.started_at.is_some() || exit_code.is_some_and(|code| !NOT_STARTED.contains(&code)) {
            return Ok(());
        }
        if state_of(&task) > TaskState::Running || task.node_down {
            return Err(CliError::refused(what, end_reason(&task)));
        }
        if let Some(stuck) = task.stuck.filter(|_| since.elapsed() > PATIENCE) {
            return Err(CliError::refused(what, stuck.reason).or_hint(stuck.hint));
        }
        sleep(POLL).await;
    }
}

async fn attend(
    client: &Client,
    what: &str,
    job: &str,
    streams: Streams,
    context: &mut Context<'_>,
) -> Result<u8> {
    let (mut since, mut broken) = (Instant::now(), None);
    loop {
        let task = task_of(client, what, job).await?;
        if state_of(&task) > TaskState::Running {
            return Err(CliError::refused(what, end_reason(&task)));
        }
        let stuck =
            task.stuck.clone().map(|it| CliError::refused(what, it.reason).or_hint(it.hint));
        if since.elapsed() > PATIENCE
            && let Some(error) = broken.take().or(stuck)
        {
            return Err(error);
        }
        if pull_progress(&task).is_some() {
            since = Instant::now();
        }
        if broken.is_none() && !task.node_id.is_empty() {
            match attached::open(&client.on_node(&task.node_id), &task.id, streams.clone()).await {
                Ok(session) => match session.forward("service run", context).await {
                    Ok(end) => {
                        if NOT_STARTED.contains(&end.code())
                            && let Ok(Some(why)) =
                                timeout(PATIENCE, why_not_started(client, what, job)).await
                        {
                            CliError::refused(what, why).report(context.err);
                        }
                        return Ok(end.code());
                    }
                    Err(error) if error.is_closed_output() => return Err(error),
                    // The task's report may soon tell why.
                    Err(error) => (since, broken) = (Instant::now(), Some(error)),
                },
                Err(error) if since.elapsed() > READY_WITHIN => return Err(error),
                // The node has not created the container yet.
                Err(_) => {}
            }
        }
        sleep(POLL).await;
    }
}

async fn task_of(client: &Client, what: &str, job: &str) -> Result<v1::Task> {
    let request = v1::ListTasksRequest { service: job.to_owned(), ..Default::default() };
    let mut tasks: Vec<v1::Task> = pages!(client, what, tasks, request)?;
    Ok(tasks.pop().unwrap_or_default())
}

/// Waits for the report of the task's end. Returns its error if the command has never run.
async fn why_not_started(client: &Client, what: &str, job: &str) -> Option<String> {
    loop {
        let task = task_of(client, what, job).await.ok()?;
        if state_of(&task) >= TaskState::Running {
            return task.started_at.is_none().then(|| end_reason(&task));
        }
        sleep(POLL).await;
    }
}
