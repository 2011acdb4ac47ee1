//! The services of a deployment as an older client, or a file for an older release, means them.

use std::collections::BTreeMap;

use weft_model::{State, compatibility::Former, object::NodePlugin, spec::Mount};
use weft_proto::{
    convert::{level, service},
    v1,
};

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
        let Some(present) = present else { continue };
        // The protection of a route is found by the name as it is stored.
        for route in spec.routes.iter_mut().filter(|_| level < level::LEVEL) {
            if let Ok((_, stored)) = state.route(&route.name) {
                route.name = stored.to_string();
            }
        }
        let kept = level::keep_newer("ServiceSpec", spec, || service::spec(&present.spec), level);
        if !kept.is_empty() {
            let (name, kept) = (&spec.name, kept.join(", "));
            notices.push(format!(
                "{name} keeps its {kept}; to remove them, deploy with a current client"
            ));
        }
    }
    (specs, all)
}

/// A driver that a service uses may only be away for a moment.
fn is_unknown(state: &State, name: &str) -> bool {
    let mut plugins = state.nodes().flat_map(|node| &node.description.plugins);
    let mut mounts = state.services().flat_map(|it| &it.spec.container.mounts);
    !name.is_empty()
        && !plugins.any(|plugin| plugin.is(NodePlugin::VOLUME, name))
        && !mounts.any(|mount| matches!(mount, Mount::Volume { driver, .. } if driver == name))
}
