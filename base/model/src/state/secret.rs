//! Secrets and configs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Rule, State, expect_version, not_found};
use crate::{
    command::{Applied, UpdateKind},
    id::{SecretId, ServiceId},
    object::{Service, Task},
    rejected::Rejected,
    secret::{
        CONTAINER_BYTES_MAX, Secret, SecretData, SecretKind, SecretSpec, SecretUse, SecretVersion,
    },
    spec::{Field, Invalid, ServiceSpec},
};

/// Maximum size of all versions of all secrets and configs. Managers keep them in memory and in
/// every snapshot.
const CLUSTER_BYTES_MAX: usize = 256 * 1024 * 1024;

impl ServiceSpec {
    /// Returns this spec with another content of a secret or config.
    #[must_use]
    pub fn with_secret_version(&self, newest: SecretVersion) -> Self {
        let mut spec = self.clone();
        let versions = spec.container.secrets.iter_mut().filter_map(|usage| usage.version.as_mut());
        versions.filter(|version| version.id == newest.id).for_each(|version| *version = newest);
        spec
    }
}

impl State {
    /// Returns all secrets of a kind, ordered by ID.
    pub fn secrets(&self, kind: SecretKind) -> impl Iterator<Item = &Arc<Secret>> {
        self.secrets.values().filter(move |secret| secret.spec.kind == kind)
    }

    pub fn secret(&self, id: SecretId) -> Option<&Arc<Secret>> {
        self.secrets.get(&id)
    }

    /// Returns whether there are secrets or keys of routes, not counting configs.
    pub fn has_secrets(&self) -> bool {
        self.secrets(SecretKind::Secret).next().is_some() || self.acme_key.is_some()
    }

    /// Returns the services that use a secret, with the number of their oldest content.
    pub fn secret_users(&self, id: SecretId) -> impl Iterator<Item = (&Arc<Service>, u64)> {
        let secret = self.secret(id);
        self.services().filter_map(move |service| {
            let certificate = secret.filter(|it| it.is_used_by_routes(&service.spec));
            let versions =
                service.spec.container.secret_versions().chain(certificate.map(|it| it.newest()));
            Some((service, versions.filter(|version| version.id == id).min()?.number))
        })
    }

    /// Returns the secret and the content that a service or task refers to.
    pub fn secret_content(&self, usage: &SecretUse) -> Result<(&Secret, &SecretData), Rejected> {
        let found = usage.version.and_then(|version| {
            let secret = self.secret(version.id)?;
            Some((&**secret, secret.content(version.number)?))
        });
        found.ok_or_else(|| {
            let number = usage.version.map_or(0, |version| version.number);
            not_found(usage.kind.word(), format!("{} (version {number})", usage.source))
        })
    }

    pub(super) fn create_secret(
        &mut self,
        id: SecretId,
        spec: &SecretSpec,
        data: &SecretData,
    ) -> Result<Applied, Rejected> {
        self.require_cluster()?;
        let named = |other: &&Arc<Secret>| other.spec.name.eq_ignore_ascii_case(&spec.name);
        if let Some(other) = self.secrets(spec.kind).find(named).or(self.secret(id)) {
            let (kind, name) = (spec.kind.word().to_owned(), spec.name.clone());
            return Err(Rejected::Exists { kind, name, id: other.id.short() });
        }
        let secret = Secret {
            id,
            meta: self.new_meta(),
            spec: spec.clone(),
            number: 1,
            data: data.clone(),
            earlier: BTreeMap::new(),
        };
        self.secrets.insert_mut(id, Arc::new(secret));
        self.check_secret_space().map(|()| Applied::of(id))
    }

    pub(super) fn update_secret(
        &mut self,
        id: SecretId,
        expect: Option<u64>,
        labels: &BTreeMap<String, String>,
        data: Option<&SecretData>,
        services: &[ServiceId],
    ) -> Result<Applied, Rejected> {
        let mut next = Secret::clone(self.secret(id).ok_or_else(|| not_found("secret", id))?);
        expect_version(next.spec.kind.word(), &next.spec.name, expect, next.meta.version)?;
        next.meta.touch(self.now);
        next.spec.labels.clone_from(labels);
        if let Some(data) = data.filter(|data| **data != next.data) {
            next.earlier.insert(next.number, std::mem::replace(&mut next.data, data.clone()));
            next.number += 1;
        }
        let newest = next.newest();
        self.secrets.insert_mut(id, Arc::new(next));
        services.iter().try_for_each(|service| self.roll_out_secret(*service, newest))?;
        self.drop_unused_contents();
        self.check_secret_space().map(|()| Applied::of(id))
    }

