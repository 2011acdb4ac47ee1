//! Assignments for the nodes that serve routes. The tasks are among the endpoints of the ingress
//! networks.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{Item, Items, Key, label_hash};
use crate::{
    id::AttachmentId,
    object::{Node, Service},
    secret::SecretData,
    spec::Route,
    state::State,
};

/// The routes of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutesItem {
    pub routes: Vec<Route>,
    /// [`crate::Task::routes`] of the tasks that an update with other ports has yet to replace.
    pub earlier: BTreeMap<AttachmentId, Arc<BTreeMap<String, u16>>>,
}

/// The host of some routes. Unlike secrets it is saved on the node's disk, so that HTTPS works after
/// a reboot without managers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostItem {
    pub name: String,
    /// Chain and private key, as PEM.
    pub certificate: Option<SecretData>,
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
            items.insert(Key::Routes(service.id), Item::Routes(self.routes_item(service)));
        }
        for (host, tls) in self.routed_hosts() {
            let order = self.host_certificate(host).and_then(|it| it.order.as_ref());
            let item = HostItem {
                name: host.to_owned(),
                certificate: self.served_certificate(host, tls).cloned(),
                challenge: order.and_then(|order| order.challenge.clone()),
            };
            items.insert(Key::Host(label_hash(cluster.id, host)), Item::Host(item));
        }
    }

    fn routes_item(&self, service: &Service) -> RoutesItem {
        let ports = service.spec.routed_ports();
        let earlier = self.tasks_of(service.id).filter(|task| {
            task.is_live() && task.spec_version != service.spec_version && task.routes != ports
        });
        // The ingress network is the last one of a task.
        let earlier = earlier.filter_map(|it| Some((*it.attachments.last()?, it.routes.clone())));
        RoutesItem { routes: service.spec.routes.clone(), earlier: earlier.collect() }
    }
}
