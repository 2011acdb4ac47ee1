//! Checks the body of a request without a daemon, for tests with recorded requests.

use serde_json::Value;
use weft_proto::v1;

use crate::{
    api::{nodes, secrets, swarm, volumes},
    fields::{self, Fields},
    spec::{container, network, service},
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
            |body| _ = service::read(body, &mut v1::ServiceSpec::default())
        }
        ["secrets" | "configs", "create"] | ["secrets" | "configs", _, "update"] => {
            |body| _ = secrets::read(body)
        }
        ["nodes", _, "update"] => |body| _ = nodes::spec(body),
        ["swarm", "init"] => |body| _ = swarm::init_request(body),
        ["swarm", "update"] => |body| _ = swarm::spec(body),
        _ => return None,
    };
    Some(fields::read(body, read).map(|((), warnings)| warnings).map_err(|error| error.message))
}
