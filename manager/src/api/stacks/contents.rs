//! Decides what a deployment does with a secret or config, and with the services that use it.

use tonic::Status;
use weft_manager_controller::ids::IdSource;
use weft_model::{
    Service,
    secret::{Secret, SecretKind, UNDEPLOYED_LABEL},
    stack,
};
use weft_proto::{
    convert::{self, status::invalid},
    v1::{
        self,
        StackAction::{Create, Unspecified, Update},
    },
};

use super::{
    Draft, change,
    deploy::{immutable, kind_of},
};
use crate::api::{
    owner::{EXTERNAL, check_owner},
    secrets,
};

impl Draft {
    pub(super) fn secret(
        &mut self,
        wire: &v1::SecretSpec,
        request: &v1::DeployStackRequest,
        is_deployed: impl Fn(&Service) -> bool,
        ids: &mut dyn IdSource,
    ) -> Result<(), Status> {
        let mut spec = convert::secret::spec_of(wire).map_err(|error| invalid(&error))?;
        let present = self.state.secrets(spec.kind).find(|one| one.spec.name == spec.name).cloned();
        let Some(present) = present else {
            return self
                .apply(secrets::create(wire, ids)?, change(Create, kind_of(wire), &wire.name));
        };
        if present.spec.template != spec.template {
            return Err(immutable("template_driver"));
        }
        let data = Some(&wire.data[..]).filter(|data| *data != present.data.bytes());
        let owner = stack::name(&present.spec.labels);
        // As in Docker, the same content may be shared with another stack, or be created by hand.
        let shared = owner.is_some() && owner != stack::name(&spec.labels);
        if data.is_some() {
            check_owner(&present.spec.labels, &spec.labels, EXTERNAL)?;
        } else if shared || request.no_recreate || present.spec.labels == spec.labels {
            return Ok(());
        }
        let before = self.state.clone();
        if request.no_recreate && self.is_used_by_kept_service(&present) {
            // Routes, jobs and rollbacks take the newest content of a secret.
            if spec.kind == SecretKind::Secret {
                self.keep_secret(&present);
                return Ok(());
            }
            spec.labels.insert(UNDEPLOYED_LABEL.to_owned(), (present.number + 1).to_string());
        }
        let note = if data.is_some() { "new content" } else { "labels" }.to_owned();
        let rolls = |user: &Service| !request.no_recreate && !is_deployed(user);
        let (command, updates) =
            secrets::update(&before, &present, None, spec.labels, data, rolls)?;
        self.apply(command, v1::StackChange { note, ..change(Update, kind_of(wire), &wire.name) })?;
        updates.into_iter().try_for_each(|update| self.apply_silently(update).map(drop))?;
        for (user, _) in before.secret_users(present.id) {
            let id = user.id.to_string();
            let is_rolled = self.state.service(user.id).is_some_and(|now| now.spec != user.spec);
            if is_rolled && self.changes.iter().all(|change| change.id != id) {
                let note = format!("replaces its tasks, because it uses {}", wire.name);
                self.changes.push(v1::StackChange {
                    id,
                    note,
                    ..change(Update, "service", &user.spec.name)
                });
            }
        }
        Ok(())
    }

    /// A service without replicas has nothing to keep.
    fn is_used_by_kept_service(&self, secret: &Secret) -> bool {
        self.state.secret_users(secret.id).any(|(user, _)| {
            user.spec.container.one_off.is_none() && user.spec.mode.replicas() != Some(0)
        })
    }

    fn keep_secret(&mut self, secret: &Secret) {
        let name = &secret.spec.name;
        self.changes.push(v1::StackChange {
            note: "no change".to_owned(),
            notices: vec![format!(
                "secret {name} differs from the files, and stays as it is until weft compose up"
            )],
            ..change(Unspecified, "secret", name)
        });
    }
}
