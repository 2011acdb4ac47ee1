//! A host has one certificate, and no password travels in clear.

use weft_model::{
    Rejected, Service,
    spec::{Field, Invalid, Route, RouteTls},
};

use super::{Change, Origin, Permission, Refusal};

pub(super) fn check(change: &Change<'_>) -> Result<(), Box<Refusal>> {
    for pair in change.before.changed_services(change.after) {
        let Some(service) = pair.new else { continue };
        let is_new = |route: &&Route| pair.old.is_none_or(|old| !old.spec.routes.contains(route));
        for route in service.spec.routes.iter().filter(is_new) {
            let former = change.before.route(&route.to_string()).ok().map(|(_, former)| former);
            if former.is_none_or(|former| !former.needs_https_proxy()) {
                check_password(change, service, route)?;
            }
            if former.is_none_or(|former| former.tls != route.tls) {
                check_certificate(change, service, route)?;
            }
        }
    }
    Ok(())
}

fn check_password(change: &Change<'_>, of: &Service, route: &Route) -> Result<(), Box<Refusal>> {
    let has_proxy = change.after.cluster().is_some_and(|it| !it.spec.trusted_proxies.is_empty());
    if !route.needs_https_proxy() || has_proxy {
        return Ok(());
    }
    let hint =
        "turn TLS on, or name the proxy that ends it: weft cluster update --trusted-proxy CIDR";
    let error = Invalid::new(Field::Route, route, "would send passwords in the clear").hint(hint);
    Err(Refusal::of_service(&of.spec.name, error.into()))
}

/// Refuses a secret that would take the place of the certificate of the host's other routes, or that
/// would not be used.
fn check_certificate(change: &Change<'_>, of: &Service, route: &Route) -> Result<(), Box<Refusal>> {
    let Change { before, after, consent } = change;
    let RouteTls::Secret(secret) = &route.tls else { return Ok(()) };
    let own = after.served_certificate(&route.host, &route.tls);
    let had_secret = matches!(before.routed_hosts().get(&*route.host), Some(RouteTls::Secret(_)));
    let is_meant = |holder: &str| match &consent.origin {
        Origin::Written(together) => together.contains(holder),
        Origin::History => true,
    };
    for (holder, other) in after.routes().filter(|(_, other)| other.host == route.host) {
        let has = match &other.tls {
            RouteTls::Secret(name) if after.served_certificate(&other.host, &other.tls) != own => {
                format!("the certificate in secret {name}")
            }
            RouteTls::Acme
                if !had_secret
                    && before.route(&other.to_string()).is_ok()
                    && !is_meant(holder.name)
                    && !consent.allows(Permission::ReplaceCertificates) =>
            {
                "an ordered certificate".to_owned()
            }
            RouteTls::Secret(_) | RouteTls::Acme | RouteTls::Off => continue,
        };
        let change = match holder.service {
            Some(_) => format!(
                "change it for the whole host: weft route create --replace --certificate {secret} \
                 {other} {}:{}",
                holder.name, other.port
            ),
            None => format!("remove that route: weft route rm {other}"),
        };
        let rejected = Rejected::Forbidden {
            what: format!("route {route} cannot have the certificate in secret {secret}"),
            why: format!("a host has one certificate, and route {other} has {has}"),
            hint: format!("leave the certificate out to share that one, or {change}"),
        };
        return Err(Refusal::of_service(&of.spec.name, rejected));
    }
    Ok(())
}
