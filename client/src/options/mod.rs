//! Container options by topic. Each file has the flags, their place in the spec, and their fields in
//! `inspect`, so that a new option changes one file of the client.

pub mod log;
pub mod resources;
pub mod sharing;

use serde_json::Value;
use weft_proto::v1;

/// Returns the fields of Docker's `HostConfig`.
pub fn host_config(spec: &v1::ContainerSpec) -> Vec<(&'static str, Value)> {
    [log::host_config(spec), resources::host_config(spec), sharing::host_config(spec)].concat()
}
