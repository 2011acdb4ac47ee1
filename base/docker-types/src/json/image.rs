//! Images.

use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Map, Value};
use weft_image::{
    config::{History, ImageConfig},
    name::ImageName,
};
use weft_proto::v1;

use super::Trunc;
use crate::{
    objects,
    protobuf::{ProtoTimestamp, timestamp},
    row::{Columns, Row},
    text::{
        size::human,
        time::{ZERO, ago, rfc3339},
    },
};

/// Docker's text for a missing part of a name.
pub const NONE: &str = "<none>";
pub(super) const STORAGE_DRIVER: &str = "overlayfs";
/// Docker's text for an unknown value.
const UNKNOWN: &str = "N/A";
/// Maximum characters of a build step in lists.
const SHOWN_STEP: usize = 45;

/// `weft images`
pub const COLUMNS: Columns = Columns {
    shown: &[
        ("Repository", "REPOSITORY"),
        ("Tag", "TAG"),
        ("ID", "IMAGE ID"),
        ("CreatedSince", "CREATED"),
        ("Size", "SIZE"),
    ],
    more: &[
        ("Containers", "CONTAINERS"),
        ("CreatedAt", "CREATED AT"),
        ("Digest", "DIGEST"),
        ("SharedSize", "SHARED SIZE"),
        ("UniqueSize", "UNIQUE SIZE"),
        ("VirtualSize", "SIZE"),
    ],
    id: "ID",
};

/// `weft images --digests`
pub const COLUMNS_WITH_DIGESTS: Columns = Columns {
    shown: &[
        ("Repository", "REPOSITORY"),
        ("Tag", "TAG"),
        ("Digest", "DIGEST"),
        ("ID", "IMAGE ID"),
        ("CreatedSince", "CREATED"),
        ("Size", "SIZE"),
    ],
    ..COLUMNS
};

/// `weft history`
pub const HISTORY: Columns = Columns {
    shown: &[
        ("ID", "IMAGE"),
        ("CreatedSince", "CREATED"),
        ("CreatedBy", "CREATED BY"),
        ("Size", "SIZE"),
        ("Comment", "COMMENT"),
    ],
    more: &[("CreatedAt", "CREATED AT")],
    id: "ID",
};

/// Returns the short form of a complete name: `nginx:1.27` for `docker.io/library/nginx:1.27`.
pub fn familiar(name: &str) -> String {
    ImageName::parse(name).map_or_else(|_| name.to_owned(), |name| name.familiar())
}

/// Formats an ID; a truncated one has no algorithm.
fn short_id(id: &str, trunc: Trunc) -> String {
    match trunc {
        Trunc::Yes => trunc.id(id.strip_prefix("sha256:").unwrap_or(id)),
        Trunc::No => id.to_owned(),
    }
}

/// Formats an image as one row per tag, and with `digests` per digest.
pub fn rows(image: &v1::Image, now: Timestamp, trunc: Trunc, digests: bool) -> Vec<Row> {
    let created = image.created.as_ref();
    let since = Some(ago(created, now)).filter(|text| !text.is_empty());
    let since = since.unwrap_or_else(|| UNKNOWN.to_owned());
    let row = |[repository, tag, digest]: [String; 3]| {
        Row::new([
            ("Containers", image.containers.to_string()),
            ("CreatedAt", rfc3339(created)),
            ("CreatedSince", since.clone()),
            ("Digest", digest),
            ("ID", short_id(&image.id, trunc)),
            ("Repository", repository),
            ("SharedSize", UNKNOWN.to_owned()),
            ("Size", human(image.size)),
            ("Tag", tag),
            ("UniqueSize", UNKNOWN.to_owned()),
            ("VirtualSize", human(image.size)),
        ])
    };
    names(image, digests).into_iter().map(row).collect()
}

