//! Checks the body of a request without a daemon, for tests with recorded requests.

use serde_json::Value;
use weft_docker_types::{
    json::{node::NodeSpec, secret::SecretSpec, service_spec::ServiceSpec, swarm::SwarmSpec},
    read::{self, Object},
    report::Report,
};

use crate::{
    api::{swarm, volumes},
    fields::{self, Fields},
    spec::{container, network},
};

/// Reads the body of a POST request that creates or updates an object, and returns the warnings or
/// the error message. Returns `None` for other requests. `path` has no version.
pub fn check_body(path: &str, body: Value) -> Option<Result<Vec<String>, String>> {
    let segments: Vec<_> = path.trim_matches('/').split('/').collect();
    let read: fn(&mut Fields<'_>) = match segments[..] {
        ["containers", "create"] => |body| _ = container::create(body),
        ["containers", _, "update"] => |body| _ = container::update(body),
        ["networks", "create"] => |body| _ = network::network(body),
        ["volumes", "create"] => |body| _ = volumes::read(body),
        ["services", "create"] | ["services", _, "update"] => {
            return check(body, |spec: ServiceSpec, report| {
                spec.apply(&mut Default::default(), report)
            });
        }
        ["secrets" | "configs", "create"] | ["secrets" | "configs", _, "update"] => {
            return check(body, |spec: SecretSpec, report| {
                spec.into_proto(Default::default(), report)
            });
        }
        ["nodes", _, "update"] => return check(body, NodeSpec::into_proto),
        ["swarm", "init"] => return check(body, swarm::InitRequest::into_proto),
        ["swarm", "update"] => return check(body, |_: SwarmSpec, _| ()),
        _ => return None,
    };
    Some(fields::read(body, read).map(|((), warnings)| warnings).map_err(|error| error.message))
}

fn check<T: Object, R>(
    body: Value,
    convert: impl FnOnce(T, &mut Report) -> R,
) -> Option<Result<Vec<String>, String>> {
    Some(read::request(body, convert).map(|(_, warnings)| warnings))
}
