//! The guard that reads the secrets of routes: an edge must be able to use them.

use weft_manager_controller::guards::{Origin, Refusal};
use weft_model::{
    State, Time,
    secret::SecretData,
    spec::{Field, Invalid, Route, RouteTls},
};

use crate::https::pem::Leaf;

pub(super) fn check(
    before: &State,
    after: &State,
    now: Time,
    origin: &Origin,
) -> Result<(), Box<Refusal>> {
    let has_new_secrets = !before.changed_secrets(after).is_empty();
    let changed = before.changed_services(after);
    let services = match has_new_secrets {
        true => Vec::from_iter(after.publishing_services()),
        false => changed.iter().filter_map(|pair| pair.new).collect(),
    };
    // A rollback keeps the present certificate where the earlier one is worse.
    for spec in services.iter().map(|service| &service.spec).filter(|_| *origin != Origin::History)
    {
        for route in &spec.routes {
            check_route(before, after, route, now)
                .map_err(|invalid| Refusal::of_service(&spec.name, invalid.into()))?;
        }
    }
    Ok(())
}

fn check_route(before: &State, after: &State, route: &Route, now: Time) -> Result<(), Invalid> {
    if let Some(Err(why)) = after.route_secret(&route.basic_auth).map(|it| it.data.logins()) {
        let error = Invalid::new(Field::Route, route, format!("secret {} {why}", route.basic_auth));
        return Err(error.hint("write one USER:PASSWORD on each line; the nodes get only hashes"));
    }
    match (&route.tls, after.served_certificate(&route.host, &route.tls)) {
        (RouteTls::Secret(name), Some(data)) => check_content(before, route, data, now).map_err(|why| {
            Invalid::new(Field::Route, route, format!("secret {name} {why}")).hint(
                "the secret needs the host's valid certificate, its chain and its key, as from: cat fullchain.pem key.pem",
            )
        }),
        _ => Ok(()),
    }
}

/// Refuses a content that an edge cannot serve, or that would take a working host down.
fn check_content(
    before: &State,
    route: &Route,
    data: &SecretData,
    now: Time,
) -> Result<(), String> {
    let host = &route.host;
    let origins = || before.routes().filter(|(_, it)| it.host == *host).map(|(_, it)| &it.tls);
    // A certificate that stays must not block other changes of its service.
    if before.served_certificate(host, &route.tls) == Some(data)
        && origins().any(|it| *it == route.tls)
    {
        return Ok(());
    }
    let leaf = Leaf::serving(data, host)?;
    let present = origins().min().and_then(|tls| served(before, host, tls));
    present.and_then(|it| leaf.worse_than(&it, now)).map_or(Ok(()), Err)
}

pub(crate) fn served(state: &State, host: &str, tls: &RouteTls) -> Option<Leaf> {
    Leaf::of(state.served_certificate(host, tls)?).ok()
}
