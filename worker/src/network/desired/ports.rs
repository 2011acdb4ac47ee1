//! Named ports of services, and the tasks that their SRV records list.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use weft_dns::{
    LAST_RESORT, in_stack,
    ports::{ListedPort, ListedService, ListedTask},
};
use weft_model::{
    NetworkId, ServiceId,
    assignments::{Audience, ServiceItem, Visibility},
    spec::NamedPort,
};

use super::AssignmentIndex;

impl AssignmentIndex<'_> {
    /// Returns the services with named ports on a network, by each of their names.
    pub(super) fn listed(&self, network: NetworkId) -> BTreeMap<String, Vec<Arc<ListedService>>> {
        let mut listed = BTreeMap::<_, Vec<_>>::new();
        for (id, tasks) in self.listed_tasks(network) {
            let Some(service) = self.service(id) else { continue };
            let ports = service.ports.iter().map(|port| ListedPort {
                labels: labels(port),
                number: port.port,
                all_tasks: port.all_tasks,
            });
            let tasks = tasks.into_values().collect();
            let shared = Arc::new(ListedService { ports: ports.collect(), tasks });
            for name in names_of(service, network) {
                for key in service_keys(service, network, &name) {
                    listed.entry(key).or_default().push(Arc::clone(&shared));
                }
            }
        }
        listed
    }

    /// Returns the tasks by service and name. A slot is listed once, also while its task is replaced.
    fn listed_tasks(
        &self,
        network: NetworkId,
    ) -> BTreeMap<ServiceId, BTreeMap<String, ListedTask>> {
        let members = self.endpoints.values().filter(|it| it.network == network).filter_map(|it| {
            let ready = it.visible == Visibility::Shown;
            (ready || it.starting || it.expected).then_some((it.service?, &it.names, ready))
        });
        let unplaced = self.unplaced.iter().filter(|it| it.network == network);
        let mut all = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (id, names, ready) in members.chain(unplaced.map(|it| (it.service, &it.names, false))) {
            let Some(service) = self.service(id).filter(|it| !it.ports.is_empty()) else {
                continue;
            };
            let slot = slot_of(service, names).map(str::to_owned);
            // An attachment that has joined the service has no slot.
            let name = slot.as_ref().map(|slot| format!("{slot}.{}", service.name));
            let Some(mut name) = name.or_else(|| names.first().cloned()) else { continue };
            name.make_ascii_lowercase();
            let task = all.entry(id).or_default().entry(name.clone());
            task.or_insert(ListedTask { name, slot, ready }).ready |= ready;
        }
        all
    }
}

/// Returns the keys under which its stack and all others find a service by a name, which is its own,
/// an alias, or below one of these.
pub(super) fn service_keys(service: &ServiceItem, network: NetworkId, name: &str) -> Vec<String> {
    let Some(stack) = &service.stack else { return vec![name.to_owned()] };
    let last_label = name.rsplit('.').next().unwrap_or(name);
    let of_others =
        match service.networks.get(&network).map(|names| names.audience).unwrap_or_default() {
            _ if last_label.eq_ignore_ascii_case(&service.name) => Some(name.to_owned()),
            // With `_`, it may be the full name of another stack's service.
            Audience::All if !last_label.contains('_') => Some(name.to_owned()),
            Audience::All | Audience::Last => Some(in_stack(LAST_RESORT, name)),
            Audience::Nobody => None,
        };
    of_others.into_iter().chain([in_stack(stack, name)]).collect()
}

/// Returns the slot of a task with these names: `1`, or the short ID of its node.
pub(super) fn slot_of<'n>(service: &ServiceItem, names: &'n [String]) -> Option<&'n str> {
    let mut parts = names.iter().filter_map(|name| name.split_once('.'));
    parts.rfind(|(_, of)| *of == service.name).map(|(slot, _)| slot)
}

/// Returns `_peer._tcp.db` and its parent `_tcp.db`, for each port and each name of a service.
pub(super) fn port_names(service: &ServiceItem, network: NetworkId) -> Vec<String> {
    let below = |port| {
        let parent = |port: &NamedPort| format!("_{}", port.protocol);
        let names = names_of(service, network).into_iter();
        names.flat_map(move |name| [labels(port), parent(port)].map(|it| format!("{it}.{name}")))
    };
    service.ports.iter().flat_map(below).collect()
}

fn labels(port: &NamedPort) -> String {
    format!("_{}._{}", port.name, port.protocol)
}

/// Returns the name and the aliases of a service on a network, once each and in lower case.
fn names_of(service: &ServiceItem, network: NetworkId) -> BTreeSet<String> {
    let here = service.networks.get(&network).into_iter();
    let names = here.flat_map(|here| std::iter::once(&service.name).chain(&here.aliases));
    names.map(|name| name.to_ascii_lowercase()).collect()
}
