//! The services of a deployment as an older client, or a file for an older release, means them.

use std::{collections::BTreeMap, path::Path};

use weft_model::{
    State,
    compatibility::Former,
    object::NodePlugin,
    spec::{Mount, SHARED_LABEL},
};
use weft_proto::{
    convert::{level, route, service},
    v1,
};

/// Level from which clients know `x-weft-shared`. It is stored as a label, which has no level.
const SHARED_LEVEL: weft_model::schema::Level = 3;

/// Returns the specs, and notices by the name of the service.
pub(super) fn adapt(
    state: &State,
    request: &v1::DeployStackRequest,
) -> (Vec<v1::ServiceSpec>, BTreeMap<String, Vec<String>>) {
    let level = level::of_sender("DeployStackRequest", request, request.schema_level, &[]);
    let (mut specs, mut all) = (request.services.clone(), BTreeMap::new());
    let ignores_drivers = state.keeps(Former::VolumeDrivers);
    for spec in &mut specs {
        let notices: &mut Vec<String> = all.entry(spec.name.clone()).or_default();
        let present = state.service_named(&spec.name).filter(|it| it.spec.name == spec.name);
        for mount in spec.container.iter_mut().flat_map(|it| &mut it.mounts) {
            if ignores_drivers && is_unknown(state, &mount.volume_driver) {
                let (name, driver) = (&mount.source, std::mem::take(&mut mount.volume_driver));
                let notice =
                    format!("volume {name} is local, as in 0.2.0: no node has the driver {driver}");
                notices.extend(present.is_none().then_some(notice));
            }
        }
        let mut kept = Vec::new();
        // A route keeps its settings when it moves to another service.
        for route in spec.routes.iter_mut().filter(|_| level < level::LEVEL) {
            if let Ok((_, stored)) = state.route(&route.name) {
                route.name = stored.to_string();
                kept.extend(level::keep_newer("RouteSpec", route, || route::spec(stored), level));
            }
        }
        let mounts = spec.container.iter_mut().flat_map(|container| &mut container.mounts);
        for mount in mounts
            .filter(|mount| level < SHARED_LEVEL && is_shared(state, &spec.labels, &mount.source))
        {
            if !mount.volume_labels.contains_key(SHARED_LABEL)
                && present.is_none_or(|present| has_mark(&present.spec, &mount.source))
            {
                mount.volume_labels.insert(SHARED_LABEL.to_owned(), true.to_string());
                kept.push("shared volumes".to_owned());
            }
        }
        if let Some(present) = present.filter(|it| it.spec.in_project && level < level::LEVEL) {
            let inner = inner_mounts(&service::spec(&present.spec), spec, request);
            kept.extend(inner.iter().map(|mount| format!("mount at {}", mount.target)));
            spec.container.get_or_insert_default().mounts.extend(inner);
        }
        if let Some(present) = present {
            kept.extend(level::keep_newer(
                "ServiceSpec",
                spec,
                || service::spec(&present.spec),
                level,
            ));
        }
        // No file sets it, so its author has nothing to remove.
        kept.retain(|field| field != "in_project");
        kept.sort_unstable();
        kept.dedup();
        if !kept.is_empty() {
            let (name, kept) = (&spec.name, kept.join(", "));
            notices.push(format!(
                "{name} keeps its {kept}; to remove them, deploy with a current client"
            ));
        }
    }
    (specs, all)
}

/// Returns the mounts of `present` that show a directory of the project inside another mount. Only current
/// clients derive them from the file, and without them the files in those directories would be hidden.
fn inner_mounts(
    present: &v1::ServiceSpec,
    wanted: &v1::ServiceSpec,
    request: &v1::DeployStackRequest,
) -> Vec<v1::Mount> {
    let (Some(present), Some(wanted)) = (&present.container, &wanted.container) else {
        return Vec::new();
    };
    let targets = || {
        let of_mounts = wanted.mounts.iter().map(|mount| &mount.target);
        of_mounts.chain(wanted.configs.iter().map(|config| &config.target)).map(Path::new)
    };
    let is_in_file = |volume: &String| {
        let containers = request.services.iter().flat_map(|spec| &spec.container);
        containers.flat_map(|container| &container.mounts).any(|mount| mount.source == *volume)
    };
    let is_inner = |mount: &&v1::Mount| {
        let Some(directory) = mount.volume_labels.get(weft_model::stack::DIRECTORY) else {
            return false;
        };
        let (shown, target) =
            (Path::new(directory).join(&mount.volume_subpath), Path::new(&mount.target));
        let is_at_its_place =
            |outer: &Path| target.strip_prefix(outer).is_ok_and(|inner| shown.ends_with(inner));
        targets().all(|other| other != target)
            && targets().any(is_at_its_place)
            && is_in_file(&mount.source)
    };
    present.mounts.iter().filter(is_inner).cloned().collect()
}

/// Returns what a Compose project lacks while some node has not been upgraded.
pub(super) fn project_notice(state: &State, request: &v1::DeployStackRequest) -> Option<String> {
    let is_project = request.services.iter().any(|spec| spec.in_project);
    let notice = "a node runs a release before 0.5.0, so unhealthy containers are replaced, and restarts \
                  erase the files outside volumes; run weft compose up again after weft cluster upgrade";
    (is_project && !state.supports(weft_model::spec::ServiceSpec::PROJECT_LEVEL))
        .then(|| notice.to_owned())
}

/// Returns whether the stack in these labels has marked a volume as shared.
fn is_shared(state: &State, labels: &BTreeMap<String, String>, volume: &str) -> bool {
    let stack = weft_model::stack::name(labels).unwrap_or_default();
    state.stack_services(stack).any(|service| has_mark(&service.spec, volume))
}

fn has_mark(spec: &weft_model::spec::ServiceSpec, volume: &str) -> bool {
    spec.container.mounts.iter().any(|mount| match mount {
        Mount::Volume { name, labels, .. } => {
            name == volume && labels.get(SHARED_LABEL).is_some_and(|value| value == "true")
        }
        Mount::Bind { .. } | Mount::Tmpfs { .. } => false,
    })
}

/// A driver that a service uses may only be away for a moment.
fn is_unknown(state: &State, name: &str) -> bool {
    let mut plugins = state.nodes().flat_map(|node| &node.description.plugins);
    let mut mounts = state.services().flat_map(|it| &it.spec.container.mounts);
    !name.is_empty()
        && !plugins.any(|plugin| plugin.is(NodePlugin::VOLUME, name))
        && !mounts.any(|mount| matches!(mount, Mount::Volume { driver, .. } if driver == name))
}
