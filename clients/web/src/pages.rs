//! The pages, with one module for each kind of object. None shows variables, commands or labels,
//! because a manager serves them without authentication.

mod draft;
mod faults;
mod flows;
mod links;
mod networks;
mod nodes;
mod overview;
mod record;
mod routes;
mod search;
mod services;
mod stacks;
mod tasks;
mod volumes;

use crate::{
    address::Address,
    source::{Snapshot, Source},
    view::View,
};
use draft::Draft;

pub(crate) async fn build(
    source: &Source,
    cluster: &Snapshot,
    address: &Address,
    shows_logs: bool,
) -> View {
    let view = View {
        title: weft_docker_types::json::node::capitalize(&address.kind),
        at: Some(cluster.at),
        problems: overview::findings(cluster).iter().filter(|it| it.what.bad).count(),
        ..View::default()
    };
    let mut page = Draft { source, cluster, address, shows_logs, view };
    if fill(&mut page).await.is_none() {
        page.view.title = "Not found".to_owned();
        page.note(format!("There is nothing at {address}. It may have been removed."));
    }
    page.view
}

/// Returns `None` if there is no such page.
async fn fill(page: &mut Draft<'_>) -> Option<()> {
    let (cluster, address) = (page.cluster, page.address);
    match (address.kind.as_str(), address.name.as_str()) {
        ("", "") => overview::page(page),
        ("stacks", "") => stacks::table(page, stacks::all(cluster).collect()),
        ("stacks", name) => stacks::page(page, name).await?,
        ("services", "") => services::table(page, services::all(cluster).collect()).await,
        ("services", name) => services::page(page, name).await?,
        ("tasks", "") => tasks::table(page, cluster.all.tasks.iter().collect()).await,
        ("tasks", name) => tasks::page(page, name).await?,
        ("failures", "") => tasks::failures_page(page),
        ("nodes", "") => nodes::table(page, nodes::all(cluster).collect()).await,
        ("nodes", name) => nodes::page(page, name).await?,
        ("flows", stack) => flows::page(page, stack).await,
        ("audit", _) => record::audit(page).await,
        ("links", "") => links::page(page).await,
        ("networks", "") => networks::table(page, cluster.overview.networks.iter().collect()),
        ("networks", name) => networks::page(page, name).await?,
        ("routes", "") => routes::table(page, cluster.routes.routes.iter().collect()),
        ("volumes", "") => volumes::page(page).await,
        ("faults", "") => faults::page(page),
        ("search", "") => search::page(page).await,
        _ => return None,
    }
    if page.view.blocks.is_empty() && !page.view.loading {
        page.note("There are none.");
    }
    Some(())
}
