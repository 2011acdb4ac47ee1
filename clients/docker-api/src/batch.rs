//! The changes that make one release. `docker stack deploy` sends those of a file on one connection.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::Instant;
use weft_client::Client;

/// Time without a change that ends a batch. Other clients keep their connection for days.
const PAUSE: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) struct Batch {
    client: Client,
    services: BTreeSet<String>,
    last_change: Instant,
}

impl Batch {
    /// Continues the `open` batch, or begins another. No batch changes a service twice.
    pub(crate) fn next(open: &mut Option<Self>, client: &Client, service: Option<&str>) -> Self {
        open.take_if(|batch| {
            batch.last_change.elapsed() > PAUSE
                || service.is_some_and(|name| batch.services.contains(name))
        });
        let batch = open.get_or_insert_with(|| Self {
            client: client.in_new_batch(),
            services: BTreeSet::new(),
            last_change: Instant::now(),
        });
        batch.services.extend(service.map(str::to_owned));
        batch.last_change = Instant::now();
        batch.clone()
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }
}
