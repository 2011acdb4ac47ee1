//! Requests that involve a registry.

use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use http::StatusCode;
use tonic::{Code, Status};
use weft_docker_types::read::base64;
use weft_docker_types::{
    json::{
        image::familiar,
        registry::{Bytes, Descriptor, Distribution, LoggedIn, Login, Platform, Progress, Pushed},
    },
    read,
    report::Report,
};
use weft_image::name::ImageName;
use weft_proto::v1::{self, pull_image_response as pulling, push_image_response as pushing};

use super::images::tagged;
use crate::{Call, Error, Reply, Result, reply};

/// Reads a server and the credentials for it.
fn login(login: Login, report: &mut Report) -> (String, Option<v1::RegistryCredentials>) {
    let Login { username, password, identity_token, registry_token, auth, server, email: () } =
        login;
    let mut credentials =
        v1::RegistryCredentials { username, password, identity_token, registry_token };
    let pair = report.parsed("auth", &auth, base64).unwrap_or_default();
    if let Some((username, password)) = String::from_utf8_lossy(&pair).split_once(':') {
        (credentials.username, credentials.password) = (username.into(), password.into());
    }
    (server, Some(credentials).filter(|given| *given != Default::default()))
}

pub fn credentials(call: &Call) -> Result<Option<v1::RegistryCredentials>> {
    let Some(header) = call.headers.get("x-registry-auth").filter(|header| !header.is_empty())
    else {
        return Ok(None);
    };
    let bytes = header.to_str().ok().and_then(|text| base64(text).ok());
    let value = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok());
    let value = value.ok_or_else(|| Error::invalid("X-Registry-Auth: expected JSON in base64"))?;
    let ((_, credentials), _) = read::request(value, login).map_err(Error::invalid)?;
    Ok(credentials)
}

pub async fn auth(call: &Call) -> Reply {
    let (server, credentials) = call.body(login).await?;
    let answer = rpc!(call, images.login(RegistryLoginRequest { server, credentials })).await;
    let answer = answer.map_err(|status| match status.code() {
        Code::FailedPrecondition => Error::new(StatusCode::UNAUTHORIZED, status.message()),
        _ => status.into(),
    })?;
    reply::json(LoggedIn { status: "Login Succeeded", identity_token: answer.identity_token })
}

/// Streams the progress of a transfer. After the headers, an error can only be a message.
pub fn progress(
    events: impl Stream<Item = std::result::Result<Vec<Progress>, Status>> + Send + 'static,
) -> Reply {
    let failed = |status: Status| vec![Progress::failed(status.message())];
    reply::lines(events.flat_map(move |event| stream::iter(event.unwrap_or_else(failed))).map(Ok))
}

pub async fn pull(call: &Call) -> Reply {
    if !call.query.text("fromSrc").is_empty() {
        return Err(Error::unsupported("docker import; use docker load"));
    }
    let name = one_tag(call, call.query.text("fromImage"))?;
    let (platform, credentials) = (call.query.text("platform").into(), credentials(call)?);
    let events = rpc!(call, images.pull(PullImageRequest { name, platform, credentials })).await?;
    let events = reply::started(events).await.map_err(|status| match status.code() {
        Code::NotFound => Error::no_such("image", status.message()),
        _ => status.into(),
    })?;
    progress(events.map_ok(|answer| match answer.event {
        Some(pulling::Event::Layer(progress)) => vec![Progress::layer(progress)],
        Some(pulling::Event::Pulled(image)) => {
            let result = if image.new { "Downloaded newer image" } else { "Image is up to date" };
            vec![
                Progress::status(format!("Digest: {}", image.digest)),
                Progress::status(format!("Status: {result} for {}", familiar(&image.name))),
            ]
        }
        None => Vec::new(),
    }))
}

pub async fn push(call: &Call, name: &str) -> Reply {
    let (name, credentials) = (one_tag(call, name)?, credentials(call)?);
    let events = rpc!(call, images.push(PushImageRequest { name, credentials })).await?;
    progress(reply::started(events).await?.map_ok(|answer| match answer.event {
        Some(pushing::Event::Layer(progress)) => vec![Progress::layer(progress)],
        Some(pushing::Event::Pushed(v1::PushedImage { name, digest, size })) => {
            let tag = ImageName::parse(&name).map_or(name, |name| name.reference());
            let status = Progress::status(format!("{tag}: digest: {digest} size: {size}"));
            let (bytes, pushed) = (Some(Bytes::default()), Some(Pushed { tag, digest, size }));
            vec![status, Progress { bytes, pushed, ..Progress::default() }]
        }
        None => Vec::new(),
    }))
}

/// Returns the name with its tag. In Docker, a name without one stands for all tags.
fn one_tag(call: &Call, name: &str) -> Result<String> {
    let name = tagged(call, name);
    match name.rsplit('/').next().is_some_and(|last| last.contains(':')) {
        true => Ok(name),
        false => Err(Error::unsupported("all tags at once; name one, such as latest")),
    }
}

pub async fn distribution(call: &Call, name: &str) -> Reply {
    let (image, credentials) = (name.to_owned(), credentials(call)?);
    let answer =
        rpc!(call, service_images.resolve(ResolveImageRequest { image, credentials })).await?;
    // With a warning, the answer comes from a node instead of the registry.
    let Some(pin) = answer.pin.filter(|pin| !pin.digest.is_empty() && answer.warning.is_empty())
    else {
        return Err(Error::no_such("image in a registry", &format!("{name}: {}", answer.warning)));
    };
    let platforms = pin.platforms.keys().map(|platform| {
        let mut parts = platform.split('/').map(String::from);
        Platform { os: parts.next(), architecture: parts.next(), variant: parts.next() }
    });
    let descriptor = Descriptor { digest: pin.digest };
    reply::json(Distribution { descriptor, platforms: platforms.collect() })
}
