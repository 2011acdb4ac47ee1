//! Routes of services, and the certificates of their hosts.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    State,
    difference::{Pair, of_maps},
    not_found,
};
use crate::{
    acme::{HostCertificate, LETS_ENCRYPT, OrderStep},
    command::Applied,
    id::ServiceId,
    object::{Node, Service},
    rejected::Rejected,
    secret::{Secret, SecretData, SecretKind},
    spec::{HTTP_PORT, HTTPS_PORT, Protocol, Route, RouteTls, ServiceSpec},
};

/// Maximum number of routes in a cluster. Every edge has all of them.
const ROUTES_MAX: usize = 1_000;

impl Node {
    /// Label that overrides whether the node serves routes.
    pub const EDGE_LABEL: &str = "weft.edge";

    /// Returns whether the node serves the routes, and so has the keys of their certificates.
    pub fn is_edge(&self) -> bool {
        let label = self.spec.labels.get(Self::EDGE_LABEL);
        label
            .and_then(|it| it.to_ascii_lowercase().parse().ok())
            .unwrap_or(!self.description.closed || self.description.was_open)
    }
}

/// The service that a route leads to.
#[derive(Clone, Copy, Debug)]
pub struct RouteTarget<'a> {
    pub id: ServiceId,
    pub name: &'a str,
    pub stack: Option<&'a str>,
    /// `None` if the route is [vacant](crate::object::VacantRoute).
    pub service: Option<&'a Arc<Service>>,
}

impl State {
    /// Returns all routes, each with the service that gets its requests.
    pub fn routes(&self) -> impl Iterator<Item = (RouteTarget<'_>, &Route)> {
        let served = self.publishing_services().flat_map(move |service| {
            let target = RouteTarget {
                id: service.id,
                name: &service.spec.name,
                stack: crate::stack::name(&service.spec.labels),
                service: Some(service),
            };
            let routes = service.spec.routes.iter();
            routes.filter_map(move |route| Some((target, self.as_served(service, route)?)))
        });
        served.chain(self.vacant_routes().map(|vacant| {
            let target = RouteTarget {
                id: vacant.service,
                name: &vacant.service_name,
                stack: vacant.stack.as_deref(),
                service: None,
            };
            (target, &vacant.route)
        }))
    }

    /// Like [`Self::routes`], without the vacant ones.
    pub fn service_routes(&self) -> impl Iterator<Item = (&Arc<Service>, &Route)> {
        self.routes().filter_map(|(target, route)| Some((target.service?, route)))
    }

    /// Finds a route by `HOST[/PATH]`.
    pub fn route(&self, name: &str) -> Result<(RouteTarget<'_>, &Route), Rejected> {
        let (host, path) = Route::split(name);
        let found = self.routes().find(|(_, route)| route.host == host && route.path == path);
        found.ok_or_else(|| not_found("route", crate::spec::escape(name, 100)))
    }

    /// Returns the hosts of all routes, each with the origin of its certificate.
    pub fn routed_hosts(&self) -> BTreeMap<&str, &RouteTls> {
        let mut hosts = BTreeMap::new();
        for (_, route) in self.routes() {
            let tls = hosts.entry(route.host.as_str()).or_insert(&route.tls);
            *tls = std::cmp::min(*tls, &route.tls);
        }
        hosts
    }

    /// Returns the chain and key that the edges use for a host.
    pub fn served_certificate(&self, host: &str, tls: &RouteTls) -> Option<&SecretData> {
        match tls {
            RouteTls::Secret(name) => Some(&self.route_secret(name)?.data),
            RouteTls::Acme => Some(&self.host_certificate(host)?.issued.as_ref()?.pem),
            RouteTls::Off => None,
        }
    }

    pub fn route_secret(&self, name: &str) -> Option<&Arc<Secret>> {
        self.secrets(SecretKind::Secret).find(|it| it.spec.name.eq_ignore_ascii_case(name))
    }

    pub fn host_certificate(&self, host: &str) -> Option<&Arc<HostCertificate>> {
        self.host_certificates.get(host)
    }

    /// Returns the records of all hosts, also of those that no longer have a route.
    pub fn host_certificates(&self) -> impl Iterator<Item = (&String, &Arc<HostCertificate>)> {
        self.host_certificates.iter()
    }

    pub fn changed_certificates<'a>(&'a self, next: &'a Self) -> Vec<Pair<'a, HostCertificate>> {
        of_maps(&self.host_certificates, &next.host_certificates)
    }

    /// Returns whether the edges may need other certificates or challenges in `next`.
    pub(crate) fn changes_hosts(&self, next: &Self) -> bool {
        next.routes().next().is_some()
            && !(self.changed_certificates(next).is_empty()
                && of_maps(&self.secrets, &next.secrets).is_empty())
    }

    pub fn acme_directory(&self) -> &str {
        self.cluster().and_then(|it| it.spec.acme_directory.as_deref()).unwrap_or(LETS_ENCRYPT)
    }

    /// Returns the key of the cluster's account at any authority, as PKCS #8.
    pub fn acme_key(&self) -> Option<&SecretData> {
        self.acme_key.as_ref()
    }

    pub(super) fn set_acme_key(&mut self, key: &SecretData) -> Applied {
        self.acme_key.get_or_insert_with(|| key.clone());
        Applied::default()
    }

