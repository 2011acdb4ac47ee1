//! The settings with which services on a cluster keep what Compose gives them on one host.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use weft_client::{Client, call};
use weft_model::{
    spec::{ROOTFS, SHARED_LABEL},
    stack::{self, ON_EVERY_HOST, UNNAMED},
};
use weft_proto::{
    facts::service::{is_job, replicas},
    v1,
};

use super::{
    mounts::{mounts_of, volume},
    names::derived_name,
};
use crate::{
    commands::{Context, unnamed_volumes::credentials_for},
    error::Result,
};

/// End of the name of a volume that each replica has for itself.
pub(super) const SLOT: &str = ".{{.Task.Slot}}";
const MAX_ERROR_RATIO: f64 = 0.05;

/// Returns the paths that a new image declares as volumes.
pub(super) async fn declared_volumes(
    client: &Client,
    spec: &v1::ServiceSpec,
    old: Option<&v1::ServiceSpec>,
    context: &Context<'_>,
) -> Result<Vec<String>> {
    let mut container = spec.container.clone().unwrap_or_default();
    if container.image.starts_with(ROOTFS) {
        return Ok(Vec::new());
    }
    let is_new = container.image_pin.is_some();
    let same = old.and_then(|it| it.container.as_ref()).filter(|it| it.image == container.image);
    container.image_pin = container.image_pin.or_else(|| same?.image_pin.clone());
    let credentials = credentials_for(&container, context);
    let request =
        v1::ImageVolumesRequest { image: container.image, pin: container.image_pin, credentials };
    match is_new {
        true => Ok(call!(client, &spec.name, service_images.list_volumes(request))?.paths),
        // A registry that is down must not stop a release: the service keeps the volumes that it has.
        false => Ok(client
            .service_images()
            .list_volumes(request)
            .await
            .map(|it| it.into_inner().paths)
            .unwrap_or_default()),
    }
}

/// Names the volumes that would end with their tasks. Returns lines for the plan.
pub(super) fn name_volumes(
    project: &str,
    spec: &mut v1::ServiceSpec,
    old: Option<&v1::ServiceSpec>,
    declared: Vec<String>,
) -> Vec<String> {
    let (count, mut lines) = (replicas(spec), Vec::new());
    let had =
        old.into_iter().flat_map(mounts_of).filter(|it| it.volume_labels.contains_key(UNNAMED));
    let v1::ContainerSpec { mounts, configs, .. } = spec.container.get_or_insert_default();
    // Replicas write the same volumes on one host.
    for mount in mounts
        .iter_mut()
        .filter(|it| it.r#type == "volume" && !it.source.is_empty() && count > Some(1))
    {
        mount.volume_labels.insert(SHARED_LABEL.to_owned(), true.to_string());
    }
    let clean = |path: &str| PathBuf::from_iter(Path::new("/").join(path).components());
    for path in
        BTreeSet::from_iter(declared.iter().chain(had.map(|it| &it.target)).map(|it| clean(it)))
    {
        // A volume in the project's files would hide them, or have no mount point.
        let is_covered = mounts.iter().any(|it| clean(&it.target) == path)
            || configs.iter().any(|it| path.starts_with(&it.target));
        if !is_covered && path.parent().is_some() {
            mounts.push(volume(project, String::new(), &path.to_string_lossy()));
        }
    }
    for mount in mounts.iter_mut().filter(|it| it.r#type == "volume" && it.source.is_empty()) {
        let name = derived_name(&spec.name, &clean(&mount.target).to_string_lossy());
        mount.source = if count.is_some() { format!("{name}{SLOT}") } else { name.clone() };
        mount.volume_labels.extend([
            (UNNAMED.into(), true.to_string()),
            (stack::NAMESPACE.into(), project.into()),
        ]);
        lines.push(format!(
            "{} of {}: data, in volume {name}{}",
            mount.target,
            spec.name,
            if count.is_some() { ".1" } else { "" }
        ));
    }
    lines
}

pub(super) fn with_dependencies(
    all: &[v1::ServiceSpec],
    mut names: BTreeSet<String>,
) -> BTreeSet<String> {
    let mut open = Vec::from_iter(names.clone());
    while let Some(name) = open.pop() {
        let others =
            all.iter().filter(|it| it.name == name).flat_map(|it| stack::dependencies(&it.labels));
        open.extend(
            others.map(|(other, _)| other.to_owned()).filter(|it| names.insert(it.clone())),
        );
    }
    names
}

/// The services with routes, and those that they depend on.
pub(super) struct Serving(BTreeSet<String>);

impl Serving {
    pub(super) fn of(all: &[v1::ServiceSpec]) -> Self {
        let routed = all.iter().filter(|it| !it.routes.is_empty());
        Self(with_dependencies(all, routed.map(|it| it.name.clone()).collect()))
    }

    /// Lets a release begin beside the old one, and return to it after a failure. A service with data
    /// of its own gets neither: the new release may have converted that.
    pub(super) fn release_safely(&self, spec: &mut v1::ServiceSpec) {
        let is_own_data = |it: &v1::Mount| {
            !it.read_only
                && it.r#type != "tmpfs"
                && !it.volume_labels.contains_key(SHARED_LABEL)
                && !ON_EVERY_HOST.contains(&&*it.source)
        };
        let has_host_ports = spec.ports.iter().any(|it| it.mode() == v1::PublishMode::Host)
            || spec.networks.iter().any(|it| it.network == "host");
        if self.0.contains(&spec.name)
            && !is_job(spec)
            && !has_host_ports
            && !mounts_of(spec).iter().any(is_own_data)
        {
            let update = spec.update.get_or_insert_default();
            update.parallelism.get_or_insert(1);
            if update.order() == v1::UpdateOrder::Unspecified {
                update.set_order(v1::UpdateOrder::StartFirst);
            }
            if update.failure_action() == v1::FailureAction::Unspecified {
                update.set_failure_action(v1::FailureAction::Rollback);
            }
            if update.failure_action() == v1::FailureAction::Rollback {
                spec.max_error_ratio.get_or_insert(MAX_ERROR_RATIO);
            }
        }
    }
}
