//! Conversion of secrets and configs.

use std::fmt;

use weft_model::{
    State,
    secret::{DEFAULT_MODE, Secret, SecretKind, SecretSpec, SecretUse},
    spec::{Field, Invalid},
};

use super::value;
use crate::v1;

pub fn kind(kind: SecretKind) -> v1::SecretKind {
    match kind {
        SecretKind::Secret => v1::SecretKind::Secret,
        SecretKind::Config => v1::SecretKind::Config,
    }
}

/// Parses a kind.
pub fn kind_of(wire: i32) -> Result<SecretKind, Invalid> {
    match v1::SecretKind::try_from(wire) {
        Ok(v1::SecretKind::Unspecified | v1::SecretKind::Secret) => Ok(SecretKind::Secret),
        Ok(v1::SecretKind::Config) => Ok(SecretKind::Config),
        Err(_) => Err(Invalid::new(Field::SecretKind, wire, "must be secret or config")),
    }
}

/// Converts a spec to its message, without the content.
pub fn spec(spec: &SecretSpec) -> v1::SecretSpec {
    let SecretSpec { kind, name, labels, template } = spec.clone();
    v1::SecretSpec { kind: self::kind(kind).into(), name, labels, data: Vec::new(), template }
}

/// Parses a spec from its message.
pub fn spec_of(wire: &v1::SecretSpec) -> Result<SecretSpec, Invalid> {
    let v1::SecretSpec { kind, name, labels, template, data: _ } = wire;
    Ok(SecretSpec {
        kind: kind_of(*kind)?,
        name: name.clone(),
        labels: labels.clone(),
        template: *template,
    })
}

/// Converts a secret to its message, without the content and its digest.
pub fn secret(state: &State, secret: &Secret) -> v1::Secret {
    let users = state.secret_users(secret.id);
    v1::Secret {
        id: secret.id.to_string(),
        meta: Some(value::meta(&secret.meta)),
        spec: Some(spec(&secret.spec)),
        content_version: secret.number,
        digest: String::new(),
        services: users.map(|(service, number)| (service.spec.name.clone(), number)).collect(),
    }
}

pub fn references(uses: &[SecretUse], kind: SecretKind) -> Vec<v1::SecretReference> {
    let reference = |usage: &SecretUse| {
        let SecretUse { archive: _, kind: _, source, version, target, uid, gid, mode } =
            usage.clone();
        let id = version.map(|version| version.id.to_string()).unwrap_or_default();
        let content_version = version.map_or(0, |version| version.number);
        v1::SecretReference { source, target, uid, gid, mode: Some(mode), id, content_version }
    };
    uses.iter().filter(|usage| usage.kind == kind).map(reference).collect()
}

/// Returns the secrets, then the configs of a container.
pub fn references_of(
    wire: &v1::ContainerSpec,
) -> impl Iterator<Item = (SecretKind, &v1::SecretReference)> {
    let secrets = wire.secrets.iter().map(|reference| (SecretKind::Secret, reference));
    secrets.chain(wire.configs.iter().map(|reference| (SecretKind::Config, reference)))
}

/// Parses a reference to the secret with this name, without choosing a version.
pub fn use_of(kind: SecretKind, name: &str, wire: &v1::SecretReference) -> SecretUse {
    let v1::SecretReference { target, uid, gid, mode, source: _, id: _, content_version: _ } =
        wire.clone();
    SecretUse {
        kind,
        source: name.to_owned(),
        version: None,
        archive: false,
        target: if target.is_empty() { name.to_owned() } else { kind.resolve(&target) },
        uid,
        gid,
        mode: mode.unwrap_or(DEFAULT_MODE),
    }
}

/// Parses the secrets and configs of a container, without looking them up.
pub(super) fn uses_of(
    secrets: &[v1::SecretReference],
    configs: &[v1::SecretReference],
) -> Vec<SecretUse> {
    let secrets = secrets.iter().map(|wire| use_of(SecretKind::Secret, &wire.source, wire));
    secrets
        .chain(configs.iter().map(|wire| use_of(SecretKind::Config, &wire.source, wire)))
        .collect()
}

impl fmt::Debug for v1::SecretSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecretSpec").field("name", &self.name).finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::UpdateSecretRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UpdateSecretRequest").field("secret", &self.secret).finish_non_exhaustive()
    }
}
