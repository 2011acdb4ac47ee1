//! Access between services, and from them to the outside.

use std::collections::BTreeSet;

use super::{Guard, Opening, some_of};
use crate::{
    State,
    spec::{
        ServiceSpec,
        guard::{enforced, wider},
        rules::{Rule, RulePeer},
    },
    stack,
    team::NODE_PORTS,
};

/// Returns the networks of a service on which a policy protects it, or none does.
fn networks<'a>(state: &'a State, spec: &ServiceSpec, protected: bool) -> BTreeSet<&'a str> {
    let all = spec.networks.iter().filter_map(|usage| state.network(usage.network));
    all.filter(|network| {
        network.policies.iter().any(|policy| policy.to.eq_ignore_ascii_case(&spec.name))
            == protected
    })
    .map(|network| network.spec.name.as_str())
    .collect()
}

pub(super) fn of_services(before: &State, after: &State) -> Vec<Opening> {
    let mut changed = before.changed_services(after);
    changed.retain(|pair| pair.any().all(|service| service.spec.container.one_off.is_none()));
    let removed = Vec::from_iter(
        changed.iter().filter(|pair| pair.new.is_none()).filter_map(|pair| pair.old),
    );
    let mut all = Vec::new();
    for pair in &changed {
        let Some(new) = pair.new.map(|service| &*service.spec) else { continue };
        // A new service may be any of those that its stack loses at the same time.
        let replaced = removed.iter().copied().filter(|old| {
            pair.old.is_none() && stack::name(&old.spec.labels) == stack::name(&new.labels)
        });
        for old in pair.old.into_iter().chain(replaced).map(|service| &*service.spec) {
            let mut found = wider(&old.rules, &new.rules);
            if old.container.is_confined() {
                let had = Vec::from_iter(old.container.listed(NODE_PORTS));
                let ports =
                    some_of(new.container.listed(NODE_PORTS).filter(|port| !had.contains(port)));
                found.extend(ports.map(|ports| {
                    (Guard::Confinement, format!("may connect to nodes at port {ports}"))
                }));
                if !new.container.is_confined() {
                    found.push((Guard::Confinement, "runs without the limits of users".to_owned()));
                }
            }
            if !networks(before, old, true).is_empty()
                && enforced(&new.rules, Guard::Accept).is_none()
            {
                let open = some_of(&networks(after, new, false) - &networks(before, old, false));
                found.extend(
                    open.map(|names| (Guard::Policy, format!("has no policy on network {names}"))),
                );
            }
            let subject = if old.name == new.name {
                new.name.clone()
            } else {
                format!("{}, unlike {},", new.name, old.name)
            };
            all.extend(
                found
                    .into_iter()
                    .map(|(guard, text)| Opening::new(guard, new, format!("{subject} {text}"))),
            );
        }
    }
    all
}

pub(super) fn of_policies(before: &State, after: &State) -> Vec<Opening> {
    let mut all = Vec::new();
    for pair in before.changed_networks(after) {
        let Some(old) = pair.old else { continue };
        let network = &old.spec.name;
        let mut add = |service: &str, text| {
            let labels = before
                .service_named(service)
                .map_or(&old.spec.labels, |service| &service.spec.labels);
            let stack = stack::name(labels).unwrap_or_default().to_owned();
            all.push(Opening { service: service.to_owned(), stack, guard: Guard::Policy, text });
        };
        let new = pair.new.map_or(&[][..], |network| &network.policies);
        for gone in old.policies.iter().filter(|old| new.iter().all(|new| new.to != old.to)) {
            add(
                &gone.to,
                match pair.new {
                    Some(_) => format!("{} has no policy on network {network}", gone.to),
                    None => format!(
                        "policy {} for {} ends with network {network}, and does not return with it",
                        gone.name, gone.to
                    ),
                },
            );
        }
        for added in new.iter().filter(|new| !old.policies.contains(new)) {
            if old.policies.iter().any(|old| old.to == added.to) {
                add(
                    &added.to,
                    format!(
                        "{} may be reached by {} by policy {}",
                        added.to, added.from, added.name
                    ),
                );
            }
        }
    }
    all
}

/// Returns a warning for each rule of a service that can match nothing.
pub fn unmatched_rules(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let mut all = Vec::new();
    let mut warn = |kind, rule: &Rule, why: &str| {
        all.push(format!("the {kind} rule {rule} of {} matches nothing: {why}", spec.name))
    };
    let is_on = |network| spec.networks.iter().any(|usage| usage.network == network);
    let is_neighbour = |name: &str| {
        state
            .service_named(name)
            .map(|other| other.spec.networks.iter().any(|usage| is_on(usage.network)))
    };
    let in_stack = |name: &str| format!("{}_{name}", stack::name(&spec.labels).unwrap_or_default());
    for rule in spec.rules.accept.iter().flatten() {
        let RulePeer::Name(name) = &rule.peer else { continue };
        if name == "*" || state.externals().any(|external| rule.has_name(&external.name)) {
            continue;
        }
        match is_neighbour(name) {
            Some(true) => {}
            Some(false) => warn("accept", rule, "they share no network"),
            None if is_neighbour(&in_stack(name)).is_some() => {
                warn("accept", rule, &format!("that service is named {}", in_stack(name)))
            }
            None => warn("accept", rule, "no service or attachment has that name yet"),
        }
    }
    let subnets = || {
        spec.networks
            .iter()
            .filter_map(|usage| state.network(usage.network))
            .flat_map(|network| &network.subnets)
    };
    for rule in spec.rules.egress.iter().flatten() {
        let is_member = match &rule.peer {
            RulePeer::Name(name) => {
                [name, &in_stack(name)].iter().any(|name| is_neighbour(name) == Some(true))
            }
            RulePeer::Prefix(net) => {
                subnets().any(|subnet| subnet.cidr.contains(net) && !net.contains(&subnet.gateway))
            }
            RulePeer::Nodes | RulePeer::Outside(_) => false,
        };
        if is_member {
            warn("egress", rule, "members of its networks are restricted by their accept rules");
        } else if rule.peer == RulePeer::Nodes
            && spec.container.is_confined()
            && spec.container.listed(NODE_PORTS).next().is_none()
        {
            warn("egress", rule, "a user's service needs the right --use host/PORT");
        }
    }
    all
}
