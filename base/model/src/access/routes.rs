//! Access of visitors to routes.

use std::collections::BTreeSet;

use ipnet::IpNet;

use super::{Guard, Opening, predecessors, some_of};
use crate::{
    Service, State,
    spec::{Route, ServiceSpec},
    state::RouteTarget,
};

/// Returns the route that the edge chooses among `all` for the name of `wanted`.
fn serving<'a, T>(all: &'a [(T, &'a Route)], wanted: &Route) -> Option<&'a (T, &'a Route)> {
    let is_named = all.iter().any(|(_, route)| route.host == wanted.host);
    let host = if is_named { wanted.host.clone() } else { wanted.wildcard()? };
    all.iter()
        .filter(|(_, route)| route.host == host && covers(route, wanted))
        .max_by_key(|(_, route)| route.path.len())
}

/// Returns whether another service would get the requests of a route without it.
pub(crate) fn has_route_above(state: &State, service: &Service, route: &Route) -> bool {
    let others = Vec::from_iter(state.routes().filter(|(owner, _)| owner.id != service.id));
    serving(&others, route).is_some()
}

fn covers(outer: &Route, inner: &Route) -> bool {
    inner.path.split_at_checked(outer.path.len()).is_some_and(|(start, rest)| {
        start.eq_ignore_ascii_case(&outer.path) && (rest.is_empty() || rest.starts_with('/'))
    })
}

/// Returns the name under which `other` leads to pages of `guarded`, if both have one service.
fn same_pages(guarded: &Route, other: &Route) -> Option<Route> {
    let inner =
        if covers(other, guarded) { guarded } else { covers(guarded, other).then_some(other)? };
    (guarded.port == other.port && other.redirect.is_empty())
        .then(|| Route { path: inner.path.clone(), ..other.clone() })
}

/// Returns warnings about the ways around the restricted routes of a service.
pub(super) fn bypasses(state: &State, spec: &ServiceSpec) -> BTreeSet<String> {
    let mut ways = BTreeSet::new();
    for guarded in spec.routes.iter().filter(|route| route.is_guarded()) {
        let all = Vec::from_iter(state.routes());
        let open =
            spec.routes.iter().filter(|route| !route.is_guarded() && route.host != guarded.host);
        let names = open.filter_map(|other| {
            same_pages(guarded, other)
                .filter(|name| serving(&all, name).is_some_and(|(_, route)| *route == other))
        });
        let ports = spec
            .ports
            .iter()
            .filter(|port| port.target == guarded.port)
            .map(|port| format!("published port {}", port.published));
        ways.extend(names.map(|name| name.to_string()).chain(ports).map(|way| {
            format!("route {guarded} is restricted, but {way} opens access to the same tasks")
        }));
    }
    ways
}

fn added(old: &[IpNet], new: &[IpNet]) -> Option<String> {
    let old = IpNet::aggregate(&old.to_vec());
    some_of(new.iter().filter(|net| !old.iter().any(|outer| outer.contains(*net))))
}

fn new_clients(old: &Route, new: &Route) -> Option<String> {
    match (&old.allow[..], &new.allow[..]) {
        ([], _) => None,
        (_, []) => Some("all addresses".to_owned()),
        (old, new) => added(old, new),
    }
}

fn logins(state: &State, route: &Route) -> BTreeSet<String> {
    state
        .route_secret(&route.basic_auth)
        .into_iter()
        .flat_map(|secret| secret.data.logins())
        .flatten()
        .collect()
}

fn named_proxies(state: &State) -> BTreeSet<IpNet> {
    let spec = state.cluster().map(|cluster| &cluster.spec);
    spec.iter()
        .flat_map(|spec| spec.trusted_proxies.iter().chain(&spec.proxy_protocol))
        .copied()
        .collect()
}

/// Returns the proxies that may newly say who their client is.
fn new_proxies(before: &State, after: &State) -> Option<String> {
    let [old, new] = [&before.cluster()?.spec, &after.cluster()?.spec];
    let by_header = added(&old.trusted_proxies, &new.trusted_proxies)
        .map(|peers| format!("believes X-Forwarded-For from {peers}"));
    let by_protocol = added(&old.proxy_protocol, &new.proxy_protocol)
        .map(|peers| format!("believes the PROXY protocol from {peers}"));
    some_of(by_header.into_iter().chain(by_protocol))
}

pub(super) fn openings(before: &State, after: &State) -> Vec<Opening> {
    let proxies = new_proxies(before, after);
    let forgotten = &named_proxies(before) - &named_proxies(after);
    let is_rerouted = before.changed_services(after).iter().any(|pair| match pair.both() {
        Some((old, new)) => old.spec.routes != new.spec.routes,
        None => pair.any().any(|service| !service.spec.routes.is_empty()),
    });
    let is_rerouted = is_rerouted || before.vacant_routes().ne(after.vacant_routes());
    if !(is_rerouted || proxies.is_some() || !forgotten.is_empty() || before.changes_hosts(after)) {
        return Vec::new();
    }
    let [old_routes, new_routes] = [before, after].map(|state| Vec::from_iter(state.routes()));
    let mut ways = Vec::new();
    // The requests of a route that is removed go to the one above it.
    for (_, name) in old_routes.iter().filter(|(_, route)| route.is_guarded()).chain(&new_routes) {
        ways.extend(
            serving(&old_routes, name)
                .filter(|(_, old)| old.is_guarded())
                .map(|(_, old)| (Route::clone(name), *old)),
        );
    }
    // A name that did not lead to the service is another way to its restricted pages.
    for (service, new) in
        after.service_routes().filter(|(service, _)| before.service(service.id) != Some(service))
    {
        for former in predecessors(before, after, &service.spec) {
            for old in former.routes.iter().filter(|route| route.is_guarded()) {
                let is_new = |name: &Route| {
                    serving(&old_routes, name).is_none_or(|(owner, route)| {
                        owner.name != former.name || !route.redirect.is_empty()
                    })
                };
                let is_served = |name: &Route| {
                    serving(&new_routes, name).is_some_and(|(_, route)| *route == new)
                };
                ways.extend(
                    same_pages(old, new).filter(is_new).filter(is_served).map(|name| (name, old)),
                );
            }
        }
    }
    let mut all = Vec::new();
    for (name, old) in ways {
        let Some((RouteTarget { service: Some(service), .. }, new)) =
            serving(&new_routes, &name).filter(|(_, route)| route.redirect.is_empty())
        else {
            continue;
        };
        let mut add = |guard, text: &str, is_stated| {
            let opening = Opening::new(guard, &service.spec, format!("route {name} {text}"));
            all.push(Opening { is_stated, ..opening });
        };
        // The restrictions of another route say nothing about this name.
        let is_own = (&new.host, &new.path) == (&name.host, &name.path);
        if let Some(clients) = new_clients(old, new) {
            add(Guard::Allow, &format!("allows {clients}"), is_own && !new.allow.is_empty());
        }
        if let Some(text) = proxies.as_ref().filter(|_| !new.allow.is_empty()) {
            add(Guard::Allow, text, true);
        }
        // All visitors of a proxy that is no longer named have its address.
        let is_allowed = |proxy: &&IpNet| {
            new.allow.iter().any(|net| net.contains(*proxy) || proxy.contains(net))
        };
        if let Some(peers) = some_of(forgotten.iter().filter(is_allowed)) {
            add(Guard::Allow, &format!("allows all who come through {peers}"), false);
        }
        if old.basic_auth.is_empty() {
            continue;
        }
        if new.basic_auth.is_empty() {
            add(Guard::Password, "asks for no password", false);
        } else if !logins(after, new).is_subset(&logins(before, old)) {
            add(Guard::Password, "accepts a new password", is_own);
        }
    }
    all
}

/// Returns warnings about the passwords that routes get in `after`.
pub(super) fn doubtful_logins(before: &State, after: &State) -> Vec<String> {
    let [old, new] = [before, after].map(|state| {
        BTreeSet::from_iter(
            state.routes().map(|(_, route)| &route.basic_auth).filter(|name| !name.is_empty()),
        )
    });
    let warning = |name: &String| {
        let secret = after
            .route_secret(name)
            .filter(|secret| !old.contains(name) || before.route_secret(name) != Some(secret))?;
        Some(format!("secret {name}: {}", secret.data.doubtful_login()?))
    };
    new.into_iter().filter_map(warning).collect()
}

/// Gives the routes of an earlier spec the restrictions that they have in the `present` one.
pub fn keep(earlier: &mut ServiceSpec, present: &ServiceSpec) {
    let former = earlier.routes.clone();
    let [former, current] = [&former, &present.routes]
        .map(|routes| Vec::from_iter(routes.iter().map(|route| ((), route))));
    for guarded in present.routes.iter().filter(|route| route.is_guarded()) {
        if let Some((_, above)) =
            serving(&former, guarded).filter(|(_, route)| route.to_string() != guarded.to_string())
        {
            earlier.routes.push(Route { port: above.port, ..guarded.clone() });
        }
    }
    for route in earlier.routes.iter_mut().filter(|route| route.redirect.is_empty()) {
        let Some((_, now)) = serving(&current, route) else { continue };
        if new_clients(now, route).is_some() {
            route.allow.clone_from(&now.allow);
        }
        if !now.basic_auth.is_empty() && now.basic_auth != route.basic_auth {
            route.basic_auth.clone_from(&now.basic_auth);
            route.tls = now.tls.clone();
        }
    }
    earlier.routes.sort_by_cached_key(Route::to_string);
}
