//! Changes to a service of a stack that no deployment made. The spec records what the last
//! deployment gave the changed fields, so that the next one can say what it undoes.

use std::collections::BTreeSet;

use weft_model::{State, spec::ServiceSpec, stack};
use weft_proto::{
    convert::differences::{Fields, fields_of},
    v1::plan_update_response::Change,
};

use super::plan::with_names;

const VARIABLES: &str = "container.env";
/// These follow the image.
const OF_IMAGE: [&str; 2] = ["container.image_pin", "placement.platforms"];

/// Returns `next`, which replaces `present`, with its record.
pub(super) fn recorded(state: &State, present: &ServiceSpec, next: ServiceSpec) -> ServiceSpec {
    if stack::name(&next.labels).is_none() {
        return next;
    }
    let (mut deployed, wanted) = (fields(state, present), fields(state, &next));
    deployed.extend(present.deployed.clone());
    for path in wanted.keys() {
        deployed.entry(path.clone()).or_default();
    }
    let is_of_image = |path: &str| OF_IMAGE.iter().any(|start| path.starts_with(start));
    deployed.retain(|path, old| !is_of_image(path) && old[..] != *values(&wanted, path));
    ServiceSpec { deployed, ..next }
}

/// Returns the part of a deployment's `changes` that undoes changes by hand.
pub(super) fn undone(
    state: &State,
    present: &ServiceSpec,
    next: &ServiceSpec,
    changes: &[Change],
) -> Vec<Change> {
    let (now, wanted) = (fields(state, present), fields(state, next));
    let part = |change: &Change| {
        let path = &change.path;
        let [deployed, now, wanted] =
            [present.deployed.get(path)?, values(&now, path), values(&wanted, path)]
                .map(BTreeSet::from_iter);
        let (lost, back) = (&(&now - &deployed) - &wanted, &(&deployed - &now) & &wanted);
        // A setting brings the other fields of its message along, with empty values.
        let is_empty = change.after.is_empty() && ["0", "false", "\"\""].contains(&&*change.before);
        if is_empty || (lost.is_empty() && back.is_empty()) {
            return None;
        }
        Some(match path.as_str() {
            VARIABLES => Change { path: path.clone(), before: names(&lost), after: names(&back) },
            _ => change.clone(),
        })
    };
    changes.iter().filter_map(part).collect()
}

fn fields(state: &State, spec: &ServiceSpec) -> Fields {
    fields_of(&with_names(state, spec))
}

fn values<'a>(fields: &'a Fields, path: &str) -> &'a [String] {
    fields.get(path).map_or(&[], Vec::as_slice)
}

/// Leaves out the values, because warnings end up in the logs of pipelines.
fn names(variables: &BTreeSet<&String>) -> String {
    let names = variables.iter().filter_map(|it| it.trim_start_matches('"').split('=').next());
    names.collect::<Vec<_>>().join(" ")
}
