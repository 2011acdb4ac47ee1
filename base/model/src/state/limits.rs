//! The limits that a service gets when a user deploys it, and keeps whoever deploys it next.

use std::collections::BTreeSet;

use super::State;
use crate::{
    spec::{Access, Constraint, Mount, ServiceSpec},
    stack,
    team::{CONFINED, FOREIGN_NETWORKS, GRANTED, Grant, NODE_PORTS, Right},
};

pub(super) const PIDS_MAX: u64 = 4_096;

fn on_workers() -> Constraint {
    "node.role==worker".parse().expect("a valid constraint")
}

fn runs_alike(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    one.container == other.container
        && one.placement == other.placement
        && one.networks == other.networks
}

/// Returns the mount by which `spec` has at least this access to a volume.
pub(super) fn mount_of<'a>(
    spec: &'a ServiceSpec,
    volume: &str,
    wanted: Access,
) -> Option<&'a Mount> {
    spec.container.mounts.iter().find(|mount| {
        let Mount::Volume { name, access, .. } = mount else { return false };
        name == volume && (*access == wanted || *access == Access::ReadWrite)
    })
}

impl State {
    /// Adds the limits of this draft's grant to a spec. One that runs the present tasks stays as
    /// it is, so that scaling restarts nothing.
    pub fn confine(&self, spec: &mut ServiceSpec) {
        if let Some(grant) = self.grant()
            && !self.keep_present_limits(spec)
        {
            self.add_limits(spec, grant);
        }
    }

    /// Gives an administrator's spec from a file the limits that its service has, unless it asks for more.
    pub fn keep_confined(&self, spec: &mut ServiceSpec) {
        if self.grant().is_some() {
            return;
        }
        if spec.container.labels.get(CONFINED).is_some_and(|value| value == "false") {
            spec.container.labels.remove(CONFINED);
            return;
        }
        let Some(present) = self.service_named(&spec.name).map(|service| &service.spec) else {
            return;
        };
        let networks = spec.networks.iter().filter_map(|usage| self.network(usage.network));
        let needs_more = spec.container.privilege().is_some()
            || networks.clone().any(|network| network.vni.is_none());
        if !present.container.is_confined() || needs_more || self.keep_present_limits(spec) {
            return;
        }
        let was_on_workers = present.placement.constraints.contains(&on_workers());
        let closest = self.deployers(present).max_by_key(|grant| {
            (
                grant.managers != was_on_workers,
                grant.max_memory == present.container.limits.memory,
                grant.max_memory,
            )
        });
        if let Some(grant) = closest {
            self.add_limits(spec, grant);
        }
    }

    /// Returns what a spec has, and a grant does not give, as `KIND/NAME`.
    pub(super) fn beyond(&self, grant: &Grant, spec: &ServiceSpec) -> BTreeSet<String> {
        let networks = spec.networks.iter().filter_map(|usage| self.network(usage.network));
        let networks = networks
            .map(|network| ("network", &*network.spec.name, stack::name(&network.spec.labels)));
        let secrets = self.secrets.values().filter(|secret| secret.is_used_by(spec));
        let secrets = secrets.map(|secret| {
            (secret.spec.kind.word(), &*secret.spec.name, stack::name(&secret.spec.labels))
        });
        let volumes = spec.container.mounts.iter().filter_map(|mount| match mount {
            Mount::Volume { name, .. } => Some(("volume", &**name, self.volume_owner(name))),
            Mount::Bind { .. } | Mount::Tmpfs { .. } => None,
        });
        let node_ports = spec.container.listed(NODE_PORTS).map(|port| ("host", port, None));
        let objects = networks
            .chain(secrets)
            .chain(volumes)
            .chain(node_ports)
            .filter(|(kind, name, owner)| {
                !grant.uses(kind, name) && !grant.allows(Right::Deploy, *owner)
            })
            .map(|(kind, name, _)| format!("{kind}/{name}"));
        let ports = spec
            .ports
            .iter()
            .filter(|port| !grant.ports.contains(&port.published))
            .map(|port| format!("port/{}", port.published));
        let routes = spec
            .routes
            .iter()
            .filter(|route| !grant.routes_host(&route.host))
            .map(|route| format!("route/{}", route.host));
        let gpus = (!grant.gpus && !spec.container.gpus.is_empty()).then(|| "GPUs".to_owned());
        objects.chain(ports).chain(routes).chain(gpus).collect()
    }

    /// Records in the `new` grant what services have by the `old` one alone. Returns a warning for
    /// each that the user can still reach.
    pub fn note_revoked(&self, old: &Grant, new: &mut Grant) -> Vec<String> {
        // The user may lose a stack, and get it back later.
        new.revoked.clone_from(&old.revoked);
        let mut warnings = Vec::new();
        for spec in self.services().map(|service| &service.spec) {
            let stack = stack::name(&spec.labels);
            if !old.allows(Right::Deploy, stack) {
                continue;
            }
            let given = &self.beyond(old, spec) - &old.revoked;
            for lost in &self.beyond(new, spec) - &given {
                if new.allows(Right::Deploy, stack) || new.allows(Right::Exec, stack) {
                    warnings.push(format!(
                        "{} keeps {lost} until it is deployed without it, \
                         and the user can reach it there",
                        spec.name
                    ));
                }
                new.revoked.insert(lost);
            }
        }
        warnings
    }

