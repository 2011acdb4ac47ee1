//! Parts of `weft service inspect --pretty`.

use weft_proto::{convert::unused_log, v1};

use crate::{
    protobuf::{ProtoDuration, nanos},
    text::{size, time::go_duration},
};

/// Returns the heading and the lines, or nothing if there are none.
fn section(heading: &str, lines: Vec<String>) -> Vec<String> {
    if lines.is_empty() { lines } else { [vec![heading.to_owned()], lines].concat() }
}

fn span(name: &str, span: Option<ProtoDuration>) -> Option<String> {
    span.map(|span| format!("{name}\t{}", go_duration(nanos(Some(&span)))))
}

fn count(name: &str, number: u64) -> Option<String> {
    (number > 0).then(|| format!("{name}\t{number}"))
}

fn text(name: &str, text: &str) -> Option<String> {
    (!text.is_empty()).then(|| format!("{name}\t{text}"))
}

fn some<const N: usize>(lines: [Option<String>; N]) -> Vec<String> {
    lines.into_iter().flatten().collect()
}

pub(super) fn placement(placement: &v1::Placement) -> Vec<String> {
    let lines = [
        text(" Constraints:", &placement.constraints.join(", ")),
        text(" Preferences:", &placement.preferences.join(", ")),
        count(" Max Replicas Per Node:", placement.max_replicas_per_node.into()),
    ];
    section("Placement:", some(lines))
}

pub(super) fn restart(policy: &v1::RestartPolicy, condition: &str) -> Vec<String> {
    let lines = [
        text(" Condition:", condition),
        span(" Delay:\t", policy.delay),
        count(" Max attempts:", policy.max_attempts.into()),
        span(" Window:", policy.window),
    ];
    section("RestartPolicy:", some(lines))
}

/// Returns the rest of the container's settings, then its mounts, resources and log settings.
pub(super) fn container(spec: &v1::ServiceSpec, container: &v1::ContainerSpec) -> Vec<String> {
    let own = [
        text(" Hostname:", &container.hostname),
        text(" Dir:\t", &container.workdir),
        text(" User:\t", &container.user),
        span(" Stop grace period:", container.stop_grace_period),
    ];
    let (limits, reserved) =
        (container.limits.unwrap_or_default(), spec.reservations.unwrap_or_default());
    let resources = [
        section(" Reservations:", amounts(reserved.nano_cpus, reserved.memory_bytes, 0)),
        section(" Limits:", amounts(limits.nano_cpus, limits.memory_bytes, limits.pids)),
    ];
    [
        some(own),
        section("Mounts:", container.mounts.iter().flat_map(mount).collect()),
        section("Resources:", resources.concat()),
        section("Log Driver:", container.log.iter().flat_map(log).collect()),
    ]
    .concat()
}

fn amounts(nano_cpus: u64, memory: u64, pids: u64) -> Vec<String> {
    some([
        (nano_cpus > 0).then(|| format!("  CPU:\t\t{}", nano_cpus as f64 / 1e9)),
        (memory > 0).then(|| format!("  Memory:\t{}", size::binary(memory))),
        count("  PIDs:\t", pids),
    ])
}

fn mount(mount: &v1::Mount) -> Vec<String> {
    some([
        text(" Target:", &mount.target),
        text("  Source:", &mount.source),
        text("  ReadOnly:", &mount.read_only.to_string()),
        text("  Type:\t", &mount.r#type),
    ])
}

fn log(log: &v1::LogConfig) -> Vec<String> {
    let options = log.options.iter().map(|(key, value)| format!("  {key}:\t{value}")).collect();
    [some([text(" Name:\t", &log.driver)]), section(" LogOpts:", options)].concat()
}

/// Returns the drain timeout and the warnings.
pub(super) fn end(service: &v1::Service, spec: &v1::ServiceSpec) -> Vec<String> {
    let warnings = service.warnings.iter().cloned().chain(unused_log::of(spec).warnings());
    let warnings = warnings.map(|warning| format!("Warning:\t{warning}"));
    span("Drain Timeout:", spec.drain_timeout).into_iter().chain(warnings).collect()
}
