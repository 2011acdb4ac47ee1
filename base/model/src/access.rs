//! Compares what two states allow. Every change passes [`openings`], whatever its cause; with the
//! states exchanged, it tells what the change closes.

mod routes;
mod rules;

pub(crate) use self::routes::has_route_above;
pub use self::{routes::keep as keep_route_restrictions, rules::unmatched_rules};
pub use crate::spec::guard::{Guard, wider};
use crate::{
    State,
    spec::{
        Mount, ServiceSpec,
        guard::{self, some_of},
        rules::{NetworkRules, Rule},
    },
    stack,
};

/// Something that was denied, and is allowed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Opening {
    pub service: String,
    pub stack: String,
    pub guard: Guard,
    pub text: String,
    /// Whether the new restriction names what it lets in. Otherwise the old one is only left out.
    pub is_stated: bool,
}

impl Opening {
    fn new(guard: Guard, spec: &ServiceSpec, text: String) -> Self {
        let stack = stack::name(&spec.labels).unwrap_or_default().to_owned();
        Self { service: spec.name.clone(), stack, guard, text, is_stated: false }
    }

    pub fn notice(&self) -> String {
        format!("this opens access: {}", self.text)
    }
}

pub fn openings(before: &State, after: &State) -> Vec<Opening> {
    let mut all = rules::of_services(before, after);
    all.extend(routes::openings(before, after));
    all.sort();
    all.dedup();
    all
}

/// Returns warnings about restrictions that, from this change on, do less than they seem to.
pub fn doubts(before: &State, after: &State) -> Vec<String> {
    let mut all = routes::doubtful_logins(before, after);
    for pair in before.changed_services(after) {
        let [old, new] = [(before, pair.old), (after, pair.new)].map(|(state, service)| {
            service.map(|service| routes::bypasses(state, &service.spec)).unwrap_or_default()
        });
        all.extend(&new - &old);
    }
    all
}

/// Returns the present spec of the service with this name, or else the last that its stack has released.
pub fn latest_spec<'a>(state: &'a State, of: &ServiceSpec) -> Option<&'a ServiceSpec> {
    let released = || {
        let history = state.stack_history(stack::name(&of.labels)?);
        history.into_iter().rev().find_map(|release| release.service(&of.name))
    };
    state.service_named(&of.name).map(|service| &service.spec).or_else(released).map(|spec| &**spec)
}

/// Returns the specs whose place a service takes. A new one may be any that its stack loses at the
/// same time, or one that has left a volume to it.
fn predecessors<'a>(
    before: &'a State,
    after: &'a State,
    new: &'a ServiceSpec,
) -> Vec<&'a ServiceSpec> {
    let mut all = Vec::from_iter(latest_spec(before, new));
    let Some(stack) =
        stack::name(&new.labels).filter(|_| before.service_named(&new.name).is_none())
    else {
        return all;
    };
    let volumes = |spec: &'a ServiceSpec| {
        spec.container.mounts.iter().filter_map(|mount| match mount {
            Mount::Volume { name, .. } if !name.is_empty() => Some(name),
            _ => None,
        })
    };
    let last = before.stack_releases(stack).iter().rfind(|release| !release.services.is_empty());
    let released = last.into_iter().flat_map(|release| &release.services);
    let with_data =
        released.filter(|old| volumes(old).any(|name| volumes(new).any(|own| own == name)));
    let others = before.stack_services(stack).map(|service| &service.spec).chain(with_data);
    let is_gone = |name: &str| after.service_named(name).is_none() || after.is_leaving(name);
    all.extend(others.filter(|old| is_gone(&old.name)).map(|old| &**old));
    all
}

/// Adds to the `present` rules those of `other` that name a service which its stack has lost, or is
/// losing. Such a rule has ended with that service, and its return with it opens nothing.
fn with_rules_of_removed(
    state: &State,
    present: &ServiceSpec,
    other: &ServiceSpec,
) -> NetworkRules {
    let mut rules = present.rules.clone();
    let Some(accept) = &mut rules.accept else { return rules };
    let history = state.stack_history(stack::name(&present.labels).unwrap_or_default());
    let has_ended = |rule: &&Rule| {
        history.iter().any(|release| {
            let had_rule = release.service(&present.name).and_then(|it| it.rules.accept.as_ref());
            had_rule.is_some_and(|list| list.contains(rule))
                && release.services.iter().any(|peer| {
                    rule.names_only(&peer.name)
                        && (state.service_named(&peer.name).is_none()
                            || state.is_leaving(&peer.name))
                })
        })
    };
    accept.extend(other.rules.accept.iter().flatten().filter(has_ended).cloned());
    rules
}

/// Gives an earlier spec the rules and route restrictions of the `present` one, where it allows more.
/// Returns warnings about the rules that its program may miss.
pub fn keep_restrictions(
    state: &State,
    earlier: &mut ServiceSpec,
    present: &ServiceSpec,
) -> Vec<String> {
    let allowed = with_rules_of_removed(state, present, earlier);
    let withheld = wider(&allowed, &earlier.rules);
    guard::keep(&mut earlier.rules, &allowed);
    keep_route_restrictions(earlier, present);
    withheld
        .into_iter()
        .map(|(_, text)| {
            format!("{} keeps its present rules; in the earlier release it {text}", earlier.name)
        })
        .collect()
}
