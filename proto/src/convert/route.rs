//! Routes of services.

use weft_model::spec::{Field, Invalid, Route, RouteTls};

use crate::v1;

pub fn spec(route: &Route) -> v1::RouteSpec {
    v1::RouteSpec {
        name: route.to_string(),
        port: route.port.into(),
        certificate: match &route.tls {
            RouteTls::Secret(name) => name.clone(),
            RouteTls::Acme | RouteTls::Off => String::new(),
        },
        no_tls: route.tls == RouteTls::Off,
    }
}

/// Parses routes, and sorts them: their order has no meaning.
pub fn specs_of(wire: &[v1::RouteSpec]) -> Result<Vec<Route>, Invalid> {
    let mut routes = wire.iter().map(spec_of).collect::<Result<Vec<_>, _>>()?;
    routes.sort_by_cached_key(Route::to_string);
    Ok(routes)
}

fn spec_of(wire: &v1::RouteSpec) -> Result<Route, Invalid> {
    let v1::RouteSpec { name, port, certificate, no_tls } = wire;
    let invalid = |reason| Invalid::new(Field::Route, name, reason);
    let port = u16::try_from(*port).ok().filter(|port| *port != 0);
    let port = port.ok_or_else(|| invalid("the port of the tasks must be from 1 to 65535"))?;
    let tls = match (certificate.as_str(), no_tls) {
        ("", false) => RouteTls::Acme,
        ("", true) => RouteTls::Off,
        (secret, false) => RouteTls::Secret(secret.to_owned()),
        (_, true) => return Err(invalid("has a certificate, but TLS is turned off")),
    };
    if !no_tls && name.to_ascii_lowercase().starts_with("http://") {
        return Err(invalid("begins with http://, but has TLS").hint(
            "leave out http://, or turn TLS off: --no-tls, or `tls: false` in a stack file",
        ));
    }
    let (host, path) = Route::split(name);
    Ok(Route { host, path, port, tls })
}
