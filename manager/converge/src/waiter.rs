//! Follows services until they have converged or failed. Driven by one watch stream, without polling.

use std::{collections::BTreeMap, time::Duration};

use futures::TryStreamExt as _;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status};
use weft_model::stack;
use weft_proto::v1::{self, watch_response::Object};

use crate::{
    source::{Changes, Source},
    summary, time_limit,
    track::{Target, Tracker, Verdict, View},
};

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

/// Waits until the services have converged or failed. `show` gets the progress of the tasks of a single
/// service, or else one line for each service.
pub async fn follow(
    source: &dyn Source,
    targets: Vec<Target>,
    show: &mut (dyn FnMut(&View) + Send),
) -> Result<Vec<Followed>, Status> {
    if targets.is_empty() {
        return Ok(Vec::new());
    }
    let mut waiter = Waiter {
        source,
        revision: 0,
        by_id: targets.iter().map(|it| it.id().to_owned()).zip(0..).collect(),
        by_name: targets.iter().map(|it| it.name().to_owned()).zip(0..).collect(),
        services: targets.into_iter().map(Followed::new).collect(),
        show,
        changed: Instant::now(),
        handover: Duration::ZERO,
        is_cut_off: false,
    };
    while waiter.run().await? == End::Stalled {
        // Without an answer, the reason of the stall is the better error.
        let handover = waiter.ask_for_handover().await.unwrap_or_default();
        if handover <= waiter.handover {
            waiter.give_up();
            break;
        }
        waiter.handover = handover;
    }
    waiter.services.iter_mut().for_each(Followed::fail_if_undone);
    Ok(waiter.services)
}

#[derive(PartialEq, Eq)]
enum End {
    /// Each service has converged or failed.
    Decided,
    /// Nothing changed for too long.
    Stalled,
}

/// A service with its last progress. A failure is final.
pub struct Followed {
    pub tracker: Tracker,
    view: View,
    /// How long it may show no progress.
    limit: Duration,
}

impl Followed {
    fn new(target: Target) -> Self {
        let tracker = Tracker::new(target);
        Self { view: View::default(), limit: tracker.time_limit(), tracker }
    }

    pub fn failure(&self) -> Option<v1::DeploymentFailure> {
        let Verdict::Failed { why, hint } = self.view.verdict.clone() else { return None };
        Some(v1::DeploymentFailure {
            subject: format!("service {}", self.tracker.target().name()),
            reason: why,
            hint,
        })
    }

    /// Returns whether the write has led to an update that has paused.
    pub fn is_paused(&self) -> bool {
        self.tracker.has_ended_in(v1::UpdateState::Paused)
    }

    /// Returns the dangers of an update that has paused.
    pub fn hazards(&self) -> Vec<String> {
        let hazards = self.tracker.service().hazards.iter().filter(|_| self.is_paused());
        hazards.map(|hazard| format!("{}; {}", hazard.reason, hazard.hint)).collect()
    }

    /// Returns what is wrong with a service that has converged.
    pub async fn warnings(&self, source: &dyn Source) -> Vec<String> {
        let mut warnings = self.tracker.warnings();
        // The nodes report their ports without changing the service, so the stream lacks them.
        if !self.tracker.service().ports.is_empty() {
            warnings.extend(
                source.service(self.tracker.target().id()).await.unwrap_or_default().warnings,
            );
        }
        warnings
    }

    pub fn has_failed(&self) -> bool {
        matches!(self.view.verdict, Verdict::Failed { .. })
    }

