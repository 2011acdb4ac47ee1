//! `/containers/ID/archive`, for `docker cp`.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderValue, Method};
use serde_json::Value;
use weft_docker_types::{json::answer::PathStat, text::time::rfc3339};
use weft_proto::v1;

use super::containers::get;
use crate::{
    Call, Error, Reply, Result,
    reply::{self, TAR},
};

async fn path(call: &Call, name: &str) -> Result<v1::ContainerPath> {
    match call.query.text("path") {
        "" => Err(Error::invalid("the parameter path is missing")),
        path => Ok(v1::ContainerPath { container: get(call, name).await?.id, path: path.into() }),
    }
}

/// Converts `st_mode` to Go's `fs.FileMode`.
fn go_mode(mode: u32) -> u32 {
    let kind = match mode & 0o170_000 {
        0o040_000 => 1 << 31,               // directory
        0o120_000 => 1 << 27,               // symbolic link
        0o060_000 => 1 << 26,               // block device
        0o020_000 => (1 << 26) | (1 << 21), // character device
        0o010_000 => 1 << 25,               // pipe
        0o140_000 => 1 << 24,               // socket
        _ => 0,
    };
    let (set_id, sticky) = ((mode & 0o6000) << 12, (mode & 0o1000) << 11);
    kind | set_id | sticky | (mode & 0o777)
}

pub async fn download(call: &Call, name: &str) -> Reply {
    let (path, mut stub) = (path(call, name).await?, call.client().runtime());
    let stat = stub.stat_path(path.clone()).await?.into_inner();
    let mut response = if call.method == Method::HEAD {
        reply::ok()?
    } else {
        let parts = reply::started(stub.copy_from(path).await?.into_inner()).await?;
        reply::stream(TAR, parts.map_ok(|part| part.data.into()))?
    };
    let stat = Value::from(PathStat {
        name: stat.name,
        size: stat.size,
        mode: go_mode(stat.mode),
        modified: rfc3339(stat.modified.as_ref()),
        link_target: stat.link_target,
    });
    let stat =
        HeaderValue::try_from(BASE64_STANDARD.encode(stat.to_string())).expect("base64 is ASCII");
    response.headers_mut().insert("x-docker-container-path-stat", stat);
    Ok(response)
}

pub async fn upload(call: &Call, name: &str) -> Reply {
    let first =
        v1::CopyToRequest { directory: Some(path(call, name).await?), ..Default::default() };
    let parts = call.upload().map(|data| v1::CopyToRequest { data, ..Default::default() });
    call.client().runtime().copy_to(stream::iter([first]).chain(parts)).await?;
    reply::ok()
}
