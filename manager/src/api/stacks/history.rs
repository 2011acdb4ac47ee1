//! Records and shows the releases of a stack, and finds what was changed by hand since the last one.

use std::collections::{BTreeMap, BTreeSet};

use tonic::{Code, Status};
use weft_manager_controller::{hold, release};
use weft_model::{
    Command, Service, State,
    object::{StackRelease, UpdateState},
    secret::SecretKind,
    spec::ServiceSpec,
    stack,
};
use weft_proto::{
    convert::{status::hinted, value},
    v1::{self, StackAction, plan_update_response::Change},
};

use super::Draft;

/// The state of the newest release; the worst of its services counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    Current,
    Paused,
    Updating,
    Failed,
}

fn progress(state: &State, stack: &str) -> Option<Progress> {
    let release = *state.current_releases(stack).first()?;
    let of_service = |service: &Service| {
        let released = release.services.iter().find(|it| it.name == service.spec.name)?;
        if release::is_failed_newcomer(state, service) {
            return Some(Progress::Failed);
        }
        // The update of a rotation says nothing about the release, unless it continues that of the release.
        let is_rotation = service
            .previous
            .as_ref()
            .is_some_and(|previous| state.are_of_one_release(previous, &service.spec));
        let is_kept = released.makes_same_tasks(&service.spec)
            || (hold::has_same(state, release, service)
                && (service.spec.mode.is_job() || !is_rotation));
        if service.spec.mode.is_job() {
            let is_deployment = release.restores.is_none() && !release.is_automatic;
            let has_run = is_kept && is_deployment && hold::is_awaited(state, service);
            return hold::failure(state, service).filter(|_| has_run).map(|_| Progress::Failed);
        }
        let update = service.update.as_ref().filter(|it| is_kept && it.started >= release.time)?;
        Some(match update.state {
            UpdateState::Updating | UpdateState::RollbackStarted => Progress::Updating,
            UpdateState::Paused if update.is_canary() => Progress::Paused,
            UpdateState::Paused | UpdateState::RollbackPaused => Progress::Failed,
            UpdateState::Completed | UpdateState::RollbackCompleted => Progress::Current,
        })
    };
    state
        .stack_services(stack)
        .filter_map(|it| of_service(it))
        .chain(release.failed.then_some(Progress::Failed))
        .max()
}

/// Returns the releases of a stack that has some.
pub(super) fn releases<'a>(state: &'a State, stack: &str) -> Result<Vec<&'a StackRelease>, Status> {
    Some(state.stack_history(stack)).filter(|all| !all.is_empty()).ok_or_else(|| {
        let hint = match state.stack_services(stack).next() {
            Some(_) => "its history begins with its next change",
            None => "weft stack ls",
        };
        hinted(Code::NotFound, format!("stack {stack:.100} has no releases"), Some(hint))
    })
}

pub(super) fn to_wire(
    state: &State,
    stack: &str,
    broken: &BTreeSet<weft_model::ServiceId>,
) -> Result<Vec<v1::StackRelease>, Status> {
    let all = releases(state, stack)?;
    let has_failed = progress(state, stack) == Some(Progress::Failed);
    let is_broken = state.stack_services(stack).any(|service| broken.contains(&service.id));
    let restored = all[..all.len() - 1]
        .iter()
        .rposition(|release| has_failed && !release.failed && runs(state, state, release));
    let one = |(at, release): (usize, &&StackRelease)| {
        let word = match (at + 1 == all.len())
            .then(|| progress(state, stack).unwrap_or(Progress::Current))
        {
            _ if release.services.is_empty() => "removed",
            None if restored == Some(at) => "current",
            None if !release.failed => "replaced",
            None | Some(Progress::Failed) => "failed",
            Some(Progress::Updating) => "updating",
            Some(Progress::Paused) => "paused",
            Some(Progress::Current) if is_broken => "failed",
            Some(Progress::Current) => "current",
        };
        // What a failed release has changed may never have run.
        let before = all[..at].iter().rfind(|it| {
            !it.failed || release.failed || release.restores.is_some() || release.is_automatic
        });
        let changed = release
            .services
            .iter()
            .filter(|spec| before.is_none_or(|it| !it.services.contains(spec)));
        let earlier = before.iter().flat_map(|it| &it.services);
        let removed = earlier.filter(|spec| release.service(&spec.name).is_none());
        v1::StackRelease {
            number: release.number,
            user: release.actor.clone(),
            time: Some(value::timestamp(release.time)),
            state: word.to_owned(),
            restores: release.restores.unwrap_or(0),
            images: release.services.iter().map(|it| (it.name.clone(), image(it))).collect(),
            changed: changed.map(|it| it.name.clone()).collect(),
            removed: removed.map(|it| it.name.clone()).collect(),
            automatic: release.is_automatic,
        }
    };
    Ok(all.iter().enumerate().map(one).collect())
}