    /// The service may have converged to something else than was deployed. Its status may no longer tell.
    fn fail_if_undone(&mut self) {
        let service = self.tracker.service();
        let target = self.tracker.target();
        let is_undone = target
            .expected
            .is_some_and(|version| service.stopped || service.spec_version != version);
        if is_undone && !self.has_failed() {
            self.view.verdict = Verdict::Failed {
                why: "it was rolled back, updated or stopped after this deployment".to_owned(),
                hint: format!("weft service ps {}", target.name()),
            };
        }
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
    source: &'a dyn Source,
    services: Vec<Followed>,
    by_id: BTreeMap<String, usize>,
    by_name: BTreeMap<String, usize>,
    /// Revision to resume the watch stream from.
    revision: u64,
    show: &'a mut (dyn FnMut(&View) + Send),
    /// Time of the last visible change of any service: they compete for the same nodes.
    changed: Instant,
    /// See [`time_limit::handover`].
    handover: Duration,
    /// Whether the stream has broken, so that the views are out of date.
    is_cut_off: bool,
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
    async fn ask_for_handover(&mut self) -> Option<Duration> {
        let waiting =
            self.services.iter().filter(|it| it.is_waiting() && it.limit > time_limit::BLOCKED);
        let specs = waiting.filter_map(|it| it.tracker.service().spec.as_ref()?.container.as_ref());
        let mounts: Vec<_> = specs.flat_map(|spec| &spec.mounts).collect();
        if mounts.is_empty() {
            return Some(Duration::ZERO);
        }
        let mut tasks = self.source.tasks().await?;
        tasks.retain(|task| !self.by_id.contains_key(&task.service_id));
        Some(time_limit::handover(&mounts, &tasks))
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
    async fn run(&mut self) -> Result<End, Status> {
        loop {
            let end = match self.open().await {
                Ok(stream) => self.follow(stream).await,
                Err(status) => Err(status),
            };
            self.is_cut_off = end.as_ref().is_err_and(|status| self.source.is_retryable(status));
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
                Err(_) if self.is_cut_off => {}
                Err(status) => return Err(status),
            }
            if self.changed.elapsed() >= self.time_limit() {
                return Ok(End::Stalled);
            }
            tokio::time::sleep(REOPEN_PAUSE).await;
        }
    }

    async fn open(&mut self) -> Result<Changes, Status> {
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
        self.source.watch(request).await
    }

    async fn follow(&mut self, mut stream: Changes) -> Result<End, Status> {
        let mut stable_since = None::<Instant>;
        let mut settled_at = Instant::now() + SETTLE;
        loop {
            let limit = self.time_limit();
            let is_unsettled =
                self.services.iter().any(|it| it.is_waiting() && it.tracker.is_unsettled());
            let deadline = match stable_since {
                Some(since) => since + STABLE_FOR,
                None if is_unsettled => settled_at.min(self.changed + limit),
                None => self.changed + limit,
            };
            let progressed = match timeout_at(deadline, stream.try_next()).await {
                Ok(Ok(Some(message))) => self.apply(message),
                Ok(Ok(None)) => return Err(Status::unavailable("the stream ended")),
                Ok(Err(status)) => return Err(status),
                Err(_) if stable_since.is_some() => return Ok(End::Decided),
                Err(_) if self.changed.elapsed() >= limit => return Ok(End::Stalled),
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
                self.show_progress();
            }
            if self.services.iter().all(Followed::has_failed) {
                return Ok(End::Decided);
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
            progressed |= match self.source.service(followed.tracker.target().id()).await {
                Ok(service) => followed.change(|tracker| tracker.settled(service)),
                Err(status) if status.code() == Code::NotFound => followed.change(Tracker::removed),
                Err(_) => false,
            };
        }
        progressed
    }

    fn show_progress(&mut self) {
        if let [only] = &self.services[..] {
            return (self.show)(&only.view);
        }
        let named = self.services.iter().map(|it| (it.tracker.target().name(), &it.view));
        (self.show)(&summary::of(named));
    }

    fn give_up(&mut self) {
        let limit = self.time_limit();
        // The time may have run out before the services were seen to be stable.
        let is_blind = !self.services.iter().any(Followed::is_waiting);
        for it in self.services.iter_mut().filter(|it| !it.has_failed()) {
            if self.is_cut_off {
                it.view.verdict = Verdict::Failed {
                    why: "its state is unknown: the manager has stopped answering".to_owned(),
                    hint: format!(
                        "the change is stored, and may have succeeded: weft service ps {}",
                        it.tracker.target().name()
                    ),
                };
            } else if is_blind || it.is_waiting() {
                let (why, hint) = it.tracker.stall_reason();
                let why = format!("not converged, no progress for {limit:?}: {why}");
                it.view.verdict = Verdict::Failed { why, hint };
            }
        }
    }
}
