//! DNS names of the members of cluster networks.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use weft_dns::{NameHolder, NetworkNames, SharedNames, host_key, in_stack};
use weft_model::{
    NetworkId, Task,
    assignments::{EndpointItem, NetworkItem, Segment, ServiceItem, Visibility},
    spec::EndpointMode,
    stack,
};

use super::{
    AssignmentIndex,
    ports::{port_names, service_keys, slot_of},
};

type Table = BTreeMap<String, Vec<IpAddr>>;

impl AssignmentIndex<'_> {
    /// Adds the members that are not ready to the `shared` names of a network. A name whose holders
    /// are all hidden is kept without addresses, so that it is not forwarded to other servers.
    pub(super) fn names(
        &self,
        id: NetworkId,
        item: &NetworkItem,
        shared: SharedNames,
    ) -> NetworkNames {
        let (mut names, mut not_ready, mut starting) = (Table::new(), Table::new(), Table::new());
        let (mut expected, mut reverse) = (Table::new(), BTreeMap::new());
        for member in
            self.endpoints.values().filter(|it| it.visible != Visibility::Shown && it.network == id)
        {
            let service = member.service.and_then(|id| self.service(id));
            for name in keys_of(member, service) {
                if member.starting {
                    not_ready.entry(name.clone()).or_default().extend(&member.addresses);
                } else if member.expected {
                    expected.entry(name.clone()).or_default().extend(&member.addresses);
                }
                names.entry(name).or_default();
            }
            if let Some(service) = service.filter(|_| member.starting) {
                for name in task_lists(service, id) {
                    for name in service_keys(service, id, &name) {
                        starting.entry(name).or_default().extend(&member.addresses);
                    }
                }
            }
            if let Some(full) = canonical_name(member, &item.name).filter(|_| member.starting) {
                reverse.extend(member.addresses.iter().map(|address| (*address, full.clone())));
            }
        }
        for task in self.unplaced.iter().filter(|task| task.network == id) {
            for name in names_of_member(id, self.service(task.service), &task.names) {
                expected.entry(name).or_default().extend(&task.addresses);
            }
        }
        // A slot's name stays with the task that serves until its successor does.
        for (name, addresses) in not_ready
            .into_iter()
            .chain(expected)
            .filter(|(name, _)| !shared.has(NameHolder::Member, name))
        {
            let ready = names.entry(name).or_default();
            if ready.is_empty() {
                *ready = addresses;
            }
        }
        NetworkNames {
            key: id.to_string(),
            name: item.name.clone(),
            subnets: item.subnets.iter().map(|(cidr, _)| *cidr).collect(),
            names,
            starting,
            reverse,
            shared,
            listed: self.listed(id),
        }
    }

    /// Returns the address at which a task reaches the node that it runs on.
    pub(crate) fn host_gateway(&self, task: &Task) -> Option<IpAddr> {
        if task.container.host_network {
            return Some(Ipv4Addr::LOCALHOST.into());
        }
        let networks = || task.attachments.iter().filter_map(|id| self.member(*id));
        let mut routed = networks().filter(|(_, it)| it.segment.is_none() && !it.internal);
        let gateway = routed.find_map(|(member, network)| match &network.ingress {
            Some(gateways) => gateways.get(&member.node)?.addresses.first().copied(),
            None => network.subnets.first().map(|(_, gateway)| *gateway),
        });
        // Behind a plugin, the way out leads to any address of the node.
        let has_plugin = networks()
            .any(|(_, it)| matches!(it.segment, Some(Segment::Plugin(_))) && !it.internal);
        gateway.or(self.node.filter(|_| has_plugin).map(|node| node.data_path))
    }

    /// Returns the stack of a task. Its own label still tells when its service has been removed.
    pub(super) fn stack_of(&self, task: &Task) -> Option<String> {
        let of_service = self.service(task.service).and_then(|service| service.stack.clone());
        of_service.or_else(|| stack::name(&task.container.labels).map(str::to_owned))
    }

    /// Returns the names that lead a task to its peers that are not ready. A task that serves keeps
    /// only those of ports: it may use the others to spread requests.
    pub(super) fn peer_names(&self, task: &Task) -> BTreeSet<String> {
        let Some(service) = self.service(task.service) else { return BTreeSet::new() };
        let networks = || task.networks.iter().map(|usage| usage.network);
        let needs_peers = task.is_starting() || task.status.unready;
        let lists = networks().filter(|_| needs_peers).flat_map(|it| task_lists(service, it));
        lists.chain(networks().flat_map(|it| port_names(service, it))).collect()
    }
}

