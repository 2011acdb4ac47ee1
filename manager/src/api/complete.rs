//! Completes the specs of a request before they are decided on: the pin of each image, and for a
//! Compose project the volumes of the image and the defaults of its kind.

mod lookup;
mod project;

use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};
use tonic::Status;
use weft_model::{
    Service, State,
    spec::{ContainerSpec, ROOTFS, ServiceSpec, unnamed_volume_warning},
};
use weft_proto::{
    convert::{details::with_subject, pin, status::invalid},
    facts::volumes::unnamed_targets,
    v1::{self, LookupPolicy},
};

pub(super) use self::lookup::{Images, Question};
use crate::admit::Permission;

/// Maximum number of services whose images are looked up at once.
const PARALLEL: usize = 8;

/// What the managers have found out about the image of a service.
#[derive(Default)]
pub(super) struct Completed {
    pin: Option<v1::ImagePin>,
    /// The paths that the image declares as volumes, if they matter.
    volumes: Option<Vec<String>>,
    /// Set if the caller has asked for no pin.
    pub permission: Option<Permission>,
    notices: Vec<String>,
}

#[derive(Default)]
pub(super) struct CompletedStack {
    pub permission: Option<Permission>,
    /// A line for each volume that has got a name.
    pub volumes: Vec<String>,
    pub notices: Vec<String>,
}

impl Completed {
    /// Gives an update its pin: the new one, or else the one that the service has for the name.
    pub(super) fn pin_image(&self, wire: &mut v1::ServiceSpec, present: &ServiceSpec) {
        let Some(container) = &mut wire.container else { return };
        let found = self.pin.clone().filter(|pin| pin.image == container.image);
        container.image_pin = found.or(container.image_pin.take()).or(pin::pin(&present.container));
    }

    /// Puts its notices first, because they are of lost data.
    pub(super) fn add_notices(&self, notices: &mut Vec<String>) {
        notices.retain(|notice| !self.notices.contains(notice));
        notices.splice(..0, self.notices.iter().cloned());
    }
}

impl Images {
    /// Completes the spec of a single service, which is `present` if it exists.
    pub(super) async fn complete_service(
        &self,
        wire: &mut v1::ServiceSpec,
        lookup: v1::ImageLookup,
        present: Option<&Service>,
    ) -> Result<Completed, Status> {
        if self.is_repeated {
            return Ok(Completed::default());
        }
        // The pin of an update is often the stored one, which was read and sent back.
        if let Some(container) =
            wire.container.as_mut().filter(|_| lookup.policy() == LookupPolicy::Always)
        {
            container.image_pin = None;
        }
        let mut completed = self.of_service(wire, &lookup, present, Within::Command).await?;
        if let Some(container) = &mut wire.container {
            container.image_pin = completed.pin.clone().or(container.image_pin.take());
            if let Some(declared) = &completed.volumes {
                let targets = unnamed_targets(container, declared).into_iter();
                completed.notices.extend(targets.map(|at| unnamed_volume_warning(&wire.name, &at)));
            }
        }
        Ok(completed)
    }

    /// Completes the services of a deployment. A second call asks no registry, and changes nothing.
    pub(super) async fn complete_stack(
        &self,
        request: &mut v1::DeployStackRequest,
    ) -> Result<CompletedStack, Status> {
        let mut all = CompletedStack::default();
        if self.is_repeated {
            return Ok(all);
        }
        let state = self.manager.view();
        let lookups = std::mem::take(&mut request.lookups);
        let questions = Vec::from_iter(
            request.services.iter().map(|wire| self.of_deployed(&state, wire, &lookups)),
        );
        let answers: Vec<_> = stream::iter(questions).buffered(PARALLEL).collect().await;
        let kind = project::Defaults::of(&state, request);
        for (wire, completed) in request.services.iter_mut().zip(answers) {
            let Completed { pin, volumes, permission, notices } = completed?;
            all.permission = all.permission.or(permission);
            all.notices.extend(notices);
            let Some(container) = &mut wire.container else { continue };
            container.image_pin = pin.or(container.image_pin.take());
            let declared = volumes.unwrap_or_default();
            if wire.in_project {
                let present = state.service_named(&wire.name).map(|service| &*service.spec);
                all.volumes.extend(project::name_volumes(wire, present, &declared));
                kind.apply(wire);
            } else {
                let targets = unnamed_targets(container, &declared).into_iter();
                all.notices.extend(targets.map(|at| unnamed_volume_warning(&wire.name, &at)));
            }
            let volumes = Some(v1::image_lookup::Volumes { paths: declared });
            let known =
                v1::ImageLookup { policy: LookupPolicy::Never.into(), credentials: None, volumes };
            request.lookups.insert(wire.name.clone(), known);
        }
        all.notices.dedup();
        Ok(all)
    }

