//! Converts the flags for rolling updates and rollbacks to a service spec.

use std::time::Duration;

use weft_docker_types::protobuf::duration;
use weft_proto::{facts::service::is_job, v1};

use crate::{
    args::rollout::{FailureArg, OrderArg, RolloutFlags},
    error::{CliError, Result},
};

/// Changes the settings for which a flag is given.
pub(super) fn apply(spec: &mut v1::ServiceSpec, flags: &RolloutFlags) -> Result {
    if is_job(spec) && *flags != RolloutFlags::default() {
        let why = "do not apply to a job, which runs again when it is updated";
        return Err(CliError::usage("--update-* and --rollback-*", why));
    }
    let update = PolicyFlags {
        parallelism: flags.update_parallelism,
        delay: flags.update_delay,
        order: flags.update_order,
        failure_action: flags.update_failure_action,
        monitor: flags.update_monitor,
        max_failure_ratio: flags.update_max_failure_ratio,
    };
    let rollback = PolicyFlags {
        parallelism: flags.rollback_parallelism,
        delay: flags.rollback_delay,
        order: flags.rollback_order,
        failure_action: flags.rollback_failure_action,
        monitor: flags.rollback_monitor,
        max_failure_ratio: flags.rollback_max_failure_ratio,
    };
    spec.max_error_ratio = flags.max_error_ratio.or(spec.max_error_ratio).filter(|it| *it < 1.0);
    update.apply(&mut spec.update);
    rollback.apply(&mut spec.rollback);
    Ok(())
}

/// The flags for either updates or rollbacks.
#[derive(Default, PartialEq)]
struct PolicyFlags {
    parallelism: Option<u32>,
    delay: Option<Duration>,
    order: Option<OrderArg>,
    failure_action: Option<FailureArg>,
    monitor: Option<Duration>,
    max_failure_ratio: Option<f64>,
}

impl PolicyFlags {
    fn apply(&self, config: &mut Option<v1::UpdateConfig>) {
        if *self == Self::default() {
            return;
        }
        let config = config.get_or_insert_with(|| v1::UpdateConfig {
            parallelism: Some(1),
            order: v1::UpdateOrder::StopFirst.into(),
            failure_action: v1::FailureAction::Pause.into(),
            ..Default::default()
        });
        config.parallelism = self.parallelism.or(config.parallelism);
        config.delay = self.delay.map(duration).or(config.delay);
        config.monitor = self.monitor.map(duration).or(config.monitor);
        config.max_failure_ratio = self.max_failure_ratio.unwrap_or(config.max_failure_ratio);
        if let Some(order) = self.order {
            config.set_order(match order {
                OrderArg::StopFirst => v1::UpdateOrder::StopFirst,
                OrderArg::StartFirst => v1::UpdateOrder::StartFirst,
            });
        }
        if let Some(action) = self.failure_action {
            config.set_failure_action(match action {
                FailureArg::Pause => v1::FailureAction::Pause,
                FailureArg::Continue => v1::FailureAction::Continue,
                FailureArg::Rollback => v1::FailureAction::Rollback,
            });
        }
    }
}
