//! Flows in words, and the rules that allow them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use weft_model::spec::rules::{NetworkRules, RULES_MAX, Rule, is_guarded};
use weft_proto::v1::{self, Flow, FlowKind, FlowVerdict};

/// Returns the key that a service has in the file of `stack`.
pub fn key<'a>(stack: &str, name: &'a str, its_stack: &str) -> Option<&'a str> {
    name.strip_prefix(its_stack)
        .filter(|_| !stack.is_empty() && its_stack.eq_ignore_ascii_case(stack))?
        .strip_prefix('_')
}

pub fn port(flow: &Flow) -> String {
    if flow.kind() == FlowKind::Lookup {
        "dns".to_owned()
    } else {
        format!("{}/{}", flow.port, flow.protocol)
    }
}

pub fn verdict(flow: &Flow) -> &'static str {
    match flow.verdict() {
        FlowVerdict::Unspecified | FlowVerdict::Open => "open",
        FlowVerdict::Allowed => "allowed",
        FlowVerdict::WouldDeny => "would deny",
        FlowVerdict::Denied => "denied",
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Lists {
    pub accept: List,
    pub egress: List,
    /// False for a service whose rules are enforced already.
    pub audit: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct List {
    /// The rules that the service has, if it has this list.
    pub present: Option<BTreeSet<String>>,
    /// Rules for the flows that those do not allow.
    pub added: BTreeSet<String>,
}

impl List {
    fn add(&mut self, flow: &Flow, rules: impl IntoIterator<Item = String>) {
        match &self.present {
            Some(_) if flow.verdict() == FlowVerdict::Allowed => {}
            present => self.added.extend(
                rules.into_iter().filter(|rule| present.iter().all(|list| !list.contains(rule))),
            ),
        }
    }

    fn count(&self) -> usize {
        self.present.iter().flatten().count() + self.added.len()
    }
}

/// Returns the service of this name, and the others that are members of its database.
fn members<'a>(
    services: &'a [v1::Service],
    name: &'a str,
) -> impl Iterator<Item = &'a v1::ServiceSpec> {
    let specs = services.iter().flat_map(|service| &service.spec);
    let own = specs.clone().find(|spec| spec.name == name && !spec.member_of.is_empty());
    specs.filter(move |spec| {
        spec.name == name
            || own.is_some_and(|own| own.member_of.eq_ignore_ascii_case(&spec.member_of))
    })
}

/// Returns an accept rule as the file of `stack` spells it.
fn in_file(stack: &str, services: &[v1::Service], rule: &str) -> String {
    let (name, ports) = rule.split_at(rule.find(':').unwrap_or(rule.len()));
    let own = services
        .iter()
        .flat_map(|service| &service.spec)
        .find(|spec| spec.name.eq_ignore_ascii_case(name));
    match own.and_then(|spec| key(stack, &spec.name, stack)) {
        Some(key) => format!("{key}{ports}"),
        None if name == "*" => rule.to_owned(),
        None => format!("/{rule}"),
    }
}

#[derive(Debug, Default)]
pub struct Learned {
    /// By the keys of the stack file.
    pub services: BTreeMap<String, Lists>,
    pub blind_spots: BTreeSet<String>,
}

/// Adds to the present rules those for the flows that have passed. `services` are those of `stack`.
pub fn learn(
    stack: &str,
    services: &[v1::Service],
    networks: &[v1::Network],
    flows: &[Flow],
) -> Learned {
    let mut learned = Learned::default();
    for service in services {
        learned.add_service(stack, service, networks, flows);
    }
    for list in learned.services.values_mut().flat_map(|lists| &mut lists.accept.present) {
        *list = list.iter().map(|rule| in_file(stack, services, rule)).collect();
    }
    for flow in flows.iter().filter(|it| it.verdict() != FlowVerdict::Denied) {
        learned.add_flow(stack, services, flow);
    }
    for (key, _) in learned
        .services
        .iter()
        .filter(|(_, it)| it.egress.count().max(it.accept.count()) > RULES_MAX)
    {
        learned.blind_spots.insert(format!(
            "{key} has more than {RULES_MAX} rules; combine them, or remove its list"
        ));
    }
    learned
}

