//! The stack API. All changes of a call are decided on a draft, and become one log entry.

mod contents;
mod deploy;
mod history;
mod hosts;
mod life_cycle;
mod obstacles;
mod remove;
mod rollback;
mod routes;
mod unknown_fields;
mod wait;

use std::sync::Arc;

use tonic::{Request, Response, Status};
use weft_manager_controller::ids::IdSource;
use weft_model::{Command, Named, Proposal, State};
use weft_proto::{
    convert::{details::with_subject, status::refused},
    v1::{self, StackAction, stack_service_server::StackService},
};

use super::{
    Answer, Api,
    complete::Images,
    guards,
    networks::{Allocated, with_allocations},
    origin_of,
};
use crate::{
    admit::{self, Origin},
    manager::Manager,
    shared::named,
};

#[tonic::async_trait]
impl StackService for Api {
    async fn deploy(
        &self,
        request: Request<v1::DeployStackRequest>,
    ) -> Answer<v1::DeployStackResponse> {
        let name = named(request.get_ref())?;
        let images = Images::new(self.manager()?, origin_of(&request).ok(), name.as_ref());
        let mut request = request.into_inner();
        let networks: Vec<_> =
            request.networks.iter().map(|network| network.name.as_str()).collect();
        super::networks::refuse_local_names(&self.manager()?, &networks).await?;
        let completed = images.complete_stack(&mut request).await?;
        let in_file = request.services.iter().map(|spec| &spec.name).chain(&request.left_out);
        let manager = self
            .manager()?
            .having_images(&request.image_configs)
            .allowing(completed.permission)
            .with_specs_from(Origin::Written(in_file.cloned().collect()));
        let began = manager.core.clock.now();
        let request = Arc::new(request);
        let answer = if request.plan {
            decide(&manager, name, &request, &Allocated::trial()).await?
        } else {
            let (own, shared) = (Manager::clone(&manager), Arc::clone(&request));
            let deploy = move |allocated: Arc<Allocated>| {
                let (manager, name, request) = (own.clone(), name.clone(), Arc::clone(&shared));
                async move { decide(&manager, name, &request, &allocated).await }
            };
            // No plugin is called for a user.
            let networks = if manager.grant().is_none() {
                deploy::valid_networks(&request)
            } else {
                Vec::new()
            };
            with_allocations(&manager, networks, deploy).await?
        };
        let present = manager.view();
        // A deployment that is repeated closes nothing, but what the first has closed may still be open.
        manager.warn(present.nodes().filter_map(|node| {
            Some(format!(
                "node {}: {}",
                node.description.hostname,
                guards::unenforced(&manager, &present, node)?
            ))
        }));
        let changes = answer.iter().flat_map(|(_, changes)| changes);
        let wait = (!request.plan).then(|| v1::WaitDeploymentRequest {
            services: wait::services(&request, changes),
            // Before a retry, the deployment may already have been rolled back.
            since: answer.is_some().then(|| weft_proto::convert::value::timestamp(began)),
            restricted: manager.restrictions(),
            spec_versions: wait::spec_versions(&manager, &request),
            live_sites: wait::live_sites(&manager.view(), &request),
        });
        let (state, mut changes) = answer.unwrap_or_default();
        let deployed = request.services.iter().filter_map(|spec| state.service_named(&spec.name));
        let places = deployed
            .filter_map(|service| weft_manager_controller::hosts::notices::place(&state, service))
            .collect();
        let mut volume_nodes = Default::default();
        if request.plan {
            let placed = obstacles::add(state.without_grant(), &mut changes);
            volume_nodes = obstacles::volume_nodes(&placed, &request.services);
        }
        let notices = completed.notices;
        Ok(Response::new(v1::DeployStackResponse { changes, places, volume_nodes, wait, notices }))
    }

    async fn complete(
        &self,
        request: Request<v1::DeployStackRequest>,
    ) -> Answer<v1::CompleteStackResponse> {
        let mut request = request.into_inner();
        let completed =
            Images::new(self.manager()?, None, None).complete_stack(&mut request).await?;
        let (volumes, notices) = (completed.volumes, completed.notices);
        Ok(Response::new(v1::CompleteStackResponse { request: Some(request), volumes, notices }))
    }

