//! `/volumes`

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weft_client::request_id;
use weft_docker_types::{json as docker, values};
use weft_proto::v1;

use crate::{
    call::Call,
    error::Result,
    fields::Fields,
    filter::{self, Rule, text},
    reply::{self, Reply},
};

const RULES: [(&str, Rule); 4] = [
    ("dangling", Rule::Is(|volume| volume["UsageData"]["RefCount"] == 0)),
    ("driver", Rule::Word("/Driver")),
    ("label", Rule::Labels("/Labels")),
    ("name", Rule::Pattern("/Name")),
];

pub fn with_usage(volume: &v1::Volume) -> Value {
    let mut value = docker::volume::inspect(volume);
    // A bound volume is not dangling, also while its service has no container.
    let users = volume.used_by.len().max(volume.bound.into());
    value["UsageData"] = json!({"RefCount": users, "Size": volume.size});
    value
}

pub async fn all(call: &Call, sizes: bool) -> Result<Vec<v1::Volume>> {
    Ok(call.visible(rpc!(call, volumes.list(ListVolumesRequest { sizes })).await?.volumes))
}

pub async fn list(call: &Call) -> Reply {
    let answer = rpc!(call, volumes.list(ListVolumesRequest {})).await?;
    let volumes = call.visible(answer.volumes).iter().map(with_usage).collect();
    let mut volumes = filter::select(call, &RULES, volumes)?;
    for volume in volumes.iter_mut().filter_map(Value::as_object_mut) {
        // Sizes take time, and were not measured.
        volume.remove("UsageData");
    }
    let warnings = Some(answer.warnings).filter(|warnings| !warnings.is_empty());
    reply::json(json!({"Volumes": volumes, "Warnings": warnings}))
}

pub async fn inspect(call: &Call, name: &str) -> Reply {
    let volume = rpc!(call, volumes.get(GetVolumeRequest { name: name.into() })).await?.volume;
    reply::json(docker::volume::inspect(&call.visible(volume).unwrap_or_default()))
}

type Pairs = BTreeMap<String, String>;

/// Reads the name, driver, labels and options of a new volume.
pub fn read(body: &mut Fields<'_>) -> (String, String, Pairs, Pairs) {
    let driver = body.parsed("Driver", values::mount::plugin).unwrap_or_default();
    (body.text("Name"), driver, body.get("Labels"), body.get("DriverOpts"))
}

pub async fn create(call: &Call) -> Reply {
    let (name, driver, labels, options) = call.read(read).await?;
    let answer = rpc!(
        call,
        volumes.create(CreateVolumeRequest {
            name,
            driver,
            labels,
            options,
            request_id: request_id()
        })
    )
    .await?;
    reply::created(docker::volume::inspect(&answer.volume.unwrap_or_default()))
}

pub async fn remove(call: &Call, name: &str) -> Reply {
    let force = call.query.flag("force");
    rpc!(
        call,
        volumes.remove(RemoveVolumeRequest { name: name.into(), force, request_id: request_id() })
    )
    .await?;
    reply::no_content()
}

pub async fn prune(call: &Call) -> Reply {
    // Before version 1.42, named volumes were always included.
    let named = filter::flag(call, "all")?.unwrap_or(call.version < 42);
    let mut volumes = all(call, true).await?;
    volumes
        .retain(|volume| volume.used_by.is_empty() && !volume.bound && (named || volume.anonymous));
    volumes.retain(|volume| volume.driver.is_empty());
    let mut rules = filter::prune_rules("/Labels", "/CreatedAt");
    rules.push(("all", Rule::Applied));
    let (mut removed, mut reclaimed) = (Vec::new(), 0);
    for volume in filter::select(call, &rules, volumes.iter().map(with_usage).collect())? {
        let name = text(&volume, "/Name");
        let removal = rpc!(
            call,
            volumes.remove(RemoveVolumeRequest { name: name.into(), request_id: request_id() })
        )
        .await;
        if filter::pruned(removal)?.is_some() {
            removed.push(name.to_owned());
            reclaimed += volume["UsageData"]["Size"].as_u64().unwrap_or(0);
        }
    }
    reply::json(json!({"VolumesDeleted": removed, "SpaceReclaimed": reclaimed}))
}
