//! Runs the check that tells whether a task is the primary of its database.

use std::{sync::Arc, time::Duration};

use tokio::sync::watch;
use weft_model::{
    Task,
    spec::{Health, HealthTest},
};

use super::unhealthy::with_result;
use crate::containers::{
    driver::ContainerDriver,
    health::{self, Probe},
};

const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);
/// Exit codes for a program that cannot be executed, or does not exist.
const NOT_RUN: [i32; 2] = [126, 127];

#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Role {
    pub is_primary: bool,
    /// See [`Task::primary_check_error`].
    pub error: String,
}

/// Keeps `role` up to date. The task may get, change or lose its check at any time.
pub(super) async fn watch(
    driver: &ContainerDriver,
    mut wanted: watch::Receiver<Option<Arc<Task>>>,
    role: watch::Sender<Role>,
) -> ! {
    let mut checker = Checker { driver, passed: None };
    let mut last_test = None;
    loop {
        let test = wanted.borrow_and_update().as_ref().and_then(|task| task.primary_check.clone());
        if last_test != test {
            // The managers have forgotten the error of the former check.
            role.send_modify(|role| {
                *role = Role { is_primary: role.is_primary && test.is_some(), ..Role::default() }
            });
            last_test.clone_from(&test);
        }
        let Some(test) = test else {
            checker.passed = None;
            if wanted.changed().await.is_err() {
                std::future::pending::<!>().await;
            }
            continue;
        };
        if let Some(next) = checker.role(test).await.filter(|next| *next != *role.borrow()) {
            tracing::info!(container = %driver.id, passes = next.is_primary, error = next.error, "the primary check has a new result");
            role.send_replace(next);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

struct Checker<'a> {
    driver: &'a ContainerDriver,
    /// The check by which the task is the primary.
    passed: Option<HealthTest>,
}

impl Checker<'_> {
    /// Returns `None` while the container is paused.
    async fn role(&mut self, test: HealthTest) -> Option<Role> {
        let probe = self.probe(test.clone()).await?;
        if probe.exit_code == 0 {
            self.passed = Some(test);
            return Some(Role { is_primary: true, error: String::new() });
        }
        // Neither a single failure nor a mistake in a new check ends the connections of a primary.
        if let Some(passed) = self.passed.clone()
            && self.probe(passed.clone()).await?.exit_code == 0
        {
            let error = (passed != test)
                .then(|| with_result("the new check fails in the primary", Some(&probe)));
            return Some(Role { is_primary: true, error: error.unwrap_or_default() });
        }
        self.passed = None;
        let error = NOT_RUN
            .contains(&probe.exit_code)
            .then(|| with_result("the primary check cannot run", Some(&probe)));
        Some(Role { is_primary: false, error: error.unwrap_or_default() })
    }

    async fn probe(&self, test: HealthTest) -> Option<Probe> {
        let spec = Health {
            test,
            interval: INTERVAL,
            timeout: TIMEOUT,
            start_period: Duration::ZERO,
            start_interval: Duration::ZERO,
            retries: 1,
        };
        health::probe(&self.driver.context.runtime, &self.driver.id, spec).await
    }
}
