//! Decides the return of a stack to an earlier release.

use std::sync::Arc;

use tonic::{Code, Status};
use weft_manager_controller::{
    hold,
    hosts::{self, project},
    ids::IdSource,
    release::has_begun,
    rollback::{self, Restrictions},
    route_moves::Fate,
    volumes::notices,
};
use weft_model::{
    Command, Service, ServiceId, State, Time,
    command::UpdateKind,
    object::StackRelease,
    secret::SecretKind,
    spec::{PublishMode, ServicePort, ServiceSpec},
};
use weft_proto::{
    convert::status::{hinted, refused},
    v1::{self, StackAction},
};

use super::{Draft, change, deploy::about, history, routes::Heir};
use crate::{
    api::{by_hand, owner, plan, route_certificates},
    resolve,
};

impl Draft {
    pub(super) fn roll_back(
        &mut self,
        request: &v1::RollbackStackRequest,
        restrictions: Restrictions,
        ids: &mut dyn IdSource,
        now: Time,
    ) -> Result<v1::RollbackStackResponse, Status> {
        let (before, stack) = (self.state.clone(), &request.stack);
        let release = choose(&before, stack, request.release)?;
        let runs_at_once = |spec: &ServiceSpec| {
            let present = before.service_named(&spec.name);
            let runs_once = (spec.mode.is_job() && spec.schedule.is_none())
                || present.is_some_and(|it| hold::is_awaited(&before, it));
            // A run that still waits must not begin after the rollback.
            runs_once
                && present.is_none_or(|it| {
                    has_begun(&before, it) || before.tasks_of(it.id).all(|task| !task.is_live())
                })
        };
        let mut specs =
            Vec::from_iter(release.services.iter().filter(|it| !runs_at_once(it)).cloned());
        let is_later = |name: &str| release.services.iter().all(|spec| spec.name != name);
        let mut kept = Vec::new();
        for later in before.stack_services(stack).filter(|service| is_later(&service.spec.name)) {
            kept.extend(self.take_back_ports(later, &specs)?);
        }
        let is_foreign = |name: &str| before.stack_services(stack).all(|it| it.spec.name != name);
        for spec in specs.iter_mut().map(Arc::make_mut) {
            find_again(&before, release, spec).map_err(about("service", &spec.name))?;
            kept.extend(self.state.leave_moved_routes(spec, &is_foreign));
            kept.extend(route_certificates::keep_working(&before, spec, now));
            kept.extend(rollback::adapt(&before, spec, restrictions));
        }
        let heirs = Vec::from_iter(specs.iter().map(|spec| Heir {
            name: &spec.name,
            routes: spec.routes.clone(),
            published_ports: Vec::new(),
        }));
        let fate = |holder: &Service| match specs.iter().any(|it| it.name == holder.spec.name) {
            true => Fate::Updated,
            false => Fate::Kept,
        };
        self.move_routes(&heirs, &fate)?;
        // A service gets a second try, because a later one may give up the port that it needs.
        specs.retain(|spec| self.restore(spec, ids).is_err());
        specs
            .iter()
            .try_for_each(|it| self.restore(it, ids).map_err(about("service", &it.name)))?;
        for service in self.state.services().filter(|service| before.service(service.id).is_none())
        {
            kept.extend(notices::of_service(&self.state, service));
            kept.extend(hosts::notices::of_service(&self.state, service));
        }
        plan::refuse_stuck_limits(&before, &self.state)?;
        if !self.commands.is_empty() || before.stack_history(stack).last() != Some(&release) {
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

    /// Takes the published ports of a release from a later service that does not serve, as after a rename
    /// in a bad release. Returns a notice for each.
    fn take_back_ports(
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

    fn restore(&mut self, released: &ServiceSpec, ids: &mut dyn IdSource) -> Result<(), Status> {
        let (state, mut spec) = (&self.state, released.clone());
        let Some(present) = state.service_named(&spec.name) else {
            let vips = state.choose_vips(&spec, &Default::default()).map_err(|it| refused(&it))?;
            let (id, spec) = (ServiceId::from_bytes(ids.bytes()), Arc::new(spec));
            return self.apply(
                Command::CreateService { id, spec, vips },
                change(StackAction::Create, "service", &released.name),
            );
        };
        owner::check_owner(&present.spec.labels, &spec.labels, "remove it first")?;
        spec.force_update = present.spec.force_update;
        spec.recreated = present.spec.recreated;
        spec.registry_auth = spec.registry_auth.or_else(|| present.spec.registry_auth.clone());
        if spec == *present.spec || spec.differs_only_in_deployed(&present.spec) {
            return Ok(());
        }
        let (id, mut change) = (present.id, change(StackAction::Update, "service", &spec.name));
        change.fields = plan::changes(state, &present.spec, &spec);
        change.undone = by_hand::undone(state, &present.spec, &spec, &change.fields);
        change.notices.extend(former_secrets(&present.spec, &spec));
        self.apply_silently(rollback::command(state, present, spec).map_err(|it| refused(&it))?)?;
        if let Some(service) = self.state.service(id) {
            change.notices.extend(notices::of_service(&self.state, service));
            change.notices.extend(hosts::notices::of_service(&self.state, service));
        }
        self.changes.push(v1::StackChange { id: id.to_string(), ..change });
        Ok(())
    }
}

/// Gives a released spec the present networks and secrets of its names. A stack that was removed and
/// deployed again has new ones.
fn find_again(state: &State, release: &StackRelease, spec: &mut ServiceSpec) -> Result<(), Status> {
    let gone = |what: String| {
        let hint = "deploy the files of that release";
        hinted(Code::FailedPrecondition, format!("its {what} was removed since"), Some(hint))
    };
    for usage in spec.networks.iter_mut().filter(|usage| state.network(usage.network).is_none()) {
        let name = release.networks.get(&usage.network).cloned().unwrap_or(usage.network.short());
        let found = state.networks().find(|network| network.spec.name == name);
        usage.network = found.ok_or_else(|| gone(format!("network {name}")))?.id;
    }
    let present = state.service_named(&spec.name);
    for usage in &mut spec.container.secrets {
        if usage.kind == SecretKind::Config {
            state.secret_content(usage).map_err(|_| gone(format!("config {}", usage.source)))?;
            continue;
        }
        let newest = resolve::secret(state, usage.kind, &usage.source)?.newest();
        // A content from which the service was rolled back would fail again.
        let failed = present.filter(|service| state.has_failed_with(&service.spec, newest));
        let kept = failed
            .and_then(|it| it.spec.container.secret_versions().find(|own| own.id == newest.id));
        usage.version = Some(kept.unwrap_or(newest));
    }
    Ok(())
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
    let mut all = history::releases(state, stack)?;
    let missing = |what| hinted(Code::NotFound, what, Some(&format!("weft stack history {stack}")));
    if number > 0 {
        let release = all.into_iter().find(|it| it.number == number);
        let release = release.ok_or_else(|| missing(format!("no such release: {number}")))?;
        return Some(release)
            .filter(|it| !it.services.is_empty())
            .ok_or_else(|| missing(format!("release {number} is the removal of the stack")));
    }
    // An automatic rollback has not undone the whole release, and scaling is undone with the one before.
    all.retain(|release| !release.is_automatic);
    let first = all.iter().skip(1).rfind(|it| !it.adjusts).or(all.last());
    // A second rollback goes further back, and not to the release that the first has left.
    let mut origin = first.map_or(0, |it| it.number);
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
        all.iter().copied().rfind(|release| {
            release.number < number
                && !release.failed
                && !release.services.is_empty()
                && !release.services.iter().any(is_on_trial)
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
