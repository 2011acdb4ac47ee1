//! The service API.

use std::{collections::BTreeMap, sync::Arc};

use tonic::{Code, Request, Response, Status};
use weft_manager_controller::{
    default_network,
    hosts::project,
    ids::{IdSource, SeededIds},
    ingress,
    volumes::notices,
};
use weft_model::spec::ContainerSpec;
use weft_model::{
    Command, Service, ServiceId, State, access,
    command::UpdateKind,
    spec::{ServicePort, ServiceSpec},
};
use weft_proto::{
    convert::{
        environment::shown_to,
        service::service as to_wire,
        status::{hinted, invalid, refused},
    },
    v1::{
        self, CreateServiceRequest, CreateServiceResponse, GetServiceRequest, GetServiceResponse,
        ListServicesRequest, ListServicesResponse, RemoveServiceRequest, RemoveServiceResponse,
        RollbackServiceRequest, RollbackServiceResponse, ServiceLogsRequest, UpdateServiceRequest,
        UpdateServiceResponse, service_service_server::ServiceService,
    },
};

pub(super) use super::service_spec::Source;
use super::{
    Answer, Api, changes, complete, logs, one_off, origin_of, pages, plan, route_certificates,
    service_actions,
    service_spec::parse_spec,
    unproved::{interrupts_trial, supersedes},
};
use crate::{admit::Origin, resolve, shared::named};

#[tonic::async_trait]
impl ServiceService for Api {
    type LogsStream = logs::Lines;

    async fn create(
        &self,
        request: Request<CreateServiceRequest>,
    ) -> Answer<CreateServiceResponse> {
        let name = named(request.get_ref())?;
        let images =
            complete::Images::new(self.manager()?, origin_of(&request).ok(), name.as_ref());
        let CreateServiceRequest { spec, lookup, deployed_with, keep_rules, .. } =
            request.into_inner();
        let mut wire = spec.unwrap_or_default();
        let completed =
            images.complete_service(&mut wire, lookup.unwrap_or_default(), None).await?;
        let origin = Origin::Written(deployed_with.into_iter().collect());
        let manager =
            self.manager()?.allowing(completed.permission).with_specs_from(origin.clone());
        let choice = |state: &State, ids: &mut dyn IdSource| {
            let mut command = create(state, &wire, Source::Command(&origin), ids)?;
            if let Command::CreateService { spec, .. } = &mut command
                && keep_rules
                && spec.rules == Default::default()
                && let Some(former) = access::latest_spec(state, spec)
            {
                Arc::make_mut(spec).rules = former.rules.clone();
            }
            Ok(command)
        };
        let (id, state) = manager.decide(name, choice).await?;
        if let Ok(service) = resolve::service(&state, &id) {
            manager.warn(default_network::notice(&state, &service.spec));
        }
        let mut service = changed(&manager, &state, &id)?;
        completed.add_notices(&mut service.notices);
        Ok(Response::new(CreateServiceResponse { service: Some(service) }))
    }

    async fn list(&self, request: Request<ListServicesRequest>) -> Answer<ListServicesResponse> {
        let state = self.manager()?.current().await?;
        let ListServicesRequest { page_size, page_token, labels } = request.get_ref();
        let page = (*page_size, page_token.as_str());
        let wanted =
            state.services().filter(|service| pages::has_labels(&service.spec.labels, labels));
        let (services, next_page_token) =
            pages::page(wanted, |it| it.id.to_string(), page, |it| to_wire(&state, it))?;
        let services = shown_to(request.extensions(), services);
        Ok(Response::new(ListServicesResponse { services, next_page_token }))
    }

    async fn get(&self, request: Request<GetServiceRequest>) -> Answer<GetServiceResponse> {
        let state = self.manager()?.current().await?;
        let service = resolve::service(&state, &request.get_ref().service)?;
        let service = Some(shown_to(request.extensions(), to_wire(&state, &service)));
        Ok(Response::new(GetServiceResponse { service }))
    }

