//! Docker's list of the images in an archive, and the paths in it.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::name::ImageName;
use crate::tar::dir::{clean, join, split};

/// Maximum number of links between a name and its file.
const MAX_LINKS: usize = 40;

/// An entry of Docker's list.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Listed {
    pub config: String,
    repo_tags: Option<Vec<String>>,
    layers: Option<Vec<String>>,
}

impl Listed {
    pub(super) fn layers(&self) -> &[String] {
        self.layers.as_deref().unwrap_or_default()
    }

    pub(super) fn names(&self) -> Vec<ImageName> {
        self.repo_tags.iter().flatten().filter_map(|tag| tag.parse().ok()).collect()
    }
}

/// Returns the path of the file that a name in a manifest leads to.
pub(super) fn resolve(links: &BTreeMap<String, String>, name: &str) -> String {
    let path = text(name.as_bytes()).unwrap_or_default();
    let chain = std::iter::successors(Some(&path), |path| links.get(*path));
    chain.take(MAX_LINKS).last().cloned().unwrap_or_default()
}

pub(super) fn symlink_target(path: &str, link: &[u8]) -> Option<String> {
    let dir = if link.starts_with(b"/") { &[][..] } else { split(path.as_bytes()).0 };
    text(&join(dir, link))
}

/// Returns the path in the form that manifests use, or `None` if they cannot refer to it.
pub(super) fn text(path: &[u8]) -> Option<String> {
    String::from_utf8(clean(path)).ok()
}
