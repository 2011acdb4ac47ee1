//! Decides the return of a stack to an earlier release.

use std::sync::Arc;

use tonic::{Code, Status};
use weft_manager_controller::{
    hold,
    hosts::{self, project},
    ids::IdSource,
    volumes::{notices, writers},
};
use weft_model::{
    Command, Service, ServiceId, State, Time, access,
    command::UpdateKind,
    object::StackRelease,
    secret::SecretKind,
    spec::{PublishMode, ServicePort, ServiceSpec},
};
use weft_proto::{
    convert::status::{hinted, refused},
    v1::{self, StackAction},
};

use super::{Draft, change, deploy::about, history};
use crate::{
    api::{by_hand, owner, plan, route_certificates},
    resolve,
};

impl Draft {
    pub(super) fn roll_back(
        &mut self,
        request: &v1::RollbackStackRequest,
        ids: &mut dyn IdSource,
        now: Time,
    ) -> Result<v1::RollbackStackResponse, Status> {
        let (before, stack) = (self.state.clone(), &request.stack);
        let release = choose(&before, stack, request.release)?;
        let runs_at_once = |spec: &ServiceSpec| {
            (spec.mode.is_job() && spec.schedule.is_none())
                || before.service_named(&spec.name).is_some_and(|it| hold::is_awaited(&before, it))
        };
        let mut specs =
            Vec::from_iter(release.services.iter().filter(|it| !runs_at_once(it)).cloned());
        let is_later = |name: &str| release.services.iter().all(|spec| spec.name != name);
        let mut kept = Vec::new();
        for later in before.stack_services(stack).filter(|service| is_later(&service.spec.name)) {
            kept.extend(self.take_back(later, &specs)?);
        }
        for spec in specs.iter_mut().map(Arc::make_mut) {
            kept.extend(self.state.leave_moved_routes(spec, &is_later));
            kept.extend(route_certificates::keep_working(&before, spec, now));
            if let Some(latest) =
                access::latest_spec(&before, spec).filter(|_| request.keep_restrictions)
            {
                kept.extend(access::keep_restrictions(spec, latest));
                before.keep_confined(spec);
            }
        }
        // A service gets a second try, because a later one may give up the port that it needs.
        specs.retain(|spec| self.restore(spec, release, ids).is_err());
        specs.iter().try_for_each(|it| {
            self.restore(it, release, ids).map_err(about("service", &it.name))
        })?;
        for service in self.state.services().filter(|service| before.service(service.id).is_none())
        {
            let second_writer = writers::twins(&self.state, service).find(|(other, _)| {
                is_later(&other.spec.name)
                    && !writers::has_own_copies(&self.state, &service.spec, &other.spec)
            });
            if let Some((other, volume)) = second_writer {
                let other = &other.spec.name;
                let message =
                    format!("{} would write volume {volume} beside {other}", service.spec.name);
                return Err(hinted(
                    Code::FailedPrecondition,
                    message,
                    Some(&format!("weft service rm {other}")),
                ));
            }
            kept.extend(notices::of_service(&self.state, service));
            kept.extend(hosts::notices::of_service(&self.state, service));
        }
        plan::refuse_stuck_limits(&before, &self.state)?;
        if !self.commands.is_empty() || before.stack_releases(stack).last() != Some(release) {
            self.apply_silently(self.record(&before, stack, Some(release.number)))?;
        }
        let notices = before.stack_services(stack).filter_map(|service| {
            let name = &service.spec.name;
            match release.services.iter().find(|it| it.name == *name) {
                None => Some(format!(
                    "{name} is not in that release, and stays: weft service rm {name}"
                )),
                Some(old) => (runs_at_once(old) && !before.are_of_one_release(old, &service.spec))
                    .then(|| format!("the rollback does not undo what job {name} has done")),
            }
        });
        Ok(v1::RollbackStackResponse {
            release: release.number,
            changes: self.changes.clone(),
            notices: notices.chain(kept).collect(),
        })
    }

    /// Takes the routes and published ports of a release from a later service that does not serve, as after
    /// a rename in a bad release. Returns a notice for each.
    fn take_back(
        &mut self,
        later: &Service,
        released: &[Arc<ServiceSpec>],
    ) -> Result<Vec<String>, Status> {
        let is_ready = self.state.tasks_of(later.id).any(|task| task.is_ready());
        let name = &later.spec.name;
        let is_released = |port: &ServicePort| {
            let mut earlier = released.iter().flat_map(|spec| &spec.ports);
            port.mode == PublishMode::Ingress
                && earlier.any(|other| {
                    (other.published, other.protocol) == (port.published, port.protocol)
                })
        };
        if is_ready && !self.broken.contains(&later.id) {
            let Some(port) = later.spec.ports.iter().find(|port| is_released(port)) else {
                return Ok(Vec::new());
            };
            let message =
                format!("{name} is not in that release, and serves its port {}", port.published);
            return Err(hinted(
                Code::FailedPrecondition,
                message,
                Some(&format!("weft service rm {name}")),
            ));
        }
        let mut spec = ServiceSpec::clone(&later.spec);
        let mut notices = Vec::new();
        spec.routes.retain(|route| {
            let mut earlier = released.iter().flat_map(|spec| &spec.routes);
            let returns =
                earlier.any(|other| (&other.host, &other.path) == (&route.host, &route.path));
            notices.extend(
                returns.then(|| format!("route {route} leaves {name}, which does not serve it")),
            );
            !returns
        });
        for port in spec.ports.extract_if(.., |port| is_released(port)) {
            notices.push(format!("port {} leaves {name}, which does not serve", port.published));
        }
        if !notices.is_empty() {
            let vips =
                self.state.choose_vips(&spec, &later.vips).map_err(|error| refused(&error))?;
            let (id, spec, kind) = (later.id, Arc::new(spec), UpdateKind::Update);
            self.apply_silently(Command::UpdateService { id, expect: None, spec, vips, kind })?;
        }
        Ok(notices)
    }

