//! The state as a user with a grant sees it: the objects of others do not exist.

use std::{collections::BTreeMap, sync::Arc};

use super::State;
use crate::{
    object::{Network, Service, Task},
    secret::{Secret, SecretData},
    spec::{ContainerSpec, Mount, ServiceSpec},
    stack,
    team::{Grant, Right, Transient},
};

impl State {
    pub fn grant(&self) -> Option<&Arc<Grant>> {
        self.grant.0.as_ref()
    }

    /// Returns the whole state, which refuses the commands that `grant` does not allow.
    #[must_use]
    pub fn under(&self, grant: &Arc<Grant>) -> Self {
        Self { grant: Transient(Some(Arc::clone(grant))), ..self.clone() }
    }

    /// Returns this state for a forecast of the controllers, whose commands no grant limits.
    #[must_use]
    pub fn without_grant(self) -> Self {
        Self { grant: Transient(None), ..self }
    }

    /// Like [`Self::under`], with only what the user may see. A field that is not named here is empty.
    #[must_use]
    pub fn seen_by(&self, grant: &Arc<Grant>) -> Self {
        let may =
            |right, labels: &BTreeMap<String, String>| grant.allows(right, stack::name(labels));
        let mut seen = Self {
            revision: self.revision,
            now: self.now,
            level: self.level,
            cluster: self.cluster.clone(),
            nodes: self.nodes.clone(),
            // These are only looked up by the hosts of routes.
            host_certificates: self.host_certificates.clone(),
            acme_key: self.acme_key.clone(),
            hidden_grants: Transient(self.users().filter_map(|user| user.grant.clone()).collect()),
            ..Self::default().under(grant)
        };
        for service in self.services().filter(|it| may(Right::Read, &it.spec.labels)) {
            let hide = |spec: &Arc<ServiceSpec>| {
                Arc::new(ServiceSpec {
                    container: without_values(&spec.container),
                    deployed: BTreeMap::new(),
                    unused_log: Default::default(),
                    ..ServiceSpec::clone(spec)
                })
            };
            let hidden = || {
                Arc::new(Service {
                    spec: hide(&service.spec),
                    previous: service.previous.as_ref().map(hide),
                    before_adjustment: service.before_adjustment.as_ref().map(hide),
                    ..Service::clone(service)
                })
            };
            seen.services.insert_mut(
                service.id,
                if may(Right::Deploy, &service.spec.labels) {
                    Arc::clone(service)
                } else {
                    hidden()
                },
            );
        }
        for task in self.tasks().filter(|it| grant.allows(Right::Read, self.stack_of(it))) {
            let hidden = || {
                Arc::new(Task {
                    container: Arc::new(without_values(&task.container)),
                    ..Task::clone(task)
                })
            };
            seen.tasks.insert_mut(
                task.id,
                if grant.allows(Right::Deploy, self.stack_of(task)) {
                    Arc::clone(task)
                } else {
                    hidden()
                },
            );
            for attachment in task.attachments.iter().filter_map(|id| self.attachments.get(id)) {
                seen.attachments.insert_mut(attachment.id, Arc::clone(attachment));
            }
        }
        let specs = Vec::from_iter(seen.services().map(|it| Arc::clone(&it.spec)));
        for network in self.networks() {
            let is_used =
                specs.iter().flat_map(|it| &it.networks).any(|it| it.network == network.id);
            if is_used
                || network.spec.ingress
                || network.spec.is_default()
                || may(Right::Read, &network.spec.labels)
                || grant.uses("network", &network.spec.name)
            {
                seen.networks.insert_mut(
                    network.id,
                    Arc::new(Network { policies: Vec::new(), ..Network::clone(network) }),
                );
            }
        }
        for (id, secret) in &self.secrets {
            let spec = &secret.spec;
            if may(Right::Deploy, &spec.labels)
                || grant.uses(spec.kind.word(), &spec.name)
                || specs.iter().any(|it| may(Right::Deploy, &it.labels) && secret.is_used_by(it))
            {
                seen.secrets.insert_mut(*id, Arc::clone(secret));
            } else if may(Right::Read, &spec.labels) {
                seen.secrets.insert_mut(
                    *id,
                    Arc::new(Secret {
                        data: SecretData::from(Vec::new()),
                        ..Secret::clone(secret)
                    }),
                );
            }
        }
        for (name, binding) in self.bindings.iter().filter(|(_, volume)| {
            let name = &volume.name;
            grant.allows(
                Right::Read,
                self.volume_owner(name).or_else(|| self.owner_by_name(name, grant)),
            )
        }) {
            seen.bindings.insert_mut(name.clone(), Arc::clone(binding));
        }
        for (name, releases) in
            self.stack_releases.iter().filter(|(name, _)| grant.allows(Right::Read, Some(name)))
        {
            seen.stack_releases.insert_mut(name.clone(), Arc::clone(releases));
        }
        for (name, releases) in
            self.stack_changes.iter().filter(|(name, _)| grant.allows(Right::Read, Some(name)))
        {
            seen.stack_changes.insert_mut(name.clone(), Arc::clone(releases));
        }
        for (route, moving) in self.route_moves() {
            if [&moving.from, &moving.to].iter().any(|name| seen.service_named(name).is_some()) {
                seen.route_moves.insert_mut(route.clone(), Arc::clone(moving));
            }
        }
        for (name, vacant) in &self.vacant_routes {
            if grant.allows(Right::Read, vacant.stack.as_deref()) {
                seen.vacant_routes.insert_mut(name.clone(), Arc::clone(vacant));
            }
        }
        seen
    }

    pub fn stack_of<'a>(&'a self, task: &'a Task) -> Option<&'a str> {
        stack::name(self.service(task.service).map_or(&task.container.labels, |it| &it.spec.labels))
    }

    /// Returns the stack with which a name begins. `shop_x_db` belongs to `shop_x` if that exists.
    pub fn owner_by_name<'a>(&'a self, name: &str, grant: &'a Grant) -> Option<&'a str> {
        let granted = self
            .users()
            .filter_map(|it| it.grant.as_deref())
            .chain([grant])
            .flat_map(|it| it.stacks(Right::Read));
        let stacks = self
            .services()
            .filter_map(|it| stack::name(&it.spec.labels))
            .chain(granted.map(String::as_str));
        stacks
            .filter(|it| name.strip_prefix(it).is_some_and(|rest| rest.starts_with('_')))
            .max_by_key(|it| it.len())
    }
}

/// Removes what may be a password.
fn without_values(spec: &ContainerSpec) -> ContainerSpec {
    let mut spec = spec.clone();
    spec.env.iter_mut().for_each(|it| it.truncate(it.find('=').unwrap_or(it.len())));
    for mount in &mut spec.mounts {
        if let Mount::Volume { options, .. } = mount {
            options.values_mut().for_each(String::clear);
        }
    }
    spec
}