/// Returns repository, tag and digest for each row, in this order.
fn names(image: &v1::Image, digests: bool) -> Vec<[String; 3]> {
    let parse = |texts: &[String]| -> Vec<ImageName> {
        texts.iter().filter_map(|text| ImageName::parse(text).ok()).collect()
    };
    let none = || NONE.to_owned();
    let digest = |name: &ImageName| match name.digest {
        Some(digest) if digests => digest.to_string(),
        Some(_) | None => none(),
    };
    let (tagged, pinned) = (parse(&image.tags), parse(&image.digests));
    let mut names = Vec::new();
    for name in &tagged {
        let repository = name.familiar_repository();
        let tag = name.tag.clone().unwrap_or_else(none);
        let same = |other: &&ImageName| other.familiar_repository() == repository;
        let known: Vec<String> = pinned.iter().filter(same).map(digest).collect();
        if known.is_empty() {
            names.push([repository.clone(), tag.clone(), none()]);
        }
        names.extend(known.into_iter().map(|digest| [repository.clone(), tag.clone(), digest]));
    }
    // An image that was pulled by its digest has no tag.
    let has_tag = |name: &&ImageName| {
        tagged.iter().any(|other| other.familiar_repository() == name.familiar_repository())
    };
    let others = pinned.iter().filter(|name| !has_tag(name));
    names.extend(others.map(|name| [name.familiar_repository(), none(), digest(name)]));
    if names.is_empty() {
        names.push([none(), none(), none()]);
    }
    names.sort();
    names.dedup();
    names
}

