//! Lists and details of containers.

use std::cmp::Reverse;

use jiff::Timestamp;
use serde_json::{Value, json};
use tonic::Code;
use weft_docker_types::json::{self as docker, Trunc};
use weft_operations::containers::{Selection, container_value};
use weft_proto::v1;

use crate::{
    call::Call,
    error::{Error, Result},
    reply::{self, Reply},
};

pub async fn get(call: &Call, name: &str) -> Result<v1::Container> {
    match rpc!(call, containers.get(GetContainerRequest { container: name.into() })).await {
        Ok(answer) => Ok(call.visible(answer.container).unwrap_or_default()),
        Err(status) if status.code() == Code::NotFound => Err(Error::no_such("container", name)),
        Err(status) => Err(status.into()),
    }
}

pub async fn running(call: &Call, name: &str) -> Result<v1::Container> {
    let container = get(call, name).await?;
    match container.status.as_str() {
        "running" => Ok(container),
        status => Err(Error::conflict(format!("container {name} is not running: it is {status}"))),
    }
}

pub fn is_stopped(container: &v1::Container) -> bool {
    matches!(container.status.as_str(), "created" | "exited" | "dead")
}

/// Returns the containers, the newest first.
pub async fn all(call: &Call, stopped: bool) -> Result<Vec<v1::Container>> {
    let answer = rpc!(call, containers.list(ListContainersRequest { all: stopped })).await?;
    let mut containers = call.visible(answer.containers);
    containers.sort_by_key(|one| Reverse(one.created_at.map(|time| (time.seconds, time.nanos))));
    Ok(containers)
}

pub async fn list(call: &Call) -> Reply {
    let mut filters = call.query.filters()?;
    for key in ["since", "before"].into_iter().filter(|key| !call.query.text(key).is_empty()) {
        filters.push((key.into(), call.query.text(key).into()));
    }
    let selection = Selection::new(call.client(), &filters).await?;
    let limit = call.query.number::<isize>("limit")?.filter(|limit| *limit > 0);
    let stopped = call.query.flag("all") || limit.is_some() || selection.includes_stopped();
    let mut containers = all(call, stopped).await?;
    containers
        .retain(|container| selection.matches(container) && (stopped || !is_stopped(container)));
    containers.truncate(limit.map_or(usize::MAX, isize::unsigned_abs));
    let mut values: Vec<_> = containers.iter().map(summary).collect();
    if call.query.flag("size") {
        super::sizes::Sizes::measure(call).await?.add_to(&mut values);
    }
    reply::json(values)
}

pub fn summary(container: &v1::Container) -> Value {
    let details = docker::container::inspect(container);
    let row = docker::container::row(container, Timestamp::now(), Trunc::No);
    json!({
        "Id": container.id,
        "Names": [details["Name"]],
        "Image": container.image,
        "ImageID": details["Image"],
        "Command": container.args.join(" "),
        "Created": container.created_at.map_or(0, |time| time.seconds),
        "Ports": if is_stopped(container) { Vec::new() } else { ports(container) },
        "Labels": container.labels,
        "State": container.status,
        "Status": row.fields.get("Status"),
        "HostConfig": {"NetworkMode": details["HostConfig"]["NetworkMode"]},
        "NetworkSettings": {"Networks": details["NetworkSettings"]["Networks"]},
        "Mounts": details["Mounts"],
    })
}

fn ports(container: &v1::Container) -> Vec<Value> {
    let published = container.ports.iter().map(|port| {
        json!({
            "IP": port.host_ip,
            "PrivatePort": port.container_port,
            "PublicPort": port.host_port,
            "Type": port.protocol,
        })
    });
    let exposed = container.exposed.iter().filter_map(|port| {
        let (number, protocol) = port.split_once('/')?;
        Some(json!({"PrivatePort": number.parse::<u16>().ok()?, "Type": protocol}))
    });
    published.chain(exposed).collect()
}

/// Returns what Docker calls aliases: those that were given, then the short ID. `DNSNames` has all
/// names.
fn aliases(container: &v1::Container, network: &str) -> Vec<String> {
    let endpoints = container.run.iter().flat_map(|run| &run.networks);
    let given = endpoints.filter(|it| it.network == network).flat_map(|it| &it.aliases);
    let short = Trunc::Yes.id(&container.id);
    given.filter(|alias| **alias != short).chain([&short]).cloned().collect()
}

pub async fn inspect(call: &Call, name: &str) -> Reply {
    let container = get(call, name).await?;
    let mut value = container_value(call.client(), &container).await;
    let signal = value["Config"]["StopSignal"].as_str().and_then(|text| text.parse().ok());
    if let Some(name) = signal.and_then(docker::process::signal_name) {
        value["Config"]["StopSignal"] = name.into();
    }
    // In Docker, these are null unless they were set.
    if !container.spec.as_ref().is_some_and(|spec| spec.init || spec.init_declined) {
        value["HostConfig"]["Init"] = Value::Null;
    }
    if value["HostConfig"]["PidsLimit"] == 0 {
        value["HostConfig"]["PidsLimit"] = Value::Null;
    }
    for network in &container.networks {
        if matches!(network.network_name.as_str(), "bridge" | "host" | "none") {
            continue;
        }
        value["NetworkSettings"]["Networks"][&network.network_name]["Aliases"] =
            aliases(&container, &network.network_name).into();
    }
    for endpoint in container.run.iter().flat_map(|run| &run.networks) {
        // Tools that replace a container take its fixed addresses from here.
        if let Some(shown) = value["NetworkSettings"]["Networks"].get_mut(&endpoint.network)
            && !endpoint.addresses.is_empty()
        {
            let [v4, v6] = [false, true].map(|v6| docker::of_family(&endpoint.addresses, v6));
            shown["IPAMConfig"] = json!({"IPv4Address": v4, "IPv6Address": v6});
        }
    }
    if call.query.flag("size") {
        super::sizes::Sizes::measure(call).await?.add_to(std::slice::from_mut(&mut value));
    }
    reply::json(value)
}
