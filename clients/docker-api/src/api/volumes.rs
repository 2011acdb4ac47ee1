//! `/volumes`

use weft_docker_types::{
    filter::lists,
    json::{
        answer::{Pruned, Volumes},
        volume::{Create, Volume, is_kept},
    },
};
use weft_proto::v1;

use crate::{Call, Reply, Result, filter, reply};

pub async fn all(call: &Call, sizes: bool) -> Result<Vec<v1::Volume>> {
    Ok(call.visible(rpc!(call, volumes.list(ListVolumesRequest { sizes })).await?.volumes))
}

pub async fn list(call: &Call) -> Reply {
    let answer = rpc!(call, volumes.list(ListVolumesRequest {})).await?;
    let matches = lists::volumes(&call.query.filters()?)?;
    let volumes =
        call.visible(answer.volumes).into_iter().filter(matches).map(Volume::new).collect();
    let warnings = Some(answer.warnings).filter(|warnings| !warnings.is_empty());
    reply::json(Volumes { volumes, warnings })
}

pub async fn inspect(call: &Call, name: &str) -> Reply {
    let volume = rpc!(call, volumes.get(GetVolumeRequest { name: name.into() })).await?.volume;
    reply::json(Volume::new(call.visible(volume).unwrap_or_default()))
}

pub async fn create(call: &Call) -> Reply {
    let request = v1::CreateVolumeRequest {
        request_id: weft_client::request_id(),
        ..call.body(Create::into_proto).await?
    };
    let answer = weft_client::retry!(call.client(), volumes.create(request)).await?;
    reply::created(Volume::new(answer.volume.unwrap_or_default()))
}

pub async fn remove(call: &Call, name: &str) -> Reply {
    let force = call.query.consent("force")?;
    change!(call, volumes.remove(RemoveVolumeRequest { name: name.into(), force })).await?;
    reply::no_content()
}

pub async fn prune(call: &Call) -> Reply {
    // Before version 1.42, named volumes were always included.
    let named = filter::flag(call, "all")?.unwrap_or(call.version < 42);
    let mut volumes = all(call, true).await?;
    volumes.retain(|volume| {
        volume.used_by.is_empty() && !is_kept(volume) && (named || volume.anonymous)
    });
    volumes.retain(|volume| volume.driver.is_empty() && volume.options.is_empty());
    let selection = filter::of_prune(call, &["all"])?;
    volumes.retain(|volume| selection.matches(&volume.labels, volume.created));
    let (mut removed, mut reclaimed) = (Vec::new(), 0);
    for v1::Volume { name, size, .. } in volumes {
        let removal =
            change!(call, volumes.remove(RemoveVolumeRequest { name: name.clone() })).await;
        if filter::pruned(removal)?.is_some() {
            removed.push(name);
            reclaimed += size;
        }
    }
    reply::json(Pruned { volumes: Some(removed), reclaimed: Some(reclaimed), ..Pruned::default() })
}
