//! Writable layers of containers, and disk usage.

use futures::TryStreamExt as _;
use weft_docker_types::json::{
    answer::{Change, Created, DiskUsage},
    volume::Volume,
};

use super::{
    containers::{self, get},
    images,
    sizes::Sizes,
    volumes,
};
use crate::{
    Call, Reply,
    reply::{self, TAR},
};

pub async fn disk_usage(call: &Call) -> Reply {
    let sizes = Sizes::measure(call).await?;
    reply::json(DiskUsage {
        layers_size: sizes.of_images(),
        images: sizes.images(),
        containers: containers::summaries(&containers::all(call, true).await?, Some(&sizes)),
        volumes: volumes::all(call, true).await?.into_iter().map(Volume::with_usage).collect(),
        build_cache: Vec::new(),
    })
}

pub async fn changes(call: &Call, name: &str) -> Reply {
    let container = get(call, name).await?.id;
    let changes = rpc!(call, layers.diff(DiffContainerRequest { container })).await?.changes;
    let number = |kind: &str| ["C", "A", "D"].iter().position(|letter| *letter == kind);
    let changes = changes.into_iter().map(|it| Change { kind: number(&it.kind), path: it.path });
    reply::json(Vec::from_iter(changes))
}

pub async fn export(call: &Call, name: &str) -> Reply {
    let container = get(call, name).await?.id;
    let parts = rpc!(call, layers.export(ExportContainerRequest { container })).await?;
    reply::stream(TAR, reply::started(parts).await?.map_ok(|part| part.data.into()))
}

pub async fn commit(call: &Call) -> Reply {
    // Only `changes` can alter the config.
    call.body(|(), _| ()).await?;
    let query = &call.query;
    let container = get(call, query.text("container")).await?.id;
    let changes = query.all("changes").join("\n").lines().map(String::from).collect();
    let answer = change!(
        call,
        layers.commit(CommitContainerRequest {
            container,
            name: images::tagged(call, query.text("repo")),
            author: query.text("author").into(),
            message: query.text("comment").into(),
            changes,
            pause: query.flag_or_true("pause"),
        })
    )
    .await?;
    reply::created(Created { id: answer.id, ..Created::default() })
}