objects! {
    pub struct Image {
        "Id" id: String,
        "RepoTags" tags: Vec<String>,
        "RepoDigests" digests: Vec<String>,
        "Parent" parent: &'static str,
        "Comment" comment: String,
        "Created" created: String,
        "DockerVersion" docker_version: String,
        "Author" author: String,
        /// Has the keys that the image's builder wrote, and those of [`Blank`].
        "Config" config: Map<String, Value>,
        "Architecture" architecture: String,
        "Os" os: String,
        "Size" size: u64,
        "GraphDriver" graph_driver: Storage,
        "RootFS" root: Root,
        "Metadata" metadata: Metadata,
        "Variant" variant: Option<Value> [omitempty],
        "ContainerConfig" container_config: Option<Map<String, Value>> [omitempty],
    }

    pub struct Storage { "Data" data: (), "Name" name: &'static str }
    pub struct Root { "Type" kind: &'static str, "Layers" layers: Vec<String> }
    pub struct Metadata { "LastTagTime" last_tag_time: &'static str }

    /// Builders leave out empty settings, which templates expect.
    pub struct Blank {
        "User" user: &'static str,
        "WorkingDir" working_dir: &'static str,
        "ExposedPorts" exposed_ports: (),
        "Env" env: (),
        "Entrypoint" entrypoint: (),
        "Cmd" cmd: (),
        "Volumes" volumes: (),
        "Labels" labels: (),
        "OnBuild" on_build: (),
    }

    /// An entry of a list.
    pub struct Summary {
        "Id" id: String,
        "ParentId" parent: &'static str,
        "RepoTags" tags: Vec<String>,
        "RepoDigests" digests: Vec<String>,
        "Created" created: i64,
        "Size" size: u64,
        "VirtualSize" virtual_size: u64,
        /// -1 if it was not measured.
        "SharedSize" shared_size: i64,
        "Containers" containers: u32,
        "Labels" labels: Option<Value> [omitempty],
    }

    /// An entry of the history.
    pub struct Step {
        "Id" id: String,
        "Tags" tags: Option<Vec<String>>,
        "Created" created: i64,
        "CreatedBy" created_by: String,
        "Comment" comment: String,
        "Size" size: u64,
    }

    pub struct Removal {
        "Untagged" untagged: Option<String> [omitempty],
        "Deleted" deleted: Option<String> [omitempty],
    }
}

/// The config of an image, whose values may have any type.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Stored {
    comment: Value,
    docker_version: Value,
    author: Value,
    config: Value,
    architecture: Value,
    os: Value,
    #[serde(deserialize_with = "present")]
    variant: Option<Value>,
}

fn present<'de, D: serde::Deserializer<'de>>(value: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(value).map(Some)
}

impl Stored {
    fn parse(config: &str) -> Self {
        config.parse::<Value>().and_then(Self::deserialize).unwrap_or_default()
    }
}

/// Returns the labels in the config of an image, in their order there.
pub fn labels(config: &str) -> Value {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Labelled {
        labels: Value,
    }
    Labelled::deserialize(Stored::parse(config).config).map(|it| it.labels).unwrap_or_default()
}

impl Image {
    /// `config` is the image's config in JSON.
    pub fn new(image: v1::Image, config: &str) -> Self {
        let stored = Stored::parse(config);
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let mut config = stored.config.as_object().cloned().unwrap_or_default();
        for (key, blank) in Value::from(Blank::default()).as_object().into_iter().flatten() {
            config.entry(key).or_insert_with(|| blank.clone());
        }
        Self {
            id: image.id,
            tags: all_familiar(&image.tags),
            digests: all_familiar(&image.digests),
            parent: "",
            comment: text(&stored.comment),
            created: rfc3339(image.created.as_ref()),
            docker_version: text(&stored.docker_version),
            author: text(&stored.author),
            config,
            architecture: text(&stored.architecture),
            os: text(&stored.os),
            size: image.size,
            graph_driver: Storage { data: (), name: STORAGE_DRIVER },
            root: Root { kind: "layers", layers: image.layers },
            metadata: Metadata { last_tag_time: ZERO },
            variant: stored.variant,
            container_config: None,
        }
    }
}

impl Summary {
    pub fn new(image: &v1::Image) -> Self {
        Self {
            id: image.id.clone(),
            parent: "",
            tags: all_familiar(&image.tags),
            digests: all_familiar(&image.digests),
            created: image.created.map_or(0, |time| time.seconds),
            size: image.size,
            virtual_size: image.size,
            shared_size: -1,
            containers: image.containers,
            labels: None,
        }
    }
}

pub fn all_familiar(names: &[String]) -> Vec<String> {
    names.iter().map(|name| familiar(name)).collect()
}

/// Formats the steps that built an image, the newest first.
pub fn history(
    image: &v1::Image,
    layer_sizes: &[u64],
    config: &ImageConfig,
    now: Timestamp,
    trunc: Trunc,
) -> Vec<Row> {
    let mut sizes = layer_sizes.iter().rev();
    let steps = config.history.iter().rev().enumerate();
    let row = |(index, step): (usize, &History)| {
        let size = match step.empty_layer {
            true => human(0),
            false => sizes.next().map_or_else(|| UNKNOWN.to_owned(), |size| human(*size)),
        };
        let created = step.created.as_deref().and_then(proto_time);
        Row::new([
            ("Comment", step.comment.clone()),
            ("CreatedAt", rfc3339(created.as_ref())),
            ("CreatedBy", step_text(&step.created_by, trunc)),
            ("CreatedSince", ago(created.as_ref(), now)),
            // As in Docker: only the last step has an image.
            ("ID", if index == 0 { short_id(&image.id, trunc) } else { "<missing>".to_owned() }),
            ("Size", size),
        ])
    };
    steps.map(row).collect()
}

fn proto_time(text: &str) -> Option<ProtoTimestamp> {
    text.parse::<Timestamp>().ok().map(timestamp)
}

fn step_text(step: &str, trunc: Trunc) -> String {
    let step = step.replace('\t', " ");
    match trunc {
        Trunc::Yes if step.chars().count() > SHOWN_STEP => {
            step.chars().take(SHOWN_STEP - 1).chain(['…']).collect()
        }
        Trunc::Yes | Trunc::No => step,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_row_per_name() {
        let digest = |digit: &str| format!("sha256:{}", digit.repeat(64));
        let image = v1::Image {
            tags: vec!["docker.io/library/web:2".into(), "docker.io/library/web:1".into()],
            digests: vec![
                format!("docker.io/library/web@{}", digest("a")),
                format!("reg.example:5000/web@{}", digest("b")),
            ],
            ..Default::default()
        };
        let rows = |digests| -> Vec<String> {
            names(&image, digests).iter().map(|names| names.join(" ")).collect()
        };
        assert_eq!(
            rows(false),
            ["reg.example:5000/web <none> <none>", "web 1 <none>", "web 2 <none>"]
        );
        assert_eq!(
            rows(true),
            [
                format!("reg.example:5000/web <none> {}", digest("b")),
                format!("web 1 {}", digest("a")),
                format!("web 2 {}", digest("a")),
            ]
        );
        let unnamed = v1::Image::default();
        assert_eq!(names(&unnamed, true), [[NONE, NONE, NONE].map(str::to_owned)]);
    }
}