/// Returns the keys of all names of a member of `service`.
pub(super) fn keys_of(member: &EndpointItem, service: Option<&ServiceItem>) -> Vec<String> {
    let mut keys = names_of_member(member.network, service, &member.names);
    if member.visible == Visibility::Shown || member.starting || member.expected {
        match member.service.filter(|_| member.has_node_name) {
            Some(id) => keys.push(host_key(Some(&id.to_string()), &member.hostname)),
            None => {
                keys.extend(host_keys(service.and_then(|it| it.stack.as_deref()), &member.hostname))
            }
        }
    }
    keys
}

pub(super) fn canonical_name(member: &EndpointItem, network: &str) -> Option<String> {
    Some(format!("{}.{network}", member.names.first()?))
}

/// Returns the keys that follow from a member's `own` names.
fn names_of_member(
    network: NetworkId,
    service: Option<&ServiceItem>,
    own: &[String],
) -> Vec<String> {
    let mut names = service.map(|it| slot_aliases(it, network, own)).unwrap_or_default();
    names.extend(own.iter().map(|name| name.to_ascii_lowercase()));
    names
}

/// Returns the keys of a member's host name, if it has set one.
pub(super) fn host_keys(stack: Option<&str>, hostname: &str) -> Vec<String> {
    let stacks = stack.map(Some).into_iter().chain([None]).filter(|_| !hostname.is_empty());
    stacks.map(|stack| host_key(stack, hostname)).collect()
}

fn aliases(service: &ServiceItem, network: NetworkId) -> impl Iterator<Item = &String> {
    service.networks.get(&network).into_iter().flat_map(|names| &names.aliases)
}

/// Returns the names that are answered with the addresses of a service's tasks.
fn task_lists(service: &ServiceItem, network: NetworkId) -> impl Iterator<Item = String> {
    let names = std::iter::once(&service.name).chain(aliases(service, network));
    names.map(|name| name.to_ascii_lowercase()).flat_map(|name| {
        let list = format!("tasks.{name}");
        (service.endpoint_mode == EndpointMode::Dnsrr).then_some(name).into_iter().chain([list])
    })
}

/// Returns `1.db` and `db.1` for a task of a service with the alias `db`. Those of a stack exist
/// only inside it, because every stack may have a `db`.
fn slot_aliases(service: &ServiceItem, network: NetworkId, own: &[String]) -> Vec<String> {
    let Some(slot) = slot_of(service, own) else { return Vec::new() };
    let labels = aliases(service, network).filter(|it| !it.contains('.') && **it != service.name);
    let names = labels.flat_map(|alias| [format!("{slot}.{alias}"), format!("{alias}.{slot}")]);
    let key = |name: String| match &service.stack {
        Some(stack) => in_stack(stack, &name),
        None => name.to_ascii_lowercase(),
    };
    names.map(key).chain(container_names(service, slot)).collect()
}

/// Returns the keys of `shop-db-1`, the name that Compose gives a container. As a host name, it
/// yields to every other holder of the name.
fn container_names(service: &ServiceItem, slot: impl std::fmt::Display) -> Vec<String> {
    let Some(stack) = service.stack.as_deref() else { return Vec::new() };
    let key = service.name.strip_prefix(stack).and_then(|rest| rest.strip_prefix('_'));
    key.map(|key| host_keys(Some(stack), &format!("{stack}-{key}-{slot}"))).unwrap_or_default()
}
