//! Stacks.

use std::collections::BTreeMap;

use weft_operations::usage::Query;

use super::{
    draft::{Draft, by_name},
    services::{self, Service},
};
use crate::{source::Snapshot, view::text};

type Stack<'a> = (&'a str, Vec<Service<'a>>);

pub(super) fn all(cluster: &Snapshot) -> impl Iterator<Item = Stack<'_>> {
    let mut stacks = BTreeMap::<_, Vec<_>>::new();
    for service in services::all(cluster) {
        stacks.entry(services::stack(service.0)).or_default().push(service);
    }
    stacks.remove("");
    stacks.into_iter()
}

pub(super) fn table(page: &mut Draft<'_>, mut stacks: Vec<Stack<'_>>) {
    let cluster = page.cluster;
    let problems = |stack: &Stack<'_>| {
        services::findings(cluster, &stack.1).iter().filter(|it| it.what.bad).count()
    };
    stacks.sort_by_cached_key(|stack| problems(stack) == 0);
    page.table(page.part("Stacks", stacks), |stack @ (name, services)| {
        let problems = problems(stack);
        vec![
            ("Name", by_name("stacks", name).bad_if(problems > 0)),
            ("Services", text(services.len())),
            ("Running tasks", text(services.iter().map(|it| it.0.running_tasks).sum::<u32>())),
            ("Problems", text(problems).bad_if(problems > 0)),
        ]
    });
}

pub(super) async fn page(page: &mut Draft<'_>, wanted: &str) -> Option<()> {
    let cluster = page.cluster;
    let (name, members) = all(cluster)
        .filter(|(name, _)| name.eq_ignore_ascii_case(wanted))
        .max_by_key(|(name, _)| *name == wanted)?;
    page.view.title = format!("Stack {name}");
    page.status("All services are healthy", services::findings(cluster, &members));
    services::updates(page, &members);
    page.charts(Query::of_services(services::tasks_of(cluster, &members))).await;
    services::table(page, members.clone()).await;
    super::record::releases(page, name).await;
    services::related(page, &members);
    Some(())
}
