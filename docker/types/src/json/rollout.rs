//! Settings of a service for rolling updates and rollbacks.

use serde_json::{Value, json};
use weft_proto::{convert::service::parallelism, v1};

use super::nanos_value;
use crate::{protobuf::nanos, text::time::go_duration};

fn configs(spec: &v1::ServiceSpec) -> impl Iterator<Item = (&str, v1::UpdateConfig)> {
    let both = [("Update", spec.update), ("Rollback", spec.rollback)];
    both.into_iter().filter_map(|(name, config)| Some((name, config?)))
}

/// Adds `UpdateConfig` and `RollbackConfig` to a service's `Spec`.
pub(super) fn add_values(spec: &v1::ServiceSpec, value: &mut Value) {
    for (name, config) in configs(spec) {
        value[format!("{name}Config")] = json!({
            "Parallelism": parallelism(&config),
            "Delay": nanos_value(config.delay.as_ref()),
            "FailureAction": failure_action(config.failure_action()),
            "Monitor": nanos_value(config.monitor.as_ref()),
            "MaxFailureRatio": config.max_failure_ratio,
            "Order": order(config.order()),
        });
    }
}

/// Formats the settings for `--pretty`.
pub(super) fn lines(spec: &v1::ServiceSpec) -> Vec<String> {
    let mut lines = Vec::new();
    for (name, config) in configs(spec) {
        lines.push(format!("{name}Config:"));
        lines.push(format!(" Parallelism:\t{}", parallelism(&config)));
        lines.push(format!(" Delay:\t\t{}", go_duration(nanos(config.delay.as_ref()))));
        lines.push(format!(" On failure:\t{}", failure_action(config.failure_action())));
        if let Some(monitor) = &config.monitor {
            lines.push(format!(" Monitoring Period: {}", go_duration(nanos(Some(monitor)))));
        }
        if config.max_failure_ratio > 0.0 {
            lines.push(format!(" Max failure ratio: {}", config.max_failure_ratio));
        }
        lines.push(format!(" {name} order:\t{}", order(config.order())));
    }
    lines
}

fn failure_action(action: v1::FailureAction) -> &'static str {
    match action {
        v1::FailureAction::Unspecified | v1::FailureAction::Pause => "pause",
        v1::FailureAction::Continue => "continue",
        v1::FailureAction::Rollback => "rollback",
    }
}

fn order(order: v1::UpdateOrder) -> &'static str {
    match order {
        v1::UpdateOrder::Unspecified | v1::UpdateOrder::StopFirst => "stop-first",
        v1::UpdateOrder::StartFirst => "start-first",
    }
}