impl Learned {
    fn add_service(
        &mut self,
        stack: &str,
        service: &v1::Service,
        networks: &[v1::Network],
        flows: &[Flow],
    ) -> Option<()> {
        let spec = service.spec.as_ref()?;
        let container = spec
            .container
            .as_ref()
            .filter(|it| it.one_off.is_empty() && it.network_of.is_empty())?;
        let key = key(stack, &spec.name, stack)?;
        for usage in &spec.networks {
            let network = networks.iter().find(|it| it.id == usage.network && it.vni != 0);
            let Some(network) = network.and_then(|it| it.spec.as_ref()) else {
                self.blind_spots.insert(format!(
                    "{key} gets no rules, because it is not only on overlay networks"
                ));
                return None;
            };
            if weft_model::stack::name(&network.labels) != Some(stack) {
                self.blind_spots.insert(format!(
                    "the other members of network {} stay reachable until they have accept rules",
                    network.name
                ));
            }
        }
        if service.running_tasks == 0
            && service.completed_tasks == 0
            && flows.iter().all(|it| it.source != spec.name)
        {
            self.blind_spots
                .insert(format!("{key} has not run, so nothing is known of its connections"));
        }
        let servers = container
            .dns
            .iter()
            .filter_map(|it| Some(NetworkRules::for_dns_server(it.parse().ok()?).to_string()));
        let rules = spec.rules.clone().unwrap_or_default();
        let [accept, mut egress] = [rules.accept, rules.egress].map(|list| List {
            present: list.map(|list| list.rules.into_iter().collect()),
            added: BTreeSet::new(),
        });
        egress
            .added
            .extend(servers.filter(|_| egress.present.as_ref().is_none_or(BTreeSet::is_empty)));
        let audit = rules.audit || accept.present.is_none() && egress.present.is_none();
        self.services.insert(key.to_owned(), Lists { accept, egress, audit });
        Some(())
    }

    /// Lets the members of a database reach each other on all ports, because a failover uses ports
    /// and pairs of members that no recording has seen. Returns whether the flow is between members.
    fn add_members(&mut self, stack: &str, services: &[v1::Service], flow: &Flow) -> bool {
        let members = Vec::from_iter(members(services, &flow.source));
        if members.iter().all(|spec| spec.name != flow.destination) {
            return false;
        }
        let keys = Vec::from_iter(members.iter().filter_map(|spec| key(stack, &spec.name, stack)));
        for member in &keys {
            let Some(Lists { accept, .. }) = self.services.get_mut(*member) else { continue };
            accept.add(flow, keys.iter().map(|peer| (*peer).to_owned()));
            let has = |rule: &str| {
                accept.present.iter().flatten().chain(&accept.added).any(|known| known == rule)
            };
            if !has("*") && !keys.iter().all(|peer| has(peer)) {
                self.blind_spots.insert(format!(
                    "{member} accepts its peers only on some ports; a failover may need others"
                ));
            }
        }
        true
    }