    type WaitStream = wait::Answers;

    async fn wait(&self, request: Request<v1::WaitDeploymentRequest>) -> Answer<wait::Answers> {
        wait::begin(self, request).await.map(Response::new)
    }

    async fn stop(
        &self,
        request: Request<v1::StopServicesRequest>,
    ) -> Answer<v1::StopServicesResponse> {
        let request = request.get_ref();
        let choice =
            |state: &State, _: &mut dyn IdSource| Ok((life_cycle::stop(state, request)?, ()));
        self.manager()?.decide_all(named(request)?, choice).await?;
        Ok(Response::new(v1::StopServicesResponse {}))
    }

    async fn start(
        &self,
        request: Request<v1::StartServicesRequest>,
    ) -> Answer<v1::StartServicesResponse> {
        let request = request.get_ref();
        let manager = self.manager()?;
        let mut notices = Vec::new();
        let choice = |state: &State, _: &mut dyn IdSource| {
            let stopped = request
                .services
                .iter()
                .filter_map(|name| state.service_named(name))
                .filter(|service| service.stopped);
            notices = stopped
                .flat_map(|service| weft_manager_controller::inherit::notices(state, service))
                .collect();
            Ok((life_cycle::start(state, request)?, ()))
        };
        manager.decide_all(named(request)?, choice).await?;
        manager.warn(notices);
        Ok(Response::new(v1::StartServicesResponse {}))
    }

    async fn set_next_images(
        &self,
        request: Request<v1::SetNextImagesRequest>,
    ) -> Answer<v1::SetNextImagesResponse> {
        let request = request.get_ref();
        let choice = |state: &State, _: &mut dyn IdSource| {
            Ok((life_cycle::set_next_images(state, request)?, ()))
        };
        self.manager()?
            .having_images(&request.image_configs)
            .decide_all(named(request)?, choice)
            .await?;
        Ok(Response::new(v1::SetNextImagesResponse {}))
    }

    async fn history(
        &self,
        request: Request<v1::StackHistoryRequest>,
    ) -> Answer<v1::StackHistoryResponse> {
        let manager = self.manager()?;
        let state = manager.current().await?;
        let releases = history::to_wire(
            &state,
            &request.get_ref().stack,
            &manager.core.broken_releases(&state),
        )?;
        let heirs = state.stack_services(&request.get_ref().stack);
        let moves = heirs.flat_map(|heir| {
            let own = state.route_moves().filter(|(_, moving)| moving.to == heir.spec.name);
            own.map(move |(route, moving)| (route, moving, heir))
        });
        let mut answer = v1::StackHistoryResponse { releases, ..Default::default() };
        for (route, moving, heir) in moves {
            answer.rejected_routes.extend(moving.failure(route, heir));
            answer.routes_are_moving |= state.tasks_of(heir.id).any(|task| task.is_ready());
        }
        Ok(Response::new(answer))
    }

    async fn rollback(
        &self,
        request: Request<v1::RollbackStackRequest>,
    ) -> Answer<v1::RollbackStackResponse> {
        let request = request.into_inner();
        let manager = self.manager()?.with_specs_from(Origin::History);
        let restrictions =
            guards::restrictions(&manager, request.keep_restrictions || request.refuse_if_opens);
        let choice = |state: &State, ids: &mut dyn IdSource| {
            let mut draft = Draft::new(state);
            draft.broken = manager.core.broken_releases(state);
            let mut answer =
                draft.roll_back(&request, restrictions, ids, manager.core.clock.now())?;
            draft.judge(&manager, state)?;
            answer.notices.extend(guards::notices(state, &draft.state));
            Ok((if request.plan { Vec::new() } else { draft.commands }, answer))
        };
        let answer = manager.decide_all(named(&request)?, choice).await?;
        Ok(Response::new(answer.unwrap_or_default()))
    }

