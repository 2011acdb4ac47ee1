//! Settings of a service for rolling updates and rollbacks.

use weft_proto::{
    convert::service::parallelism,
    v1::{self, FailureAction, UpdateOrder},
};

use super::meta::{nanoseconds, nonzero_span, span};
use crate::{objects, report::Report};

objects! {
    pub struct UpdateConfig: Read {
        "Parallelism" parallelism: Option<u32>,
        "Delay" delay: Option<u64>,
        "FailureAction" failure_action: String,
        "Monitor" monitor: Option<u64>,
        "MaxFailureRatio" max_failure_ratio: Option<f64>,
        "Order" order: String,
    }
}

impl UpdateConfig {
    pub(crate) fn new(config: v1::UpdateConfig) -> Self {
        let v1::UpdateConfig {
            parallelism: _,
            delay,
            failure_action: _,
            monitor,
            max_failure_ratio,
            order: _,
        } = config;
        Self {
            parallelism: Some(parallelism(&config)),
            delay: Some(nanoseconds(delay)),
            failure_action: failure_action(config.failure_action()).into(),
            monitor: Some(nanoseconds(monitor)),
            max_failure_ratio: Some(max_failure_ratio),
            order: order(config.order()).into(),
        }
    }

    pub(crate) fn into_proto(self, report: &mut Report) -> v1::UpdateConfig {
        let orders = [UpdateOrder::StopFirst, UpdateOrder::StartFirst].map(|it| (order(it), it));
        let actions = [FailureAction::Pause, FailureAction::Continue, FailureAction::Rollback]
            .map(|it| (failure_action(it), it));
        let Self { parallelism, delay, failure_action, monitor, max_failure_ratio, order } = self;
        v1::UpdateConfig {
            parallelism: Some(parallelism.unwrap_or(0)),
            delay: span(delay),
            order: report.choice("Order", &order, &orders).into(),
            failure_action: report.choice("FailureAction", &failure_action, &actions).into(),
            monitor: nonzero_span(monitor),
            max_failure_ratio: max_failure_ratio.unwrap_or(0.0),
        }
    }
}

/// Returns the action in Docker's terms.
pub(super) fn failure_action(action: FailureAction) -> &'static str {
    match action {
        FailureAction::Unspecified | FailureAction::Pause => "pause",
        FailureAction::Continue => "continue",
        FailureAction::Rollback => "rollback",
    }
}

/// Returns the order in Docker's terms.
pub(super) fn order(order: UpdateOrder) -> &'static str {
    match order {
        UpdateOrder::Unspecified | UpdateOrder::StopFirst => "stop-first",
        UpdateOrder::StartFirst => "start-first",
    }
}
