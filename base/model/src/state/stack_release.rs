//! The releases of stacks that deployments and rollbacks record.

use std::{collections::BTreeMap, sync::Arc};

use super::{Rule, State};
use crate::{
    command::Applied,
    object::{Service, StackRelease},
    spec::ServiceSpec,
    stack,
};

impl State {
    /// Returns the deployments, rollbacks and removals of a stack, the oldest first. See also
    /// [`Self::stack_history`].
    pub fn stack_releases(&self, stack: &str) -> &[StackRelease] {
        self.stack_releases.get(stack).map_or(&[], |all| all)
    }

    /// Returns the specs in all histories.
    pub fn released_specs(&self) -> impl Iterator<Item = &Arc<ServiceSpec>> {
        let lists = self.stack_releases.values().chain(self.stack_changes.values());
        lists.flat_map(|all| all.iter().flat_map(|it| &it.services))
    }

    /// Returns the specs whose images the nodes keep for a rollback: those of the stacks that exist.
    pub fn restorable_specs(&self) -> impl Iterator<Item = &Arc<ServiceSpec>> {
        self.released_specs()
            .filter(|spec| !self.is_removed_stack(stack::name(&spec.labels).unwrap_or_default()))
    }

    /// Returns the specs that the services of a stack have once their routes have moved.
    pub(super) fn settled_specs(&self, stack: &str) -> Vec<Arc<ServiceSpec>> {
        self.stack_services(stack).filter_map(|service| self.settled_spec(service)).collect()
    }

    /// Returns the release that the present objects of a stack would make.
    pub(super) fn next_release(&self, stack: &str) -> StackRelease {
        let last = self.stack_history(stack).last().map(|release| release.number);
        // The stack may be older than its history.
        let updated = self.stack_services(stack).map(|it| it.meta.updated).max();
        let time = updated.filter(|_| last.is_none()).unwrap_or(self.now);
        let services = self.settled_specs(stack);
        let used = services.iter().flat_map(|spec| &spec.networks);
        let networks = used.filter_map(|usage| self.network(usage.network));
        let networks = networks.filter(|_| self.follows(Rule::EachChangeIsReleased));
        let actor = self.note().filter(|_| time == self.now).map(|note| note.actor.clone());
        StackRelease {
            number: last.unwrap_or(0) + 1,
            time,
            restores: None,
            failed: false,
            objects: self.stack_objects(stack),
            actor: actor.unwrap_or_default(),
            adjusts: false,
            is_automatic: false,
            batch: self.note().map(|note| note.batch.clone()).unwrap_or_default(),
            networks: networks.map(|network| (network.id, network.spec.name.clone())).collect(),
            services,
        }
    }

    /// Returns the services of a stack, without those of one-off commands.
    pub fn stack_services<'a>(&'a self, stack: &'a str) -> impl Iterator<Item = &'a Arc<Service>> {
        self.services().filter(move |it| {
            stack::name(&it.spec.labels) == Some(stack) && it.spec.container.one_off.is_none()
        })
    }

    /// Returns the present value for [`StackRelease::objects`].
    pub fn stack_objects(&self, stack: &str) -> BTreeMap<String, u64> {
        let specs = Vec::from_iter(self.stack_services(stack).map(|it| &it.spec));
        let networks =
            specs.iter().flat_map(|it| &it.networks).filter_map(|it| self.network(it.network));
        // The settings of a network never change.
        let networks = networks.map(|it| (format!("network {}", it.spec.name), 0));
        let secrets = self.secrets.values().filter(|it| {
            stack::name(&it.spec.labels) == Some(stack)
                && specs.iter().any(|spec| it.is_used_by(spec))
        });
        let secrets = secrets
            .map(|it| (format!("{} {}", it.spec.kind.word(), it.spec.name), it.meta.version));
        networks.chain(secrets).collect()
    }

    pub(super) fn record_release(
        &mut self,
        stack: &str,
        after_failure: bool,
        restores: Option<u64>,
    ) -> Applied {
        self.take_batch(stack);
        // The rollback of its services has marked the release, which may have worked all the same.
        if after_failure || restores.is_some() {
            self.mark_current(stack, after_failure);
        }
        let mut all = self.stack_releases(stack).to_vec();
        if let Some(last) = all.last_mut().filter(|_| !self.follows(Rule::EachChangeIsReleased)) {
            last.failed = after_failure;
        }
        if all.len() >= StackRelease::KEPT {
            // A series of failures must not push out the only release that has worked.
            all.remove(usize::from(!all[0].failed && all[1..].iter().all(|it| it.failed)));
        }
        let mut release = StackRelease { restores, ..self.next_release(stack) };
        // A rollback keeps a secret that was changed by hand, so the next deployment must still warn.
        if let Some(last) =
            all.last().filter(|_| restores.is_some() && self.follows(Rule::RotationKeepsRelease))
        {
            let objects = release.objects.iter_mut();
            for (key, version) in objects.filter(|(key, _)| key.starts_with("secret ")) {
                *version = last.objects.get(key).copied().unwrap_or(*version);
            }
        }
        all.push(release);
        self.stack_releases.insert_mut(stack.to_owned(), Arc::new(all));
        self.drop_unused_contents();
        Applied::default()
    }

    /// Marks the newest release as failed if it has the service's spec. The next update of the service would
    /// erase the trace of its rollback.
    pub(super) fn note_taken_back(&mut self, service: &Service, restored: &ServiceSpec) {
        let leaves_release = self.follows(Rule::RotationKeepsRelease)
            && !self.are_of_one_release(&service.spec, restored);
        let spec = if leaves_release { self.as_released(&service.spec) } else { &service.spec };
        let spec = &spec.clone();
        // Each deployment that has amended the update is a release with the same tasks.
        let may_be_amended =
            service.release_on_trial().is_some() && self.follows(Rule::AmendedReleasesFail);
        let count = if may_be_amended { StackRelease::KEPT } else { 1 };
        let stack = stack::name(&spec.labels).unwrap_or_default();
        let has_spec = |release: &&StackRelease| {
            release.service(&spec.name).is_some_and(|released| {
                released.makes_same_tasks(spec) || released.makes_same_tasks(&service.spec)
            })
        };
        let deployments = self.stack_releases(stack);
        let oldest = deployments.iter().rev().take(count).next_back().map_or(0, |it| it.number);
        let history = self.stack_history(stack).into_iter().rev();
        let with_spec = history.take_while(has_spec).filter(|release| release.number >= oldest);
        let numbers = Vec::from_iter(with_spec.map(|release| release.number));
        self.mark(stack, &numbers, true);
    }

    pub(super) fn forget_releases(&mut self, stack: &str) -> Applied {
        self.stack_releases.remove_mut(stack);
        self.stack_changes.remove_mut(stack);
        self.drop_unused_contents();
        Applied::default()
    }
}
