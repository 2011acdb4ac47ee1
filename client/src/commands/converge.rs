//! Waits for a service to converge. Driven by the watch stream, without polling: `track` decides,
//! `draw` prints, and this file adds the timing.

mod draw;
mod ends;
mod time_limit;
mod track;

use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status, Streaming};
use weft_proto::v1;

pub use track::{Goal, Target};

use self::{
    draw::Printer,
    track::{Tracker, Verdict},
};
use super::Context;
use crate::{
    client::Client,
    error::{CliError, what},
    output::escape::one_line,
};

/// How long all tasks must run before the service counts as stable. A command that fails at once
/// has failed by then.
pub const STABLE_FOR: Duration = Duration::from_millis(500);
/// How long to wait for the first task of a global service before checking the service again: there
/// may be no eligible node.
const SETTLE: Duration = Duration::from_secs(1);
/// Time without progress during a pull, whose steps can be whole layers.
const PULL_STEP: Duration = Duration::from_secs(15 * 60);
/// Pause before reopening a broken stream.
const REOPEN_PAUSE: Duration = Duration::from_millis(200);

/// Waits until the service has converged and prints the progress. Fails with the reason if it does
/// not converge.
pub async fn wait(
    client: &Client,
    target: Target,
    quiet: bool,
    context: &mut Context<'_>,
) -> Result<(), CliError> {
    let what = what("service", target.name());
    let mut waiting = Waiter {
        client,
        revision: 0,
        id: target.id().to_owned(),
        tracker: Tracker::new(target),
        printer: Printer::new(context.terminal.err, quiet),
        changed: Instant::now(),
    };
    let verdict = waiting.run(context).await?;
    match verdict {
        Verdict::Converged => {
            waiting.printer.done(waiting.tracker.is_job(), context.err)?;
            for warning in waiting.warnings().await {
                writeln!(context.err, "warning: {}", one_line(&warning))?;
            }
            Ok(())
        }
        Verdict::Failed { why, hint } => Err(CliError::Refused { what, why, hint: Some(hint) }),
        Verdict::Waiting => {
            let (why, hint) = waiting.tracker.stall_reason();
            let why = format!("not converged, no progress for {:?}: {why}", waiting.time_limit());
            Err(CliError::Refused { what, why, hint: Some(hint) })
        }
    }
}

struct Waiter<'a> {
    client: &'a Client,
    id: String,
    /// Revision to resume the watch stream from.
    revision: u64,
    tracker: Tracker,
    printer: Printer,
    /// Time of the last visible change.
    changed: Instant,
}

impl Waiter<'_> {
    /// Returns how long to wait without any change.
    fn time_limit(&self) -> Duration {
        let pulling = if self.tracker.is_pulling() { PULL_STEP } else { Duration::ZERO };
        self.tracker.time_limit().max(pulling)
    }

    /// Follows the stream, reopening it when it breaks, until there is a verdict. `Waiting` means
    /// that nothing changed for too long.
    async fn run(&mut self, context: &mut Context<'_>) -> Result<Verdict, CliError> {
        loop {
            let end = match self.open().await {
                Ok(stream) => self.follow(stream, context).await?,
                Err(status) => Err(status),
            };
            match end {
                Ok(verdict) => return Ok(verdict),
                Err(status) if status.code() == Code::OutOfRange => {
                    // The history since then was compacted: restart with the current objects.
                    self.revision = 0;
                    self.tracker.reset();
                }
                Err(status) if is_retryable(&status) => {}
                Err(status) => return Err(self.client.refused("watch", &status)),
            }
            if self.changed.elapsed() >= self.time_limit() {
                return Ok(Verdict::Waiting);
            }
            tokio::time::sleep(REOPEN_PAUSE).await;
        }
    }

    async fn open(&self) -> Result<Streaming<v1::WatchResponse>, Status> {
        let request = v1::WatchRequest {
            from_revision: self.revision,
            objects: vec!["service".into(), "task".into()],
            service: self.id.clone(),
            skip_other_services: true,
            ..Default::default()
        };
        Ok(self.client.watch().watch(request).await?.into_inner())
    }

    async fn follow(
        &mut self,
        mut stream: Streaming<v1::WatchResponse>,
        context: &mut Context<'_>,
    ) -> Result<Result<Verdict, Status>, CliError> {
        let mut stable_since: Option<Instant> = None;
        loop {
            let deadline = match stable_since {
                Some(since) => since + STABLE_FOR,
                None if self.tracker.lacks_tasks() => {
                    (Instant::now() + SETTLE).min(self.changed + self.time_limit())
                }
                None => self.changed + self.time_limit(),
            };
            match timeout_at(deadline, stream.message()).await {
                Ok(Ok(Some(message))) => {
                    self.revision = self.revision.max(message.revision);
                    let limit = self.time_limit();
                    self.tracker.apply(message);
                    // The time of an expected pause does not count against a shorter limit.
                    if self.time_limit() < limit {
                        self.changed = Instant::now();
                    }
                }
                Ok(Ok(None)) => return Ok(Err(Status::unavailable("the stream ended"))),
                Ok(Err(status)) => return Ok(Err(status)),
                Err(_) if stable_since.is_some() => return Ok(Ok(Verdict::Converged)),
                Err(_) if self.changed.elapsed() >= self.time_limit() => {
                    return Ok(Ok(Verdict::Waiting));
                }
                Err(_) => self.refresh_service().await,
            }
            let Some(view) = self.tracker.view() else { continue };
            if self.printer.update(&view, context.err)? {
                self.changed = Instant::now();
            }
            match view.verdict {
                Verdict::Waiting => stable_since = None,
                Verdict::Converged => {
                    stable_since.get_or_insert_with(Instant::now);
                }
                failed @ Verdict::Failed { .. } => return Ok(Ok(failed)),
            }
        }
    }

    /// Returns what is wrong with a service that has converged.
    async fn warnings(&self) -> Vec<String> {
        if self.tracker.has_no_node() {
            let text = "no node is suitable, so the service has no tasks; check its constraints \
                        against weft node inspect NODE";
            return vec![text.to_owned()];
        }
        if self.tracker.service().ports.is_empty() {
            return Vec::new();
        }
        // The nodes report their ports without changing the service, so the stream lacks them.
        let request = v1::GetServiceRequest { service: self.id.clone() };
        let answer = self.client.services().get(request).await.ok();
        answer.and_then(|it| it.into_inner().service).map(|it| it.warnings).unwrap_or_default()
    }

    /// Reads a global service without tasks again; after this time, no tasks are expected.
    async fn refresh_service(&mut self) {
        let request = v1::GetServiceRequest { service: self.id.clone() };
        if let Ok(answer) = self.client.services().get(request).await
            && let Some(service) = answer.into_inner().service
        {
            self.tracker.settled(service);
        }
    }
}

/// Returns whether reopening the stream may help.
fn is_retryable(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unavailable
            | Code::Unknown
            | Code::Cancelled
            | Code::Internal
            | Code::ResourceExhausted
    )
}
