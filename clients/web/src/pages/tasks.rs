//! Tasks, and their failures.

use std::cmp::Reverse;

use weft_docker_types::json::{port, task::desired};
use weft_operations::{
    condition::{end_reason, has_failed, since},
    objects::is_running,
    usage::Query,
};
use weft_proto::{
    facts::task,
    v1::{Task, TaskState},
};

use super::draft::{Draft, ago, by_id, by_name, find};
use crate::{
    source::Snapshot,
    view::{Cell, text},
};

/// Number of failures on the pages of other things.
const RECENT: usize = 5;

pub(super) async fn table(page: &mut Draft<'_>, mut tasks: Vec<&Task>) {
    tasks.sort_by_key(|it| (task::state_of(it) > TaskState::Running, it.stuck.is_none()));
    let (cluster, part) = (page.cluster, page.part("Tasks", tasks));
    let query =
        Query::of_tasks(Vec::from_iter(part.items.iter().copied().filter(|it| is_running(it))));
    page.measured_table(part, query, |it| {
        let cells = vec![
            ("Name", by_id("tasks", &it.name, &it.id)),
            ("Node", node(it)),
            ("Image", image(it)),
            ("State", state(it)),
            ("Since", changed(cluster, it)),
            ("Reason", text(task::reason(it))),
        ];
        (&it.id, cells)
    })
    .await;
}

pub(super) async fn page(page: &mut Draft<'_>, name: &str) -> Option<()> {
    let cluster = page.cluster;
    let it = find(cluster.all.tasks.iter(), name, |it| [&it.name, &it.id])?;
    page.view.title = format!("Task {}", it.name);
    let exit_code = it.status.as_ref().and_then(|status| status.exit_code);
    let mut facts = vec![
        ("State", state(it)),
        ("Since", changed(cluster, it)),
        ("Desired state", text(desired(it.desired_state()))),
        ("Reason", text(task::reason(it)).bad_if(true)),
        ("Hint", text(it.stuck.as_ref().map_or("", |stuck| &stuck.hint))),
        ("Exit code", exit_code.map(text).unwrap_or_default()),
        ("Service", by_name("services", &it.service_name)),
        ("Node", node(it)),
        ("Image", image(it)),
        ("Ports", text(port::text(&it.ports))),
        ("ID", text(&it.id)),
    ];
    for on in &it.attachments {
        let addresses = text(format!("{}: {}", on.network_name, on.addresses.join(", ")));
        facts.push(("Addresses", addresses.to("networks", &on.network_name)));
    }
    page.facts(facts);
    page.charts(Query::of_tasks([it])).await;
    if !it.node_id.is_empty() {
        page.log("Log", &it.id);
    }
    Some(())
}

pub(super) fn failures_page(page: &mut Draft<'_>) {
    let failed = failed(&page.cluster.all.tasks);
    let last = failed.first().copied();
    failures(page, "Failures", failed);
    if let Some(last) = last {
        page.log(format!("Log of the last failure, {}", last.name), &last.id);
    }
}

pub(super) fn recent_failures<'a>(page: &mut Draft<'_>, tasks: impl IntoIterator<Item = &'a Task>) {
    failures(page, "Recent failures", failed(tasks).into_iter().take(RECENT).collect());
}

fn failed<'a>(tasks: impl IntoIterator<Item = &'a Task>) -> Vec<&'a Task> {
    let mut failed = Vec::from_iter(tasks.into_iter().filter(|it| has_failed(it)));
    failed.sort_by_key(|it| Reverse(since(it)));
    failed
}

fn failures(page: &mut Draft<'_>, title: &'static str, failed: Vec<&Task>) {
    let cluster = page.cluster;
    page.table(page.part(title, failed), |it| {
        vec![
            ("Task", by_id("tasks", &it.name, &it.id)),
            ("Node", node(it)),
            ("When", changed(cluster, it)),
            ("Reason", text(end_reason(it)).bad_if(true)),
        ]
    });
}

fn state(it: &Task) -> Cell {
    let word = task::pull_progress(it).unwrap_or(task::state(task::state_of(it)));
    text(word).bad_if(has_failed(it) || it.node_down || it.stuck.is_some())
}

fn changed(cluster: &Snapshot, it: &Task) -> Cell {
    ago(cluster, it.status.as_ref().and_then(|status| status.since.as_ref()))
}

fn node(it: &Task) -> Cell {
    by_id("nodes", &it.node_hostname, &it.node_id)
}

fn image(it: &Task) -> Cell {
    let Some(container) = &it.container else { return Cell::default() };
    let pin = container.image_pin.iter().filter(|_| !container.image.contains('@'));
    let mut ids = pin.flat_map(|pin| [&pin.digest].into_iter().chain(pin.platforms.values()));
    match ids.find_map(|id| id.strip_prefix("sha256:")) {
        Some(id) => text(format!("{}@{id:.12}", container.image)),
        None => text(&container.image),
    }
}
