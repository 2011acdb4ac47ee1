//! Routes and their certificates.

use weft_docker_types::text::time::timestamp;
use weft_operations::{overview::Problem, routes::certificate_text};
use weft_proto::v1::Route;

use super::draft::Draft;
use crate::{
    source::Snapshot,
    view::{Finding, text},
};

/// Returns a problem if the certificate has expired, or cannot be ordered.
pub(super) fn finding(cluster: &Snapshot, route: &Route) -> Option<Finding> {
    let certificate = route.certificate.as_ref().filter(|it| {
        !it.problem.is_empty()
            || it.expires.as_ref().and_then(timestamp).is_some_and(|end| end <= cluster.at)
    })?;
    let text = format!(
        "certificate of {}: {}",
        route.url,
        certificate_text(Some(certificate), cluster.at)
    );
    Some(Finding::problem(&Problem { text, hint: "weft route ls".to_owned() }, "routes", ""))
}

pub(super) fn table(page: &mut Draft<'_>, mut routes: Vec<&Route>) {
    let cluster = page.cluster;
    if !routes.is_empty() {
        cluster.routes.notices.iter().for_each(|notice| page.note(notice));
    }
    routes.sort_by_cached_key(|route| finding(cluster, route).is_none());
    page.table(page.part("Routes", routes), |route| {
        let port = route.spec.as_ref().map_or(0, |spec| spec.port);
        let certificate = text(certificate_text(route.certificate.as_ref(), cluster.at));
        vec![
            ("Route", text(&route.url)),
            ("Target", text(format!("{}:{port}", route.service)).to("services", &route.service)),
            ("Certificate", certificate.bad_if(finding(cluster, route).is_some())),
            ("Issuer", text(route.certificate.as_ref().map_or("", |it| &it.issuer))),
        ]
    });
}