    async fn update(
        &self,
        request: Request<UpdateServiceRequest>,
    ) -> Answer<UpdateServiceResponse> {
        let name = named(request.get_ref())?;
        let (manager, completed) = complete_update(self, &request, name.as_ref()).await?;
        let request = request.into_inner();
        let source = Source::Command(&manager.consent().origin);
        let choice = |state: &State, _: &mut dyn IdSource| {
            let service = resolve::service(state, &request.service)?;
            let command = completed_update(state, &service, &request, &completed, source)?;
            if request.refuse_if_stuck {
                plan::refuse_if_stuck(&plan::applied(state, command.clone())?, &service)?;
            }
            Ok(command)
        };
        let with_pause = |state: &State, ids: &mut dyn IdSource| {
            let command = choice(state, ids)?;
            let service =
                resolve::service(&plan::applied(state, command.clone())?, &request.service)?;
            let pause = pause_after(&service, request.pause_after).ok_or_else(|| {
                hinted(
                    Code::FailedPrecondition,
                    "the change starts no rolling update",
                    Some("leave out --pause-after"),
                )
            })?;
            Ok((vec![command, pause], ()))
        };
        let (id, state) = if request.pause_after == 0 {
            manager.decide(name, choice).await?
        } else {
            manager.decide_all(name, with_pause).await?;
            (request.service.clone(), manager.view())
        };
        if request.force && request.keep_files {
            let service = resolve::service(&state, &id)?;
            manager.warn(weft_manager_controller::inherit::notices(&state, &service));
        }
        let mut service = changed(&manager, &state, &id)?;
        completed.add_notices(&mut service.notices);
        Ok(Response::new(UpdateServiceResponse { service: Some(service) }))
    }

    async fn plan_update(
        &self,
        request: Request<UpdateServiceRequest>,
    ) -> Answer<v1::PlanUpdateResponse> {
        let (manager, completed) = complete_update(self, &request, None).await?;
        let (state, request) = (manager.current().await?, request.get_ref());
        let service = resolve::service(&state, &request.service)?;
        let source = Source::Command(&manager.consent().origin);
        let command = completed_update(&state, &service, request, &completed, source)?;
        let mut plan = plan::of(&manager, &state, &service, command)?;
        completed.add_notices(&mut plan.notices);
        Ok(Response::new(plan))
    }

    async fn rollback(
        &self,
        request: Request<RollbackServiceRequest>,
    ) -> Answer<RollbackServiceResponse> {
        let manager = self.manager()?.with_specs_from(Origin::History);
        let request = request.get_ref();
        super::service_rollback::run(&manager, request).await?;
        let service = Some(changed(&manager, &manager.view(), &request.service)?);
        Ok(Response::new(RollbackServiceResponse { service }))
    }

    async fn run(&self, request: Request<v1::RunServiceRequest>) -> Answer<v1::RunServiceResponse> {
        service_actions::run(self, request.get_ref()).await.map(Response::new)
    }

    async fn run_command(
        &self,
        request: Request<v1::RunCommandRequest>,
    ) -> Answer<v1::RunServiceResponse> {
        one_off::run(self, request.get_ref()).await.map(Response::new)
    }

    async fn rebalance(
        &self,
        request: Request<v1::RebalanceServiceRequest>,
    ) -> Answer<v1::RebalanceServiceResponse> {
        service_actions::rebalance(self, request.get_ref()).await.map(Response::new)
    }

    async fn remove(
        &self,
        request: Request<RemoveServiceRequest>,
    ) -> Answer<RemoveServiceResponse> {
        let manager = self.manager()?;
        let name = named(request.get_ref())?;
        let RemoveServiceRequest { service, keep_routes, refuse_if_routed, .. } =
            request.into_inner();
        let mut notices = Vec::new();
        let choice = |state: &State, _: &mut dyn IdSource| {
            let service = resolve::service(state, &service)?;
            if let Some(route) = state.served_routes(&service).first().filter(|_| refuse_if_routed)
            {
                let message =
                    format!("service {} stays, because it serves route {route}", service.spec.name);
                let hint = format!(
                    "move the route, and prune again: weft route create --replace {route} SERVICE:{}; or end it: \
                     weft route rm {route}",
                    route.port
                );
                return Err(hinted(Code::FailedPrecondition, message, Some(&hint)));
            }
            notices = notices::of_removed_service(&service);
            let id = service.id;
            Ok(match keep_routes && !service.spec.routes.is_empty() && state.has_latest_level() {
                true => Command::RemoveServiceKeepRoutes { id },
                false => Command::RemoveService { id },
            })
        };
        let (service_id, _) = manager.decide(name, choice).await?;
        notices.extend(manager.openings());
        Ok(Response::new(RemoveServiceResponse { service_id, notices }))
    }