    /// Returns the grants of the users who may deploy a spec.
    pub(super) fn deployers<'a>(
        &'a self,
        spec: &'a ServiceSpec,
    ) -> impl Iterator<Item = &'a Grant> {
        self.grants().filter(|grant| grant.allows(Right::Deploy, stack::name(&spec.labels)))
    }

    pub(super) fn grants(&self) -> impl Iterator<Item = &Grant> {
        self.users()
            .filter_map(|user| user.grant.as_ref())
            .chain(&self.hidden_grants.0)
            .map(|grant| &**grant)
    }

    /// Returns whether a spec runs the present tasks, as it is or with the limits of any deployer.
    /// It then gets those.
    fn keep_present_limits(&self, spec: &mut ServiceSpec) -> bool {
        let Some(present) = self.service_named(&spec.name).map(|service| &service.spec) else {
            return false;
        };
        if runs_alike(present, spec) {
            return true;
        }
        for grant in self.deployers(present) {
            let mut limited = spec.clone();
            self.add_limits(&mut limited, grant);
            if runs_alike(present, &limited) {
                *spec = limited;
                return true;
            }
        }
        false
    }

    fn add_limits(&self, spec: &mut ServiceSpec, grant: &Grant) {
        let Some(stack) = stack::name(&spec.labels).map(str::to_owned) else { return };
        self.mark_volumes(spec, &stack, grant);

        // An alias on another's network could take over a name there.
        let mut foreign = BTreeSet::new();
        for usage in spec.networks.iter().filter(|usage| !usage.aliases.is_empty()) {
            let owner =
                self.network(usage.network).and_then(|network| stack::name(&network.spec.labels));
            if !grant.allows(Right::Deploy, owner) {
                foreign.insert(usage.network.to_string());
            }
        }
        let ports =
            grant.uses.iter().filter_map(|text| text.strip_prefix("host/")).map(str::to_owned);

        let container = &mut spec.container;
        for (label, values) in [(FOREIGN_NETWORKS, foreign), (NODE_PORTS, ports.collect())] {
            container.labels.remove(label);
            if !values.is_empty() {
                container.labels.insert(label.to_owned(), Vec::from_iter(values).join(","));
            }
        }
        container.labels.insert(CONFINED.to_owned(), true.to_string());
        container.labels.insert(stack::NAMESPACE.to_owned(), stack);
        container.no_new_privileges = true;
        for (limit, most) in [
            (&mut container.limits.memory, grant.max_memory),
            (&mut container.limits.pids, PIDS_MAX),
        ] {
            if *limit == 0 {
                *limit = most;
            }
        }
        if !grant.managers && !spec.placement.constraints.contains(&on_workers()) {
            spec.placement.constraints.push(on_workers());
        }
    }

    /// A node gives a confined task only the volumes of its stack, and those that are marked here.
    fn mark_volumes(&self, spec: &mut ServiceSpec, stack: &str, grant: &Grant) {
        let present = spec
            .container
            .one_off
            .map_or_else(|| self.service_named(&spec.name), |id| self.service(id));
        let present = present.map(|service| &*service.spec);
        for mount in &mut spec.container.mounts {
            let Mount::Volume { name, labels, access, .. } = mount else { continue };
            // An external volume has no stack in its labels, and needs a grant.
            let is_given = match present.and_then(|present| mount_of(present, name, *access)) {
                Some(Mount::Volume { labels, .. })
                    if present.is_some_and(|spec| spec.container.is_confined()) =>
                {
                    labels.contains_key(GRANTED)
                }
                Some(Mount::Volume { labels, .. }) => stack::name(labels) == Some(stack),
                _ => self.grant().is_none(),
            };
            labels.remove(GRANTED);
            if !name.is_empty() && (is_given || grant.uses("volume", name)) {
                labels.insert(GRANTED.to_owned(), true.to_string());
            }
            labels.insert(stack::NAMESPACE.to_owned(), stack.to_owned());
        }
    }
}

impl ServiceSpec {
    /// Says what changes for a service when it gets the limits of users.
    pub fn new_limits(&self, before: Option<&Self>) -> Option<String> {
        let container = &self.container;
        if !container.is_confined() || before.is_none_or(|before| before.container.is_confined()) {
            return None;
        }
        let mut text = format!(
            "{} gets the limits of users: {} MiB of memory, {} processes, no new privileges, no connections to nodes",
            self.name,
            container.limits.memory >> 20,
            container.limits.pids
        );
        if self.placement.constraints.contains(&on_workers()) {
            text += ", no task on a manager";
        }
        if container.labels.contains_key(FOREIGN_NETWORKS) {
            text += ", and on the networks of others only its stack knows its aliases";
        }
        Some(text)
    }
}
