//! Service for the volumes of this node.

use std::{collections::BTreeSet, sync::Arc};

use tonic::{Code, Request, Response, Status};
use weft_model::Assignments;
use weft_proto::{
    convert::{
        environment::shown_to,
        status::{hinted, invalid, refused},
    },
    v1::{
        self, binding_service_client::BindingServiceClient, volume_service_server::VolumeService,
    },
};
use weft_worker_runtime::chain;
use weft_worker_runtime::volumes::{self, Error, Volume};

use super::{Reply, RetryCache, Sources, blocking};
use crate::plugins::volumes::{Details, Error as DriverError, Listed, VolumeDrivers};
use crate::usage::{Usage, Use};
use crate::worker::Worker;

pub struct VolumeApi {
    sources: Sources,
    drivers: VolumeDrivers,
    retries: RetryCache,
}

impl VolumeApi {
    pub fn new(worker: &Worker) -> Self {
        let drivers = worker.volume_drivers();
        Self { sources: worker.into(), drivers, retries: RetryCache::default() }
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&volumes::Volumes) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Status> {
        let volumes = volumes::Volumes::new(&self.sources.state_dir);
        blocking(move || work(&volumes)).await?.map_err(status)
    }

    fn assigned(&self) -> Arc<Assignments> {
        Arc::clone(&self.sources.assigned.borrow().1)
    }

    /// Frees the binding of a volume, whose next task would otherwise fail. Returns whether it had one.
    async fn release(&self, name: &str) -> Result<bool, Status> {
        let leader = self.sources.local.as_ref().and_then(|local| local.backend.leader());
        let Some(leader) = leader.filter(|_| volumes::bound(&self.assigned()).contains_key(name))
        else {
            return Ok(false);
        };
        let release = |channel| async move {
            let request = v1::ReleaseVolumeRequest { name: name.to_owned() };
            BindingServiceClient::new(channel).release(request).await
        };
        leader.call_any(release).await.map(|_| true).map_err(|status| {
            let text = format!("remove {name}: cannot free its binding: {}", status.message());
            hinted(status.code(), text, Some("try again when the managers can be reached"))
        })
    }

    /// Removes a volume unless a container uses it. Returns the bytes of its files, or `None` if there
    /// is no such volume.
    async fn remove_one(&self, name: &str, force: bool) -> Result<Option<u64>, Status> {
        self.drivers.adopt(name).await.map_err(driver_status)?;
        let locked = name.to_owned();
        let Some(volume) = self.blocking(move |volumes| volumes.lock(&locked)).await? else {
            return Ok(self.release(name).await?.then_some(0));
        };
        // With the lock, because a new container creates its volumes after its configuration.
        let usage = self.sources.usage().await?;
        let users: Vec<&str> = usage.of_volume(name).map(|one| one.container.as_str()).collect();
        if !users.is_empty() {
            let text = format!("remove {name}: volume is in use - [{}]", users.join(", "));
            return Err(hinted(Code::FailedPrecondition, text, Some("remove the container first")));
        }
        if volume.volume().global {
            super::volume_homes::check_not_held(&self.sources, name, force).await?;
        }
        self.release(name).await?;
        self.drivers.remove(volume, force).await.map(Some).map_err(|error| match error {
            DriverError::Plugin(error) => {
                let hint =
                    format!("{}; to forget the volume: weft volume rm -f {name}", error.hint());
                hinted(Code::FailedPrecondition, error.to_string(), Some(&hint))
            }
            other => driver_status(other),
        })
    }

