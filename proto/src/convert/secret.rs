//! Conversion of secrets and configs.

use std::fmt;

use weft_model::{
    State,
    secret::{DEFAULT_MODE, Secret, SecretKind, SecretSpec, SecretUse},
    spec::{Field, Invalid},
};

use super::value;
use crate::v1;

/// Converts a kind to its protobuf value.
pub fn kind(kind: SecretKind) -> v1::SecretKind {
    match kind {
        SecretKind::Secret => v1::SecretKind::Secret,
        SecretKind::Config => v1::SecretKind::Config,
    }
}

/// Parses a kind.
///
/// # Errors
/// For an unknown number.
pub fn kind_of(wire: i32) -> Result<SecretKind, Invalid> {
    match v1::SecretKind::try_from(wire) {
        Ok(v1::SecretKind::Unspecified | v1::SecretKind::Secret) => Ok(SecretKind::Secret),
        Ok(v1::SecretKind::Config) => Ok(SecretKind::Config),
        Err(_) => Err(Invalid::new(Field::SecretKind, wire, "must be secret or config")),
    }
}

/// Converts a spec to its message, without the content.
pub fn spec(spec: &SecretSpec) -> v1::SecretSpec {
    v1::SecretSpec {
        kind: kind(spec.kind).into(),
        name: spec.name.clone(),
        labels: spec.labels.clone(),
        data: Vec::new(),
        template: spec.template,
    }
}

/// Parses a spec from its message.
///
/// # Errors
/// For an unknown kind.
pub fn spec_of(wire: &v1::SecretSpec) -> Result<SecretSpec, Invalid> {
    let (name, labels) = (wire.name.clone(), wire.labels.clone());
    Ok(SecretSpec { kind: kind_of(wire.kind)?, name, labels, template: wire.template })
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

/// Converts the files of one kind to their messages.
pub fn references(uses: &[SecretUse], kind: SecretKind) -> Vec<v1::SecretReference> {
    let reference = |usage: &SecretUse| v1::SecretReference {
        source: usage.source.clone(),
        target: usage.target.clone(),
        uid: usage.uid,
        gid: usage.gid,
        mode: Some(usage.mode),
        id: usage.version.map(|version| version.id.to_string()).unwrap_or_default(),
        content_version: usage.version.map_or(0, |version| version.number),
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
    SecretUse {
        kind,
        source: name.to_owned(),
        version: None,
        target: if wire.target.is_empty() { name.to_owned() } else { kind.resolve(&wire.target) },
        uid: wire.uid,
        gid: wire.gid,
        mode: wire.mode.unwrap_or(DEFAULT_MODE),
    }
}

/// Parses the secrets and configs of a container, without looking them up.
pub(super) fn uses_of(wire: &v1::ContainerSpec) -> Vec<SecretUse> {
    references_of(wire).map(|(kind, wire)| use_of(kind, &wire.source, wire)).collect()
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