fn image(ServiceSpec { container, .. }: &ServiceSpec) -> String {
    let pin = weft_proto::convert::container::spec(container).image_pin.unwrap_or_default();
    match [pin.digest].into_iter().chain(pin.platforms.into_values()).find(|id| !id.is_empty()) {
        Some(id) if !container.image.contains('@') => format!("{}@{id}", container.image),
        _ => container.image.clone(),
    }
}

impl Draft {
    /// Runs a deployment, and records a release of each stack that it changes.
    pub(super) fn as_release(
        &mut self,
        request: &v1::DeployStackRequest,
        deploy: impl FnOnce(&mut Self) -> Result<(), Status>,
    ) -> Result<(), Status> {
        let before = self.state.clone();
        deploy(self)?;
        let stacks =
            BTreeSet::from_iter(request.services.iter().filter_map(|it| stack::name(&it.labels)));
        // A rollback undoes none of these.
        let has_changes = self.commands.iter().any(|command| match command {
            Command::SetStopped { .. }
            | Command::SetNextImage { .. }
            | Command::BindHost { .. } => false,
            Command::UpdateSecret { .. } => !request.no_recreate,
            _ => true,
        });
        for stack in stacks {
            let last = before.stack_releases(stack).last();
            let mut objects = before.stack_objects(stack);
            if let Some(last) = last {
                // Those were not changed by hand.
                for config in before.secrets(SecretKind::Config).filter(|one| one.is_undeployed()) {
                    let key = format!("config {}", config.spec.name);
                    objects.extend(last.objects.get(&key).map(|version| (key.clone(), *version)));
                }
                self.changes.iter_mut().for_each(|change| note_undone(change, last, &objects));
            } else if has_changes
                && before.stack_history(stack).is_empty()
                && before.stack_services(stack).next().is_some()
            {
                // The first deployment after an upgrade can be rolled back, too.
                self.commands.insert(0, self.record(&before, stack, None));
            }
            if has_changes || last.is_some_and(|it| it.objects != objects) {
                self.apply_silently(self.record(&before, stack, None))?;
            }
        }
        Ok(())
    }

    /// Returns the command that follows the changes to `before`.
    pub(super) fn record(&self, before: &State, stack: &str, restores: Option<u64>) -> Command {
        let has_failed = match progress(before, stack) {
            None | Some(Progress::Current) => false,
            // A release that was given up halfway is no place to return to.
            Some(Progress::Paused | Progress::Updating) => !before
                .current_releases(stack)
                .first()
                .is_some_and(|last| runs(before, &self.state, last)),
            Some(Progress::Failed) => true,
        };
        let after_failure = has_failed
            || before.stack_services(stack).any(|service| self.broken.contains(&service.id));
        Command::RecordRelease { stack: stack.to_owned(), after_failure, restores }
    }
}

/// Returns whether the services have the tasks of a release. No rollback undoes a step. A content that is
/// new since `before` is no rotation, but part of a release that is not recorded yet.
fn runs(before: &State, state: &State, release: &StackRelease) -> bool {
    release.services.iter().all(|spec| {
        state.service_named(&spec.name).is_some_and(|service| {
            let was_rotated = before.service(service.id).is_some_and(|old| {
                old.spec.makes_same_tasks(&service.spec) && hold::has_same(before, release, old)
            });
            spec.makes_same_tasks(&service.spec)
                || was_rotated
                || spec.mode.is_job()
                || hold::is_awaited(state, service)
        })
    })
}

/// Adds the changes by hand that no spec of a service records.
fn note_undone(change: &mut v1::StackChange, last: &StackRelease, present: &BTreeMap<String, u64>) {
    let key = format!("{} {}", change.kind, change.name);
    let was_released = last.objects.contains_key(&key)
        || (change.kind == "service" && last.services.iter().any(|it| it.name == change.name));
    let before = match change.action() {
        StackAction::Create if was_released => "removed",
        // The guards refuse that for a secret.
        StackAction::Update
            if was_released
                && change.kind != "secret"
                && last.objects.get(&key) != present.get(&key) =>
        {
            "updated"
        }
        _ => return,
    };
    let (path, before, after) =
        (change.kind.clone(), before.to_owned(), "as in the file".to_owned());
    change.undone.push(Change { path, before, after });
}
