//! Checks the body of a request without a daemon, for tests with recorded requests.

use serde_json::Value;
use weft_docker_types::{
    json::{
        container::create::{Create, Update},
        network::Network,
        node::NodeSpec,
        secret::SecretSpec,
        service_spec::ServiceSpec,
        swarm::SwarmSpec,
        volume,
    },
    read::{self, Object},
    report::Report,
};

use crate::api::swarm;

/// Reads the body of a POST request that creates or updates an object, and returns the warnings or
/// the error message. Returns `None` for other requests. `path` has no version.
pub fn check_body(path: &str, body: Value) -> Option<Result<Vec<String>, String>> {
    let segments: Vec<_> = path.trim_matches('/').split('/').collect();
    match segments[..] {
        ["containers", "create"] => check(body, Create::into_proto),
        ["containers", _, "update"] => check(body, |_: Update, _| ()),
        ["networks", "create"] => check(body, Network::into_proto),
        ["volumes", "create"] => check(body, volume::Create::into_proto),
        ["services", "create"] | ["services", _, "update"] => {
            check(body, |spec: ServiceSpec, report| spec.apply(&mut Default::default(), report))
        }
        ["secrets" | "configs", "create"] | ["secrets" | "configs", _, "update"] => {
            check(body, |spec: SecretSpec, report| spec.into_proto(Default::default(), report))
        }
        ["nodes", _, "update"] => check(body, NodeSpec::into_proto),
        ["swarm", "init"] => check(body, swarm::InitRequest::into_proto),
        ["swarm", "update"] => check(body, |_: SwarmSpec, _| ()),
        _ => None,
    }
}

fn check<T: Object, R>(
    body: Value,
    convert: impl FnOnce(T, &mut Report) -> R,
) -> Option<Result<Vec<String>, String>> {
    Some(read::request(body, convert).map(|(_, warnings)| warnings))
}