    /// Removes the anonymous volumes that no container uses, and with `all` the named ones. The data
    /// of services stays: they may only be between two tasks.
    async fn remove_unused(&self, all: bool) -> Result<v1::PruneVolumesResponse, Status> {
        let usage = self.sources.usage().await?;
        let (mut removed, mut bound, mut reclaimed) = (Vec::new(), Vec::new(), 0);
        for volume in self.blocking(volumes::Volumes::list).await? {
            let unused = usage.of_volume(&volume.name).next().is_none();
            // The files of a volume with options or a plugin are elsewhere.
            let is_elsewhere = !volume.options.is_empty() || !volume.driver.is_empty();
            if !unused || is_elsewhere || !(all || volume.is_anonymous()) {
                continue;
            }
            if volume.is_kept(&self.assigned()) {
                bound.push(volume.name);
                continue;
            }
            match self.remove_one(&volume.name, false).await {
                Ok(size) => {
                    reclaimed += size.unwrap_or(0);
                    removed.push(volume.name);
                }
                // A new container uses it.
                Err(status) if status.code() == Code::FailedPrecondition => {}
                Err(status) => return Err(status),
            }
        }
        Ok(v1::PruneVolumesResponse { removed, reclaimed, bound })
    }
}

#[tonic::async_trait]
impl VolumeService for VolumeApi {
    async fn create(
        &self,
        request: Request<v1::CreateVolumeRequest>,
    ) -> Reply<v1::CreateVolumeResponse> {
        let request = request.into_inner();
        let v1::CreateVolumeRequest { mut name, mut labels, options, driver, .. } = request.clone();
        if name.is_empty() {
            name = volumes::random_name();
            labels.insert(volumes::ANONYMOUS.to_owned(), String::new());
        }
        let create = async {
            let driver = if driver == "local" { "" } else { driver.as_str() };
            self.drivers.provide(&name, driver, &labels, &options).await.map_err(driver_status)?;
            let is_local = driver.is_empty();
            let create = move |volumes: &volumes::Volumes| match is_local {
                true => volumes.create(&name, &labels, &options),
                false => volumes.get(&name),
            };
            let volume = self.blocking(create).await?;
            let (details, usage) =
                (self.drivers.details(&volume).await, self.sources.usage().await?);
            let volume = Some(shown(volume, details, &usage, &self.assigned(), 0));
            let warnings =
                super::volume_homes::warnings(&self.sources, [&*request.name].into()).await;
            Ok(v1::CreateVolumeResponse { volume, warnings })
        };
        self.retries.once(&request.request_id, &request, create).await.map(Response::new)
    }

    async fn list(
        &self,
        request: Request<v1::ListVolumesRequest>,
    ) -> Reply<v1::ListVolumesResponse> {
        let sizes = request.get_ref().sizes;
        let recorded = self.blocking(volumes::Volumes::list).await?;
        let Listed { volumes, warnings } = self.drivers.list(recorded).await;
        let measure = move |_: &volumes::Volumes| {
            Ok(Vec::from_iter(
                volumes.into_iter().map(|listed| (if sizes { size(&listed.0) } else { 0 }, listed)),
            ))
        };
        let (all, usage) = (self.blocking(measure).await?, self.sources.usage().await?);
        let assigned = self.assigned();
        let volumes = all
            .into_iter()
            .map(|(size, (volume, details))| shown(volume, details, &usage, &assigned, size));
        let volumes = shown_to(request.extensions(), volumes.collect::<Vec<_>>());
        Ok(Response::new(v1::ListVolumesResponse { volumes, warnings }))
    }

    async fn get(&self, request: Request<v1::GetVolumeRequest>) -> Reply<v1::GetVolumeResponse> {
        let (_, caller, v1::GetVolumeRequest { name }) = request.into_parts();
        let recorded = name.clone();
        let get = move |volumes: &volumes::Volumes| {
            Ok(volumes.get(&recorded).map(|volume| (size(&volume), volume)))
        };
        let (size, details, volume) = match self.blocking(get).await? {
            Ok((size, volume)) => (size, self.drivers.details(&volume).await, volume),
            Err(error) => {
                let (volume, details) =
                    self.drivers.search(&name).await.ok_or_else(|| status(error))?;
                (0, details, volume)
            }
        };
        let volume = shown(volume, details, &self.sources.usage().await?, &self.assigned(), size);
        let volume = Some(shown_to(&caller, volume));
        Ok(Response::new(v1::GetVolumeResponse { volume }))
    }

