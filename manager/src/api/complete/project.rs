//! The settings with which the services of a project keep on a cluster what Compose gives them on one host.

use std::collections::BTreeSet;

use weft_model::{
    State,
    spec::{Mount, SHARED_LABEL, ServiceSpec},
    stack::{self, UNNAMED},
};
use weft_proto::{
    convert,
    facts::{
        service::{is_job, replicas, with_dependencies},
        volumes::{clean, is_covered},
    },
    v1,
};

const MAX_ERROR_RATIO: f64 = 0.05;

/// Returns whether a service would keep all paths at which it has a mount, apart from its image's volumes.
pub(super) fn has_same_targets(present: &ServiceSpec, wire: &v1::ServiceSpec) -> bool {
    let container = wire.container.clone().unwrap_or_default();
    let mut given = present.container.mounts.iter().filter(|mount| !is_unnamed(mount));
    present.in_project == wire.in_project
        && given.all(|mount| is_covered(&container, &clean(mount.target())))
}

fn is_unnamed(mount: &Mount) -> bool {
    matches!(mount, Mount::Volume { labels, .. } if labels.contains_key(UNNAMED))
}

/// Names the volumes that would end with their tasks. Returns a line for each.
pub(super) fn name_volumes(
    wire: &mut v1::ServiceSpec,
    present: Option<&ServiceSpec>,
    declared: &[String],
) -> Vec<String> {
    let (count, mut lines) = (replicas(wire), Vec::new());
    let project = stack::name(&wire.labels).unwrap_or_default().to_owned();
    let container = wire.container.get_or_insert_default();
    // Replicas write the same volumes on one host.
    for mount in container.mounts.iter_mut().filter(|mount| {
        mount.r#type == "volume"
            && !mount.source.is_empty()
            && !mount.volume_labels.contains_key(UNNAMED)
            && count > Some(1)
    }) {
        mount.volume_labels.insert(SHARED_LABEL.to_owned(), true.to_string());
    }
    let had = present.iter().flat_map(|spec| &spec.container.mounts).filter(|it| is_unnamed(it));
    let paths = declared.iter().map(String::as_str).chain(had.map(Mount::target));
    for path in BTreeSet::from_iter(paths.map(clean)) {
        if !is_covered(container, &path) {
            let target = path.to_string_lossy().into_owned();
            container.mounts.push(v1::Mount {
                r#type: "volume".to_owned(),
                target,
                ..Default::default()
            });
        }
    }
    for mount in
        container.mounts.iter_mut().filter(|it| it.r#type == "volume" && it.source.is_empty())
    {
        let name = stack::derived_name(&wire.name, &clean(&mount.target).to_string_lossy());
        let (slot, first) = if count.is_some() { (stack::SLOT, ".1") } else { ("", "") };
        mount.source = format!("{name}{slot}");
        mount.volume_labels.insert(UNNAMED.into(), true.to_string());
        mount.volume_labels.insert(stack::NAMESPACE.into(), project.clone());
        lines.push(format!("{} of {}: data, in volume {name}{first}", mount.target, wire.name));
        if count.is_some() && present.is_none() {
            lines.push(format!(
                "{} now waits for its node if that fails; if {} is a cache, mount a tmpfs there",
                wire.name, mount.target
            ));
        }
    }
    lines
}

pub(super) struct Defaults {
    /// The services with routes, and those that they depend on.
    serving: BTreeSet<String>,
}

impl Defaults {
    pub(super) fn of(state: &State, request: &v1::DeployStackRequest) -> Self {
        let is_deployed = |name: &&String| request.services.iter().any(|wire| wire.name == **name);
        let others = request.left_out.iter().filter(|name| !is_deployed(name));
        let others = others.filter_map(|name| state.service_named(name));
        let mut all = Vec::from_iter(others.map(|service| convert::service::spec(&service.spec)));
        all.extend(request.services.iter().cloned());
        let routed = all.iter().filter(|wire| !wire.routes.is_empty());
        Self { serving: with_dependencies(&all, routed.map(|wire| wire.name.clone()).collect()) }
    }

    /// Lets a release of a project with a site return after a failure, and begin beside the old one where
    /// visitors would notice a gap. A service with data of its own gets neither.
    pub(super) fn apply(&self, wire: &mut v1::ServiceSpec) {
        // The decision reports an invalid container.
        let container = wire.container.as_ref().and_then(|it| convert::container::spec_of(it).ok());
        if self.serving.is_empty() || is_job(wire) || container.is_none_or(|it| it.writes_data()) {
            return;
        }
        let has_host_ports = wire.ports.iter().any(|port| port.mode() == v1::PublishMode::Host)
            || wire.networks.iter().any(|usage| usage.network == "host");
        let update = wire.update.get_or_insert_default();
        update.parallelism.get_or_insert(1);
        if update.failure_action() == v1::FailureAction::Unspecified {
            update.set_failure_action(v1::FailureAction::Rollback);
        }
        if has_host_ports || !self.serving.contains(&wire.name) {
            return;
        }
        if update.order() == v1::UpdateOrder::Unspecified {
            update.set_order(v1::UpdateOrder::StartFirst);
        }
        if update.failure_action() == v1::FailureAction::Rollback {
            wire.max_error_ratio.get_or_insert(MAX_ERROR_RATIO);
        }
    }
}
