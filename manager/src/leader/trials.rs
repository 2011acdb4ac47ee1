//! Watches the answers of services with a maximum error ratio while they are updated. It lets a release
//! go on, or takes it back. Only the latter enters the log.

mod hearing;
mod heir;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use hearing::Hearing;
use tokio_util::task::AbortOnDropHandle;
use weft_manager_controller::{clearance::Clearances, ids::IdSource, route_moves, update};
use weft_model::{Service, ServiceId, State};

use crate::shared::{Core, OnBehalf};

const INTERVAL: Duration = Duration::from_millis(500);
/// Shortest time between two searches for releases.
const PAUSE: Duration = Duration::from_millis(100);

/// A service and its spec version.
type Release = (ServiceId, u64);

pub(super) async fn run(core: Arc<Core>) {
    let mut changes = core.store.watch();
    let mut trials = BTreeMap::<Release, AbortOnDropHandle<()>>::new();
    loop {
        let state = core.store.view();
        trials
            .retain(|release, trial| on_trial(&state, *release).is_some() && !trial.is_finished());
        change_clearances(&core, |all| all.0.retain(|release, _| trials.contains_key(release)));
        for service in state.services().filter(|service| is_judged(&state, service)) {
            let release = (service.id, service.spec_version);
            trials.entry(release).or_insert_with(|| {
                AbortOnDropHandle::new(weft_proto::task::spawn(judge(Arc::clone(&core), release)))
            });
        }
        drop(state);
        tokio::time::sleep(PAUSE).await;
        if trials.is_empty() && changes.changed().await.is_err() {
            return;
        }
    }
}

fn on_trial(state: &State, (id, spec_version): Release) -> Option<Arc<Service>> {
    state
        .service(id)
        .filter(|service| service.spec_version == spec_version && is_judged(state, service))
        .cloned()
}

fn is_judged(state: &State, service: &Service) -> bool {
    Clearances::is_needed(service) || route_moves::is_on_trial(state, service)
}

fn change_clearances(core: &Core, change: impl Fn(&mut Clearances)) {
    core.health.clearances.rcu(|present| {
        let mut next = Clearances::clone(present);
        change(&mut next);
        next
    });
}

async fn judge(core: Arc<Core>, release: Release) {
    let (mut hearing, mut heir) = (Hearing::default(), heir::Hearing::default());
    while let Some(service) = on_trial(&core.store.view(), release) {
        let (clearance, verdict) = match Clearances::is_needed(&service) {
            true => {
                let clearance = hearing.look(&core, &service).await;
                (clearance, hearing.trial.verdict(hearing::limit(&service)))
            }
            false => heir.look(&core, &service).await,
        };
        match verdict {
            Some(cause) => reject(&core, &service, &cause).await,
            None => change_clearances(&core, |all| drop(all.0.insert(release, clearance.clone()))),
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn reject(core: &Core, judged: &Service, cause: &str) {
    let choice = |state: &State, _: &mut dyn IdSource| {
        let service = on_trial(state, (judged.id, judged.spec_version));
        let commands =
            service.map(|service| update::reject(state, core.clock.now(), &service, cause));
        Ok((commands.unwrap_or_default(), ()))
    };
    if let Err(error) = core.decide_all(OnBehalf::OF_CLUSTER, None, choice).await {
        tracing::warn!(service = judged.spec.name, %error, "failed to take back a release");
    }
}
