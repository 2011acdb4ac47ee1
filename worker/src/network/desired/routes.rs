//! The configuration of the edge.

use std::{collections::BTreeMap, net::SocketAddr};

use weft_edge::{Certificate, Config, Guard, Passwords};
use weft_identity::pem;
use weft_model::{
    AttachmentId, ServiceId,
    acme::PROBE_TOKEN,
    assignments::{EndpointItem, HostItem, Visibility},
    spec::RouteTls,
};

use super::AssignmentIndex;

impl AssignmentIndex<'_> {
    /// Returns `None` if this node serves no routes.
    pub(crate) fn edge(&self) -> Option<Config> {
        let cluster = self.cluster.filter(|_| !self.routes.is_empty())?;
        let (serving, mut config) = (self.serving_on_ingress(), Config::default());
        for (service, item) in &self.routes {
            config.trusted_proxies.clone_from(&item.trusted_proxies);
            config.balancers.clone_from(&item.proxy_protocol);
            config.draining = item.draining;
            for route in &item.routes {
                let name = route.to_string();
                let tasks = serving.get(service).into_iter().flatten().filter_map(|(id, task)| {
                    let port = item.earlier.get(id).and_then(|ports| ports.get(&name));
                    let address = task.addresses.iter().find(|address| address.is_ipv4())?;
                    Some((SocketAddr::new(*address, *port.unwrap_or(&route.port)), id.to_string()))
                });
                let task_ids = BTreeMap::from_iter(tasks);
                let mut tasks = Vec::from_iter(task_ids.keys().copied());
                // Without its secret, a route accepts no password.
                let (salt, hashes) =
                    item.passwords.get(&route.basic_auth).cloned().unwrap_or_default();
                let guard = route.is_guarded().then(|| Guard {
                    tasks: std::mem::take(&mut tasks),
                    allow: route.allow.clone(),
                    passwords: (!route.basic_auth.is_empty()).then_some(Passwords { salt, hashes }),
                });
                config.routes.push(weft_edge::Route {
                    host: route.host.clone(),
                    path: route.path.clone(),
                    tasks,
                    task_ids,
                    guard,
                    location: route.location(),
                    timeout: route.timeout,
                    redirect: route.tls != RouteTls::Off,
                });
            }
        }
        config.certificates = certificates(&self.hosts);
        config.challenges.extend(self.hosts.iter().filter_map(|host| host.challenge.clone()));
        config.challenges.insert(PROBE_TOKEN.to_owned(), cluster.id.to_string());
        Some(config)
    }

    /// Returns the tasks that get new requests from this node.
    fn serving_on_ingress(&self) -> BTreeMap<ServiceId, Vec<(AttachmentId, &EndpointItem)>> {
        let mut serving = BTreeMap::<_, Vec<_>>::new();
        for (id, task) in self.endpoints.iter().filter(|(_, it)| it.visible == Visibility::Shown) {
            let on_ingress =
                self.networks.get(&task.network).is_some_and(|it| it.ingress.is_some());
            if let Some(service) = task.service.filter(|_| on_ingress) {
                serving.entry(service).or_default().push((*id, *task));
            }
        }
        for tasks in serving.values_mut() {
            let best = tasks.iter().map(|(_, task)| self.rank(task)).min();
            tasks.retain(|(_, task)| Some(self.rank(task)) == best);
        }
        serving
    }
}

/// Returns each certificate once, because the edge takes milliseconds to load a key.
fn certificates(hosts: &[&HostItem]) -> Vec<Certificate> {
    let own = BTreeMap::from_iter(
        hosts.iter().filter_map(|it| Some((&it.name, it.certificate.as_ref()?))),
    );
    let mut all = BTreeMap::new();
    for host in hosts {
        if let Some(data) = own.get(host.certificate_of.as_ref().unwrap_or(&host.name)) {
            all.entry(data.bytes())
                .or_insert_with(|| certificate(pem::characters(data.bytes())))
                .hosts
                .push(host.name.clone());
        }
    }
    all.into_values().collect()
}

fn certificate(text: String) -> Certificate {
    // A stored text may have a damaged section that the edge does not see.
    let pem = if pem::certificates(&text).is_ok() { pem::tidy(&text) } else { text };
    Certificate { hosts: Vec::new(), chain: pem.clone(), key: pem }
}
