//! Names of Docker's containers, which the plugin protocol does not carry.

use std::{path::Path, time::Duration};

use http::{Request, header::HOST};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::{net::UnixStream, time::timeout};

use super::{AnyError, read};

/// Docker does not serve its API until it has restarted its containers, which wait for the plugin.
const DEADLINE: Duration = Duration::from_secs(3);

/// Returns the name of the container that has an endpoint.
pub async fn of_endpoint(socket: &Path, network: &str, endpoint: &str) -> Result<String, AnyError> {
    let network = timeout(DEADLINE, inspect(socket, network)).await??;
    let mut members = network["Containers"].as_object().into_iter().flat_map(|all| all.values());
    let name =
        members.find(|one| one["EndpointID"] == endpoint).and_then(|one| one["Name"].as_str());
    Ok(name.ok_or("Docker does not list the endpoint")?.to_owned())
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