    async fn remove(
        &self,
        request: Request<v1::RemoveVolumeRequest>,
    ) -> Reply<v1::RemoveVolumeResponse> {
        let request = request.into_inner();
        let remove = async {
            match self.remove_one(&request.name, request.force).await? {
                None if !request.force => {
                    Err(status(Error::NotFound { name: request.name.clone() }))
                }
                _ => Ok(v1::RemoveVolumeResponse {}),
            }
        };
        self.retries.once(&request.request_id, &request, remove).await.map(Response::new)
    }

    async fn prune(
        &self,
        request: Request<v1::PruneVolumesRequest>,
    ) -> Reply<v1::PruneVolumesResponse> {
        let request = request.into_inner();
        let prune = self.remove_unused(request.all);
        self.retries.once(&request.request_id, &request, prune).await.map(Response::new)
    }
}

/// Returns a warning for each mount whose volume exists with other options than it asks for.
pub(super) async fn ignored_options(sources: &Sources, spec: &v1::RunSpec) -> Vec<String> {
    let mounts = spec.container.iter().flat_map(|container| &container.mounts);
    let mounts: Vec<_> = mounts.filter(|mount| !mount.volume_options.is_empty()).cloned().collect();
    if mounts.is_empty() {
        return Vec::new();
    }
    let volumes = volumes::Volumes::new(&sources.state_dir);
    let warning = move |mount: v1::Mount| {
        let name =
            volumes.get(&mount.source).ok().filter(|it| it.options != mount.volume_options)?.name;
        Some(format!("volume {name} exists with other options, which stay in effect"))
    };
    let compare =
        weft_proto::task::spawn_blocking(|| mounts.into_iter().filter_map(warning).collect());
    compare.await.unwrap_or_default()
}

fn size(volume: &Volume) -> u64 {
    if volume.driver.is_empty() { volume.size() } else { 0 }
}

fn shown(
    volume: Volume,
    details: Details,
    usage: &Usage,
    assigned: &Assignments,
    size: u64,
) -> v1::Volume {
    let name = |one: &Use| one.name.clone();
    let user = |one: &Use| one.service.clone().unwrap_or_else(|| name(one));
    let users: BTreeSet<_> = usage.of_volume(&volume.name).map(user).collect();
    v1::Volume {
        anonymous: volume.is_anonymous(),
        bound: volume.is_bound(assigned),
        kept: volume.is_kept(assigned),
        used_by: usage.of_volume(&volume.name).map(name).collect(),
        users: users.into_iter().collect(),
        mountpoint: match volume.driver.is_empty() {
            true => volume.mountpoint.display().to_string(),
            false => details.mountpoint,
        },
        created: Some(volume.created.into()),
        name: volume.name,
        labels: volume.labels,
        options: volume.options,
        size,
        driver: volume.driver,
        global: volume.global,
        status: details.status.and_then(|it| serde_json::to_string(&it).ok()).unwrap_or_default(),
    }
}

fn driver_status(error: DriverError) -> Status {
    match error {
        DriverError::Volume(error) => status(error),
        other => refused(&other.into()),
    }
}

pub(super) fn status(error: Error) -> Status {
    match &error {
        Error::Invalid(error) => invalid(error),
        Error::NotFound { .. } => Status::not_found(error.to_string()),
        Error::NotLocal { name } => {
            let hint = format!("use a container: weft run --rm -i -v {name}:/data busybox tar ...");
            hinted(Code::FailedPrecondition, error.to_string(), Some(&hint))
        }
        Error::Mounted { .. }
        | Error::Foreign
        | Error::Lost { .. }
        | Error::DiskAbsent { .. }
        | Error::Outdated { .. }
        | Error::NotMounted { .. } => Status::failed_precondition(error.to_string()),
        Error::Io { .. } | Error::Mount { .. } | Error::Fill { .. } => {
            Status::internal(chain(&error))
        }
    }
}
