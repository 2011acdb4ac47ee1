//! Runs the check that tells whether a task is the primary of its database.

use std::{convert::Infallible, sync::Arc, time::Duration};

use tokio::sync::watch;
use weft_model::{Task, spec::Health};

use crate::containers::{driver::ContainerDriver, health};

const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);
/// Failures in a row after which a task is no longer the primary. The second check follows at once.
const FAILURES: u32 = 2;

/// Keeps `passes` up to date. The task may get, change or lose its check at any time.
pub(super) async fn watch(
    driver: &ContainerDriver,
    mut wanted: watch::Receiver<Option<Arc<Task>>>,
    passes: watch::Sender<bool>,
) -> Infallible {
    let mut failures = 0;
    loop {
        let test = wanted.borrow_and_update().as_ref().and_then(|task| task.primary_check.clone());
        let Some(test) = test else {
            passes.send_if_modified(std::mem::take);
            if wanted.changed().await.is_err() {
                return std::future::pending().await;
            }
            continue;
        };
        let spec = Health {
            test,
            interval: INTERVAL,
            timeout: TIMEOUT,
            start_period: Duration::ZERO,
            start_interval: Duration::ZERO,
            retries: FAILURES,
        };
        if let Some(probe) = health::probe(&driver.context.runtime, &driver.id, spec).await {
            failures = if probe.exit_code == 0 { 0 } else { FAILURES.min(failures + 1) };
            let has_passed = *passes.borrow();
            if has_passed && (1..FAILURES).contains(&failures) {
                continue;
            }
            if has_passed != (failures == 0) {
                tracing::info!(container = %driver.id, exit_code = probe.exit_code, "the result of the primary check has changed");
                passes.send_replace(failures == 0);
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
