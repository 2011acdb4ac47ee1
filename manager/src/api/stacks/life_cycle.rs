//! Decides what happens to the services of a project between two releases.

use std::{collections::BTreeSet, sync::Arc};

use tonic::{Code, Status};
use weft_manager_controller::{hosts, stop};
use weft_model::{
    Command, Service, State,
    command::UpdateKind,
    spec::{ImagePin, ServiceSpec},
};
use weft_proto::{
    convert::status::{hinted, invalid},
    v1,
};

use super::{Draft, change};
use crate::resolve;

pub(super) fn stop(
    state: &State,
    request: &v1::StopServicesRequest,
) -> Result<Vec<Command>, Status> {
    let mut commands = Vec::new();
    for name in &request.services {
        let service = resolve::service(state, name)?;
        let id = service.id;
        if service.spec.container.one_off.is_some() {
            let hint = format!("weft service rm {}", service.spec.name);
            return Err(hinted(
                Code::FailedPrecondition,
                "a one-off command cannot be stopped",
                Some(&hint),
            ));
        }
        // Only a service of a project keeps its files and its node while it is stopped.
        if !service.spec.in_project {
            let mut spec = ServiceSpec { in_project: true, ..ServiceSpec::clone(&service.spec) };
            state.confine(&mut spec);
            commands.push(Command::UpdateService {
                id,
                expect: None,
                spec: Arc::new(spec),
                vips: service.vips.clone(),
                kind: UpdateKind::Supersede,
            });
        }
        commands.extend((!service.stopped).then_some(Command::SetStopped { id, stopped: true }));
    }
    Ok(commands)
}

pub(super) fn start(
    state: &State,
    request: &v1::StartServicesRequest,
) -> Result<Vec<Command>, Status> {
    let mut ids = BTreeSet::new();
    for name in &request.services {
        let service = resolve::service(state, name)?;
        let has_ended = service.spec.container.one_off.is_none()
            && !state.tasks_of(service.id).any(|task| task.is_live());
        if service.stopped || has_ended || stop::has_exited(state, &service) {
            ids.insert(service.id);
        }
        if !request.no_dependencies {
            let needed = stop::dependencies(state, &service).into_iter();
            ids.extend(needed.filter(|id| state.service(*id).is_some_and(|other| other.stopped)));
        }
    }
    Ok(ids.into_iter().map(|id| Command::SetStopped { id, stopped: false }).collect())
}

pub(super) fn set_next_images(
    state: &State,
    request: &v1::SetNextImagesRequest,
) -> Result<Vec<Command>, Status> {
    let mut commands = Vec::new();
    for (name, v1::ImagePin { image, digest, platforms }) in request.pins.clone() {
        let service = resolve::service(state, &name)?;
        let mut next = service.spec.container.clone();
        next.image_pin = Some(ImagePin { digest, platforms });
        next.check().map_err(|error| invalid(&error))?;
        let pin =
            next.image_pin.filter(|pin| Some(pin) != service.spec.container.image_pin.as_ref());
        if image == next.image && pin != service.next_image {
            commands.push(Command::SetNextImage { id: service.id, pin });
        }
    }
    Ok(commands)
}

impl Draft {
    /// Leaves a service as it is, although its files ask for `wanted`.
    pub(super) fn keep(
        &mut self,
        present: &Service,
        wanted: &Arc<ServiceSpec>,
        request: &v1::DeployStackRequest,
    ) -> Result<(), Status> {
        let name = &present.spec.name;
        if *name == request.run_of {
            // The command may be the first to write a path of the host.
            let next = Service { spec: Arc::clone(wanted), ..present.clone() };
            if let Some(command) =
                hosts::prepare(&self.state, &next, request.host_node_id.parse().ok())
            {
                self.apply_silently(command)?;
            }
        } else if wanted.container != present.spec.container {
            self.changes.push(v1::StackChange {
                note: "no change".to_owned(),
                notices: vec![format!(
                    "{name} differs from the files, and stays as it is until weft compose up"
                )],
                ..change(v1::StackAction::Unspecified, "service", name)
            });
        }
        Ok(())
    }

    /// Starts the stopped services of a deployment, or stops its new ones.
    pub(super) fn start_deployed(
        &mut self,
        before: &State,
        request: &v1::DeployStackRequest,
    ) -> Result<(), Status> {
        for wire in request.services.iter().filter(|wire| wire.name != request.run_of) {
            let Some(service) = self.state.service_named(&wire.name).cloned() else { continue };
            let id = service.id;
            // Compose starts a container again that has exited. A new spec does so by itself.
            let has_exited = wire.in_project && stop::has_exited(&self.state, &service);
            if request.no_start && before.service(id).is_none() {
                self.apply_silently(Command::SetStopped { id, stopped: true })?;
            } else if !request.no_start && (service.stopped || has_exited) {
                let id = self.apply_silently(Command::SetStopped { id, stopped: false })?;
                if self.changes.iter().all(|change| change.id != id) {
                    let note = "starts again".to_owned();
                    self.changes.push(v1::StackChange {
                        id,
                        note,
                        ..change(v1::StackAction::Update, "service", &wire.name)
                    });
                }
            }
            // The client has looked up or built the image since.
            let is_pinned = wire.container.iter().any(|container| container.image_pin.is_some());
            if is_pinned && !request.no_recreate && service.next_image.is_some() {
                self.apply_silently(Command::SetNextImage { id, pin: None })?;
            }
        }
        Ok(())
    }
}
