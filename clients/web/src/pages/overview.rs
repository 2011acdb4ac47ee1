//! The first page: problems, updates, failures and a map.

use std::collections::BTreeMap;

use weft_operations::{objects::is_running, overview::Overview};

use super::{
    draft::{Draft, by_id, by_name},
    services, stacks, tasks,
};
use crate::{
    source::Snapshot,
    view::{Block, Finding, text},
};

/// Maximum number of boxes in a column of the map.
const BOXES: usize = 30;

pub(super) fn findings(cluster: &Snapshot) -> Vec<Finding> {
    let faults = cluster.overview.faults.iter().map(|fault| Finding::note(fault, "faults", ""));
    cluster.all.problems.iter().map(Finding::of).chain(faults).collect()
}

pub(super) fn page(page: &mut Draft<'_>) {
    let (cluster, all) = (page.cluster, &page.cluster.all);
    page.view.title = "Overview".to_owned();
    page.status("All nodes and services are healthy", findings(cluster));
    page.facts([
        ("Nodes", text(all.nodes.len()).to("nodes", "")),
        ("Stacks", text(stacks::all(cluster).count()).to("stacks", "")),
        ("Services", text(all.services.len()).to("services", "")),
        (
            "Running tasks",
            text(all.tasks.iter().filter(|it| is_running(it)).count()).to("tasks", ""),
        ),
        ("Routes", text(cluster.routes.routes.len()).to("routes", "")),
    ]);
    services::updates(page, &Vec::from_iter(services::all(cluster)));
    tasks::recent_failures(page, &all.tasks);
    page.add(map(&cluster.overview));
}

fn map(all: &Overview) -> Block {
    let networks = all.networks.iter().map(|it| {
        (&it.id, by_name("networks", &it.name), it.driver.rsplit(", ").next().unwrap_or(""))
    });
    let services = all.services.iter().map(|it| {
        (&it.id, by_name("services", &it.name).bad_if(it.problem.is_some()), it.replicas.as_str())
    });
    let nodes = all.nodes.iter().map(|it| {
        let is_cut = all.paths.iter().any(|path| !path.has_detour && path.nodes.contains(&it.id));
        let trouble = it.problem.as_ref().map(|_| it.state).or(is_cut.then_some("broken path"));
        (
            &it.id,
            by_id("nodes", &it.name, &it.id).bad_if(trouble.is_some()),
            trouble.unwrap_or(it.role),
        )
    });
    let mut addresses = BTreeMap::new();
    let columns = [
        ("Networks", Vec::from_iter(networks)),
        ("Services", services.collect()),
        ("Nodes", nodes.collect()),
    ];
    let columns = columns.map(|(title, mut boxes)| {
        let title = match boxes.len() {
            ..=BOXES => title.to_owned(),
            count => format!("{title} ({BOXES} of {count})"),
        };
        boxes.sort_by_key(|(_, cell, _)| !cell.bad);
        boxes.truncate(BOXES);
        addresses.extend(boxes.iter().filter_map(|(id, cell, _)| Some((*id, cell.to.clone()?))));
        (title, boxes.into_iter().map(|(_, cell, note)| (cell, note.to_owned())).collect())
    });
    let pairs = all.services.iter().flat_map(|it| {
        let networks = it.networks.iter().map(|network| [network, &it.id]);
        networks.chain(it.nodes.iter().map(|node| [&it.id, node]))
    });
    let lines =
        pairs.filter_map(|[a, b]| Some([addresses.get(a)?.clone(), addresses.get(b)?.clone()]));
    Block::Map { columns: columns.into(), lines: lines.collect(), bad_lines: Vec::new() }
}
