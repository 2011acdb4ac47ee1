//! Keeps the settings of services that the client of a deployment cannot know.

use std::collections::BTreeMap;

use weft_model::{State, spec::Invalid};
use weft_proto::{
    convert::{level, route, service},
    v1,
};

pub(super) struct Completed {
    pub specs: Vec<v1::ServiceSpec>,
    /// By the name of the service.
    pub notices: BTreeMap<String, Vec<String>>,
}

pub(super) fn keep(state: &State, request: &v1::DeployStackRequest) -> Result<Completed, Invalid> {
    let level = level::of_sender("DeployStackRequest", request, request.schema_level, &[])?;
    let (mut specs, mut notices) = (request.services.clone(), BTreeMap::new());
    for spec in specs.iter_mut().filter(|_| level < level::LEVEL) {
        let mut kept = Vec::new();
        // A route keeps its settings when it moves to another service.
        for route in &mut spec.routes {
            if let Ok((_, stored)) = state.route(&route.name) {
                route.name = stored.to_string();
                kept.extend(level::keep_newer("RouteSpec", route, || route::spec(stored), level));
            }
        }
        if let Some(present) =
            state.service_named(&spec.name).filter(|it| it.spec.name == spec.name)
        {
            let present = || service::spec(&present.spec);
            kept.extend(level::keep_newer("ServiceSpec", spec, present, level));
        }
        // No file sets these, so its author has nothing to remove.
        kept.retain(|field| field != "in_project" && field != "unsent");
        kept.sort_unstable();
        kept.dedup();
        if !kept.is_empty() {
            let (name, kept) = (&spec.name, kept.join(", "));
            let notice =
                format!("{name} keeps its {kept}; to remove them, deploy with a current client");
            notices.insert(name.clone(), vec![notice]);
        }
    }
    Ok(Completed { specs, notices })
}
