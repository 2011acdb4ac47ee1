//! Follows the requests of all routes, and probes those that give cause.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep_until};
use weft_manager_health::news::Told;

use crate::shared::Core;

const INTERVAL: Duration = Duration::from_secs(5);
/// Number of rounds in which a new leader probes the routes that the last one has reported.
const INHERITED_ROUNDS: u64 = 3;

pub(super) async fn run(core: Arc<Core>) {
    let reported = reported_routes(&core);
    for round in 0.. {
        let began = Instant::now();
        core.read_requests().await;
        core.probe_routes(|_, name| {
            round < INHERITED_ROUNDS && reported.contains(name)
                || core
                    .health
                    .memory()
                    .sites
                    .get(name)
                    .is_some_and(|site| site.needs_probe(core.clock.now()))
        })
        .await;
        sleep_until(began + INTERVAL).await;
    }
}

fn reported_routes(core: &Core) -> BTreeSet<String> {
    let state = core.store.view();
    let keys = state.alerts().flat_map(|receiver| receiver.progress.open.keys());
    keys.filter_map(|key| Told::parse(key).subject.strip_prefix("route "))
        .map(str::to_owned)
        .collect()
}
