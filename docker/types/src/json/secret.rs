//! Secrets and configs.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use jiff::Timestamp;
use serde_json::{Value, json};
use weft_model::secret::SecretKind;
use weft_proto::v1;

use super::{Trunc, label_text, meta, object, printable};
use crate::{
    row::{Columns, Row},
    text::time::ago,
};

/// `weft secret ls` and `weft config ls`
pub fn columns(kind: SecretKind) -> Columns {
    let shown: &[_] = match kind {
        SecretKind::Secret => &[
            ("ID", "ID"),
            ("Name", "NAME"),
            ("Driver", "DRIVER"),
            ("CreatedAt", "CREATED"),
            ("UpdatedAt", "UPDATED"),
        ],
        SecretKind::Config => {
            &[("ID", "ID"), ("Name", "NAME"), ("CreatedAt", "CREATED"), ("UpdatedAt", "UPDATED")]
        }
    };
    Columns { shown, more: &[("Labels", "LABELS"), ("ContentVersion", "VERSION")], id: "ID" }
}

/// Formats a secret as a row.
pub fn row(secret: &v1::Secret, now: Timestamp, trunc: Trunc) -> Row {
    let (spec, meta) = (secret.spec.clone().unwrap_or_default(), secret.meta.unwrap_or_default());
    let mut row = Row::new([
        ("ContentVersion", secret.content_version.to_string()),
        ("CreatedAt", ago(meta.created_at.as_ref(), now)),
        ("Driver", String::new()),
        ("ID", trunc.id(&secret.id)),
        ("Labels", label_text(&spec.labels)),
        ("Name", spec.name),
        ("UpdatedAt", ago(meta.updated_at.as_ref(), now)),
    ]);
    row.labels = spec.labels;
    row
}

/// Formats a secret with all details.
pub fn inspect(secret: &v1::Secret) -> Value {
    let (version, created, updated) = meta(secret.meta.as_ref());
    let spec = secret.spec.clone().unwrap_or_default();
    let mut value = json!({
        "ID": secret.id,
        "Version": version,
        "CreatedAt": created,
        "UpdatedAt": updated,
        "Spec": {"Name": spec.name, "Labels": object(&spec.labels)},
        "ContentVersion": secret.content_version,
        "Digest": secret.digest,
        "Services": secret.services,
    });
    if !spec.data.is_empty() {
        value["Spec"]["Data"] = STANDARD.encode(&spec.data).into();
    }
    if spec.template {
        value["Spec"]["Templating"] = json!({"Name": "golang"});
    }
    value
}

/// Formats a secret for `--pretty`.
pub fn pretty(secret: &v1::Secret) -> String {
    let (_, created, updated) = meta(secret.meta.as_ref());
    let spec = secret.spec.clone().unwrap_or_default();
    let mut lines = vec![format!("ID:\t\t{}", secret.id), format!("Name:\t\t{}", spec.name)];
    if !spec.labels.is_empty() {
        lines.push("Labels:".to_owned());
        lines.extend(spec.labels.iter().map(|(key, value)| format!(" - {key}={value}")));
    }
    lines.push(format!("Created at:\t{created}"));
    lines.push(format!("Updated at:\t{updated}"));
    lines.push(format!("Version:\t{}", secret.content_version));
    let users = secret.services.iter();
    lines.extend(users.map(|(name, version)| format!("Used by:\t{name} (version {version})")));
    if !spec.data.is_empty() {
        lines.push("Data:".to_owned());
        lines.extend(String::from_utf8_lossy(&spec.data).lines().map(str::to_owned));
    }
    lines.iter().map(|line| printable(line)).collect::<Vec<_>>().join("\n")
}

/// Returns the lists of references that are not empty, with Docker's word for their kind.
fn lists(container: &v1::ContainerSpec) -> impl Iterator<Item = (&str, &Vec<v1::SecretReference>)> {
    let both = [("Secret", &container.secrets), ("Config", &container.configs)];
    both.into_iter().filter(|(_, list)| !list.is_empty())
}

/// Adds `Secrets` and `Configs` to a `ContainerSpec`.
pub(super) fn add_references(container: &v1::ContainerSpec, value: &mut Value) {
    for (kind, list) in lists(container) {
        let reference = |one: &v1::SecretReference| {
            let (uid, gid) = (one.uid.to_string(), one.gid.to_string());
            json!({
                "File": {"Name": one.target, "UID": uid, "GID": gid, "Mode": one.mode},
                format!("{kind}ID"): one.id,
                format!("{kind}Name"): one.source,
                "ContentVersion": one.content_version,
            })
        };
        value[format!("{kind}s")] = list.iter().map(reference).collect();
    }
}

/// Formats the references of a service for `--pretty`.
pub(super) fn reference_lines(container: &v1::ContainerSpec) -> Vec<String> {
    let mut lines = Vec::new();
    for (kind, list) in lists(container) {
        lines.push(format!("{kind}s:"));
        for one in list {
            lines.push(format!(" Target:\t{}", one.target));
            lines.push(format!("  Source:\t{} (version {})", one.source, one.content_version));
        }
    }
    lines
}
