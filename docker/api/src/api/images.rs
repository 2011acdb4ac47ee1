//! `/images` of this node.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::StatusCode;
use jiff::Timestamp;
use serde_json::{Value, json};
use tonic::Code;
use weft_client::request_id;
use weft_docker_types::json::{self as docker, image::familiar};
use weft_image::config::{ImageConfig, without_environment};
use weft_operations::images::selected;
use weft_proto::v1;

use super::sizes::Sizes;
use crate::{
    call::Call,
    error::{Error, Result},
    filter::{self, Rule, text},
    reply::{self, Reply, TAR},
};

/// Returns an image with its config.
async fn get(call: &Call, name: &str) -> Result<(v1::Image, String)> {
    match rpc!(call, images.get(GetImageRequest { image: name.into() })).await {
        Ok(answer) if call.is_read_only() => {
            let config = without_environment(answer.config.as_bytes());
            Ok((answer.image.unwrap_or_default(), String::from_utf8_lossy(&config).into_owned()))
        }
        Ok(answer) => Ok((answer.image.unwrap_or_default(), answer.config)),
        // `docker inspect` tries every name as an image, and continues only after 404.
        Err(status) if matches!(status.code(), Code::NotFound | Code::InvalidArgument) => {
            Err(Error::no_such("image", name))
        }
        Err(status) => Err(status.into()),
    }
}

async fn details(call: &Call, name: &str) -> Result<Value> {
    let (image, config) = get(call, name).await?;
    Ok(docker::image::inspect(&image, &config))
}

/// Completes a name with the parameter `tag`, which may also be a digest.
pub fn tagged(call: &Call, name: &str) -> String {
    let has_tag = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    let repository = has_tag.map_or(name, |(repository, _)| repository);
    match call.query.text("tag") {
        tag if tag.is_empty() || name.is_empty() || name.contains('@') => name.to_owned(),
        digest if digest.contains(':') => format!("{repository}@{digest}"),
        tag => format!("{repository}:{tag}"),
    }
}

fn names(names: &[String]) -> Vec<String> {
    names.iter().map(|name| familiar(name)).collect()
}

pub fn summary(image: &v1::Image) -> Value {
    json!({
        "Id": image.id,
        "ParentId": "",
        "RepoTags": names(&image.tags),
        "RepoDigests": names(&image.digests),
        "Created": image.created.map_or(0, |time| time.seconds),
        "Size": image.size,
        "VirtualSize": image.size,
        "SharedSize": -1,
        "Containers": image.containers,
    })
}

pub async fn list(call: &Call) -> Reply {
    let mut filters = call.query.filters()?;
    filters.extend(call.query.all("filter").into_iter().map(|name| ("reference".into(), name)));
    let mut values = Vec::new();
    for image in selected(call.client(), &filters).await? {
        let mut value = summary(&image);
        // Older clients show an image without names only with these placeholders.
        if call.version < 43 && image.tags.is_empty() && image.digests.is_empty() {
            value["RepoTags"] = json!(["<none>:<none>"]);
            value["RepoDigests"] = json!(["<none>@<none>"]);
        }
        // The image may have been removed meanwhile.
        if let Ok(details) = details(call, &image.id).await {
            value["Labels"] = details["Config"]["Labels"].clone();
        }
        values.push(value);
    }
    reply::json(values)
}

pub async fn inspect(call: &Call, name: &str) -> Reply {
    let mut image = details(call, name).await?;
    // Compose 1 finds the image's volumes here.
    image["ContainerConfig"] = image["Config"].clone();
    reply::json(image)
}

pub async fn history(call: &Call, name: &str) -> Reply {
    let (image, config) = get(call, name).await?;
    let config: ImageConfig = weft_image::json::from_slice(config.as_bytes())
        .map_err(|error| Error::conflict(format!("invalid config of image {name}: {error}")))?;
    let sizes = rpc!(call, layers.disk_usage(DiskUsageRequest {})).await?.image_layers;
    let mut layers = image.layers.iter().rev();
    let steps = config.history.iter().rev().enumerate().map(|(index, step)| {
        let layer = if step.empty_layer { None } else { layers.next() };
        let created = step.created.as_ref().and_then(|time| time.parse::<Timestamp>().ok());
        json!({
            "Id": if index == 0 { image.id.as_str() } else { "<missing>" },
            "Tags": (index == 0).then(|| names(&image.tags)),
            "Created": created.unwrap_or_default().as_second(),
            "CreatedBy": step.created_by,
            "Comment": step.comment,
            "Size": layer.and_then(|layer| sizes.get(layer)).unwrap_or(&0),
        })
    });
    reply::json(steps.collect::<Value>())
}

pub async fn tag(call: &Call, image: &str) -> Reply {
    let name = tagged(call, call.query.text("repo"));
    rpc!(call, images.tag(TagImageRequest { image: image.into(), name, request_id: request_id() }))
        .await?;
    reply::empty(StatusCode::CREATED)
}

fn removals(answer: &v1::RemoveImageResponse) -> Vec<Value> {
    let untagged = answer.untagged.iter().map(|name| json!({"Untagged": familiar(name)}));
    untagged.chain(answer.deleted.iter().map(|id| json!({"Deleted": id}))).collect()
}

pub async fn remove(call: &Call, name: &str) -> Reply {
    let force = call.query.flag("force");
    let answer = rpc!(
        call,
        images.remove(RemoveImageRequest { image: name.into(), force, request_id: request_id() })
    )
    .await?;
    reply::json(removals(&answer))
}

pub async fn prune(call: &Call) -> Reply {
    let all = filter::flag(call, "dangling")? == Some(false);
    let mut unused = Vec::new();
    for image in rpc!(call, images.list(ListImagesRequest {})).await?.images {
        if image.containers == 0 && (all || image.tags.is_empty()) {
            unused.push(details(call, &image.id).await?);
        }
    }
    let mut rules = filter::prune_rules("/Config/Labels", "/Created");
    rules.push(("dangling", Rule::Applied));
    let before = Sizes::measure(call).await?.of_images();
    let mut removed = Vec::new();
    for image in filter::select(call, &rules, unused)? {
        let image = text(&image, "/Id").to_owned();
        let removal = rpc!(
            call,
            images.remove(RemoveImageRequest { image, force: true, request_id: request_id() })
        )
        .await;
        removed.extend(filter::pruned(removal)?.iter().flat_map(removals));
    }
    let reclaimed = before.saturating_sub(Sizes::measure(call).await?.of_images());
    reply::json(json!({"ImagesDeleted": removed, "SpaceReclaimed": reclaimed}))
}

pub async fn save(call: &Call, images: Vec<String>) -> Reply {
    let parts = rpc!(call, images.save(SaveImagesRequest { images })).await?;
    reply::stream(TAR, reply::started(parts).await?.map_ok(|part| part.data.into()))
}

pub async fn load(call: &Call) -> Reply {
    let parts = call.upload().map(|data| v1::LoadImagesRequest { data });
    let mut lines = Vec::new();
    for image in call.client().images().load(parts).await?.into_inner().images {
        lines.extend(names(&image.names).iter().map(|name| format!("Loaded image: {name}\n")));
        if image.names.is_empty() {
            lines.push(format!("Loaded image ID: {}\n", image.id));
        }
    }
    reply::lines(stream::iter(lines).map(|line| Ok(json!({"stream": line}))))
}
