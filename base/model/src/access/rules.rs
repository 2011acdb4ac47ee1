//! Access between services, and from them to the outside.

use super::{Guard, Opening, predecessors, some_of, with_rules_of_removed};
use crate::{
    NetworkId, State,
    spec::{
        ServiceSpec,
        guard::{enforced, wider},
        rules::{NetworkRules, Rule, RulePeer, RulePorts},
    },
    stack,
    team::NODE_PORTS,
};

/// Returns whom a service accepts on a network by its rules and policies, which add up.
fn accepted(state: &State, spec: &ServiceSpec, network: NetworkId) -> Option<Vec<Rule>> {
    let mut list = enforced(&spec.rules, Guard::Accept).map(<[Rule]>::to_vec);
    let policies = state.network(network).into_iter().flat_map(|network| &network.policies);
    for policy in policies.filter(|policy| policy.to.eq_ignore_ascii_case(&spec.name)) {
        let ports =
            policy.ports.iter().map(|&(protocol, port)| RulePorts::Range(protocol, port, port));
        let ports = ports.chain(policy.ports.is_empty().then_some(RulePorts::All));
        list.get_or_insert_default().extend(
            ports.map(|ports| Rule {
                peer: RulePeer::Name(policy.from.to_ascii_lowercase()),
                ports,
            }),
        );
    }
    list
}

/// Returns what the `new` service allows beyond the `old` one. Each text is the end of a sentence.
fn compare(before: &State, old: &ServiceSpec, after: &State, new: &ServiceSpec) -> Vec<Opening> {
    let with_removed = (old.rules != new.rules)
        .then(|| ServiceSpec { rules: with_rules_of_removed(before, old, new), ..old.clone() });
    let old = with_removed.as_ref().unwrap_or(old);
    let opening = |guard, text, is_stated| Opening { is_stated, ..Opening::new(guard, new, text) };
    let mut found =
        Vec::from_iter(wider(&old.rules, &new.rules).into_iter().map(|(guard, text)| {
            let list = if guard == Guard::Accept { &new.rules.accept } else { &new.rules.egress };
            opening(guard, text, list.is_some())
        }));
    if old.names_no_network() && !old.uses_default_network() && new.uses_default_network() {
        found.push(opening(Guard::Egress, "has a way out, and had no network".to_owned(), true));
    }
    let has_policy = |state: &State, spec: &ServiceSpec| {
        state.policies().any(|(_, policy)| policy.to.eq_ignore_ascii_case(&spec.name))
    };
    if has_policy(before, old) || has_policy(after, new) {
        found.retain(|opening| opening.guard != Guard::Accept);
        for network in new.networks.iter().filter_map(|usage| after.network(usage.network)) {
            let former = match old.networks.iter().any(|usage| usage.network == network.id) {
                true => accepted(before, old, network.id),
                false => old.networks.iter().find_map(|usage| accepted(before, old, usage.network)),
            };
            let [former, present] = [former, accepted(after, new, network.id)]
                .map(|accept| NetworkRules { accept, ..NetworkRules::default() });
            found.extend(wider(&former, &present).into_iter().map(|(_, text)| {
                let text = format!("{text} or policies on network {}", network.spec.name);
                opening(Guard::Policy, text, present.accept.is_some())
            }));
        }
    }
    if old.container.is_confined() {
        // An update keeps the limits, unless it has a setting that they refuse. A new service lacks
        // them without a word in its file.
        let is_stated = before.service_named(&new.name).is_some();
        let had = Vec::from_iter(old.container.listed(NODE_PORTS));
        let ports = some_of(new.container.listed(NODE_PORTS).filter(|port| !had.contains(port)));
        found.extend(ports.map(|ports| {
            opening(Guard::Confinement, format!("may connect to nodes at port {ports}"), is_stated)
        }));
        if !new.container.is_confined() {
            let text = "runs without the limits of users".to_owned();
            found.push(opening(Guard::Confinement, text, is_stated));
        }
    }
    found
}

pub(super) fn of_services(before: &State, after: &State) -> Vec<Opening> {
    let mut specs =
        Vec::from_iter(before.changed_services(after).into_iter().filter_map(|pair| pair.new));
    for policy in before
        .changed_networks(after)
        .iter()
        .flat_map(|pair| pair.any())
        .flat_map(|network| &network.policies)
    {
        specs.extend(after.service_named(&policy.to));
    }
    let mut all = Vec::new();
    for new in specs
        .into_iter()
        .map(|service| &*service.spec)
        .filter(|spec| spec.container.one_off.is_none())
    {
        for old in predecessors(before, after, new) {
            let subject = if old.name == new.name {
                new.name.clone()
            } else {
                format!("{}, unlike {},", new.name, old.name)
            };
            let found = compare(before, old, after, new).into_iter();
            all.extend(found.map(|it| Opening { text: format!("{subject} {}", it.text), ..it }));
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
