//! Routes and their certificates.

use weft_operations::{
    problems::is_present,
    routes::{certificate_text, figures, target_text, unanswered},
};
use weft_proto::v1::Route;

use super::draft::Draft;
use crate::{source::Snapshot, view::text};

fn has_problem(cluster: &Snapshot, route: &Route, causes: &[&str]) -> bool {
    cluster
        .all
        .problems
        .iter()
        .filter(|problem| problem.kind == "route" && is_present(problem))
        .any(|problem| {
            causes.contains(&problem.cause.as_str())
                && route.spec.as_ref().is_some_and(|spec| spec.name == problem.name)
        })
}

pub(super) fn table(page: &mut Draft<'_>, mut routes: Vec<&Route>) {
    let cluster = page.cluster;
    if !routes.is_empty() {
        cluster.routes.notices.iter().for_each(|notice| page.note(notice));
    }
    routes.sort_by_cached_key(|route| !has_problem(cluster, route, &["requests", "certificate"]));
    page.table(page.part("Routes", routes), |route| {
        let [rate, _, errors, median, slow] = figures(route);
        let [abandoned, waiting] = unanswered(route);
        let certificate = text(certificate_text(route.certificate.as_ref(), cluster.at));
        vec![
            ("Route", text(&route.url)),
            ("Target", text(target_text(route)).to("services", &route.service)),
            ("Requests", text(rate)),
            ("5xx", text(errors).bad_if(has_problem(cluster, route, &["requests"]))),
            ("Given up", text(abandoned)),
            ("Waiting", text(waiting)),
            ("P50", text(median)),
            ("P99", text(slow)),
            ("Certificate", certificate.bad_if(has_problem(cluster, route, &["certificate"]))),
            ("Issuer", text(route.certificate.as_ref().map_or("", |it| &it.issuer))),
        ]
    });
}
