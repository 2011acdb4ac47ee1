//! Follows the requests of all routes, and probes those that give cause.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep_until};
use weft_manager_health::{news::Told, site::Site};

use crate::shared::Core;

const INTERVAL: Duration = Duration::from_secs(5);
/// Number of rounds in which a new leader probes the routes that the last one has reported.
const INHERITED_ROUNDS: u64 = 3;

pub(super) async fn run(core: Arc<Core>) {
    let reported = reported_routes(&core);
    core.health
        .memory()
        .sites
        .extend(reported.iter().map(|(name, text)| (name.clone(), Site::inherited(text))));
    let mut inherited_rounds = INHERITED_ROUNDS;
    loop {
        let began = Instant::now();
        core.read_requests().await;
        core.probe_routes(|_, name| {
            inherited_rounds > 0 && reported.contains_key(name)
                || core
                    .health
                    .memory()
                    .sites
                    .get(name)
                    .is_some_and(|site| site.needs_probe(core.clock.now()))
        })
        .await;
        inherited_rounds = inherited_rounds.saturating_sub(1);
        sleep_until(began + INTERVAL).await;
    }
}

/// Returns the text of the open alert of each route whose requests have failed.
fn reported_routes(core: &Core) -> BTreeMap<String, String> {
    let state = core.store.view();
    let open = state.alerts().flat_map(|receiver| &receiver.progress.open);
    let of_routes = open.filter_map(|(key, (_, text))| {
        let told = Some(Told::parse(key)).filter(|told| ["requests", ""].contains(&told.cause))?;
        Some((told.subject.strip_prefix("route ")?.to_owned(), text.clone()))
    });
    of_routes.collect()
}
