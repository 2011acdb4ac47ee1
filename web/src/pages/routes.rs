//! Routes and their certificates.

use weft_operations::{
    condition::Condition,
    overview::Problem,
    routes::{certificate_condition, certificate_text, condition, failure, figures, target_text},
};
use weft_proto::v1::Route;

use super::draft::Draft;
use crate::{
    source::Snapshot,
    view::{Finding, text},
};

pub(super) fn finding(cluster: &Snapshot, route: &Route) -> Option<Finding> {
    let Condition { text, hint, .. } = condition(route, cluster.at)?;
    Some(Finding::problem(&Problem { text, hint }, "routes", ""))
}

pub(super) fn table(page: &mut Draft<'_>, mut routes: Vec<&Route>) {
    let cluster = page.cluster;
    if !routes.is_empty() {
        cluster.routes.notices.iter().for_each(|notice| page.note(notice));
    }
    routes.sort_by_cached_key(|route| finding(cluster, route).is_none());
    page.table(page.part("Routes", routes), |route| {
        let [rate, _, errors, median, slow] = figures(route);
        let certificate = text(certificate_text(route.certificate.as_ref(), cluster.at));
        vec![
            ("Route", text(&route.url)),
            ("Target", text(target_text(route)).to("services", &route.service)),
            ("Requests", text(rate)),
            ("5xx", text(errors).bad_if(failure(route).is_some())),
            ("P50", text(median)),
            ("P99", text(slow)),
            ("Certificate", certificate.bad_if(certificate_condition(route, cluster.at).is_some())),
            ("Issuer", text(route.certificate.as_ref().map_or("", |it| &it.issuer))),
        ]
    });
}
