//! The histories of stacks.

use std::{collections::BTreeMap, sync::Arc};

use super::{Rule, State};
use crate::{
    command::Applied,
    object::{Service, StackRelease},
    spec::ServiceSpec,
    stack,
};

impl State {
    /// Returns the releases of a stack, the oldest first.
    pub fn stack_releases(&self, stack: &str) -> &[StackRelease] {
        self.stack_releases.get(stack).map_or(&[], |all| all)
    }

    /// Returns the specs to which stacks can be rolled back.
    pub fn released_specs(&self) -> impl Iterator<Item = &Arc<ServiceSpec>> {
        self.stack_releases.values().flat_map(|all| all.iter().flat_map(|it| &it.services))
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
        let mut all = self.stack_releases(stack).to_vec();
        let (number, time) = match all.last_mut() {
            Some(last) => {
                last.failed = after_failure;
                (last.number + 1, self.now)
            }
            // The stack may be older than its history.
            None => {
                (1, self.stack_services(stack).map(|it| it.meta.updated).max().unwrap_or(self.now))
            }
        };
        if all.len() >= StackRelease::KEPT {
            // A series of failures must not push out the only release that has worked.
            all.remove(usize::from(!all[0].failed && all[1..].iter().all(|it| it.failed)));
        }
        let services = self.stack_services(stack).map(|it| Arc::clone(&it.spec)).collect();
        let mut objects = self.stack_objects(stack);
        // A rollback keeps a secret that was changed by hand, so the next deployment must still warn.
        if let Some(last) =
            all.last().filter(|_| restores.is_some() && self.follows(Rule::RotationKeepsRelease))
        {
            for (key, version) in objects.iter_mut().filter(|(key, _)| key.starts_with("secret ")) {
                *version = last.objects.get(key).copied().unwrap_or(*version);
            }
        }
        all.push(StackRelease {
            number,
            time,
            restores,
            failed: false,
            services,
            objects,
            actor: self
                .note()
                .filter(|_| time == self.now)
                .map(|it| it.actor.clone())
                .unwrap_or_default(),
        });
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
        let all = stack::name(&spec.labels).and_then(|stack| self.stack_releases.get_mut(stack));
        for release in
            all.into_iter().flat_map(|all| Arc::make_mut(all).iter_mut().rev()).take(count)
        {
            if !release
                .services
                .iter()
                .any(|released| released.name == spec.name && released.makes_same_tasks(spec))
            {
                break;
            }
            release.failed = true;
        }
    }

    pub(super) fn forget_releases(&mut self, stack: &str) -> Applied {
        self.stack_releases.remove_mut(stack);
        self.drop_unused_contents();
        Applied::default()
    }
}
