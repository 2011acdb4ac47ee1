//! Manifests and indexes of registries and archives, in the formats of OCI and Docker.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    digest::Digest,
    json,
    platform::{Platform, PlatformError},
};

pub const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
pub const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub const OCI_CONFIG: &str = "application/vnd.oci.image.config.v1+json";
/// Media type of an uncompressed layer.
pub const OCI_LAYER: &str = "application/vnd.oci.image.layer.v1.tar";
pub const DOCKER_INDEX: &str = "application/vnd.docker.distribution.manifest.list.v2+json";
pub const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
pub const DOCKER_CONFIG: &str = "application/vnd.docker.container.image.v1+json";
/// Media type of a layer in gzip.
pub const DOCKER_LAYER: &str = "application/vnd.docker.image.rootfs.diff.tar.gzip";
pub const PLUGIN_CONFIG: &str = "application/vnd.docker.plugin.v1+json";
/// Media types that images have for their config. Old tools and registries wrote the last four.
const IMAGE_CONFIGS: [&str; 6] =
    [OCI_CONFIG, DOCKER_CONFIG, "application/octet-stream", "application/json", "text/html", ""];

/// Media types to request from a registry. Some registries answer 404 if one of them is missing.
pub const ACCEPT: [&str; 4] = [OCI_INDEX, OCI_MANIFEST, DOCKER_INDEX, DOCKER_MANIFEST];

/// A reference to a blob by digest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    #[serde(default)]
    pub media_type: String,
    pub digest: Digest,
    pub size: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub platform: Option<Platform>,
    /// Other locations of the blob, for layers that registries may not distribute.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub urls: Vec<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

impl Descriptor {
    pub fn new(media_type: &str, digest: Digest, size: u64) -> Descriptor {
        let (platform, urls, annotations) = Default::default();
        Descriptor { media_type: media_type.to_owned(), digest, size, platform, urls, annotations }
    }

    /// Returns the platform of an entry of an index, in Go's spelling, unless it is left out or empty.
    pub fn named_platform(&self) -> Option<Platform> {
        self.platform
            .clone()
            .filter(|named| !named.architecture.is_empty())
            .map(Platform::normalized)
    }
}

/// The manifests of an image for several platforms, or of an OCI layout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Index {
    #[serde(default)]
    pub schema_version: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub media_type: Option<String>,
    pub manifests: Vec<Descriptor>,
}

impl Index {
    /// Returns the entry with the highest variant that runs on the platform `wanted`.
    pub fn select(&self, wanted: &Platform) -> Result<&Descriptor, PlatformError> {
        let best = self.candidates(wanted).first().copied();
        best.ok_or_else(|| PlatformError::NoMatch {
            wanted: wanted.clone(),
            offered: self.platforms(),
        })
    }

    /// Returns the entries that may run on the platform `wanted`, the best first. Some tools leave
    /// out the platform; such entries come last.
    pub(crate) fn candidates(&self, wanted: &Platform) -> Vec<&Descriptor> {
        let ranked = self.manifests.iter().filter_map(|entry| match entry.named_platform() {
            Some(platform) => Some((Some(wanted.runs(&platform)?), entry)),
            None => Some((None, entry)),
        });
        let mut ranked: Vec<_> = ranked.collect();
        ranked.sort_by_key(|(rank, _)| std::cmp::Reverse(*rank));
        ranked.into_iter().map(|(_, entry)| entry).collect()
    }

    pub(crate) fn platforms(&self) -> Vec<Platform> {
        // Attestations have the platform unknown/unknown.
        let named = self.manifests.iter().filter_map(Descriptor::named_platform);
        named.filter(|platform| platform.os != "unknown").collect()
    }
}

impl Default for Index {
    fn default() -> Index {
        Index { schema_version: 2, media_type: Some(OCI_INDEX.to_owned()), manifests: Vec::new() }
    }
}

