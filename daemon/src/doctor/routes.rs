//! Finds the routes whose certificates need attention.

use jiff::Timestamp;
use weft_manager::{api, clock::model_time};
use weft_model::State;
use weft_operations::{
    condition::{Condition, Severity},
    routes::condition,
};
use weft_worker::diagnostics::doctor::facts::AilingService;

pub(super) fn ailing(state: &State) -> Vec<AilingService> {
    let now = Timestamp::now();
    let found = api::routes::all(state, model_time(now.into())).into_iter().filter_map(|route| {
        let Condition { severity, text, hint } = condition(&route, now)?;
        Some(AilingService {
            name: route.service,
            text,
            hint,
            is_fault: severity == Severity::Fault,
        })
    });
    found.collect()
}
