//! Creation of containers: the image, the name, addresses and the entry in the state.

use std::{collections::BTreeSet, sync::Arc};

use weft_image::platform::Platform;
use weft_model::{
    Command, ContainerId, Rejected, State,
    command::{Force, Named},
    spec::{Mount, Protocol, RunSpec},
};
use weft_proto::{
    convert::container::{HOST_GATEWAY, VOLUME_DRIVER_LABEL, spec_of},
    v1,
};
use weft_worker_runtime::{Image, volumes};

use super::{LocalEngine, choose, error::CallError, shared, store::Done};
use crate::images::Prepared;

pub struct CreatedContainer {
    pub id: ContainerId,
    pub name: String,
    /// Platform of the image; `None` for a directory and for a repeated request.
    pub platform: Option<Platform>,
}

impl LocalEngine {
    /// Creates a container without starting it. `read` converts the request using the newest state.
    pub async fn create(
        &self,
        request: Option<Named>,
        mut wire: v1::RunSpec,
        read: impl FnOnce(&v1::RunSpec, &State) -> Result<RunSpec, Rejected> + Send + 'static,
    ) -> Result<CreatedContainer, CallError> {
        let id = ContainerId::from_bytes(weft_model::id::with_letter(rand::random()));
        let is_repeated = request.as_ref().is_some_and(|n| self.state().repeated(n).is_some());
        if let Some(container) = &mut wire.container {
            resolve_host_gateway(&mut container.hosts, &self.state());
        }
        if !is_repeated {
            shared::resolve(&mut wire, &self.state())?;
        }
        let prepared = if is_repeated { None } else { Some(self.prepare(&wire).await?) };
        // Reserved until the container is in the state.
        let chosen = wire.name.is_empty().then(|| self.names.reserve(|| self.state()));
        if let Some(chosen) = &chosen {
            chosen.name.clone_into(&mut wire.name);
        }
        if !is_repeated {
            self.ensure_default_bridge(&wire.network_mode, &wire.networks).await?;
        }
        let asked: &mut [_] = if is_repeated { &mut [] } else { &mut wire.networks };
        let hostname = wire.container.as_ref().map_or("", |it| it.hostname.as_str());
        let leased = self.lease(&wire.name.clone(), hostname, asked).await?;
        let granted = self.request_addresses(asked, &leased).await?;
        let (attachments, addresses) = (leased.of.clone(), granted.clone());
        let merged = prepared.as_ref().map(|now| (now.spec.clone(), now.exposed.clone()));
        let made = self.store.propose(request, move |state| {
            let mut spec = read(&wire, state)?;
            if let Some((container, exposed)) = merged {
                spec.container = container;
                let given: BTreeSet<(u16, Protocol)> = spec.expose.iter().copied().collect();
                spec.expose.extend(exposed.into_iter().filter(|port| !given.contains(port)));
            }
            spec.check()?;
            let endpoints = spec.endpoints.iter().enumerate().map(|(index, asked)| {
                choose::endpoint(state, asked, &addresses, &attachments, format!("eth{index}"))
            });
            let endpoints = endpoints.collect::<Result<_, _>>()?;
            Ok(vec![Command::CreateContainer { id, spec: Arc::new(spec), endpoints }])
        });
        let Done { applied, state } = self.or_release(made.await, &leased, &granted).await?;
        let id = applied.id.parse().unwrap_or(id);
        let name = state.container(id).map(|c| c.spec.name.clone()).unwrap_or_default();
        Ok(CreatedContainer { id, name, platform: prepared.and_then(|now| now.platform) })
    }

    /// Creates and fills the volumes of a new container. They come after the container, which
    /// protects them from removal. A start that follows at once creates the local ones itself.
    ///
    /// # Errors
    /// If a volume cannot be created or filled. The container is removed then.
    pub async fn provide_volumes(
        &self,
        id: ContainerId,
        starts_next: bool,
    ) -> Result<(), CallError> {
        let state = self.state();
        let (Some(container), Some(runtime)) =
            (state.container(id), self.context.runtime.embedded())
        else {
            return Ok(());
        };
        let mounts = &container.spec.container.mounts;
        if !mounts.iter().any(|mount| matches!(mount, Mount::Volume { .. })) {
            return Ok(());
        }
        let provide = async {
            self.context.volume_drivers.provide_all(mounts).await.map_err(Rejected::from)?;
            if !starts_next {
                runtime.provide_volumes(self.files_of(container)?).await?;
            }
            Ok::<_, CallError>(())
        };
        let Err(error) = provide.await else { return Ok(()) };
        self.remove(None, id, Force::Yes).await?;
        let names = volumes::anonymous(mounts);
        self.driver(id).remove_volumes(Some(&self.state()), names).await;
        Err(error)
    }

    /// Merges the spec of a new container with its image. Rejects invalid options and a missing image
    /// before anything is created.
    async fn prepare(&self, wire: &v1::RunSpec) -> Result<Prepared, CallError> {
        let mut spec = wire.container.clone().unwrap_or_default();
        let volume_driver = spec.labels.remove(VOLUME_DRIVER_LABEL).filter(|it| it != "local");
        let spec = spec_of(&spec).map_err(Rejected::from)?;
        // Errors name the flags of `weft run`.
        RunSpec::new("new", spec.clone()).check().map_err(Rejected::from)?;
        self.secrets(&spec).await.map_err(CallError::Managers)?;
        if let Some(runtime) = self.context.runtime.embedded() {
            runtime.check(&spec)?;
        }
        let mut prepared = self.context.images.prepare(&spec).await?;
        // The image's volumes follow the user's mounts.
        for mount in prepared.spec.mounts.iter_mut().skip(spec.mounts.len()) {
            if let (Mount::Volume { driver, .. }, Some(wanted)) = (mount, &volume_driver) {
                driver.clone_from(wanted);
            }
        }
        if let Image::Rootfs(directory) = &prepared.image {
            self.context.runtime.check_image(directory).await?;
        }
        Ok(prepared)
    }
}

/// Replaces the suffix by the host's address on the default bridge. Without a default bridge the
/// entry is unchanged, and is rejected later.
fn resolve_host_gateway(hosts: &mut [String], state: &State) {
    let bridge = state.networks().find(|n| n.spec.is_predefined() && !n.subnets.is_empty());
    let Some(gateway) = bridge.and_then(|n| n.subnets.first()).map(|s| s.gateway) else { return };
    for line in hosts {
        if let Some(name) = line.strip_suffix(HOST_GATEWAY) {
            *line = format!("{name}:{gateway}");
        }
    }
}
