//! Events from the differences between two states.

use std::{collections::BTreeMap, sync::Arc};

use weft_model::{
    Container, Network, Node, Service, State, secret::SecretKind, spec::Mode, state::Pair,
};
use weft_proto::convert::fault;
use weft_worker_runtime::events::{container, publish, publish_in};

/// Docker's word for events of the cluster.
const SWARM: &str = "swarm";

enum Change<'a, T> {
    Created,
    UpdatedFrom(&'a T),
    Removed,
}

/// Properties whose old and new values an update reports.
type Tracked = Vec<(&'static str, String)>;

/// Publishes the changes of this node's own networks and containers.
pub fn node_changed(before: &State, after: &State) {
    for (network, change) in changes(before.networks(), after.networks(), |it| it.id) {
        let action = match change {
            Change::Created => "create",
            Change::UpdatedFrom(_) => continue,
            Change::Removed => "destroy",
        };
        publish("network", action, network.id, &attributes(network));
    }
    for (now, change) in changes(before.containers(), after.containers(), |it| it.id) {
        let announce = |action: &str, more: &[(&str, &str)]| {
            container(action, now.id, &now.spec.name, &now.spec.container, more)
        };
        match change {
            Change::Created => {
                announce("create", &[]);
                endpoints("connect", now, None, after);
            }
            Change::Removed => {
                endpoints("disconnect", now, None, before);
                announce("destroy", &[]);
            }
            Change::UpdatedFrom(old) => {
                if old.spec.name != now.spec.name {
                    announce("rename", &[("oldName", &format!("/{}", old.spec.name))]);
                } else if old.spec != now.spec {
                    announce("update", &[]);
                }
                endpoints("disconnect", old, Some(now), before);
                endpoints("connect", now, Some(old), after);
            }
        }
    }
}

fn attributes(network: &Network) -> Vec<(&str, &str)> {
    let driver = network.spec.plugin.as_deref().unwrap_or(network.spec.driver.word());
    vec![("name", &network.spec.name), ("type", driver)]
}

/// Publishes an event for each network of `container` that `other` is not on.
fn endpoints(action: &str, container: &Container, other: Option<&Container>, state: &State) {
    let networks = container.endpoints.iter().map(|endpoint| endpoint.spec.network);
    for network in networks.filter(|id| other.is_none_or(|other| other.endpoint_on(*id).is_none()))
    {
        let id = container.id.to_string();
        let mut all = state.network(network).map_or_else(Vec::new, |known| attributes(known));
        all.push(("container", &id));
        publish("network", action, network, &all);
    }
}

/// Publishes the changes of the cluster's objects.
pub fn cluster_changed(before: &State, after: &State) {
    for (node, change) in of_pairs(&before.changed_nodes(after), |it| it.id) {
        // Nodes also report their keys and routes.
        let minor = matches!(change, Change::UpdatedFrom(old) if old.spec == node.spec && old.state == node.state);
        if !minor {
            change.publish("node", node.id, &node.description.hostname, node, of_node);
        }
    }
    for (network, change) in of_pairs(&before.changed_networks(after), |it| it.id) {
        if !matches!(change, Change::UpdatedFrom(_)) {
            change.publish("network", network.id, &network.spec.name, network, |_| Vec::new());
        }
    }
    for Pair { old, new } in before.changed_bindings(after) {
        for (action, binding, other) in [("unbind", old, after), ("bind", new, before)] {
            // The stages and claims of a binding are of no interest.
            let is_news = |it: &&std::sync::Arc<weft_model::object::VolumeBinding>| {
                !it.is_path() && other.binding_on(&it.name, it.node).is_none()
            };
            let Some(binding) = binding.filter(is_news) else { continue };
            let attributes = [("name", binding.name.as_str()), ("node", &binding.hostname)];
            publish_in(SWARM, "volume", action, binding.name.clone(), &attributes);
        }
    }
    for Pair { old, new } in before.changed_moves(after) {
        let Some(new) = new.filter(|new| old.is_none_or(|old| old.stage != new.stage)) else {
            continue;
        };
        let [from, to] = [new.spec.source, new.spec.target]
            .map(|id| after.node(id).map_or("", |node| &node.description.hostname));
        for name in new.spec.volumes.keys() {
            let mut attributes = vec![
                ("name", name.as_str()),
                ("from", from),
                ("to", to),
                ("state", new.stage.word()),
            ];
            attributes.extend((!new.error.is_empty()).then_some(("error", new.error.as_str())));
            publish_in(SWARM, "volume", "move", name.clone(), &attributes);
        }
    }
    for Pair { old, new } in before.changed_faults(after) {
        let (action, fault) = match (old, new) {
            (None, Some(new)) => ("create", new),
            (Some(old), None) => ("remove", old),
            // Renewals come every few seconds.
            (Some(_), Some(_)) | (None, None) => continue,
        };
        let wire = fault::fault(before, fault);
        let spec = wire.spec.unwrap_or_default();
        let (from, to) = (fault::side(&spec.sources), fault::side(&spec.targets));
        let attributes =
            [("name", wire.id.as_str()), ("from", &from), ("to", &to), ("effect", &wire.effect)];
        publish_in(SWARM, "fault", action, wire.id.clone(), &attributes);
    }
    let [old, new] = [before, after].map(|state| state.devices().map(|(it, _)| it));
    for (device, change) in changes(old, new, |it| it.id) {
        if !matches!(change, Change::UpdatedFrom(_)) {
            change.publish("device", device.id, &device.name, device, |_| Vec::new());
        }
    }
    for kind in [SecretKind::Secret, SecretKind::Config] {
        for (secret, change) in changes(before.secrets(kind), after.secrets(kind), |it| it.id) {
            change.publish(kind.word(), secret.id, &secret.spec.name, secret, |_| Vec::new());
        }
    }
    for (service, change) in of_pairs(&before.changed_services(after), |it| it.id) {
        change.publish("service", service.id, &service.spec.name, service, of_service);
    }
    routes_changed(before, after);
}

fn routes_changed(before: &State, after: &State) {
    let services = before.changed_services(after);
    let routes = |service: Option<&Arc<Service>>| {
        let all =
            service.into_iter().flat_map(|it| it.spec.routes.iter().map(move |route| (it, route)));
        Vec::from_iter(all.map(|(it, route)| {
            (route.to_string(), (format!("{}:{}", it.spec.name, route.port), route.tls.clone()))
        }))
    };
    let old = BTreeMap::from_iter(services.iter().flat_map(|pair| routes(pair.old)));
    let new = BTreeMap::from_iter(services.iter().flat_map(|pair| routes(pair.new)));
    let announce = |action, name: &str, more: (&str, &str)| {
        publish_in(SWARM, "route", action, name.to_owned(), &[("name", name), more]);
    };
    for (name, (target, _)) in old.iter().filter(|(name, _)| !new.contains_key(*name)) {
        announce("remove", name, ("target", target));
    }
    for (name, (target, _)) in new.iter().filter(|(name, it)| old.get(*name) != Some(*it)) {
        announce(
            if old.contains_key(name) { "update" } else { "create" },
            name,
            ("target", target),
        );
    }
    if before.changed_certificates(after).is_empty() {
        return;
    }
    for (host, new) in after.host_certificates() {
        let old = before.host_certificate(host).cloned().unwrap_or_default();
        let [was, is] = [&old, new].map(|it| it.issued.as_ref().map(|issued| &issued.pem));
        if was != is {
            announce("certificate", host, ("directory", &new.directory));
        } else if old.problem != new.problem && !new.problem.is_empty() {
            announce("problem", host, ("problem", &new.problem));
        }
    }
}

fn of_node(node: &Node) -> Tracked {
    let word = |value: &dyn std::fmt::Debug| format!("{value:?}").to_lowercase();
    vec![
        ("role", word(&node.spec.role)),
        ("availability", word(&node.spec.availability)),
        ("state", word(&node.state)),
    ]
}

fn of_service(service: &Service) -> Tracked {
    let replicas = match service.spec.mode {
        Mode::Replicated { replicas } => replicas.to_string(),
        _ => String::new(),
    };
    let update = service.update.as_ref().map_or("", |update| update.state.word());
    vec![
        ("image", service.spec.container.image.clone()),
        ("replicas", replicas),
        ("updatestate", update.to_owned()),
    ]
}

impl<T> Change<'_, T> {
    fn publish(
        &self,
        kind: &str,
        id: impl ToString,
        name: &str,
        now: &T,
        tracked: fn(&T) -> Tracked,
    ) {
        let (action, old) = match self {
            Self::Created => ("create", Vec::new()),
            Self::UpdatedFrom(old) => ("update", tracked(old)),
            Self::Removed => ("remove", Vec::new()),
        };
        let changed = old.into_iter().zip(tracked(now)).filter(|(old, new)| old != new);
        let values: Vec<_> = changed
            .flat_map(|((key, old), (_, new))| {
                [(format!("{key}.old"), old), (format!("{key}.new"), new)]
            })
            .filter(|(_, value)| !value.is_empty())
            .collect();
        let mut all = vec![("name", name)];
        all.extend(values.iter().map(|(key, value)| (key.as_str(), value.as_str())));
        publish_in(SWARM, kind, action, id.to_string(), &all);
    }
}

fn changes<'a, T: PartialEq + 'a, K: Ord>(
    before: impl Iterator<Item = &'a Arc<T>>,
    after: impl Iterator<Item = &'a Arc<T>>,
    key: fn(&T) -> K,
) -> Vec<(&'a T, Change<'a, T>)> {
    let mut gone: BTreeMap<_, _> = before.map(|old| (key(old), old)).collect();
    let change = |now: &'a Arc<T>| match gone.remove(&key(now)) {
        None => Some((&**now, Change::Created)),
        Some(old) if Arc::ptr_eq(old, now) || old == now => None,
        Some(old) => Some((&**now, Change::UpdatedFrom(&**old))),
    };
    let mut all: Vec<_> = after.filter_map(change).collect();
    all.extend(gone.into_values().map(|old| (&**old, Change::Removed)));
    all
}

/// Like [`changes`], for objects whose differences the state knows.
fn of_pairs<'a, T: PartialEq, K: Ord>(
    pairs: &[Pair<'a, T>],
    key: fn(&T) -> K,
) -> Vec<(&'a T, Change<'a, T>)> {
    changes(pairs.iter().filter_map(|it| it.old), pairs.iter().filter_map(|it| it.new), key)
}
