//! Waits for services to converge. Driven by one watch stream, without polling: `track` decides,
//! `draw` prints, and this file adds the timing.

mod draw;
mod ends;
mod left_out;
mod release;
mod summary;
mod time_limit;
mod track;

use std::{collections::BTreeMap, time::Duration};

pub use ends::{finished, since};
use futures::StreamExt as _;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status, Streaming};
pub use track::{Goal, Target};
use weft_client::{Client, pages};
use weft_docker_types::text::escape::{one_line, what};
use weft_model::{spec::ROOTFS, stack};
use weft_proto::v1::{self, watch_response::Object};

use self::{
    draw::{Printer, Unit},
    track::{Tracker, Verdict, View},
};
use super::{Context, MAX_PARALLEL, guards, schedule, unnamed_volumes};
use crate::error::{CliError, Result};

/// How long all tasks must run before the services count as stable. A command that fails at once
/// has failed by then.
const STABLE_FOR: Duration = Duration::from_millis(500);
/// How long to wait for a service, or the first task of a global one, before asking for it: it may
/// have been removed, or have no eligible node.
const SETTLE: Duration = Duration::from_secs(1);
/// Time without progress during a pull, whose steps can be whole layers.
const PULL_STEP: Duration = Duration::from_secs(15 * 60);
/// Pause before reopening a broken stream.
const REOPEN_PAUSE: Duration = Duration::from_millis(200);

/// Waits until the services have converged or failed. Prints the progress of the tasks of a single
/// service, or else one line for each service. Fails with the reason of each that did not converge.
pub async fn wait(
    client: &Client,
    mut targets: Vec<Target>,
    quiet: bool,
    context: &mut Context<'_>,
) -> Result {
    // Flush the results before printing progress to standard error.
    context.out.flush()?;
    for job in targets.iter().filter_map(Target::scheduled).filter(|_| !quiet) {
        schedule::print_next(job, context)?;
    }
    targets.retain(|target| target.scheduled().is_none());
    if targets.is_empty() {
        return guards::settle(client, guards::Wait::ForNodes, context).await;
    }
    let unit = if targets.len() == 1 { Unit::Tasks } else { Unit::Services };
    let mut printer = Printer::new(unit, context.terminal.err, quiet);
    if unit == Unit::Services && targets.iter().all(Target::is_unchanged) {
        printer.only_if_waiting();
    }
    let mut waiter = Waiter {
        client,
        revision: 0,
        by_id: targets.iter().map(|it| it.id().to_owned()).zip(0..).collect(),
        by_name: targets.iter().map(|it| it.name().to_owned()).zip(0..).collect(),
        services: targets.into_iter().map(Followed::new).collect(),
        printer,
        changed: Instant::now(),
        handover: Duration::ZERO,
    };
    while waiter.run(context).await? == End::Stalled {
        // Without an answer, the reason of the stall is the better error.
        let handover = waiter.ask_for_handover().await.unwrap_or_default();
        if handover <= waiter.handover {
            waiter.give_up();
            break;
        }
        waiter.handover = handover;
    }
    // An image without a pin may have been unknown until a node pulled it.
    let services = waiter.services.iter().map(|it| it.tracker.service());
    let unpinned = services.filter(|service| {
        let container = service.spec.as_ref().and_then(|spec| spec.container.as_ref());
        container.is_some_and(|it| it.image_pin.is_none() && !it.image.starts_with(ROOTFS))
    });
    let unpinned = unpinned.map(|service| service.id.clone()).collect();
    unnamed_volumes::of_services(client, unpinned, context).await?;
    Box::pin(waiter.report(context)).await
}

#[derive(PartialEq, Eq)]
enum End {
    /// Each service has converged or failed.
    Decided,
    /// Nothing changed for too long.
    Stalled,
}

/// A service with its last progress. A failure is final.
struct Followed {
    tracker: Tracker,
    view: View,
    /// How long it may show no progress.
    limit: Duration,
}

impl Followed {
    fn new(target: Target) -> Self {
        let tracker = Tracker::new(target);
        Self { view: View::default(), limit: tracker.time_limit(), tracker }
    }

    fn has_failed(&self) -> bool {
        matches!(self.view.verdict, Verdict::Failed { .. })
    }

    fn is_waiting(&self) -> bool {
        self.view.verdict == Verdict::Waiting
    }

    /// Changes the tracker, and returns whether that made visible progress.
    fn change(&mut self, change: impl FnOnce(&mut Tracker)) -> bool {
        if self.has_failed() {
            return false;
        }
        change(&mut self.tracker);
        let Some(view) = self.tracker.view() else {
            self.view.verdict = Verdict::Waiting;
            return false;
        };
        let pulling = if self.tracker.is_pulling() { PULL_STEP } else { Duration::ZERO };
        self.limit = self.tracker.time_limit().max(pulling);
        std::mem::replace(&mut self.view, view) != self.view
    }
}

struct Waiter<'a> {
    client: &'a Client,
    services: Vec<Followed>,
    by_id: BTreeMap<String, usize>,
    by_name: BTreeMap<String, usize>,
    /// Revision to resume the watch stream from.
    revision: u64,
    printer: Printer,
    /// Time of the last visible change of any service: they compete for the same nodes.
    changed: Instant,
    /// See [`time_limit::handover`].
    handover: Duration,
}

