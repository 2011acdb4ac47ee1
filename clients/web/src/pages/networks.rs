//! Networks.

use weft_operations::overview::Network;

use super::{
    draft::{Draft, by_name, find},
    services,
};
use crate::view::{Cell, text};

pub(super) fn table(page: &mut Draft<'_>, networks: Vec<&Network>) {
    page.table(page.part("Networks", networks), |it| {
        [("Name", by_name("networks", &it.name))].into_iter().chain(facts(it)).collect()
    });
}

pub(super) async fn page(page: &mut Draft<'_>, name: &str) -> Option<()> {
    let cluster = page.cluster;
    let it = find(cluster.overview.networks.iter(), name, |it| [&it.name, &it.id])?;
    page.view.title = format!("Network {}", it.name);
    page.facts(facts(it));
    let members =
        services::all(cluster).filter(|(_, service)| service.networks.contains(&it.id)).collect();
    services::table(page, members).await;
    Some(())
}

fn facts(it: &Network) -> [(&'static str, Cell); 3] {
    [("Driver", text(&it.driver)), ("Subnets", text(&it.subnets)), ("Tasks", text(it.tasks))]
}
