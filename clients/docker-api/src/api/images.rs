//! `/images` of this node.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::StatusCode;
use jiff::Timestamp;
use tonic::Code;
use weft_docker_types::json::{
    answer::Pruned,
    image::{Image, Removal, Step, Summary, all_familiar, familiar, labels},
    registry::Progress,
};
use weft_image::config::{ImageConfig, without_environment};
use weft_operations::images::selected;
use weft_proto::v1;

use super::sizes::Sizes;
use crate::{
    Call, Error, Reply, Result, filter,
    reply::{self, TAR},
};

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

pub async fn list(call: &Call) -> Reply {
    let mut filters = call.query.filters()?;
    filters.extend(call.query.all("filter").into_iter().map(|name| ("reference".into(), name)));
    let mut values = Vec::new();
    for image in selected(call.client(), &filters).await? {
        let mut summary = Summary::new(&image);
        // Older clients show an image without names only with these placeholders.
        if call.version < 43 && image.tags.is_empty() && image.digests.is_empty() {
            summary.tags.push("<none>:<none>".into());
            summary.digests.push("<none>@<none>".into());
        }
        // The image may have been removed meanwhile.
        summary.labels = get(call, &image.id).await.ok().map(|(_, config)| labels(&config));
        values.push(summary);
    }
    reply::json(values)
}

pub async fn inspect(call: &Call, name: &str) -> Reply {
    let (image, config) = get(call, name).await?;
    let image = Image::new(image, &config);
    // Compose 1 finds the image's volumes here.
    reply::json(Image { container_config: Some(image.config.clone()), ..image })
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
        Step {
            id: if index == 0 { &image.id } else { "<missing>" }.into(),
            tags: (index == 0).then(|| all_familiar(&image.tags)),
            created: created.unwrap_or_default().as_second(),
            created_by: step.created_by.clone(),
            comment: step.comment.clone(),
            size: layer.and_then(|layer| sizes.get(layer).copied()).unwrap_or(0),
        }
    });
    reply::json(Vec::from_iter(steps))
}

pub async fn tag(call: &Call, image: &str) -> Reply {
    let name = tagged(call, call.query.text("repo"));
    change!(call, images.tag(TagImageRequest { image: image.into(), name })).await?;
    reply::empty(StatusCode::CREATED)
}

fn removals(answer: &v1::RemoveImageResponse) -> Vec<Removal> {
    let untagged = answer.untagged.iter().map(|name| (Some(familiar(name)), None));
    let all = untagged.chain(answer.deleted.iter().map(|id| (None, Some(id.clone()))));
    all.map(|(untagged, deleted)| Removal { untagged, deleted }).collect()
}

pub async fn remove(call: &Call, name: &str) -> Reply {
    let force = call.query.consent("force")?;
    let answer = change!(
        call,
        images.remove(RemoveImageRequest { image: name.into(), force, only_unused: false })
    )
    .await?;
    reply::json(removals(&answer))
}

pub async fn prune(call: &Call) -> Reply {
    let all = filter::flag(call, "dangling")? == Some(false);
    let (selection, mut unused) = (filter::of_prune(call, &["dangling"])?, Vec::new());
    for image in rpc!(call, images.list(ListImagesRequest {})).await?.images {
        if image.containers == 0 && (all || image.tags.is_empty()) {
            let labels = serde_json::from_value(labels(&get(call, &image.id).await?.1));
            if selection.matches(&labels.unwrap_or_default(), image.created) {
                unused.push(image.id);
            }
        }
    }
    let before = Sizes::measure(call).await?.of_images();
    let mut removed = Vec::new();
    for image in unused {
        let removal = change!(
            call,
            images.remove(RemoveImageRequest { image, force: true, only_unused: true })
        )
        .await;
        removed.extend(filter::pruned(removal)?.iter().flat_map(removals));
    }
    let reclaimed = before.saturating_sub(Sizes::measure(call).await?.of_images());
    reply::json(Pruned { images: Some(removed), reclaimed: Some(reclaimed), ..Pruned::default() })
}

pub async fn save(call: &Call, images: Vec<String>) -> Reply {
    let parts = rpc!(call, images.save(SaveImagesRequest { images })).await?;
    reply::stream(TAR, reply::started(parts).await?.map_ok(|part| part.data.into()))
}

pub async fn load(call: &Call) -> Reply {
    let parts = call.upload().map(|data| v1::LoadImagesRequest { data });
    let mut lines = Vec::new();
    for image in call.client().images().load(parts).await?.into_inner().images {
        lines.extend(
            all_familiar(&image.names).iter().map(|name| format!("Loaded image: {name}\n")),
        );
        if image.names.is_empty() {
            lines.push(format!("Loaded image ID: {}\n", image.id));
        }
    }
    reply::lines(
        stream::iter(lines).map(|line| Ok(Progress { stream: Some(line), ..Progress::default() })),
    )
}
