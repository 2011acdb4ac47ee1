//! Faults in lists and in `inspect`.

use std::time::Duration;

use serde_json::{Value, json};
use weft_docker_types::{
    protobuf::nanos,
    row::{Columns, Row},
    text::time,
};
use weft_proto::{convert::fault::side, v1};

pub(super) const COLUMNS: Columns = Columns {
    shown: &[
        ("ID", "ID"),
        ("From", "FROM"),
        ("To", "TO"),
        ("Effect", "EFFECT"),
        ("Left", "LEFT"),
        ("Delayed", "DELAYED"),
        ("Dropped", "DROPPED"),
        ("Overflowed", "OVERFLOWED"),
    ],
    more: &[("Direction", "DIRECTION"), ("Ports", "PORTS")],
    id: "ID",
};

pub(super) fn time_left(fault: &v1::Fault) -> Option<Duration> {
    fault.time_left.and_then(|left| left.try_into().ok())
}

pub(super) fn row(fault: &v1::Fault) -> Row {
    let (spec, counters) =
        (fault.spec.clone().unwrap_or_default(), fault.counters.unwrap_or_default());
    let seconds =
        time_left(fault).map(|left| Duration::from_secs(left.as_secs_f64().ceil() as u64));
    let left =
        seconds.map_or("unknown".to_owned(), |left| time::go_duration(left.as_nanos() as i128));
    let mut row = Row::new([
        ("ID", fault.id.clone()),
        ("From", side(&spec.sources)),
        ("To", side(&spec.targets)),
        ("Effect", fault.effect.clone()),
        ("Direction", direction(&spec).to_owned()),
        ("Ports", spec.ports.join(", ")),
        ("Left", left),
        ("Delayed", counters.delayed.to_string()),
        ("Dropped", counters.dropped.to_string()),
        ("Overflowed", counters.overflowed.to_string()),
    ]);
    let unusual = match (spec.partition, spec.direction() == v1::FaultDirection::Both) {
        (true, false) => ", one way",
        (false, true) => ", both ways",
        (true, true) | (false, false) => "",
    };
    let ports = if spec.ports.is_empty() {
        String::new()
    } else {
        format!(" on {}", spec.ports.join(", "))
    };
    row.table.insert("Effect".to_owned(), format!("{}{unusual}{ports}", fault.effect));
    row
}

/// Returns a warning for each node that has not confirmed a fault.
pub(super) fn inactive(fault: &v1::Fault) -> impl Iterator<Item = String> {
    let nodes =
        fault.nodes.iter().filter(|node| fault.time_left.is_some() && !node.error.is_empty());
    nodes.map(|node| format!("{} is not confirmed by {}: {}", fault.id, node.hostname, node.error))
}

/// Returns the JSON of a fault. Durations are in nanoseconds, as in Docker's objects.
pub(super) fn details(fault: &v1::Fault) -> Value {
    let spec = fault.spec.clone().unwrap_or_default();
    let nodes = fault.nodes.iter().map(|node| {
        json!({
            "ID": node.node_id,
            "Hostname": node.hostname,
            "Active": node.active,
            "Error": node.error,
            "Counters": counters(node.counters),
        })
    });
    json!({
        "ID": fault.id,
        "CreatedAt": time::rfc3339(fault.meta.as_ref().and_then(|meta| meta.created_at.as_ref())),
        "Spec": {
            "From": spec.sources,
            "To": spec.targets,
            "Direction": direction(&spec),
            "Ports": spec.ports,
            "Partition": spec.partition,
            "Reject": spec.reject,
            "Delay": nanos(spec.delay.as_ref()) as i64,
            "Jitter": nanos(spec.jitter.as_ref()) as i64,
            "LossPercent": spec.loss_percent,
            "RateBitsPerSecond": spec.rate_bits_per_second,
        },
        "Effect": fault.effect,
        "TimeLeft": time_left(fault).map(|left| left.as_nanos() as u64),
        "Counters": counters(fault.counters),
        "Nodes": nodes.collect::<Vec<_>>(),
    })
}

fn counters(counters: Option<v1::FaultCounters>) -> Value {
    let v1::FaultCounters { delayed, dropped, overflowed } = counters.unwrap_or_default();
    json!({ "Delayed": delayed, "Dropped": dropped, "Overflowed": overflowed })
}

fn direction(spec: &v1::FaultSpec) -> &'static str {
    if spec.direction() == v1::FaultDirection::Both { "both" } else { "one-way" }
}
