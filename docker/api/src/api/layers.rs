//! Writable layers of containers, and disk usage.

use futures::TryStreamExt as _;
use serde_json::{Value, json};
use weft_client::request_id;
use weft_proto::v1;

use super::{
    containers::{self, get},
    images,
    sizes::Sizes,
    volumes,
};
use crate::{
    call::Call,
    reply::{self, Reply, TAR},
};

pub async fn disk_usage(call: &Call) -> Reply {
    let sizes = Sizes::measure(call).await?;
    let mut containers: Vec<_> =
        containers::all(call, true).await?.iter().map(containers::summary).collect();
    sizes.add_to(&mut containers);
    let volumes: Vec<_> = volumes::all(call, true).await?.iter().map(volumes::with_usage).collect();
    reply::json(json!({
        "LayersSize": sizes.of_images(),
        "Images": sizes.images.iter().map(|image| sizes.image(image)).collect::<Vec<_>>(),
        "Containers": containers,
        "Volumes": volumes,
        "BuildCache": [],
    }))
}

pub async fn changes(call: &Call, name: &str) -> Reply {
    let container = get(call, name).await?.id;
    let changes = rpc!(call, layers.diff(DiffContainerRequest { container })).await?.changes;
    let number = |kind: &str| ["C", "A", "D"].iter().position(|letter| *letter == kind);
    let changes =
        changes.iter().map(|change| json!({"Path": change.path, "Kind": number(&change.kind)}));
    reply::json(changes.collect::<Value>())
}

pub async fn export(call: &Call, name: &str) -> Reply {
    let container = get(call, name).await?.id;
    let parts = rpc!(call, layers.export(ExportContainerRequest { container })).await?;
    reply::stream(TAR, reply::started(parts).await?.map_ok(|part| part.data.into()))
}

pub async fn commit(call: &Call) -> Reply {
    // Only `changes` can alter the config.
    call.read(|_| ()).await?;
    let query = &call.query;
    let container = get(call, query.text("container")).await?.id;
    let changes = query.all("changes").join("\n").lines().map(String::from).collect();
    let answer = rpc!(
        call,
        layers.commit(CommitContainerRequest {
            container,
            name: images::tagged(call, query.text("repo")),
            author: query.text("author").into(),
            message: query.text("comment").into(),
            changes,
            pause: query.flag_or_true("pause"),
            request_id: request_id(),
        })
    )
    .await?;
    reply::created(json!({"Id": answer.id}))
}

impl Sizes {
    pub(super) fn image(&self, image: &v1::Image) -> Value {
        let is_shared = |layer: &&String| {
            self.images.iter().any(|other| other.id != image.id && other.layers.contains(layer))
        };
        let shared = image.layers.iter().filter(is_shared);
        let mut value = images::summary(image);
        value["SharedSize"] =
            shared.filter_map(|layer| self.usage.image_layers.get(layer)).sum::<u64>().into();
        value
    }
}