    async fn remove(
        &self,
        request: Request<v1::RemoveStackRequest>,
    ) -> Answer<v1::RemoveStackResponse> {
        let (manager, request) = (self.manager()?, request.into_inner());
        let v1::RemoveStackRequest { stack, only, .. } = &request;
        let answer = |state: &State, changes| v1::RemoveStackResponse {
            changes,
            stopping_tasks: remove::stopping_tasks(state, stack),
        };
        let choice = |state: &State, _: &mut dyn IdSource| {
            let mut draft = Draft::new(state);
            draft.adopt_hosts(stack)?;
            draft.remove(stack, |object| only.is_empty() || only.contains(&object.id))?;
            if only.is_empty() && state.stack_services(stack).next().is_some() {
                draft.apply_silently(draft.record(state, stack, None))?;
            }
            draft.note_openings(state);
            Ok((draft.commands, answer(&draft.state, draft.changes)))
        };
        Ok(Response::new(match manager.decide_all(named(&request)?, choice).await? {
            Some(first) => first,
            None => answer(&*manager.current().await?, Vec::new()),
        }))
    }
}

/// Decides a deployment. Returns the new state and the changes, unless the request is repeated.
async fn decide(
    manager: &Manager,
    name: Option<Named>,
    request: &v1::DeployStackRequest,
    allocated: &Allocated,
) -> Result<Option<(State, Vec<v1::StackChange>)>, Status> {
    let choice = |state: &State, ids: &mut dyn IdSource| {
        let mut draft = Draft::new(state);
        draft.broken = manager.core.broken_releases(state);
        let origin = &manager.consent().origin;
        draft.as_release(request, |draft| draft.deploy(request, origin, ids, allocated))?;
        draft.judge(manager, state)?;
        draft.note_certificates(manager.core.clock.now());
        draft.note_openings(state);
        let commands = if request.plan { Vec::new() } else { draft.commands };
        Ok((commands, (draft.state, draft.changes)))
    };
    manager.decide_all(name, choice).await
}

/// A copy of the state with the changes decided so far.
struct Draft {
    state: State,
    commands: Vec<Command>,
    changes: Vec<v1::StackChange>,
    /// The services whose present release is known not to answer.
    broken: std::collections::BTreeSet<weft_model::ServiceId>,
}

impl Draft {
    fn new(state: &State) -> Self {
        Self {
            state: state.clone(),
            commands: Vec::new(),
            changes: Vec::new(),
            broken: Default::default(),
        }
    }

    fn apply(&mut self, command: Command, change: v1::StackChange) -> Result<(), Status> {
        let id = self.apply_silently(command)?;
        self.changes.push(v1::StackChange { id, ..change });
        Ok(())
    }

    /// Runs the guards ahead of the write: a plan has none, and an error should name its object.
    fn judge(&self, manager: &Manager, before: &State) -> Result<(), Status> {
        let verdict =
            admit::judge(before, &self.state, manager.core.clock.now(), manager.consent());
        verdict.map_err(|refusal| with_subject(&admit::status_of(&refusal), refusal.subject))
    }

    /// Adds what the draft opens to the change of that service, or else to the last one that is made.
    fn note_openings(&mut self, before: &State) {
        for opening in weft_model::access::openings(before, &self.state) {
            let made =
                self.changes.iter_mut().filter(|change| change.action() != StackAction::InUse);
            if let Some(change) =
                made.max_by_key(|change| change.kind == "service" && change.name == opening.service)
            {
                change.notices.push(opening.notice());
            }
        }
    }

    /// Returns the ID of the changed object.
    fn apply_silently(&mut self, command: Command) -> Result<String, Status> {
        let proposal =
            Proposal { request: None, now: self.state.now(), commands: vec![command], note: None };
        let (state, applied) = self.state.attempt(&proposal).map_err(|error| refused(&error))?;
        self.state = state;
        self.commands.extend(proposal.commands);
        Ok(applied.id)
    }
}

fn change(action: StackAction, kind: &str, name: &str) -> v1::StackChange {
    let (kind, name) = (kind.to_owned(), name.to_owned());
    v1::StackChange { action: action.into(), kind, name, ..Default::default() }
}
