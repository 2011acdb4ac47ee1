//! The certificates of routes in the API: checks of those in secrets, and the state of all.

use tonic::{Code, Status};
use weft_model::{
    Command, Service, State, Time,
    acme::LETS_ENCRYPT,
    secret::SecretData,
    spec::{Field, Invalid, Route, RouteTls, ServiceSpec},
    stack,
    team::Right,
};
use weft_proto::{
    convert::{
        status::{hinted, invalid},
        value::timestamp,
    },
    v1,
};

use crate::https::pem::Leaf;

/// Checks the certificates that a command would give to routes.
pub(super) fn check_command(state: &State, command: &Command, now: Time) -> Result<(), Status> {
    match command {
        Command::CreateService { spec, .. } | Command::UpdateService { spec, .. } => {
            check_service(state, state, spec, now)
        }
        Command::UpdateSecret { id, data: Some(data), .. } => {
            let Some(secret) = state.secret(*id) else { return Ok(()) };
            let name = &secret.spec.name;
            for (_, route) in state.routes().filter(|(it, _)| secret.is_used_by_routes(&it.spec)) {
                if route.uses_secret(name) {
                    check(state, route, name, data, now)?;
                }
                if route.basic_auth.eq_ignore_ascii_case(name) {
                    check_logins(route, data)?;
                }
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Checks the routes of a service with the secrets of `after`. The state refuses missing ones.
pub(super) fn check_service(
    before: &State,
    after: &State,
    spec: &ServiceSpec,
    now: Time,
) -> Result<(), Status> {
    spec.routes.iter().try_for_each(|route| {
        let has_proxy =
            after.cluster().is_some_and(|cluster| !cluster.spec.trusted_proxies.is_empty());
        if route.needs_https_proxy() && !has_proxy && !before.routes().any(|(_, old)| old == route)
        {
            let hint = "turn TLS on, or name the proxy that ends it: \
                        weft cluster update --trusted-proxy CIDR";
            let error = Invalid::new(Field::Route, route, "would send passwords in the clear");
            return Err(invalid(&error.hint(hint)));
        }
        check_takeover(before, route)?;
        after.route_secret(&route.basic_auth).map_or(Ok(()), |it| check_logins(route, &it.data))?;
        match (&route.tls, after.served_certificate(&route.host, &route.tls)) {
            (RouteTls::Secret(name), Some(data)) => check(before, route, name, data, now),
            _ => Ok(()),
        }
    })
}

/// Refuses a user's secret that would replace the one with which another stack serves the host.
fn check_takeover(before: &State, route: &Route) -> Result<(), Status> {
    let Some(grant) = before.grant() else { return Ok(()) };
    let of_host = || before.routes().filter(|(_, other)| other.host == route.host);
    let Some(served @ RouteTls::Secret(_)) = of_host().map(|(_, other)| &other.tls).min() else {
        return Ok(());
    };
    let is_foreign = of_host().any(|(service, other)| {
        other.tls == *served && !grant.allows(Right::Deploy, stack::name(&service.spec.labels))
    });
    if is_foreign && route.tls < *served {
        let message = format!("route {route} would replace another stack's certificate");
        let hint = "leave out the certificate: all routes of a host share one";
        return Err(hinted(Code::PermissionDenied, message, Some(hint)));
    }
    Ok(())
}

/// Gives the routes of an earlier spec their present certificates, where clients would refuse their own.
/// Returns a notice for each.
pub(super) fn keep_working(state: &State, earlier: &mut ServiceSpec, now: Time) -> Vec<String> {
    let mut notices = Vec::new();
    for route in &mut earlier.routes {
        let Ok((_, present)) = state.route(&route.to_string()) else { continue };
        let [own, working] = [&route.tls, &present.tls].map(|tls| served(state, &route.host, tls));
        if let Some(why) = own.zip(working).and_then(|(own, working)| own.worse_than(&working, now))
        {
            notices.push(format!(
                "route {route} keeps its present certificate: the earlier one {why}"
            ));
            route.tls.clone_from(&present.tls);
        }
    }
    notices
}

fn check_logins(route: &Route, data: &SecretData) -> Result<(), Status> {
    data.logins().map(drop).map_err(|why| {
        let error = Invalid::new(Field::Route, route, format!("secret {} {why}", route.basic_auth));
        invalid(&error.hint("write one USER:PASSWORD on each line; the nodes get only hashes"))
    })
}

/// Refuses a content that an edge cannot serve, or that would take a working host down.
fn check(
    before: &State,
    route: &Route,
    secret: &str,
    data: &SecretData,
    now: Time,
) -> Result<(), Status> {
    let host = &route.host;
    let origins = || before.routes().filter(|(_, it)| it.host == *host).map(|(_, it)| &it.tls);
    // A certificate that stays must not block other changes of its service.
    if before.served_certificate(host, &route.tls) == Some(data)
        && origins().any(|it| *it == route.tls)
    {
        return Ok(());
    }
    let refusal = |why: String| {
        invalid(&Invalid::new(Field::Route, route, format!("secret {secret} {why}"))
            .hint("the secret needs the host's valid certificate, its chain and its key, as from: cat fullchain.pem key.pem"))
    };
    let leaf = Leaf::serving(data, host).map_err(refusal)?;
    let present = origins().min().and_then(|tls| served(before, host, tls));
    present.and_then(|it| leaf.worse_than(&it, now)).map_or(Ok(()), |why| Err(refusal(why)))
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
