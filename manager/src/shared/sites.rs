//! Keeps the evidence about each route up to date, and turns it into problems.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{StreamExt as _, stream};
use weft_manager_health::{Problem, Severity, Subject};
use weft_model::{Service, ServiceId, State, Time, spec::Route};

use super::{
    Core,
    health::Memory,
    requests::{PROBED_MAX, can_probe},
};

const PARALLEL: usize = 32;
/// Time after which an edge that does not answer is taken to be broken.
const EDGE_SILENCE: Duration = Duration::from_secs(10);
/// Shorter than that of other problems, because it takes a while to see that requests hang.
const PATIENCE: Duration = Duration::from_secs(20);
/// Time after a change of a service in which a short outage may be part of that change.
const SETTLING: Duration = Duration::from_secs(30);

/// Returns the routes that tasks are meant to answer.
fn served(state: &State) -> impl Iterator<Item = (&Service, &Route)> {
    let routes = state.service_routes().map(|(service, route)| (&**service, route));
    routes.filter(|(service, route)| {
        route.redirect.is_empty() && !service.stopped && service.spec.mode.replicas() != Some(0)
    })
}

impl Core {
    /// Reads the visitors' new requests, unless another call does that now.
    pub(crate) async fn read_requests(&self) {
        let Ok(mut reader) = self.health.reader.try_lock() else { return };
        let state = self.store.view();
        let routes = BTreeMap::from_iter(
            served(&state).map(|(service, route)| (route.to_string(), (service.id, route.port))),
        );
        let mut sample =
            if routes.is_empty() { Default::default() } else { reader.read(self, &[]).await };
        let now = self.clock.now();
        let mut memory = self.health.memory();
        let silent = state.nodes().filter(|node| {
            !routes.is_empty() && can_probe(node) && !sample.edges.contains(&node.id)
        });
        memory.silent_edges = silent
            .map(|node| (node.id, memory.silent_edges.get(&node.id).copied().unwrap_or(now)))
            .collect();
        memory.sites.retain(|name, _| routes.contains_key(name));
        for (name, target) in routes {
            let requests = sample.requests.remove(&name).unwrap_or_default();
            let site = memory.sites.entry(name).or_default();
            site.observe(requests, now);
            site.observe_target(target, now);
        }
    }

    /// Probes the selected routes.
    pub(crate) async fn probe_routes(&self, is_selected: impl Fn(&Service, &str) -> bool) {
        let state = self.store.view();
        let mut probes = Vec::new();
        for (service, route) in served(&state) {
            let name = route.to_string();
            if is_selected(service, &name) {
                probes.push(self.probe_route(&state, service, name));
            }
        }
        stream::iter(probes).buffer_unordered(PARALLEL).count().await;
    }

    async fn probe_route(&self, state: &State, service: &Service, name: String) {
        let mut tasks = Vec::from_iter(
            state.tasks_of(service.id).map(|task| &**task).filter(|task| task.is_ready()),
        );
        if let Some(site) = self.health.memory().sites.get_mut(&name) {
            if tasks.is_empty() {
                return site.observe_no_tasks();
            }
            tasks.sort_by_key(|task| !site.suspects(task.id));
        }
        tasks.truncate(PROBED_MAX);
        let probes = self.probe(&name, &tasks).await;
        self.health
            .memory()
            .sites
            .entry(name)
            .or_default()
            .observe_probes(&probes, self.clock.now());
    }

    /// Returns whether tasks of this version of their spec, or of a later one, have answered for a route.
    pub(crate) fn has_served(&self, route: &Route, spec_version: u64) -> bool {
        let memory = self.health.memory();
        memory.sites.get(&route.to_string()).is_some_and(|site| site.was_served_by(spec_version))
    }

    /// Returns the services that are down, and whose present release has never served a page.
    pub(crate) fn broken_releases(&self, state: &State) -> BTreeSet<ServiceId> {
        let memory = self.health.memory();
        let broken = served(state).filter(|(service, route)| {
            memory.sites.get(&route.to_string()).is_some_and(|site| {
                !site.was_served_by(service.spec_version)
                    && matches!(
                        site.judge(service.spec_version, self.clock.now()),
                        Some((Severity::Critical, _))
                    )
            })
        });
        broken.map(|(service, _)| service.id).collect()
    }
}

impl Memory {
    pub fn request_problems(&self, state: &State, now: Time) -> Vec<Problem> {
        let of_routes = served(state).filter_map(|(service, route)| {
            let name = route.to_string();
            let (severity, text) = self.sites.get(&name)?.judge(service.spec_version, now)?;
            let text = format!("{} {text}", route.url());
            let problem = Subject::new("route", &name).of(service.id).problem(
                "requests",
                severity,
                text,
                format!("weft route logs --errors {name}"),
            );
            let may_recur = service.update_in_progress().is_none()
                && now.since(service.meta.updated) > SETTLING;
            Some(Problem { patience: PATIENCE, may_recur, ..problem })
        });
        let of_edges = self.silent_edges.iter().filter_map(|(id, since)| {
            let name = &state.node(*id).filter(|node| node.in_touch())?.description.hostname;
            let severity = if now.since(*since) < EDGE_SILENCE {
                Severity::Unknown
            } else {
                Severity::Warning
            };
            let text =
                format!("the edge of node {name} does not answer, so its routes may be down");
            let problem = Subject::new("node", name).of(id).problem(
                "edge",
                severity,
                text,
                format!("on {name}: weft doctor"),
            );
            // The daemon replaces an edge that hangs, after its visitors have failed for half a minute.
            Some(Problem { patience: EDGE_SILENCE, ..problem })
        });
        of_routes.chain(of_edges).collect()
    }
}