impl Waiter<'_> {
    /// Returns how long to wait without any change.
    fn time_limit(&self) -> Duration {
        let waiting = self.services.iter().filter(|it| it.is_waiting());
        let limit = |it: &Followed| match self.waits_for_another(&it.tracker) {
            true => time_limit::BLOCKED,
            false => it.limit,
        };
        waiting.map(limit).max().unwrap_or(time_limit::NO_PROGRESS) + self.handover
    }

    /// The stream has only the tasks of the followed services.
    async fn ask_for_handover(&self) -> Result<Duration> {
        let waiting =
            self.services.iter().filter(|it| it.is_waiting() && it.limit > time_limit::BLOCKED);
        let specs = waiting.filter_map(|it| it.tracker.service().spec.as_ref()?.container.as_ref());
        let mounts: Vec<_> = specs.flat_map(|spec| &spec.mounts).collect();
        if mounts.is_empty() {
            return Ok(Duration::ZERO);
        }
        let mut tasks: Vec<v1::Task> =
            pages!(self.client, "service ps", tasks, v1::ListTasksRequest::default())?;
        tasks.retain(|task| !self.by_id.contains_key(&task.service_id));
        Ok(time_limit::handover(&mounts, &tasks))
    }

    /// Returns whether a service cannot start before another one, whose own limit then applies.
    fn waits_for_another(&self, tracker: &Tracker) -> bool {
        let specs = tracker.service().spec.iter();
        let mut others = specs
            .flat_map(|spec| stack::dependencies(&spec.labels))
            .filter_map(|(name, _)| self.by_name.get(name));
        others.any(|at| self.services[*at].view.verdict != Verdict::Converged)
            && (tracker.is_unplaced()
                || tracker
                    .service()
                    .update_status
                    .as_ref()
                    .is_some_and(|it| !it.awaited_job.is_empty()))
    }

    /// Follows the stream, and reopens it when it breaks.
    async fn run(&mut self, context: &mut Context<'_>) -> Result<End> {
        loop {
            let end = match self.open().await {
                Ok(stream) => self.follow(stream, context).await?,
                Err(status) => Err(status),
            };
            match end {
                Ok(end) => return Ok(end),
                Err(status) if status.code() == Code::OutOfRange => {
                    // The history since then was compacted: restart with the current objects.
                    self.revision = 0;
                    self.change_all(Tracker::reset);
                }
                Err(status) if status.code() == Code::NotFound => {
                    self.change_all(Tracker::removed);
                    return Ok(End::Decided);
                }
                Err(status) if is_retryable(&status) => {}
                Err(status) => return Err(self.client.refused("watch", &status).into()),
            }
            if self.changed.elapsed() >= self.time_limit() {
                return Ok(End::Stalled);
            }
            tokio::time::sleep(REOPEN_PAUSE).await;
        }
    }

    async fn open(&self) -> Result<Streaming<v1::WatchResponse>, Status> {
        let mut request = v1::WatchRequest {
            from_revision: self.revision,
            skip_derived: true,
            objects: vec!["service".into(), "task".into()],
            ..Default::default()
        };
        if let [only] = &self.services[..] {
            request.service = only.tracker.target().id().to_owned();
            request.skip_other_services = true;
        }
        Ok(self.client.watch().watch(request).await?.into_inner())
    }

    async fn follow(
        &mut self,
        mut stream: Streaming<v1::WatchResponse>,
        context: &mut Context<'_>,
    ) -> Result<Result<End, Status>> {
        let (mut stable_since, mut settled_at) = (None::<Instant>, Instant::now() + SETTLE);
        loop {
            let limit = self.time_limit();
            let is_unsettled =
                self.services.iter().any(|it| it.is_waiting() && it.tracker.is_unsettled());
            let deadline = match stable_since {
                Some(since) => since + STABLE_FOR,
                None if is_unsettled => settled_at.min(self.changed + limit),
                None => self.changed + limit,
            };
            let progressed = match timeout_at(deadline, stream.message()).await {
                Ok(Ok(Some(message))) => self.apply(message),
                Ok(Ok(None)) => return Ok(Err(Status::unavailable("the stream ended"))),
                Ok(Err(status)) => return Ok(Err(status)),
                Err(_) if stable_since.is_some() => return Ok(Ok(End::Decided)),
                Err(_) if self.changed.elapsed() >= limit => return Ok(Ok(End::Stalled)),
                Err(_) => {
                    settled_at = Instant::now() + SETTLE;
                    self.ask_for_unsettled().await
                }
            };
            // The time of an expected pause does not count against a shorter limit.
            if progressed || self.time_limit() < limit {
                self.changed = Instant::now();
            }
            if progressed {
                settled_at = self.changed + SETTLE;
                self.print(context)?;
            }
            if self.services.iter().all(Followed::has_failed) {
                return Ok(Ok(End::Decided));
            }
            stable_since = match self.services.iter().any(Followed::is_waiting) {
                true => None,
                false => stable_since.or_else(|| Some(Instant::now())),
            };
        }
    }

    /// Returns whether the message made visible progress.
    fn apply(&mut self, message: v1::WatchResponse) -> bool {
        self.revision = self.revision.max(message.revision);
        let id = match &message.object {
            Some(Object::Service(service)) => &service.id,
            Some(Object::Task(task)) => &task.service_id,
            Some(_) => return false,
            None => return self.change_all(|tracker| tracker.apply(message.clone())),
        };
        let at = self.by_id.get(id).copied();
        at.is_some_and(|at| self.services[at].change(|tracker| tracker.apply(message)))
    }

    fn change_all(&mut self, change: impl Fn(&mut Tracker)) -> bool {
        self.services.iter_mut().fold(false, |any, it| it.change(&change) | any)
    }

    async fn ask_for_unsettled(&mut self) -> bool {
        let mut progressed = false;
        for followed in self.services.iter_mut().filter(|it| it.tracker.is_unsettled()) {
            progressed |= match get(self.client, &followed.tracker).await {
                Ok(service) => followed.change(|tracker| tracker.settled(service)),
                Err(status) if status.code() == Code::NotFound => followed.change(Tracker::removed),
                Err(_) => false,
            };
        }
        progressed
    }

    fn print(&mut self, context: &mut Context<'_>) -> Result {
        if let [only] = &self.services[..] {
            return self.printer.update(&only.view, context.err);
        }
        let named = self.services.iter().map(|it| (it.tracker.target().name(), &it.view));
        self.printer.update(&summary::of(named), context.err)
    }

    fn give_up(&mut self) {
        let limit = self.time_limit();
        // The stream may have broken before the services were seen to be stable.
        let is_blind = !self.services.iter().any(Followed::is_waiting);
        for it in self.services.iter_mut().filter(|it| !it.has_failed()) {
            if is_blind || it.is_waiting() {
                let (why, hint) = it.tracker.stall_reason();
                let why = format!("not converged, no progress for {limit:?}: {why}");
                it.view.verdict = Verdict::Failed { why, hint };
            }
        }
    }

    /// Prints the warnings and all errors but the last one, which it returns.
    async fn report(&mut self, context: &mut Context<'_>) -> Result {
        let (failed, converged): (Vec<_>, Vec<_>) =
            self.services.iter().partition(|it| it.has_failed());
        let is_paused = |it: &&Followed| it.tracker.has_ended_in(v1::UpdateState::Paused);
        let enforced = guards::settle(self.client, guards::Wait::ForNodes, context).await;
        for followed in self.services.iter().filter(|followed| is_paused(followed)) {
            for hazard in &followed.tracker.service().hazards {
                super::notices::warn_once(&format!("{}; {}", hazard.reason, hazard.hint), context)?;
            }
        }
        let trackers = Vec::from_iter(converged.iter().map(|followed| &followed.tracker));
        let outage = release::outage(self.client, &trackers, context).await?;
        if enforced.is_ok()
            && outage.is_none()
            && failed.is_empty()
            && !converged.iter().any(is_paused)
        {
            let text = match &converged[..] {
                [only] if only.tracker.is_job() => "job complete".to_owned(),
                [_] => "verify: Service converged".to_owned(),
                all => format!("verify: {} services converged", all.len()),
            };
            self.printer.done(&text, context.err)?;
        }
        let asked: Vec<_> = converged.iter().map(|it| warnings(self.client, &it.tracker)).collect();
        let answers: Vec<_> = futures::stream::iter(asked).buffered(MAX_PARALLEL).collect().await;
        for (followed, warnings) in converged.iter().zip(answers) {
            let about = match self.services.len() {
                1 => String::new(),
                _ => format!("service {}: ", followed.tracker.target().name()),
            };
            for warning in warnings {
                writeln!(context.err, "warning: {}", one_line(&format!("{about}{warning}")))?;
            }
        }
        release::explain_failure(
            self.client,
            &Vec::from_iter(self.services.iter().map(|it| (&it.tracker, it.has_failed()))),
            context,
        )
        .await?;
        let mut last = enforced.err().or(outage);
        for followed in failed {
            let Verdict::Failed { why, hint } = followed.view.verdict.clone() else { continue };
            let what = what("service", followed.tracker.target().name());
            if let Some(earlier) = last.replace(CliError::refused(what, why).or_hint(hint)) {
                earlier.report(context.err);
            }
        }
        last.map_or(Ok(()), Err)
    }
}

async fn get(client: &Client, tracker: &Tracker) -> Result<v1::Service, Status> {
    let request = v1::GetServiceRequest { service: tracker.target().id().to_owned() };
    Ok(client.services().get(request).await?.into_inner().service.unwrap_or_default())
}

/// Returns what is wrong with a service that has converged.
async fn warnings(client: &Client, tracker: &Tracker) -> Vec<String> {
    let mut warnings = tracker.warnings();
    // The nodes report their ports without changing the service, so the stream lacks them.
    if !tracker.service().ports.is_empty() {
        warnings.extend(get(client, tracker).await.map(|it| it.warnings).unwrap_or_default());
    }
    warnings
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
