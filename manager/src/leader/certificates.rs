//! Orders and renews the certificates of routes. Each host has a task, in which [`schedule`] decides
//! when to order, and [`order`] talks to the authority. Both go by the state, so a new leader continues.

mod handover;
mod order;
mod schedule;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::sync::{Mutex, Semaphore};
use tokio_util::task::AbortOnDropHandle;
use weft_model::{
    Command, State,
    acme::{HOUR, HostCertificate, OrderStep},
    spec::RouteTls,
};

use super::control::write;
use crate::shared::Core;

/// Minimum time between two looks at the routes.
const PAUSE: Duration = Duration::from_millis(100);
/// Number of hosts that talk to the authority at a time.
const PARALLEL: usize = 3;
/// Longest wait for all edges to have a route or a challenge.
const EDGES_WITHIN: Duration = Duration::from_secs(10);

/// The task of a host starts again when one of these changes.
#[derive(Clone, PartialEq)]
struct Settings {
    directory: String,
    ca: String,
    retries: u32,
}

impl Settings {
    fn of(state: &State, host: &str) -> Self {
        Self {
            directory: state.acme_directory().to_owned(),
            ca: state.cluster().and_then(|it| it.spec.acme_ca.clone()).unwrap_or_default(),
            retries: state.host_certificate(host).map_or(0, |it| it.retries),
        }
    }
}

struct Host {
    core: Arc<Core>,
    name: String,
    settings: Settings,
    turns: Arc<Semaphore>,
    signing_in: Arc<Mutex<()>>,
}

impl Host {
    fn record(&self) -> Arc<HostCertificate> {
        self.core.store.view().host_certificate(&self.name).cloned().unwrap_or_default()
    }

    async fn note(&self, step: OrderStep) -> Result<(), String> {
        self.write(Command::NoteOrder { host: self.name.clone(), step }).await
    }

    async fn write(&self, command: Command) -> Result<(), String> {
        self.core.write(vec![command]).await.map_err(|status| status.message().to_owned())
    }
}

pub(super) async fn run(core: Arc<Core>) {
    let (mut changes, turns) = (core.store.watch(), Arc::new(Semaphore::new(PARALLEL)));
    let signing_in = Arc::default();
    let mut tasks = BTreeMap::<String, (Settings, AbortOnDropHandle<()>)>::new();
    let mut handover = handover::Handover::default();
    loop {
        changes.mark_unchanged();
        let kept = handover.follow(&core.store.view(), core.clock.now());
        if !kept.is_empty() {
            write(&core, core.clock.now(), kept).await;
        }
        let (state, now) = (core.store.view(), core.clock.now());
        let mut hosts = state.routed_hosts();
        hosts.retain(|_, tls| **tls == RouteTls::Acme);
        tasks.retain(|name, (settings, task)| {
            hosts.contains_key(name.as_str())
                && *settings == Settings::of(&state, name)
                && !task.is_finished()
        });
        for name in hosts.keys().map(ToString::to_string) {
            tasks.entry(name.clone()).or_insert_with(|| {
                let (core, turns) = (Arc::clone(&core), Arc::clone(&turns));
                let host = Host {
                    core,
                    settings: Settings::of(&state, &name),
                    name,
                    turns,
                    signing_in: Arc::clone(&signing_in),
                };
                (
                    host.settings.clone(),
                    AbortOnDropHandle::new(weft_proto::task::spawn(schedule::run(host))),
                )
            });
        }
        let unused = state.host_certificates().filter(|(host, _)| !tasks.contains_key(*host));
        let spent = unused.filter(|(_, it)| it.is_spent(now)).map(|(host, _)| host.clone());
        let commands =
            Vec::from_iter(spent.map(|host| Command::NoteOrder { host, step: OrderStep::Forget }));
        drop(state);
        if !commands.is_empty() {
            write(&core, now, commands).await;
        }
        tokio::time::sleep(PAUSE).await;
        if let Ok(Err(_)) = tokio::time::timeout(HOUR, changes.changed()).await {
            return;
        }
    }
}