    async fn logs(&self, request: Request<ServiceLogsRequest>) -> Answer<logs::Lines> {
        let manager = self.manager()?;
        let state = manager.current().await?;
        let (_, caller, request) = request.into_parts();
        Ok(Response::new(logs::gather(manager, &state, &request, caller)?))
    }
}

pub(super) fn create(
    state: &State,
    wire: &v1::ServiceSpec,
    source: Source<'_>,
    ids: &mut dyn IdSource,
) -> Result<Command, Status> {
    let mut spec = parse_spec(state, wire, source)?;
    if let Source::Command(_) = source {
        state.return_vacant_routes(&mut spec);
    }
    state.choose_default_network(&mut spec, None);
    prepare_ports(state, &mut spec, &[])?;
    let spec = Arc::new(spec);
    let vips = state.choose_vips(&spec, &BTreeMap::new());
    let vips = vips.map_err(|error| refused(&error))?;
    let id = ServiceId::from_bytes(ids.bytes());
    Ok(Command::CreateService { id, spec, vips })
}

/// Looks up the image of an update if it needs one, and returns the manager that may make the update.
async fn complete_update(
    api: &Api,
    request: &Request<UpdateServiceRequest>,
    name: Option<&weft_model::Named>,
) -> Result<(crate::Manager, complete::Completed), Status> {
    let manager = api.manager()?;
    let images = complete::Images::new(manager.clone(), origin_of(request).ok(), name);
    let request = request.get_ref();
    // The decision reports a missing service, by a state that is known to be current.
    let completed = match resolve::service(&manager.view(), &request.service) {
        Ok(service) => {
            let mut wire = changes::service(&service.spec, request).map_err(|it| invalid(&it))?;
            let lookup = request.lookup.clone().unwrap_or_default();
            images.complete_service(&mut wire, lookup, Some(&service)).await?
        }
        Err(_) => complete::Completed::default(),
    };
    let origin = Origin::Written(request.deployed_with.iter().cloned().collect());
    Ok((manager.allowing(completed.permission).with_specs_from(origin), completed))
}

pub(super) fn requested_update(
    state: &State,
    service: &Service,
    request: &UpdateServiceRequest,
    source: Source<'_>,
) -> Result<Command, Status> {
    completed_update(state, service, request, &complete::Completed::default(), source)
}

/// Docker's client sends `TAG@DIGEST` where Weft's sends `TAG`. That alone must replace no task.
fn keep_image_name(new: &mut ContainerSpec, present: &ContainerSpec) {
    let identity = |spec: &ContainerSpec| {
        let digest = spec.image_pin.as_ref().map(|pin| &pin.digest).filter(|it| !it.is_empty())?;
        Some((spec.image.split('@').next()?.to_owned(), digest.clone()))
    };
    if identity(new).is_some() && identity(new) == identity(present) {
        new.image.clone_from(&present.image);
        new.image_pin.clone_from(&present.image_pin);
    }
}

