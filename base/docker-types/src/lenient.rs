//! Settings that Swarm accepts and a service can run without. `weft stack deploy` and the Engine API
//! both accept them with a warning, so that a file deploys the same with either command.

use weft_model::spec::{LogConfig, UnusedLog};
use weft_proto::v1;

use crate::text::escape::shown;

/// Converts what tasks are spread over to a placement preference, or returns why it is ignored.
pub fn spread(descriptor: &str) -> Result<String, String> {
    match descriptor.starts_with("node.labels.") {
        true => Ok(format!("spread={descriptor}")),
        false => Err("tasks are spread over nodes, or node.labels.NAME".into()),
    }
}

/// Removes the log options with a value that Weft refuses. Returns each setting that has no effect,
/// with the reason: an option by its key, the driver as `None`.
pub fn log(log: &mut v1::LogConfig) -> Vec<(Option<String>, String)> {
    let (unused, mut options) = (UnusedLog::among(&log.driver, &log.options), log.options.clone());
    options.retain(|key, _| !unused.options.contains_key(key));
    if !unused.driver.is_empty() {
        let why = "Weft lacks this driver, so the logs stay on the nodes; to send them to a server, \
                   use journald and forward the journal";
        return vec![(None, why.to_owned())];
    }
    let lacking =
        unused.options.into_keys().map(|key| (Some(key), "Weft lacks this option".into()));
    let mut reasons: Vec<_> = lacking.collect();
    for (key, value) in options {
        let alone = LogConfig { options: [(key.clone(), value)].into(), ..LogConfig::default() };
        if let Err(error) = alone.check() {
            log.options.remove(&key);
            reasons.push((Some(key), error.reason));
        }
    }
    reasons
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
