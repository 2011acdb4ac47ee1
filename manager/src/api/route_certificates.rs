//! The state of the certificates of routes, for the API.

use weft_model::{
    Service, State, Time,
    acme::LETS_ENCRYPT,
    spec::{Route, RouteTls, ServiceSpec},
};
use weft_proto::{convert::value::timestamp, v1};

use crate::{admit::certificates::served, https::pem::Leaf};

/// Gives the routes of an earlier spec their present certificates, where clients would refuse their own,
/// or other routes of the host have the present one.
/// Returns a notice for each.
pub(super) fn keep_working(state: &State, earlier: &mut ServiceSpec, now: Time) -> Vec<String> {
    let mut notices = Vec::new();
    for route in &mut earlier.routes {
        let Ok((_, present)) = state.route(&route.to_string()) else { continue };
        let [own, working] = [&route.tls, &present.tls].map(|tls| served(state, &route.host, tls));
        let is_of_others = state.routes().any(|(service, other)| {
            service.name != earlier.name && other.host == route.host && other.tls == present.tls
        });
        let why = own.zip(working).and_then(|(own, working)| {
            let differs = is_of_others && own.der != working.der;
            own.worse_than(&working, now).or(differs.then(|| "is not that of its host".to_owned()))
        });
        if let Some(why) = why {
            notices.push(format!(
                "route {route} keeps its present certificate: the earlier one {why}"
            ));
            route.tls.clone_from(&present.tls);
        }
    }
    notices
}

/// Returns why clients refuse the certificate that a host has in a secret.
fn problem(state: &State, host: &str, tls: &RouteTls, now: Time) -> Option<String> {
    let RouteTls::Secret(name) = tls else { return None };
    // After a rollback, the secret may have any content.
    let leaf = Leaf::of(state.served_certificate(host, tls)?).and_then(|it| it.for_host(host));
    leaf.map_or_else(Some, |leaf| leaf.flaw(now)).map(|why| format!("secret {name} {why}"))
}

pub(super) fn notices(state: &State, service: &Service, now: Time) -> Vec<String> {
    let notice =
        |it: &Route| Some(format!("route {it}: {}", problem(state, &it.host, &it.tls, now)?));
    let routes = || service.spec.routes.iter();
    routes().filter_map(notice).chain(routes().filter_map(|route| unused(state, route))).collect()
}

/// Returns a notice if the host of a route is served with another secret than the route names.
fn unused(state: &State, route: &Route) -> Option<String> {
    let RouteTls::Secret(own) = &route.tls else { return None };
    let of_host = state.routes().map(|(_, other)| other).filter(|other| other.host == route.host);
    let first = of_host.min_by_key(|other| &other.tls)?;
    let [named, served] = [route, first].map(|it| state.served_certificate(&it.host, &it.tls));
    (named != served).then(|| {
        format!(
            "route {route}: secret {own} is not used, because its host has the certificate of route \
             {first}; give all routes of a host the same"
        )
    })
}

/// Returns whether a route of the service needs a certificate by ACME.
pub(super) fn are_ordered(service: &Service) -> bool {
    service.spec.routes.iter().any(|route| route.tls == RouteTls::Acme)
}

/// Returns the notice about the terms of the authority, until the cluster has an account.
pub(super) fn terms(state: &State) -> Option<String> {
    state.acme_key().is_none().then(|| match state.acme_directory() {
        LETS_ENCRYPT => "by ordering certificates from Let's Encrypt, you accept its terms: \
                         https://letsencrypt.org/repository/"
            .to_owned(),
        other => format!("by ordering certificates, you accept the terms that {other} names"),
    })
}

pub(super) fn to_wire(
    state: &State,
    host: &str,
    tls: &RouteTls,
    now: Time,
) -> v1::RouteCertificate {
    let mut wire = v1::RouteCertificate::default();
    if let Some(leaf) = served(state, host, tls) {
        wire.begins = Some(timestamp(leaf.begins));
        (wire.issuer, wire.expires) = (leaf.issuer, Some(timestamp(leaf.expires)));
    }
    if let RouteTls::Secret(name) = tls {
        wire.secret.clone_from(name);
        wire.problem = problem(state, host, tls, now).unwrap_or_default();
    } else if let Some(record) = state.host_certificate(host) {
        let directory = state.acme_directory();
        let next = record.due(directory).max(record.next_order(directory));
        wire.next_order = (next > now && record.order.is_none()).then(|| timestamp(next));
        wire.problem.clone_from(&record.problem);
    }
    wire
}