fn completed_update(
    state: &State,
    service: &Service,
    request: &UpdateServiceRequest,
    completed: &complete::Completed,
    source: Source<'_>,
) -> Result<Command, Status> {
    if service.spec.container.one_off.is_some() {
        let (message, hint) = ("a one-off command cannot be changed", "end it, and run another");
        return Err(hinted(Code::FailedPrecondition, message, Some(hint)));
    }
    let mut wire = changes::service(&service.spec, request).map_err(|error| invalid(&error))?;
    completed.pin_image(&mut wire, &service.spec);
    let mut spec = parse_spec(state, &wire, source)?;
    keep_image_name(&mut spec.container, &service.spec.container);
    if request.keep_limits && !spec.container.is_confined() {
        state.keep_confined(&mut spec);
    }
    if wire.registry_credentials.is_none() {
        spec.registry_auth.clone_from(&service.spec.registry_auth);
    }
    state.choose_default_network(&mut spec, Some(&service.spec));
    prepare_ports(state, &mut spec, &service.spec.ports)?;
    spec.force_update = service.spec.force_update + u64::from(request.force);
    spec.in_project |= request.force && request.keep_files;
    let discards_files = spec.in_project && request.force && !request.keep_files;
    spec.recreated = if discards_files { spec.force_update } else { service.spec.recreated };
    if spec.mode.is_job() && !spec.makes_same_tasks(&service.spec) {
        state.take_newest_secrets(&mut spec);
    }
    let expect = (request.version != 0).then_some(request.version);
    let is_held_back = supersedes(state, service, &spec);
    let can_amend = can_amend(service, &spec);
    let is_same_file =
        matches!(source, Source::File(_)) && project::differ_only_in_project(&service.spec, &spec);
    let kind = match resumes(service, &spec) {
        true => UpdateKind::Resume,
        // There is nothing to undo, so a rollback still returns to the release before.
        false if is_same_file => UpdateKind::Supersede,
        false if is_held_back && can_amend => UpdateKind::Amend,
        false if is_held_back => UpdateKind::Supersede,
        false if service.release_on_trial().is_some() && can_amend => UpdateKind::Adjust,
        false if interrupts_trial(service, &spec) => UpdateKind::Supersede,
        false => UpdateKind::Update,
    };
    let vips = state.choose_vips(&spec, &service.vips).map_err(|error| refused(&error))?;
    let spec = Arc::new(super::by_hand::recorded(state, &service.spec, spec));
    Ok(Command::UpdateService { id: service.id, expect, spec, vips, kind })
}

/// Returns whether a spec leaves the last update as it is, and can be repeated in the spec before it.
fn can_amend(service: &Service, spec: &ServiceSpec) -> bool {
    spec.makes_same_tasks(&service.spec)
        && service.previous.as_ref().is_some_and(|previous| !previous.makes_same_tasks(spec))
}

/// Returns the command that limits an update which has just begun to some slots.
pub(super) fn pause_after(service: &Service, slots: u32) -> Option<Command> {
    let is_open = slots > 0 && service.release_on_trial().is_some_and(|it| !it.is_canary());
    is_open.then_some(Command::PauseAfter { id: service.id, slots })
}

/// Returns whether a spec repeats a paused update, at most with other settings for updates. Any
/// other change, such as scaling, must not spread a release that has failed.
fn resumes(service: &Service, spec: &ServiceSpec) -> bool {
    let present = &*service.spec;
    let repeated = || ServiceSpec {
        update: present.update,
        max_errors_ppm: present.max_errors_ppm,
        readiness: present.readiness,
        in_project: present.in_project,
        deployed: present.deployed.clone(),
        registry_auth: present.registry_auth.clone(),
        ..spec.clone()
    };
    service.is_paused() && repeated() == *present
}

/// Converts a service for the answer to a change.
pub(super) fn changed(
    manager: &crate::Manager,
    state: &State,
    text: &str,
) -> Result<v1::Service, Status> {
    let service = resolve::service(state, text)?;
    let mut notices = notices::of_service(state, &service);
    notices.extend(weft_manager_controller::hosts::notices::of_service(state, &service));
    if service.stopped {
        notices.push(format!(
            "{} is stopped; its tasks wait for weft compose start",
            service.spec.name
        ));
    }
    // For programs that do not read the header.
    notices.extend(manager.openings());
    notices.extend(access::unmatched_rules(state, &service.spec));
    notices.extend(service.spec.new_limits(service.previous.as_deref()));
    notices.extend(weft_proto::convert::port::passed_firewalls(state, &service.spec.ports));
    notices.extend(weft_manager_controller::plain::notice(state, &service));
    notices.extend(weft_manager_controller::affinity::notices(state, &service));
    notices.extend(weft_manager_controller::members::notices(state, &service));
    notices.extend(weft_manager_controller::crowding::notice(state, &service));
    notices.extend(route_certificates::notices(state, &service, state.now()));
    Ok(v1::Service { notices, ..to_wire(state, &service) })
}

/// Chooses the automatic ports, and checks that the controllers can provide an ingress network.
fn prepare_ports(
    state: &State,
    spec: &mut ServiceSpec,
    present: &[ServicePort],
) -> Result<(), Status> {
    state.choose_ports(spec, present).map_err(|error| refused(&error))?;
    ingress::missing_network(state, spec, &mut SeededIds::new(rand::random()))
        .map(drop)
        .map_err(|error| refused(&error))
}
