//! Relates the contents of secrets and configs to the releases of a stack.
//!
//! A content that is changed by hand gives a service a new spec, but leaves it in its release.

use super::{Rule, State};
use crate::{
    object::Service,
    secret::{SecretKind, SecretUse, SecretVersion},
    spec::ServiceSpec,
    stack,
};

/// Returns the number of files in which `present` has a later content than `released`, if their tasks
/// differ in nothing else.
fn rotations(released: &ServiceSpec, present: &ServiceSpec) -> Option<usize> {
    if released.name != present.name {
        return None;
    }
    let mut rotated = released.clone();
    let mut count = 0;
    for (old, new) in rotated.container.secrets.iter_mut().zip(&present.container.secrets) {
        let versions = old.version.zip(new.version);
        if versions.is_some_and(|(old, new)| old.id == new.id && old.number < new.number) {
            old.version = new.version;
            count += 1;
        }
    }
    rotated.makes_same_tasks(present).then_some(count)
}

impl State {
    /// Returns the spec of a release from which `spec` differs only by later contents, or else `spec`.
    pub fn as_released<'a>(&'a self, spec: &'a ServiceSpec) -> &'a ServiceSpec {
        if spec.container.secrets.is_empty() {
            return spec;
        }
        let releases = self.stack_releases(stack::name(&spec.labels).unwrap_or_default());
        let candidates = releases.iter().rev().flat_map(|release| {
            let services = release.services.iter();
            services.filter_map(|old| Some((rotations(old, spec)?, release.failed, &**old)))
        });
        let nearest = candidates.min_by_key(|(count, failed, _)| (*count, *failed));
        nearest.filter(|(count, ..)| *count > 0).map_or(spec, |(.., released)| released)
    }

    /// Returns whether two specs of a service make the tasks of one release.
    pub fn are_of_one_release(&self, one: &ServiceSpec, other: &ServiceSpec) -> bool {
        self.as_released(one).makes_same_tasks(self.as_released(other))
    }

    /// New contents are not rolled out to a job; its next run takes them.
    pub fn take_newest_secrets(&self, job: &mut ServiceSpec) {
        let stack = stack::name(&job.labels).unwrap_or_default();
        for usage in &mut job.container.secrets {
            if !self.follows(Rule::RotationKeepsRelease) || !self.is_withheld(stack, usage) {
                usage.version = usage.version.and_then(|old| Some(self.secret(old.id)?.newest()));
            }
        }
    }

    /// Returns whether the newest content of a config is of a release that was taken back, or of none yet.
    fn is_withheld(&self, stack: &str, usage: &SecretUse) -> bool {
        let config = usage.version.and_then(|version| self.secret(version.id));
        let Some(config) = config.filter(|_| usage.kind == SecretKind::Config) else {
            return false;
        };
        let newest = config.newest();
        let has_earlier = |service: &Service| {
            let mut versions = service.spec.container.secret_versions();
            versions.any(|own| own.id == newest.id && own != newest)
        };
        let released = self.stack_releases(stack).iter().flat_map(|release| &release.services);
        let mut given = released.filter(|spec| has_version(spec, newest));
        config.is_undeployed()
            || given.any(|spec| self.service_named(&spec.name).is_some_and(|now| has_earlier(now)))
    }

    /// Returns whether a failed release has given this content to the service.
    pub fn has_failed_with(&self, service: &ServiceSpec, version: SecretVersion) -> bool {
        let releases = self.stack_releases(stack::name(&service.labels).unwrap_or_default());
        let failed = releases.iter().filter(|release| release.failed);
        let mut specs = failed.flat_map(|release| &release.services);
        specs.any(|spec| spec.name == service.name && has_version(spec, version))
    }
}

fn has_version(spec: &ServiceSpec, version: SecretVersion) -> bool {
    spec.container.secret_versions().any(|own| own == version)
}
