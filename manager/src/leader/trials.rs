//! Watches the answers of services with a maximum error ratio while they are updated, and takes back
//! a release that answers worse than the old one. Only the verdict enters the log.

mod evidence;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use weft_manager_controller::{ids::IdSource, update};
use weft_model::{Node, NodeId, Service, ServiceId, State, Task, stack};
use weft_proto::{
    convert::service::ratio,
    v1::{EdgeStatsResponse, RequestCounts},
};

use crate::shared::{Core, edges::task_of};
use evidence::Evidence;

const INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn run(core: Arc<Core>) {
    let (mut changes, mut trials) =
        (core.store.watch(), BTreeMap::<(ServiceId, u64), Trial>::new());
    loop {
        changes.mark_unchanged();
        if on_trial(&core.store.view()).next().is_none() {
            trials.clear();
            if changes.changed().await.is_err() {
                return;
            }
        } else {
            let (edges, state) = (core.edge_stats().await.given, core.store.view());
            let mut earlier = std::mem::take(&mut trials);
            for (service, limit) in Vec::from_iter(on_trial(&state)) {
                let key = (service.id, service.spec_version);
                let trial = trials.entry(key).or_insert(earlier.remove(&key).unwrap_or_default());
                trial.observe(&state, service, &edges);
                if let Some(cause) = trial.evidence.verdict(limit) {
                    reject(&core, service, &cause).await;
                }
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

fn on_trial(state: &State) -> impl Iterator<Item = (&Service, f64)> {
    state
        .services()
        .filter_map(|it| Some((&**it, ratio(it.release_on_trial().and(it.spec.max_errors_ppm)?))))
}

async fn reject(core: &Core, judged: &Service, cause: &str) {
    let choice = |state: &State, _: &mut dyn IdSource| {
        let service = state.service(judged.id).filter(|it| it.spec_version == judged.spec_version);
        Ok((
            service
                .map(|it| update::reject(state, core.clock.now(), it, cause))
                .unwrap_or_default(),
            (),
        ))
    };
    if let Err(error) = core.decide_all(None, None, choice).await {
        tracing::warn!(service = judged.spec.name, %error, "failed to take back a release");
    }
}

#[derive(Default)]
struct Trial {
    /// The last totals by edge, route and task; the task is empty for the whole route.
    totals: BTreeMap<(NodeId, String, String), RequestCounts>,
    has_begun: bool,
    evidence: Evidence,
}

impl Trial {
    fn observe(
        &mut self,
        state: &State,
        service: &Service,
        edges: &[(Arc<Node>, EdgeStatsResponse)],
    ) {
        let is_new = |task: &Task| task.spec_version == service.spec_version;
        let serves = |new| state.tasks_of(service.id).any(|it| it.is_ready() && is_new(it) == new);
        let stack = Vec::from_iter(
            stack::name(&service.spec.labels).into_iter().flat_map(|it| state.stack_services(it)),
        );
        let is_routed = !service.spec.routes.is_empty();
        let fronts =
            if is_routed { vec![service] } else { stack.iter().map(|it| &***it).collect() };
        let [mut recent, mut new, mut old] = [RequestCounts::default(); 3];
        for route in
            fronts.iter().flat_map(|it| &it.spec.routes).filter(|it| it.redirect.is_empty())
        {
            let name = route.to_string();
            for (node, stats) in
                edges.iter().filter_map(|(node, it)| Some((node.id, it.routes.get(&name)?)))
            {
                recent += stats.recent.unwrap_or_default();
                let mut growth =
                    |task: &str, total| self.growth((node, name.clone(), task.to_owned()), total);
                if !is_routed {
                    new += growth("", stats.total.unwrap_or_default()).unwrap_or_default();
                }
                for (id, total) in stats.tasks.iter().filter(|_| is_routed) {
                    match task_of(state, id).map(is_new) {
                        Some(true) => new += growth(id, *total).unwrap_or(*total),
                        Some(false) => old += growth(id, *total).unwrap_or_default(),
                        None => {}
                    }
                }
            }
        }
        let is_first = !self.has_begun;
        self.has_begun |= serves(true);
        // Without old tasks to compare with, the outage of a database would count against the release.
        let is_out = |it: &&Arc<Service>| {
            let live = || state.tasks_of(it.id).filter(|task| task.is_live());
            !it.spec.mode.is_job() && live().next().is_some() && !live().any(|task| task.is_ready())
        };
        if (!self.has_begun && serves(false)) || !self.evidence.has_baseline() {
            self.evidence
                .set_baseline(recent, if is_routed { new } else { RequestCounts::default() });
        }
        if is_routed && serves(false) {
            self.evidence.add_side_by_side(new, old);
        } else if (is_routed || !is_first) && !stack.iter().any(is_out) {
            self.evidence.add_alone(new);
        }
    }

    /// Returns the requests since the last look; `None` at the first.
    fn growth(
        &mut self,
        key: (NodeId, String, String),
        total: RequestCounts,
    ) -> Option<RequestCounts> {
        let last = self.totals.insert(key, total)?;
        // The counts of an edge restart with it.
        Some(evidence::without(total, last).unwrap_or(total))
    }
}
