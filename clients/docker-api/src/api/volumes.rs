//! `/volumes`

use weft_docker_types::json::{
    answer::{Pruned, Volumes},
    volume::{Create, Volume, is_kept},
};
use weft_proto::v1;

use crate::{Call, Reply, Result, Rule, filter, reply};

const RULES: [(&str, Rule<Volume>); 4] = [
    ("dangling", Rule::Is(|it| it.usage.iter().all(|usage| usage.users == 0))),
    ("driver", Rule::Word(|it| &it.driver)),
    ("label", Rule::Labels(|it| &it.labels)),
    ("name", Rule::Pattern(|it| &it.name)),
];

pub async fn all(call: &Call, sizes: bool) -> Result<Vec<v1::Volume>> {
    Ok(call.visible(rpc!(call, volumes.list(ListVolumesRequest { sizes })).await?.volumes))
}

pub async fn list(call: &Call) -> Reply {
    let answer = rpc!(call, volumes.list(ListVolumesRequest {})).await?;
    let volumes = call.visible(answer.volumes).into_iter().map(Volume::with_usage).collect();
    let mut volumes = filter::select(call, &RULES, volumes)?;
    // Sizes take time, and were not measured.
    volumes.iter_mut().for_each(|volume| volume.usage = None);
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
    let mut rules = filter::prune_rules(|it: &Volume| &it.labels, |it| &it.created_at);
    rules.push(("all", Rule::Applied));
    let (mut removed, mut reclaimed) = (Vec::new(), 0);
    let volumes = volumes.into_iter().map(Volume::with_usage).collect();
    for Volume { name, usage, .. } in filter::select(call, &rules, volumes)? {
        let removal =
            change!(call, volumes.remove(RemoveVolumeRequest { name: name.clone() })).await;
        if filter::pruned(removal)?.is_some() {
            removed.push(name);
            reclaimed += usage.map_or(0, |usage| usage.size);
        }
    }
    reply::json(Pruned { volumes: Some(removed), reclaimed: Some(reclaimed), ..Pruned::default() })
}