    pub(super) fn note_order(&mut self, host: &str, step: &OrderStep) -> Applied {
        let known = self.host_certificate(host).cloned();
        let mut next = Arc::unwrap_or_clone(known.unwrap_or_default());
        next.take(step.clone(), self.now);
        if next == HostCertificate::default() {
            self.host_certificates.remove_mut(host);
        } else {
            self.host_certificates.insert_mut(host.to_owned(), Arc::new(next));
        }
        Applied::default()
    }

    /// Gives the tasks that an update does not replace the routes of their service.
    pub(super) fn reroute_tasks(&mut self, service: &Service) {
        let ports = service.spec.routed_ports();
        let current = self.tasks_of(service.id).filter(|task| {
            task.is_live() && task.spec_version == service.spec_version && task.routes != ports
        });
        for id in current.map(|task| task.id).collect::<Vec<_>>() {
            self.change_task(id, |task| task.routes = Arc::clone(&ports));
        }
    }

    /// Rejects routes that another service has, or whose secret is missing.
    pub(super) fn check_routes(
        &self,
        own: Option<ServiceId>,
        spec: &ServiceSpec,
    ) -> Result<(), Rejected> {
        self.check_edge_ports(own, spec)?;
        let others = || self.service_routes().filter(|(service, _)| Some(service.id) != own);
        for route in &spec.routes {
            let same = others().find(|(_, it)| it.host == route.host && it.path == route.path);
            let is_moving = self.route_move(route).is_some_and(|it| it.concerns(&spec.name));
            if let Some((service, _)) = same.filter(|_| !is_moving) {
                return Err(route_exists(route, spec, &service.spec));
            }
            let certificate =
                if let RouteTls::Secret(name) = &route.tls { Some(name) } else { None };
            for name in
                certificate.into_iter().chain([&route.basic_auth]).filter(|it| !it.is_empty())
            {
                let missing = || not_found("secret", crate::spec::escape(name, 100));
                self.route_secret(name).ok_or_else(missing)?;
            }
        }
        let vacant = self.vacant_routes().filter(|it| spec.route_like(&it.route).is_none());
        if !spec.routes.is_empty()
            && others().count() + vacant.count() + spec.routes.len() > ROUTES_MAX
        {
            return Err(Rejected::Exhausted {
                pool: "the number of routes".to_owned(),
                detail: format!("a cluster has at most {ROUTES_MAX}"),
                hint: "remove one: weft route ls".to_owned(),
            });
        }
        Ok(())
    }

    /// Rejects a cluster with both routes and another user of their ports.
    fn check_edge_ports(&self, own: Option<ServiceId>, spec: &ServiceSpec) -> Result<(), Rejected> {
        let is_edge = |port: &u16| [HTTP_PORT, HTTPS_PORT].contains(port);
        let published = |spec: &ServiceSpec| {
            let mut tcp = spec.ports.iter().filter(|it| it.protocol == Protocol::Tcp);
            tcp.find(|it| is_edge(&it.published)).map(|it| (it.published, it.target))
        };
        let others = self.publishing_services().filter(|it| Some(it.id) != own);
        let mut all = others.map(|it| &*it.spec).chain([spec]);
        if let Some(route) = spec.routes.first() {
            let what = format!("route {route} needs ports {HTTP_PORT} and {HTTPS_PORT}");
            if let Some(((port, target), name)) =
                all.find_map(|it| Some((published(it)?, &it.name)))
            {
                let hint = match *name == spec.name && crate::stack::name(&spec.labels).is_some() {
                    true => format!("remove {port}:{target} from `ports`: the route replaces it"),
                    false => format!("weft service update --publish-rm {target} {name}"),
                };
                let why = format!("service {name} publishes port {port}");
                return Err(Rejected::Forbidden { what, why, hint });
            }
            // Without `was_open`, which a manager may have skipped: all must come to the same result.
            let is_known =
                |it: &Node| !it.description.closed || it.spec.labels.contains_key(Node::EDGE_LABEL);
            let mut edges =
                self.nodes().filter(|it| it.is_edge() && is_known(it)).map(|it| &it.description);
            if let Some(node) = edges.find(|it| is_edge(&it.address.port())) {
                let name = &node.hostname;
                let hint =
                    format!("weft node update --label-add {}=false {name}", Node::EDGE_LABEL);
                let why = format!("{} is the cluster port of node {name}", node.address.port());
                return Err(Rejected::Forbidden { what, why, hint });
            }
        } else if let Some((port, _)) = published(spec)
            && let Some((RouteTarget { name, .. }, route)) =
                self.routes().find(|(target, _)| Some(target.id) != own)
        {
            return Err(Rejected::Forbidden {
                what: format!("port {port}/tcp cannot be published"),
                why: format!("it is already in use by route {route} of service {name}"),
                hint: "choose another port, or share this one: weft route create".to_owned(),
            });
        }
        Ok(())
    }
}

fn route_exists(route: &Route, spec: &ServiceSpec, holder: &ServiceSpec) -> Rejected {
    let stack = crate::stack::name(&spec.labels);
    let hint = if stack.is_some() && stack == crate::stack::name(&holder.labels) {
        let flag = if spec.in_project { "--remove-orphans" } else { "--prune" };
        format!("if {} replaces {}, deploy with {flag}", spec.name, holder.name)
    } else {
        format!("choose another host or path, or: weft route rm {route}")
    };
    Rejected::Forbidden {
        what: format!("route {route} already exists"),
        why: format!("it leads to service {}", holder.name),
        hint,
    }
}
