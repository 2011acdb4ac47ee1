//! Names of Docker's containers, which the plugin protocol does not carry.

use std::{collections::BTreeMap, path::Path, time::Duration};

use http::{Request, header::HOST};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::{net::UnixStream, time::timeout};
use weft_docker_types::objects;

use super::{AnyError, read};

/// Docker does not serve its API until it has restarted its containers, which wait for the plugin.
const DEADLINE: Duration = Duration::from_secs(3);

objects! {
    struct Network: Read { "Containers" members: BTreeMap<String, Member> }
    struct Member: Read { "EndpointID" endpoint: String, "Name" name: Option<String> }
}

/// Returns the name of the container that has an endpoint.
pub async fn of_endpoint(socket: &Path, network: &str, endpoint: &str) -> Result<String, AnyError> {
    let network = timeout(DEADLINE, inspect(socket, network)).await??;
    let (Network { members }, _) = weft_docker_types::read::answer(network);
    let name = members.into_values().find(|one| one.endpoint == endpoint).and_then(|one| one.name);
    Ok(name.ok_or("Docker does not list the endpoint")?)
}

async fn inspect(socket: &Path, network: &str) -> Result<Value, AnyError> {
    let stream = TokioIo::new(UnixStream::connect(socket).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
    tokio::spawn(connection);
    let request = Request::get(format!("/networks/{network}")).header(HOST, "docker");
    let request = request.body(String::new())?;
    let response = sender.send_request(request).await?;
    Ok(read(response.into_body()).await?)
}
