//! Settings that Swarm accepts and a service can run without. `weft stack deploy` and the Engine API
//! both accept them with a warning, so that a file deploys the same with either command.

use weft_model::spec::{LogConfig, LogDriver};
use weft_proto::v1;

use crate::output::escape::shown;

/// Reason for ignoring the driver of a volume, and its options.
pub const NO_VOLUME_PLUGINS: &str = "there are no volume plugins, so each node has its own data; to \
                                     share it, use the driver `local` with `driver_opts` for NFS";

/// Converts what tasks are spread over to a placement preference, or returns why it is ignored.
pub fn spread(descriptor: &str) -> Result<String, String> {
    match descriptor.starts_with("node.labels.") {
        true => Ok(format!("spread={descriptor}")),
        false => Err("tasks are spread over nodes, or node.labels.NAME".into()),
    }
}

/// Returns why a log driver is ignored, with its options.
pub fn unknown_log_driver(name: &str) -> Option<String> {
    let error = name.parse::<LogDriver>().err().filter(|_| !name.is_empty());
    error.map(|error| error.reason)
}

/// Returns why an option of a log driver is ignored.
pub fn unknown_log_option(key: &str, value: &str) -> Option<String> {
    let config = LogConfig { driver: None, options: [(key.into(), value.into())].into() };
    config.check().err().map(|error| error.reason)
}

/// Sets the option `encrypted` of an overlay to `true` or `false`, and returns a warning if it had
/// another value. Swarm encrypts whatever the value is, and a move must not turn that off by
/// accident.
pub fn encrypted(spec: &mut v1::NetworkSpec) -> Option<String> {
    let value = spec.options.get_mut("encrypted").filter(|_| spec.driver == "overlay")?;
    let is_clear = ["", "true", "false"].iter().any(|word| value.eq_ignore_ascii_case(word));
    let warning = format!("encrypted={} is read as true, as in Swarm", shown(value));
    *value = (!value.eq_ignore_ascii_case("false")).to_string();
    (!is_clear).then_some(warning)
}
