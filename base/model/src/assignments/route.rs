//! Assignments for the nodes that serve routes. The tasks are among the endpoints of the ingress
//! networks.

use std::{collections::BTreeMap, sync::Arc};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{Item, Items, Key, label_hash};
use crate::{
    id::AttachmentId,
    object::{Node, Service},
    schema::is_default,
    secret::SecretData,
    spec::{Route, RouteTls},
    state::State,
};

/// The routes of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutesItem {
    pub routes: Vec<Route>,
    /// [`crate::Task::routes`] of the tasks that an update with other ports has yet to replace.
    pub earlier: BTreeMap<AttachmentId, Arc<BTreeMap<String, u16>>>,
    /// By [`Route::basic_auth`]: a salt, and SHA-256 of it followed by each login.
    #[serde(default, skip_serializing_if = "is_default")]
    pub passwords: BTreeMap<String, (String, Vec<[u8; 32]>)>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub trusted_proxies: Vec<IpNet>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub proxy_protocol: Vec<IpNet>,
    /// Whether the receiving node is drained.
    #[serde(default, skip_serializing_if = "is_default")]
    pub draining: bool,
}

/// The host of some routes. Unlike secrets it is saved on the node's disk, so that HTTPS works after
/// a reboot without managers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostItem {
    pub name: String,
    /// Chain and private key, as PEM.
    pub certificate: Option<SecretData>,
    /// The host whose item has the certificate instead.
    #[serde(default, skip_serializing_if = "is_default")]
    pub certificate_of: Option<String>,
    /// See [`crate::acme::OpenOrder::challenge`].
    pub challenge: Option<(String, String)>,
}

impl Items {
    /// Returns whether the node serves routes.
    pub fn has_routes(&self) -> bool {
        self.others().range(Key::Host(0)..=Key::Host(u64::MAX)).next().is_some()
    }
}

impl State {
    pub(super) fn add_routes(&self, own: &Node, items: &mut BTreeMap<Key, Item>) {
        let Some(cluster) = self.cluster().filter(|_| own.is_edge()) else { return };
        for service in self.publishing_services().filter(|it| !it.spec.routes.is_empty()) {
            items.insert(Key::Routes(service.id), Item::Routes(self.routes_item(service, own)));
        }
        let mut vacant = BTreeMap::<_, Vec<_>>::new();
        for one in self.vacant_routes() {
            vacant.entry(one.service).or_default().push(one.route.clone());
        }
        for (former, routes) in vacant {
            items.insert(Key::Routes(former), Item::Routes(self.without_tasks(routes, own)));
        }
        let mut first_hosts = BTreeMap::new();
        for (host, tls) in self.routed_hosts() {
            let is_shared = matches!(tls, RouteTls::Secret(_));
            let first =
                Some(*first_hosts.entry(tls).or_insert(host)).filter(|it| is_shared && *it != host);
            let order = self.host_certificate(host).and_then(|it| it.order.as_ref());
            let item = HostItem {
                name: host.to_owned(),
                certificate: self
                    .served_certificate(host, tls)
                    .or_else(|| self.certificate_before_order(host, tls))
                    .filter(|_| first.is_none())
                    .cloned(),
                certificate_of: first.map(str::to_owned),
                challenge: order.and_then(|order| order.challenge.clone()),
            };
            items.insert(Key::Host(label_hash(cluster.id, host)), Item::Host(item));
        }
    }

    /// Returns the secret's certificate that a host had before its last change, while it waits for its
    /// first one by ACME.
    fn certificate_before_order(&self, host: &str, tls: &RouteTls) -> Option<&SecretData> {
        if *tls != RouteTls::Acme {
            return None;
        }
        let previous = self.publishing_services().filter_map(|service| service.previous.as_ref());
        let mut routes = previous.flat_map(|spec| &spec.routes).filter(|route| route.host == host);
        routes.find_map(|route| self.served_certificate(host, &route.tls))
    }

    fn routes_item(&self, service: &Service, own: &Node) -> RoutesItem {
        let ports = service.spec.routed_ports();
        let earlier = self.tasks_of(service.id).filter(|task| {
            task.is_live() && task.spec_version != service.spec_version && task.routes != ports
        });
        // The ingress network is the last one of a task.
        let earlier = earlier
            .filter_map(|it| Some((*it.attachments.last()?, with_new_routes(&it.routes, &ports))));
        RoutesItem {
            earlier: earlier.collect(),
            ..self.without_tasks(self.served_routes(service), own)
        }
    }

    fn without_tasks(&self, routes: Vec<Route>, own: &Node) -> RoutesItem {
        let protected = routes.iter().filter(|route| !route.basic_auth.is_empty());
        let passwords = protected.filter_map(|route| {
            let secret = self.route_secret(&route.basic_auth)?;
            let salt = secret.id.to_string();
            let hash =
                |login| Sha256::new().chain_update(&salt).chain_update(login).finalize().into();
            let hashes = secret.data.logins().ok()?.into_iter().map(hash).collect();
            Some((route.basic_auth.clone(), (salt, hashes)))
        });
        RoutesItem {
            earlier: BTreeMap::new(),
            passwords: passwords.collect(),
            routes,
            draining: own.spec.availability == crate::spec::Availability::Drain,
            proxy_protocol: self
                .cluster()
                .map(|cluster| cluster.spec.proxy_protocol.clone())
                .unwrap_or_default(),
            trusted_proxies: self
                .cluster()
                .map(|it| it.spec.trusted_proxies.clone())
                .unwrap_or_default(),
        }
    }
}

/// Adds the routes that are newer than a task to its `own` ports. Such a route gets the former port of
/// one that now has the same.
fn with_new_routes(
    own: &BTreeMap<String, u16>,
    present: &BTreeMap<String, u16>,
) -> Arc<BTreeMap<String, u16>> {
    let mut ports = own.clone();
    for (name, port) in present.iter().filter(|(name, _)| !own.contains_key(*name)) {
        let mut alike = own.iter().filter(|(other, _)| present.get(*other) == Some(port));
        ports.extend(alike.next().map(|(_, former)| (name.clone(), *former)));
    }
    Arc::new(ports)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ports(all: &[(&str, u16)]) -> BTreeMap<String, u16> {
        all.iter().map(|(name, port)| (name.to_string(), *port)).collect()
    }

    #[test]
    fn new_route_follows_the_former_port_of_its_sibling() {
        let present = ports(&[("shop", 81), ("shop/upload", 81), ("metrics", 9000)]);
        let own = with_new_routes(&ports(&[("shop", 80)]), &present);
        assert_eq!(*own, ports(&[("shop", 80), ("shop/upload", 80)]));
    }
}
