//! Reads the objects of a Swarm from Docker's Engine API.

use std::{collections::BTreeSet, error::Error, time::Duration};

use http_body_util::{BodyExt as _, Limited};
use hyper::{Request, StatusCode, client::conn::http1, header::HOST};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::UnixStream;
use weft_compose::swarm::Swarm;
use weft_docker_types::{
    json::network::Network,
    read::{Read, answer},
};

use crate::error::{CliError, Result};

const TIMEOUT: Duration = Duration::from_secs(30);
const ANSWER_MAX: usize = 256 << 20;
const HINT: &str = "run this as root on a manager of the Swarm, or forward its socket for --from: \
                    ssh -NL ./swarm.sock:/var/run/docker.sock MANAGER";

pub(super) async fn read(uri: &str) -> Result<Swarm> {
    let failed = |why: String| CliError::refused(format!("Docker at {uri}"), why).or_hint(HINT);
    let socket = uri.strip_prefix("unix://").unwrap_or(uri);
    if socket.contains("://") {
        return Err(failed("expected unix://PATH".to_owned()));
    }
    let fetch = async |path: &str| match tokio::time::timeout(TIMEOUT, get(socket, path)).await {
        Ok(answer) => answer.map_err(|error| failed(error.to_string())),
        Err(_) => Err(failed(format!("no answer within {TIMEOUT:?}"))),
    };
    let list = async |path: &str| match fetch(path).await? {
        (_, Some(Value::Array(objects))) if objects.iter().all(Value::is_object) => Ok(objects),
        (status, Some(Value::Null)) if status.is_success() => Ok(Vec::new()),
        (status, other) => {
            let other = other.unwrap_or_default();
            let message = other["message"].as_str().unwrap_or("the answer is not a list");
            Err(failed(format!("GET {path}: {status}: {message}")))
        }
    };
    let services = list("/services").await?;
    let published = services.iter().filter_map(|service| {
        let ports = service["Endpoint"]["Ports"].as_array()?;
        Some((service["ID"].as_str()?.to_owned(), all(ports.clone())))
    });
    let (_, volumes) = fetch("/volumes").await?;
    let mut swarm = Swarm {
        published: published.collect(),
        tasks: list("/tasks").await?,
        volumes: volumes.unwrap_or_default()["Volumes"].as_array().cloned().unwrap_or_default(),
        services: services.into_iter().map(answer).collect(),
        networks: all(list("/networks").await?),
        secrets: all(list("/secrets").await?),
        configs: all(list("/configs").await?),
        nodes: all(list("/nodes").await?),
    };
    for id in unlisted_networks(&swarm) {
        let (_, network) = fetch(&format!("/networks/{id}")).await?;
        swarm.networks.extend(all::<Network>(network).into_iter().filter(|it| it.id == id));
    }
    Ok(swarm)
}

fn all<T: Read>(objects: impl IntoIterator<Item = Value>) -> Vec<T> {
    objects.into_iter().map(|object| answer(object).0).collect()
}

/// Returns the networks of services that are not in the list. Swarm has IDs of its own for `host` and
/// `bridge`, and hides them.
fn unlisted_networks(swarm: &Swarm) -> BTreeSet<String> {
    let specs = swarm.services.iter().map(|(service, _)| &service.spec);
    specs
        .flat_map(|spec| spec.networks.iter().chain(spec.template.networks.iter().flatten()))
        .map(|attachment| attachment.target.as_str())
        .filter(|id| id.bytes().all(|byte| byte.is_ascii_alphanumeric()))
        .filter(|id| !swarm.networks.iter().any(|network| network.id == *id))
        .map(str::to_owned)
        .collect()
}

/// Returns the status, and the body if it is JSON. Without a version in the path, each release of
/// Docker answers with all fields that it has.
async fn get(
    socket: &str,
    path: &str,
) -> Result<(StatusCode, Option<Value>), Box<dyn Error + Send + Sync>> {
    let stream = TokioIo::new(UnixStream::connect(socket).await?);
    let (mut sender, connection) = http1::handshake(stream).await?;
    weft_proto::task::spawn(connection);
    let request = Request::get(path).header(HOST, "docker").body(String::new())?;
    let (head, body) = sender.send_request(request).await?.into_parts();
    let body = Limited::new(body, ANSWER_MAX).collect().await?.to_bytes();
    Ok((head.status, serde_json::from_slice(&body).ok()))
}
