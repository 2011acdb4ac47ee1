//! Images.

use jiff::Timestamp;
use serde_json::{Value, json};
use weft_image::{
    config::{History, ImageConfig},
    name::ImageName,
};
use weft_proto::v1;

use super::Trunc;
use crate::{
    protobuf::{ProtoTimestamp, timestamp},
    row::{Columns, Row},
    text::{
        size::human,
        time::{ZERO, ago, rfc3339},
    },
};

/// Docker's text for a missing part of a name.
pub const NONE: &str = "<none>";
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

/// Formats an image with all details. `config` is the image's config in JSON.
pub fn inspect(image: &v1::Image, config: &str) -> Value {
    let config: Value = serde_json::from_str(config).unwrap_or_default();
    let text = |key: &str| config.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
    let names = |names: &[String]| names.iter().map(|name| familiar(name)).collect::<Vec<_>>();
    let mut value = json!({
        "Id": image.id,
        "RepoTags": names(&image.tags),
        "RepoDigests": names(&image.digests),
        "Parent": "",
        "Comment": text("comment"),
        "Created": rfc3339(image.created.as_ref()),
        "DockerVersion": text("docker_version"),
        "Author": text("author"),
        "Config": run_config(config.get("config")),
        "Architecture": text("architecture"),
        "Os": text("os"),
        "Size": image.size,
        "GraphDriver": {"Data": null, "Name": "overlayfs"},
        "RootFS": {"Type": "layers", "Layers": image.layers},
        "Metadata": {"LastTagTime": ZERO},
    });
    if let Some(variant) = config.get("variant") {
        value["Variant"] = variant.clone();
    }
    value
}

/// Returns the config of containers. Builders leave out empty fields, which templates expect.
fn run_config(config: Option<&Value>) -> Value {
    let mut config = config.and_then(Value::as_object).cloned().unwrap_or_default();
    for key in ["User", "WorkingDir"] {
        config.entry(key).or_insert_with(|| "".into());
    }
    for key in ["ExposedPorts", "Env", "Entrypoint", "Cmd", "Volumes", "Labels", "OnBuild"] {
        config.entry(key).or_insert(Value::Null);
    }
    Value::Object(config)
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