    async fn of_deployed(
        &self,
        state: &State,
        wire: &v1::ServiceSpec,
        lookups: &BTreeMap<String, v1::ImageLookup>,
    ) -> Result<Completed, Status> {
        let lookup = lookups.get(&wire.name).cloned().unwrap_or_default();
        let present = state.service_named(&wire.name).map(|service| &**service);
        let completed = self.of_service(wire, &lookup, present, Within::Deployment).await;
        completed.map_err(|status| with_subject(&status, format!("service {:.100}", wire.name)))
    }

    async fn of_service(
        &self,
        wire: &v1::ServiceSpec,
        lookup: &v1::ImageLookup,
        present: Option<&Service>,
        within: Within,
    ) -> Result<Completed, Status> {
        let Some(container) = wire.container.as_ref().filter(|it| !it.image.starts_with(ROOTFS))
        else {
            return Ok(Completed::default());
        };
        let named = ContainerSpec::new(&container.image, &[]);
        named.check().map_err(|error| invalid(&error))?;
        let same = present.filter(|service| service.spec.container.image == container.image);
        let stored =
            same.and_then(|service| service.spec.registry_auth.clone()).map(pin::credentials);
        let credentials = [lookup.credentials.clone(), wire.registry_credentials.clone(), stored];
        let is_project = wire.in_project && within == Within::Deployment;
        let question = Question {
            image: container.image.clone(),
            credentials: credentials.into_iter().flatten().find(|it| *it != Default::default()),
            kept: same.and_then(|service| pin::pin(&service.spec.container)),
            is_users: same.is_some_and(|service| service.spec.container.is_confined()),
            way_around: match within {
                Within::Command => Some("weft's flag --no-resolve-image"),
                Within::Deployment => (!is_project).then_some("--resolve-image never"),
            },
        };
        let mut completed = Completed::default();
        let next = same.filter(|_| is_project).and_then(|service| service.next_image.clone());
        let given = container.image_pin.as_ref();
        match lookup.policy() {
            _ if !named.needs_pin() => {}
            _ if given.is_some_and(|pin| pin.image == container.image) => {
                completed.pin = given.cloned()
            }
            _ if given == Some(&v1::ImagePin::default()) => {
                completed.permission = Some(Permission::UnpinnedImages);
            }
            LookupPolicy::Never | LookupPolicy::Unspecified if next.is_some() => {
                let image = container.image.clone();
                completed.pin = next.map(|it| v1::ImagePin {
                    image,
                    digest: it.digest,
                    platforms: it.platforms,
                });
            }
            LookupPolicy::Never | LookupPolicy::Unspecified if question.kept.is_some() => {}
            LookupPolicy::Never if is_project && same.is_none() => {
                completed.pin = Some(self.on_nodes(&question).await?);
            }
            LookupPolicy::Never => completed.permission = Some(Permission::UnpinnedImages),
            LookupPolicy::Unspecified if same.is_some() && within == Within::Command => {}
            LookupPolicy::Unspecified | LookupPolicy::Always => {
                let found = self.find(&question).await?;
                completed.pin = Some(found.pin);
                completed.notices.extend(found.notice);
            }
        }
        let is_new = completed.pin.is_some() && completed.pin != question.kept;
        let has_same_mounts = |service: &Service| project::has_same_targets(&service.spec, wire);
        completed.volumes = match &lookup.volumes {
            Some(known) => Some(known.paths.clone()),
            None if !is_new && same.is_some_and(has_same_mounts) => None,
            None => {
                let pin = completed.pin.clone().or(question.kept.clone());
                // Without a pin, the nodes may not have the image yet.
                let is_known = pin.is_some() && (is_project || given != pin.as_ref());
                match self.volumes(&question, pin).await {
                    Ok(paths) => Some(paths),
                    Err(status) if is_known && (is_new || is_project) => return Err(status),
                    Err(_) => None,
                }
            }
        };
        Ok(completed)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Within {
    Command,
    Deployment,
}