    fn roll_out_secret(&mut self, id: ServiceId, newest: SecretVersion) -> Result<(), Rejected> {
        let service = self.service(id).ok_or_else(|| not_found("service", id))?.clone();
        let spec = service.spec.with_secret_version(newest);
        if spec != *service.spec {
            self.update_service(id, None, &Arc::new(spec), &service.vips, UpdateKind::Update)?;
        }
        Ok(())
    }

    pub(super) fn remove_secret(&mut self, id: SecretId) -> Result<Applied, Rejected> {
        let secret = self.secret(id).ok_or_else(|| not_found("secret", id))?.clone();
        let spec = &secret.spec;
        let users = self.secret_users(id).map(|(user, _)| format!("service {}", user.spec.name));
        let users: Vec<_> = users.collect();
        if !users.is_empty() {
            let (kind, name) = (spec.kind.word().to_owned(), spec.name.clone());
            return Err(Rejected::InUse { kind, name, users });
        }
        self.secrets.remove_mut(&id);
        self.note_removed(secret.meta);
        Ok(Applied::of(id))
    }

    /// Checks that the secrets of a service exist and fit in a container.
    pub(crate) fn check_secrets_of(&self, spec: &ServiceSpec) -> Result<(), Rejected> {
        let mut bytes = 0;
        for usage in &spec.container.secrets {
            bytes += self.secret_content(usage)?.1.bytes().len();
        }
        if bytes > CONTAINER_BYTES_MAX {
            let reason = format!(
                "the secrets and configs of service {} may have {CONTAINER_BYTES_MAX} bytes together",
                spec.name
            );
            return Err(Invalid::new(Field::ContentSize, bytes, reason).into());
        }
        Ok(())
    }

    fn check_secret_space(&self) -> Result<(), Rejected> {
        let all = self.secrets.values().flat_map(|one| one.earlier.values().chain([&one.data]));
        if all.map(|data| data.bytes().len()).sum::<usize>() <= CLUSTER_BYTES_MAX {
            return Ok(());
        }
        Err(Rejected::Exhausted {
            pool: "the space for secrets and configs".to_owned(),
            detail: format!("a cluster holds {CLUSTER_BYTES_MAX} bytes"),
            hint: "weft secret prune, or weft config prune".to_owned(),
        })
    }

    /// Deletes the earlier contents that nothing refers to.
    pub(super) fn drop_unused_contents(&mut self) {
        let changed: Vec<_> =
            self.secrets.values().filter(|secret| !secret.earlier.is_empty()).cloned().collect();
        if changed.is_empty() {
            return;
        }
        let specs =
            self.services().flat_map(|service| service.previous.iter().chain([&service.spec]));
        // The slots that an update has not reached start again with the spec of their last task.
        let may_return = |task: &Task| {
            self.follows(Rule::RotationKeepsRelease)
                && self.service(task.service).is_some_and(|own| own.is_updating())
        };
        let tasks = self.tasks().filter(|task| task.is_starting() || may_return(task));
        let containers =
            specs.map(|spec| &spec.container).chain(tasks.map(|task| &*task.container));
        let mut used: BTreeSet<_> = containers.flat_map(|spec| spec.secret_versions()).collect();
        // The rollback of a stack restores its configs, but no password that was replaced.
        let released = self.released_specs().flat_map(|spec| &spec.container.secrets);
        used.extend(
            released.filter(|it| it.kind == SecretKind::Config).filter_map(|it| it.version),
        );
        for secret in changed {
            let mut next = Secret::clone(&secret);
            next.earlier
                .retain(|&number, _| used.contains(&SecretVersion { id: secret.id, number }));
            self.secrets.insert_mut(secret.id, Arc::new(next));
        }
    }
}
