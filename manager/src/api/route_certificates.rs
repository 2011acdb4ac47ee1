//! The certificates of routes in the API: checks of those in secrets, and the state of all.

use weft_model::{
    Service, State, Time,
    acme::LETS_ENCRYPT,
    secret::{Secret, SecretData},
    spec::{Field, Invalid, Route, RouteTls, ServiceSpec},
};
use weft_proto::{convert::value::timestamp, v1};

use crate::https::pem::Leaf;

/// Checks the secrets of a service's routes. The state refuses missing ones.
pub(super) fn check_service(state: &State, spec: &ServiceSpec) -> Result<(), Invalid> {
    spec.routes.iter().try_for_each(|route| {
        match (&route.tls, state.served_certificate(&route.host, &route.tls)) {
            (RouteTls::Secret(name), Some(data)) => check(route, name, data),
            _ => Ok(()),
        }
    })
}

/// Checks a new content of a secret against the routes of the `selected` services.
pub(super) fn check_content(
    state: &State,
    secret: &Secret,
    data: &SecretData,
    selected: impl Fn(&Service) -> bool,
) -> Result<(), Invalid> {
    let name = &secret.spec.name;
    let mut users = state.routes().filter(|(service, route)| {
        route.uses_secret(name) && secret.is_certificate_of(&service.spec) && selected(service)
    });
    users.try_for_each(|(_, route)| check(route, name, data))
}

fn check(route: &Route, secret: &str, data: &SecretData) -> Result<(), Invalid> {
    Leaf::serving(data, &route.host).map(drop).map_err(|why| {
        Invalid::new(Field::Route, route, format!("secret {secret} {why}"))
            .hint("the secret needs the host's certificate, its chain and its key, as from: cat fullchain.pem key.pem")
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

pub(super) fn served(state: &State, host: &str, tls: &RouteTls) -> Option<Leaf> {
    Leaf::of(state.served_certificate(host, tls)?).ok()
}

pub(super) fn to_wire(
    state: &State,
    host: &str,
    tls: &RouteTls,
    now: Time,
) -> v1::RouteCertificate {
    let mut wire = v1::RouteCertificate::default();
    if let Some(leaf) = served(state, host, tls) {
        (wire.issuer, wire.expires) = (leaf.issuer, Some(timestamp(leaf.expires)));
    }
    if let RouteTls::Secret(name) = tls {
        wire.secret.clone_from(name);
    } else if let Some(record) = state.host_certificate(host) {
        let directory = state.acme_directory();
        let next = record.due(directory).max(record.next_order(directory));
        wire.next_order = (next > now && record.order.is_none()).then(|| timestamp(next));
        wire.problem.clone_from(&record.problem);
    }
    wire
}
