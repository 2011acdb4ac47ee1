//! Who owns a volume, and which services share it on purpose.

use super::State;
use crate::{
    Rejected,
    spec::{Access, Mount, ServiceSpec, VolumeScope},
    stack,
    team::GRANTED,
};

/// A service's mount of a named volume.
struct Usage<'a> {
    name: &'a str,
    /// The stack, if the name is derived from it: then nobody has chosen to name another's volume.
    claim: Option<&'a str>,
    /// Whether it writes data, and not a cache.
    writes: bool,
    is_shared: bool,
}

fn usages(spec: &ServiceSpec) -> impl Iterator<Item = Usage<'_>> {
    spec.container.mounts.iter().filter_map(|mount| {
        let Mount::Volume { name, labels, access, scope, .. } = mount else { return None };
        let is_private =
            [".Service", ".Task.ID", ".Task.Name"].iter().any(|field| name.contains(field));
        let is_prefix =
            |stack: &&str| name.strip_prefix(stack).is_some_and(|rest| rest.starts_with('_'));
        (!name.is_empty() && !is_private && spec.container.one_off.is_none()).then(|| Usage {
            name,
            claim: stack::name(labels).filter(is_prefix).filter(|_| !labels.contains_key(GRANTED)),
            writes: *access == Access::ReadWrite
                && *scope == VolumeScope::Cluster
                && !spec.mode.is_job(),
            is_shared: mount.is_shared(),
        })
    })
}

impl State {
    /// Returns the stack for which a volume was created, as the nodes report it.
    pub fn volume_owner(&self, name: &str) -> Option<&str> {
        self.reported_owner(name).filter(|stack| !stack.is_empty())
    }

    /// Like [`Self::volume_owner`], with an empty text for a volume that has none.
    pub(super) fn reported_owner(&self, name: &str) -> Option<&str> {
        let home = self.binding(name).map(|binding| binding.node);
        let mut nodes = self.nodes().filter(|node| home.is_none_or(|id| id == node.id));
        nodes.find_map(|node| node.description.volumes.owners.get(name)).map(String::as_str)
    }

    /// Returns another stack that derives the same name.
    fn other_claimant<'a>(&'a self, usage: &Usage<'_>) -> Option<&'a str> {
        let own = usage.claim?;
        // `shop_admin_data` has two readings, and `shop_data` only one.
        usage.name.match_indices('_').nth(1)?;
        let mounted = self
            .services()
            .flat_map(|service| usages(&service.spec))
            .filter(|other| other.name == usage.name);
        let recorded = self
            .volume_owner(usage.name)
            .filter(|stack| usage.name.starts_with(&format!("{stack}_")));
        mounted.filter_map(|other| other.claim).chain(recorded).find(|stack| *stack != own)
    }

    /// Checks that a spec takes no volume of another stack.
    pub fn check_volume_owners(&self, spec: &ServiceSpec) -> Result<(), Rejected> {
        let present = self.service_named(&spec.name).map(|service| &*service.spec);
        // `State::permit` does this for users.
        for usage in usages(spec).filter(|_| self.grant().is_none()) {
            let is_new =
                present.is_none_or(|present| usages(present).all(|old| old.name != usage.name));
            if let Some(owner) = self.other_claimant(&usage).filter(|_| is_new) {
                return Err(Rejected::Forbidden {
                    what: format!("volume {} cannot be used", usage.name),
                    why: format!("it belongs to the stack {owner}"),
                    hint: "choose another name, or use it as it is with `external: true`"
                        .to_owned(),
                });
            }
        }
        Ok(())
    }

    /// Describes the volumes that a service shares by accident, each with a hint.
    pub fn volume_disputes(&self, spec: &ServiceSpec) -> Vec<(String, String)> {
        let mut all = Vec::new();
        for other in spec
            .rivals
            .iter()
            .filter_map(|name| self.service_named(name))
            .map(|service| &service.spec)
        {
            let is_common = |name: &&str| {
                let mut volumes = self.volumes_named(name);
                volumes.any(|it| it.is_claimed_by(&spec.name) && it.is_claimed_by(&other.name))
            };
            let common = spec.written_with(other).filter(is_common);
            for volume in common.filter(|_| spec.wants_tasks() && other.wants_tasks()) {
                let text = format!(
                    "{} and {} both write volume {volume}, but were not deployed together",
                    spec.name, other.name
                );
                all.push((text, spec.remedy_for_rival(other)));
            }
        }
        for usage in usages(spec).filter(|_| self.grant().is_none()) {
            let owner = self.volume_owner(usage.name).filter(|owner| Some(*owner) != usage.claim);
            if let Some(owner) = owner.and_then(|_| self.other_claimant(&usage)) {
                let text =
                    format!("volume {} of {} belongs to the stack {owner}", usage.name, spec.name);
                all.push((
                    text,
                    "give it another `name`, or share it with `external: true`".to_owned(),
                ));
            }
        }
        all
    }
}

impl ServiceSpec {
    pub fn is_rival_of(&self, other: &Self) -> bool {
        self.rivals.contains(&other.name) || other.rivals.contains(&self.name)
    }

    pub fn wants_tasks(&self) -> bool {
        self.mode.replicas() != Some(0)
    }

    /// Returns the names of the volumes that it writes and does not mark as shared, with their templates.
    pub fn exclusive_volumes(&self) -> impl Iterator<Item = &str> {
        usages(self).filter(|usage| usage.writes && !usage.is_shared).map(|usage| usage.name)
    }

    /// Returns the volumes that both write, and that neither marks as shared.
    pub fn written_with<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a str> {
        self.exclusive_volumes().filter(|name| other.exclusive_volumes().any(|it| it == *name))
    }

    pub fn remedy_for_rival(&self, other: &Self) -> String {
        let name = &other.name;
        match stack::name(&self.labels) {
            None => format!(
                "if both may write it, add shared=true to --mount; otherwise: weft service rm {name}"
            ),
            Some(_) => {
                let flag = if self.in_project { "--remove-orphans" } else { "--prune" };
                format!(
                    "to replace {name}: weft service rm {name}, or deploy with {flag}; if both may write it, mark it with `x-weft-shared: true`, or for Docker's client with the label `{}: \"true\"`",
                    crate::spec::SHARED_LABEL
                )
            }
        }
    }
}
