//! Asks a service that has just got a route for its first page, while the former one can take it back.

use std::time::Duration;

use tokio::time::Instant;
use weft_manager_controller::clearance::Clearance;
use weft_model::Service;

use crate::shared::{Core, requests::PROBED_MAX};

/// Visitors get these errors, so it is shorter than the patience with an update.
const FAILING_MAX: Duration = Duration::from_secs(5);
/// Time after which a route that no edge can ask for is passed.
const SILENCE_MAX: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(super) struct Hearing {
    began: Option<Instant>,
    failing_since: Option<Instant>,
}

impl Hearing {
    /// Also returns the cause if the service has failed.
    pub(super) async fn look(
        &mut self,
        core: &Core,
        heir: &Service,
    ) -> (Clearance, Option<String>) {
        let state = core.store.view();
        let ready = state.tasks_of(heir.id).map(|task| &**task).filter(|task| task.is_ready());
        let tasks = Vec::from_iter(ready.take(PROBED_MAX));
        let mut answers = Vec::new();
        for (route, _) in state.route_moves().filter(|(_, it)| it.to == heir.spec.name) {
            answers.extend(core.probe(route, &tasks).await);
        }
        let began = *self.began.get_or_insert_with(Instant::now);
        let failure = answers.iter().find_map(|answer| answer.probe_failure());
        let failure = failure.or_else(|| tasks.is_empty().then(|| "no task is ready".to_owned()));
        let Some(failure) = failure else {
            self.failing_since = None;
            let may_finish = !answers.is_empty() || began.elapsed() > SILENCE_MAX;
            return (Clearance { may_finish, ..Clearance::default() }, None);
        };
        let since = *self.failing_since.get_or_insert_with(Instant::now);
        (Clearance::default(), (since.elapsed() > FAILING_MAX).then_some(failure))
    }
}