    fn restore(
        &mut self,
        released: &ServiceSpec,
        release: &StackRelease,
        ids: &mut dyn IdSource,
    ) -> Result<(), Status> {
        let (state, mut spec) = (&self.state, released.clone());
        let present = state.service_named(&spec.name);
        for usage in spec.container.secrets.iter_mut().filter(|it| it.kind == SecretKind::Secret) {
            let newest = resolve::secret(state, usage.kind, &usage.source)?.newest();
            // A content from which the service was rolled back would fail again.
            let kept =
                present.filter(|service| state.has_failed_with(&service.spec, newest)).and_then(
                    |own| own.spec.container.secret_versions().find(|own| own.id == newest.id),
                );
            usage.version = Some(kept.unwrap_or(newest));
        }
        state.confine(&mut spec);
        let is_released_with = |other: &ServiceSpec| {
            release
                .services
                .iter()
                .any(|then| then.name == other.name && !then.is_rival_of(released))
        };
        writers::claim(state, &mut spec, &is_released_with).map_err(|error| refused(&error))?;
        let vips = state.choose_vips(&spec, &present.map(|it| it.vips.clone()).unwrap_or_default());
        let vips = vips.map_err(|error| refused(&error))?;
        let Some(present) = present else {
            let (id, spec) = (ServiceId::from_bytes(ids.bytes()), Arc::new(spec));
            return self.apply(
                Command::CreateService { id, spec, vips },
                change(StackAction::Create, "service", &released.name),
            );
        };
        owner::check_owner(&present.spec.labels, &spec.labels, "remove it first")?;
        spec.force_update = present.spec.force_update;
        spec.recreated = present.spec.recreated;
        project::carry_over(present, &mut spec);
        spec.registry_auth = present.spec.registry_auth.clone().or(spec.registry_auth);
        if spec == *present.spec || spec.differs_only_in_deployed(&present.spec) {
            return Ok(());
        }
        let (id, mut change) = (present.id, change(StackAction::Update, "service", &spec.name));
        change.fields = plan::changes(state, &present.spec, &spec);
        change.undone = by_hand::undone(state, &present.spec, &spec, &change.fields);
        change.notices.extend(former_secrets(&present.spec, &spec));
        self.apply_silently(Command::UpdateService {
            id,
            expect: None,
            spec: Arc::new(spec),
            vips,
            kind: UpdateKind::Rollback,
        })?;
        if let Some(service) = self.state.service(id) {
            change.notices.extend(notices::of_service(&self.state, service));
            change.notices.extend(hosts::notices::of_service(&self.state, service));
        }
        self.changes.push(v1::StackChange { id: id.to_string(), ..change });
        Ok(())
    }
}

/// Returns a notice for each file that gets another secret, as after a rotation by a new name.
fn former_secrets(present: &ServiceSpec, restored: &ServiceSpec) -> Vec<String> {
    let secrets = restored.container.secrets.iter().filter(|file| file.kind == SecretKind::Secret);
    let notices = secrets.filter_map(|file| {
        let later = present.container.secrets.iter().find(|other| other.path() == file.path())?;
        (later.source != file.source).then(|| {
            format!(
                "{} gets secret {} again, in place of {}",
                present.name, file.source, later.source
            )
        })
    });
    notices.collect()
}

fn choose<'a>(state: &'a State, stack: &str, number: u64) -> Result<&'a StackRelease, Status> {
    let all = history::releases(state, stack)?;
    let missing = |what| hinted(Code::NotFound, what, Some(&format!("weft stack history {stack}")));
    if number > 0 {
        return all
            .iter()
            .find(|it| it.number == number)
            .ok_or_else(|| missing(format!("no such release: {number}")));
    }
    // A second rollback goes further back, and not to the release that the first has left.
    let mut origin = all.last().map_or(0, |it| it.number);
    while let Some(earlier) = all.iter().find(|it| it.number == origin).and_then(|it| it.restores) {
        origin = earlier;
    }
    // A deployment that only resumes an update repeats its release.
    let mut from_origin = all.iter().rev().skip_while(|it| it.number > origin);
    let repeated = from_origin
        .next()
        .and_then(|last| from_origin.take_while(|it| is_repeated(it, last)).last());
    // An update that was deployed twice, as with other replicas, is in two releases.
    let is_on_trial = |spec: &Arc<ServiceSpec>| {
        state.service_named(&spec.name).is_some_and(|service| {
            let previous =
                service.previous.as_deref().filter(|_| service.release_on_trial().is_some());
            previous.is_some_and(|previous| {
                spec.makes_same_tasks(&service.spec)
                    || (state.are_of_one_release(spec, &service.spec)
                        && !state.are_of_one_release(spec, previous))
            })
        })
    };
    let latest_before = |number: u64| {
        all.iter().rfind(|release| {
            release.number < number && !release.failed && !release.services.iter().any(is_on_trial)
        })
    };
    repeated
        .and_then(|first| latest_before(first.number))
        .or_else(|| latest_before(origin))
        .ok_or_else(|| missing("no earlier release has worked".to_owned()))
}

/// Returns whether two releases are of the same files.
fn is_repeated(one: &StackRelease, other: &StackRelease) -> bool {
    let mut pairs = one.services.iter().zip(&other.services);
    one.objects == other.objects
        && one.services.len() == other.services.len()
        && pairs.all(|(one, other)| one == other || project::differ_only_in_project(one, other))
}