    fn add_flow(&mut self, stack: &str, services: &[v1::Service], flow: &Flow) {
        let (to, port, source) =
            (&flow.destination, port(flow), key(stack, &flow.source, &flow.source_stack));
        if flow.kind() == FlowKind::Member {
            if self.add_members(stack, services, flow) {
                return;
            }
            let client = match source {
                // The stack has dropped that service.
                Some(key) if !self.services.contains_key(key) => return,
                Some(key) => key.to_owned(),
                None => format!("/{}", flow.source),
            };
            // After a failover, the client needs another member.
            let servers = Vec::from_iter(
                members(services, to)
                    .filter_map(|spec| key(stack, &spec.name, &flow.destination_stack)),
            );
            for (_, lists) in
                self.services.iter_mut().filter(|(key, _)| servers.contains(&key.as_str()))
            {
                lists.accept.add(flow, [format!("{client}:{}", port.trim_end_matches("/tcp"))]);
            }
            if *to == flow.address {
                self.blind_spots.insert(format!("{client} sends to {to}, which is no member's address; a service with accept rules does not get that"));
            }
            return;
        }
        let Some((key, lists)) = source.and_then(|key| Some((key, self.services.get_mut(key)?)))
        else {
            return;
        };
        let is_named = *to != flow.address && (flow.kind() != FlowKind::Node || to != "host");
        // A task chooses its queries, and must not get a wider rule by one.
        if is_named
            && (to.ends_with(".arpa")
                || to.contains('*')
                || !Rule::egress(to).is_ok_and(|it| it.has_name(to)))
        {
            self.blind_spots.insert(format!(
                "{key} has made reverse lookups or resolved unusual names, which get no rule"
            ));
            return;
        }
        let peer = match flow.address.parse::<IpAddr>() {
            _ if flow.kind() == FlowKind::Node => "host",
            Ok(address) if is_guarded(address) => &flow.address,
            _ => to,
        };
        lists.egress.add(flow, Rule::egress(&format!("[{peer}]:{port}")).map(|it| it.to_string()));
        lists.egress.add(flow, (is_named && peer != to).then(|| format!("{to}:dns")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_members_of_one_database_get_rules_without_ports() {
        let services =
            [("pg", ""), ("e1", "etcd"), ("e2", "etcd"), ("e3", "etcd")].map(|(key, database)| {
                let spec = v1::ServiceSpec {
                    name: format!("db_{key}"),
                    member_of: database.into(),
                    container: Some(Default::default()),
                    ..Default::default()
                };
                v1::Service { spec: Some(spec), ..Default::default() }
            });
        let flows = [("pg", "pg"), ("e1", "e2"), ("pg", "e3")].map(|(from, to)| Flow {
            source: format!("db_{from}"),
            source_stack: "db".into(),
            destination: format!("db_{to}"),
            destination_stack: "db".into(),
            kind: FlowKind::Member.into(),
            protocol: "tcp".into(),
            port: 2379,
            ..Flow::default()
        });
        let learned = learn("db", &services, &[], &flows);
        let accepted = |key: &str| Vec::from_iter(&learned.services[key].accept.added);
        assert_eq!(accepted("pg"), ["pg"]);
        assert_eq!(accepted("e3"), ["e1", "e2", "e3", "pg:2379"]);
        assert_eq!(accepted("e1"), accepted("e3"));
    }

    #[test]
    fn learning_widens_nothing() {
        let flow = |kind: FlowKind, to: &str, address: &str| Flow {
            source: "shop_web".into(),
            source_stack: "shop".into(),
            destination: to.into(),
            kind: kind.into(),
            protocol: "tcp".into(),
            port: 443,
            address: address.into(),
            ..Flow::default()
        };
        let flows = [
            flow(FlowKind::Outside, "*.example", "192.0.2.1"),
            flow(FlowKind::Outside, "0.0.0.0/0", "192.0.2.1"),
            flow(FlowKind::Outside, "host", "192.0.2.1"),
            Flow {
                verdict: FlowVerdict::Denied.into(),
                ..flow(FlowKind::Outside, "bad.example", "192.0.2.1")
            },
            flow(FlowKind::Outside, "fd00::1", "fd00::1"),
            Flow { port: 80, ..flow(FlowKind::Node, "own.example", "192.0.2.2") },
        ];
        let spec = v1::ServiceSpec {
            name: "shop_web".into(),
            container: Some(Default::default()),
            ..Default::default()
        };
        let learned =
            learn("shop", &[v1::Service { spec: Some(spec), ..Default::default() }], &[], &flows);
        assert_eq!(
            Vec::from_iter(&learned.services["web"].egress.added),
            ["[fd00::1]:443", "host:80", "own.example:dns"]
        );
    }
}
