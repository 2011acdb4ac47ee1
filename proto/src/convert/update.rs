//! Conversion of the settings and the status of rolling updates.

use weft_model::{
    object::{UpdateState, UpdateStatus},
    spec::{FailureAction, Field, Invalid, UpdateConfig, UpdateOrder},
};

use super::value;
use crate::v1;

/// The fields in errors about one of the two configurations of a service.
pub(super) struct Fields {
    order: Field,
    failure_action: Field,
    delay: Field,
    monitor: Field,
    max_failure_ratio: Field,
}

pub(super) const UPDATE: Fields = Fields {
    order: Field::UpdateOrder,
    failure_action: Field::UpdateFailureAction,
    delay: Field::UpdateDelay,
    monitor: Field::UpdateMonitor,
    max_failure_ratio: Field::UpdateMaxFailureRatio,
};
pub(super) const ROLLBACK: Fields = Fields {
    order: Field::RollbackOrder,
    failure_action: Field::RollbackFailureAction,
    delay: Field::RollbackDelay,
    monitor: Field::RollbackMonitor,
    max_failure_ratio: Field::RollbackMaxFailureRatio,
};

pub(super) fn update(config: &UpdateConfig) -> v1::UpdateConfig {
    let UpdateConfig {
        parallelism,
        delay,
        order,
        failure_action,
        pause_is_stated: _,
        monitor,
        max_failures_ppm,
    } = *config;
    let order = match order {
        UpdateOrder::StopFirst => v1::UpdateOrder::StopFirst,
        UpdateOrder::StartFirst => v1::UpdateOrder::StartFirst,
    };
    let failure_action = match failure_action {
        FailureAction::Pause => v1::FailureAction::Pause,
        FailureAction::Continue => v1::FailureAction::Continue,
        FailureAction::Rollback => v1::FailureAction::Rollback,
    };
    v1::UpdateConfig {
        parallelism: Some(parallelism),
        delay: Some(value::duration(delay)),
        order: order.into(),
        failure_action: failure_action.into(),
        monitor: monitor.map(value::duration),
        max_failure_ratio: ratio(max_failures_ppm),
    }
}

pub(super) fn update_of(
    fields: Fields,
    wire: Option<&v1::UpdateConfig>,
) -> Result<UpdateConfig, Invalid> {
    let default = UpdateConfig::default();
    let Some(wire) = wire else { return Ok(default) };
    let v1::UpdateConfig {
        parallelism: _,
        delay,
        order,
        failure_action,
        monitor,
        max_failure_ratio: ratio,
    } = *wire;
    let order = match v1::UpdateOrder::try_from(order) {
        Ok(v1::UpdateOrder::Unspecified | v1::UpdateOrder::StopFirst) => UpdateOrder::StopFirst,
        Ok(v1::UpdateOrder::StartFirst) => UpdateOrder::StartFirst,
        Err(_) => {
            let reason = "must be stop-first or start-first";
            return Err(Invalid::new(fields.order, order, reason));
        }
    };
    let failure_action = match v1::FailureAction::try_from(failure_action) {
        Ok(v1::FailureAction::Unspecified | v1::FailureAction::Pause) => FailureAction::Pause,
        Ok(v1::FailureAction::Continue) => FailureAction::Continue,
        Ok(v1::FailureAction::Rollback) => FailureAction::Rollback,
        Err(_) => {
            let reason = "must be pause, continue or rollback";
            return Err(Invalid::new(fields.failure_action, failure_action, reason));
        }
    };
    let delay = value::span(fields.delay, delay.as_ref())?.unwrap_or(default.delay);
    let monitor = value::span(fields.monitor, monitor.as_ref())?;
    Ok(UpdateConfig {
        parallelism: parallelism(wire),
        delay,
        order,
        failure_action,
        // A spec that is read and sent back states every field, so only a file can state this.
        pause_is_stated: false,
        // As in Docker, 0 stands for the default.
        monitor: monitor.filter(|span| !span.is_zero()),
        max_failures_ppm: ppm(fields.max_failure_ratio, ratio)?,
    })
}

/// Returns how many tasks are replaced at once; 0: all.
pub fn parallelism(wire: &v1::UpdateConfig) -> u32 {
    // The API documents this default.
    let all_at_once = wire.order != 0 && wire.failure_action != 0;
    let absent = if all_at_once { 0 } else { UpdateConfig::default().parallelism };
    wire.parallelism.unwrap_or(absent)
}

pub(super) fn update_status(status: &UpdateStatus) -> v1::UpdateStatus {
    let phase = match status.state {
        UpdateState::Updating => v1::UpdateState::Updating,
        UpdateState::Paused => v1::UpdateState::Paused,
        UpdateState::Completed => v1::UpdateState::Completed,
        UpdateState::RollbackStarted => v1::UpdateState::RollbackStarted,
        UpdateState::RollbackPaused => v1::UpdateState::RollbackPaused,
        UpdateState::RollbackCompleted => v1::UpdateState::RollbackCompleted,
    };
    v1::UpdateStatus {
        phase: phase.into(),
        state: status.state.word().to_owned(),
        started_at: Some(value::timestamp(status.started)),
        completed_at: status.completed.map(value::timestamp),
        message: status.message.clone(),
        pause_after: status.pause_after,
        not_rolled_back: status.not_rolled_back.clone(),
        awaited_job: status
            .message
            .strip_prefix(UpdateStatus::WAITS_FOR)
            .unwrap_or_default()
            .to_owned(),
    }
}

pub fn ratio(ppm: u32) -> f64 {
    f64::from(ppm) / f64::from(UpdateConfig::ALL_SLOTS)
}

pub(super) fn ppm(field: Field, ratio: f64) -> Result<u32, Invalid> {
    if !(0.0..=1.0).contains(&ratio) {
        return Err(Invalid::new(field, ratio, "must be from 0 to 1"));
    }
    Ok((ratio * f64::from(UpdateConfig::ALL_SLOTS)).round() as u32)
}