/// The config and the layers of an image for one platform.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    #[serde(default)]
    pub schema_version: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub media_type: Option<String>,
    pub config: Descriptor,
    /// Layers, lowest first.
    #[serde(default)]
    pub layers: Vec<Descriptor>,
}

impl Manifest {
    /// Fails for the other things that registries store, such as charts and signatures.
    pub fn check_image(&self) -> Result<(), ManifestError> {
        match self.config.media_type.as_str() {
            known if IMAGE_CONFIGS.contains(&known) => Ok(()),
            PLUGIN_CONFIG => Err(ManifestError::Plugin),
            other => Err(ManifestError::NoImage(other.chars().take(128).collect())),
        }
    }
}

/// Document that a tag or digest refers to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Document {
    Index(Index),
    Manifest(Manifest),
}

#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    #[error("invalid manifest: {0}")]
    Json(#[from] serde_json::Error),
    #[error(
        "the image has a manifest of schema 1, which is not supported; push it again with a \
         current version of Docker"
    )]
    Schema1,
    #[error("the manifest is neither an image nor an index")]
    Neither,
    /// Clients could disagree on which image such a manifest describes.
    #[error("the manifest is an image and an index at the same time")]
    Both,
    #[error("the name refers to a plugin, not to an image; use weft plugin install")]
    Plugin,
    #[error("the name refers to an artifact of type {0:?}, not to an image")]
    NoImage(String),
}

impl Document {
    /// Parses a document. Its fields determine the kind, because the media type is optional.
    pub fn parse(bytes: &[u8]) -> Result<Document, ManifestError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Fields {
            #[serde(default)]
            schema_version: u32,
            manifests: Option<serde::de::IgnoredAny>,
            config: Option<serde::de::IgnoredAny>,
            layers: Option<serde::de::IgnoredAny>,
        }
        let fields: Fields = json::from_slice(bytes)?;
        if fields.schema_version == 1 {
            return Err(ManifestError::Schema1);
        }
        match (fields.manifests.is_some(), fields.config.is_some() || fields.layers.is_some()) {
            (true, false) => Ok(Document::Index(json::from_slice(bytes)?)),
            (false, true) => Ok(Document::Manifest(json::from_slice(bytes)?)),
            (true, true) => Err(ManifestError::Both),
            (false, false) => Err(ManifestError::Neither),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn descriptor(text: &str) -> String {
        format!(r#"{{"mediaType":"x","digest":"{}","size":7}}"#, Digest::of(text.as_bytes()))
    }

    #[test]
    fn fields_determine_the_kind() {
        let (a, b) = (descriptor("a"), descriptor("b"));
        let image = format!(r#"{{"schemaVersion":2,"config":{a},"layers":[{b}]}}"#);
        let Document::Manifest(manifest) = Document::parse(image.as_bytes()).unwrap() else {
            panic!("not a manifest")
        };
        assert_eq!((manifest.config.digest, manifest.layers.len()), (Digest::of(b"a"), 1));
        let index = format!(r#"{{"schemaVersion":2,"manifests":[{a},{b}],"annotations":{{}}}}"#);
        assert!(
            matches!(Document::parse(index.as_bytes()), Ok(Document::Index(i)) if i.manifests.len() == 2)
        );
    }

    #[test]
    fn ambiguous_and_unsupported_manifests_are_rejected() {
        let a = descriptor("a");
        let both = format!(r#"{{"schemaVersion":2,"manifests":[],"config":{a},"layers":[]}}"#);
        assert!(matches!(Document::parse(both.as_bytes()), Err(ManifestError::Both)));
        let old = br#"{"schemaVersion":1,"fsLayers":[]}"#;
        assert!(matches!(Document::parse(old), Err(ManifestError::Schema1)));
        assert!(matches!(Document::parse(b"{}"), Err(ManifestError::Neither)));
        assert!(matches!(Document::parse(b"<html>"), Err(ManifestError::Json(_))));
    }
}
