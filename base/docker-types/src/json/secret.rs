//! Secrets and configs, and the references of services to them.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use jiff::Timestamp;
use weft_model::secret::SecretKind;
use weft_proto::v1;

use super::{
    Trunc, label_text,
    meta::{Meta, View},
};
use crate::{
    object::Labels,
    objects,
    read::base64,
    report::Report,
    row::{Columns, Row},
    text::time::ago,
};

objects! {
    /// A secret or a config.
    pub struct Secret: Read {
        "ID" id: String,
        "" meta: Meta [flatten],
        "Spec" spec: SecretSpec,
        "ContentVersion" content_version: u64,
        "Digest" digest: String,
        /// The version of the content that each service uses.
        "Services" services: BTreeMap<String, u64>,
    }

    pub struct SecretSpec: Read {
        "Name" name: String,
        "Labels" labels: Labels,
        /// The content in base64.
        "Data" data: String [omitempty],
        "Templating" templating: Templating [omitempty],
    }

    pub struct Templating: Read {
        "Name" name: String,
    }

    pub struct File: Read {
        "Name" name: String,
        "UID" uid: String,
        "GID" gid: String,
        "Mode" mode: Option<u32>,
    }
}

impl Secret {
    pub fn new(secret: &v1::Secret) -> Self {
        let v1::Secret { id, meta, spec, content_version, digest, services } = secret.clone();
        let v1::SecretSpec { kind: _, name, labels, data, template } = spec.unwrap_or_default();
        let templating = Templating { name: if template { "golang" } else { "" }.into() };
        let spec = SecretSpec { name, labels, data: BASE64_STANDARD.encode(data), templating };
        Self { id, meta: Meta::new(meta.as_ref()), spec, content_version, digest, services }
    }
}

impl SecretSpec {
    pub fn into_proto(self, kind: v1::SecretKind, report: &mut Report) -> v1::SecretSpec {
        let Self { name, labels, data, templating: Templating { name: driver } } = self;
        let data = report.parsed("Data", &data, base64).unwrap_or_default();
        let template = report.choice("Templating.Name", &driver, &[("golang", true)]);
        v1::SecretSpec { kind: kind.into(), name, labels, data, template }
    }
}

/// Declares the reference to a secret or a config, which differ only in two keys.
macro_rules! reference {
    ($type:ident, $id:literal, $name:literal) => {
        objects! {
            pub struct $type: Read {
                "File" file: File,
                $id id: String,
                $name name: String,
                "ContentVersion" content_version: Option<u64> [omitempty unsupported],
            }
        }

        impl $type {
            pub(crate) fn new(reference: v1::SecretReference, view: View<'_>) -> Self {
                let v1::SecretReference { source, target, uid, gid, mode, id, content_version } =
                    reference;
                let file = File { name: target, uid: uid.to_string(), gid: gid.to_string(), mode };
                Self { file, id, name: source, content_version: view.own(content_version) }
            }

            pub(crate) fn into_proto(
                self,
                before: &[v1::SecretReference],
                report: &mut Report,
            ) -> v1::SecretReference {
                let Self { file, id, name, content_version: _ } = self;
                let File { name: target, uid, gid, mode } = file;
                let number = |text: &str| text.parse().map_err(|_| "expected a number".to_owned());
                // A service that was rolled back stays with the older content.
                let old = before.iter().find(|old| old.id == id);
                v1::SecretReference {
                    source: if id.is_empty() { name } else { id },
                    target,
                    uid: report.parsed("File.UID", &uid, number).unwrap_or(0),
                    gid: report.parsed("File.GID", &gid, number).unwrap_or(0),
                    mode,
                    id: String::new(),
                    content_version: old.map_or(0, |old| old.content_version),
                }
            }
        }
    };
}

reference!(SecretReference, "SecretID", "SecretName");
reference!(ConfigReference, "ConfigID", "ConfigName");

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
