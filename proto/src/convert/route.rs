//! Routes of services.

use std::ops::AddAssign;

use ipnet::IpNet;
use weft_model::spec::{Field, Invalid, PREFIXES_MAX, Route, RouteTls, rules::prefix};

use super::value;
use crate::v1;

/// Status of a request whose client left before the answer, as in the logs of nginx.
pub const ABANDONED: u32 = 499;

pub fn spec(route: &Route) -> v1::RouteSpec {
    v1::RouteSpec {
        name: route.to_string(),
        port: route.port.into(),
        certificate: match &route.tls {
            RouteTls::Secret(name) => name.clone(),
            RouteTls::Acme | RouteTls::Off => String::new(),
        },
        no_tls: route.tls == RouteTls::Off,
        redirect: route.redirect.clone(),
        allow: route.allow.iter().map(ToString::to_string).collect(),
        basic_auth: route.basic_auth.clone(),
        timeout: route.timeout.map(value::duration),
    }
}

/// Parses routes, and sorts them: their order has no meaning.
pub fn specs_of(wire: &[v1::RouteSpec]) -> Result<Vec<Route>, Invalid> {
    let mut routes = wire.iter().map(spec_of).collect::<Result<Vec<_>, _>>()?;
    routes.sort_by_cached_key(Route::to_string);
    Ok(routes)
}

fn spec_of(wire: &v1::RouteSpec) -> Result<Route, Invalid> {
    let v1::RouteSpec { name, port, certificate, no_tls, redirect, allow, basic_auth, timeout } =
        wire;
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
    let (redirect, allow) =
        (redirect.trim_end_matches('/').to_owned(), prefixes(Field::Route, allow)?);
    let timeout = value::span(Field::Route, timeout.as_ref())?.filter(|span| !span.is_zero());
    Ok(Route { host, path, port, tls, redirect, allow, basic_auth: basic_auth.clone(), timeout })
}

/// Parses addresses and CIDRs.
pub(super) fn prefixes(field: Field, texts: &[String]) -> Result<Vec<IpNet>, Invalid> {
    if let Some(text) = texts.get(PREFIXES_MAX) {
        return Err(Invalid::new(field, text, format!("at most {PREFIXES_MAX} networks")));
    }
    let parse = |text: &str| {
        let invalid = |reason| Invalid::new(field.clone(), text, reason);
        let net = prefix(text)
            .ok_or_else(|| invalid("is no address or CIDR").hint("write it like 192.0.2.0/24"))?;
        if net != net.trunc() {
            let hint =
                format!("write {} for all of it, or {} for one address", net.trunc(), net.addr());
            return Err(invalid("is an address within a network").hint(hint));
        }
        Ok(net)
    };
    texts.iter().map(|text| parse(text.trim())).collect()
}

impl AddAssign for v1::RequestCounts {
    fn add_assign(&mut self, other: Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.client_errors = self.client_errors.saturating_add(other.client_errors);
        self.errors = self.errors.saturating_add(other.errors);
    }
}

impl v1::RequestCounts {
    pub fn error_ratio(&self) -> f64 {
        self.errors as f64 / self.requests.max(1) as f64
    }
}

impl AddAssign for v1::RouteStats {
    fn add_assign(&mut self, other: Self) {
        *self.recent.get_or_insert_default() += other.recent.unwrap_or_default();
        *self.total.get_or_insert_default() += other.total.unwrap_or_default();
        self.requests_per_second += other.requests_per_second;
        self.abandoned = self.abandoned.saturating_add(other.abandoned);
        self.waiting = self.waiting.saturating_add(other.waiting);
        for (bound, count) in other.times {
            let sum = self.times.entry(bound).or_default();
            *sum = sum.saturating_add(count);
        }
        other.tasks.into_iter().for_each(|(task, it)| *self.tasks.entry(task).or_default() += it);
    }
}
