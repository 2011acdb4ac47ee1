//! Services.

use weft_docker_types::{
    json::{port, schedule::Runs},
    text::size,
};
use weft_operations::{condition, overview, usage::Query};
use weft_proto::v1;

use super::{
    draft::{Draft, ago, by_name, find},
    routes, tasks, volumes,
};
use crate::{
    source::Snapshot,
    view::{Block, Cell, Finding, text},
};

/// Maximum number of tasks whose logs are merged.
const LOGS_MAX: usize = 100;

pub(super) type Service<'a> = (&'a v1::Service, &'a overview::Service);

pub(super) fn all(cluster: &Snapshot) -> impl Iterator<Item = Service<'_>> + Clone {
    cluster.all.services.iter().zip(&cluster.overview.services)
}

pub(super) fn stack(service: &v1::Service) -> &str {
    service.spec.as_ref().and_then(|spec| weft_model::stack::name(&spec.labels)).unwrap_or("")
}

pub(super) fn image(service: &v1::Service) -> &str {
    service.spec.as_ref().and_then(|spec| spec.container.as_ref()).map_or("", |it| &it.image)
}

pub(super) fn tasks_of<'a>(cluster: &'a Snapshot, services: &[Service<'_>]) -> Vec<&'a v1::Task> {
    services.iter().flat_map(|(it, _)| cluster.all.tasks_of(&it.id)).collect()
}

/// Returns what is worth knowing about services and their routes.
pub(super) fn findings(cluster: &Snapshot, services: &[Service<'_>]) -> Vec<Finding> {
    services
        .iter()
        .flat_map(|(service, _)| cluster.all.problems_of(&service.id))
        .map(Finding::of)
        .collect()
}

fn routes_of<'a>(cluster: &'a Snapshot, services: &[Service<'_>]) -> Vec<&'a v1::Route> {
    cluster.routes.routes.iter().filter(|route| includes(services, &route.service)).collect()
}

fn includes(services: &[Service<'_>], name: &str) -> bool {
    services.iter().any(|(_, it)| it.name == name)
}

/// Adds a bar for each update that is in progress or paused.
pub(super) fn updates(page: &mut Draft<'_>, services: &[Service<'_>]) {
    for (service, it) in services.iter().filter(|it| condition::unfinished_update(it.0).is_some()) {
        let tasks = page.cluster.all.tasks_of(&it.id);
        page.add(Block::Progress {
            subject: by_name("services", &it.name),
            text: condition::update_progress(service, &tasks, page.cluster.at),
            done: condition::updated_slots(service, &tasks),
            total: service.desired_tasks,
        });
    }
}

/// Adds the failures, routes and volumes of services.
pub(super) fn related(page: &mut Draft<'_>, services: &[Service<'_>]) {
    let cluster = page.cluster;
    tasks::recent_failures(page, tasks_of(cluster, services));
    routes::table(page, routes_of(cluster, services));
    volumes::bound(page, |binding| binding.services.iter().any(|name| includes(services, name)));
}

pub(super) async fn table(page: &mut Draft<'_>, mut services: Vec<Service<'_>>) {
    services.sort_by_key(|(_, it)| it.problem.is_none());
    let part = page.part("Services", services);
    let query = Query::of_services(tasks_of(page.cluster, &part.items));
    page.measured_table(part, query, |(service, it)| {
        let update = condition::unfinished_update(service).map(|it| it.state.replace('_', " "));
        let cells = vec![
            ("Name", by_name("services", &it.name).bad_if(it.problem.is_some())),
            ("Mode", text(it.mode)),
            ("Replicas", text(&it.replicas).bad_if(it.problem.is_some())),
            ("Update", text(update.unwrap_or_default())),
            ("Image", text(image(service))),
            ("Ports", text(port::text(&service.ports))),
        ];
        (&it.id, cells)
    })
    .await;
}

pub(super) async fn page(page: &mut Draft<'_>, name: &str) -> Option<()> {
    let cluster = page.cluster;
    let service @ (_, it) = find(all(cluster), name, |(_, it)| [&it.name, &it.id])?;
    let tasks = cluster.all.tasks_of(&it.id);
    page.view.title = format!("Service {}", it.name);
    let state = if it.nodes.is_empty() { "No task runs, as intended" } else { "Healthy" };
    page.status(state, findings(cluster, &[service]));
    updates(page, &[service]);
    page.facts(facts(cluster, service));
    page.charts(Query::of_services(tasks.clone())).await;
    tasks::table(page, tasks.clone()).await;
    related(page, &[service]);
    match tasks.len() {
        ..=LOGS_MAX => page.log("Log", &it.id),
        _ => page.note(format!("With more than {LOGS_MAX} tasks, logs are on the tasks' pages.")),
    }
    Some(())
}

fn facts(cluster: &Snapshot, (service, it): Service<'_>) -> Vec<(&'static str, Cell)> {
    let spec = service.spec.clone().unwrap_or_default();
    let limits = spec.container.and_then(|container| container.limits).unwrap_or_default();
    let reserved = spec.reservations.unwrap_or_default();
    let mut facts = vec![
        ("Image", text(image(service))),
        ("Replicas", text(format!("{}, {}", it.replicas, it.mode))),
        ("Stack", by_name("stacks", stack(service))),
        ("Ports", text(port::text(&service.ports))),
        ("Limits", resources(limits.nano_cpus, limits.memory_bytes)),
        ("Reservations", resources(reserved.nano_cpus, reserved.memory_bytes)),
        ("Changed", ago(cluster, service.meta.as_ref().and_then(|meta| meta.updated_at.as_ref()))),
        ("Schedule", text(spec.schedule.unwrap_or_default().cron)),
    ];
    if let Some(runs) = Runs::local(service) {
        facts.extend([("Last run", text(runs.last_text())), ("Next run", text(runs.next))]);
    }
    let networks = cluster.overview.networks.iter().filter(|on| it.networks.contains(&on.id));
    facts.extend(networks.map(|on| ("Networks", by_name("networks", &on.name))));
    facts
}

pub(super) fn resources(nano_cpus: u64, memory: u64) -> Cell {
    let cpus = (nano_cpus > 0).then(|| format!("{} CPU", nano_cpus as f64 / 1e9));
    let memory = (memory > 0).then(|| size::binary(memory));
    text(Vec::from_iter(cpus.into_iter().chain(memory)).join(", "))
}
