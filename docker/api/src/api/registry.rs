//! Requests that involve a registry.

use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use http::StatusCode;
use serde_json::{Value, json};
use tonic::{Code, Status};
use weft_docker_types::json::image::familiar;
use weft_docker_types::read::base64;
use weft_image::name::ImageName;
use weft_proto::v1::{self, pull_image_response as pulling, push_image_response as pushing};

use super::images::tagged;
use crate::{
    call::Call,
    error::{Error, Result},
    fields::{self, Fields},
    reply::{self, Reply},
};

/// Reads a server and the credentials for it.
fn login(fields: &mut Fields<'_>) -> (String, Option<v1::RegistryCredentials>) {
    fields.skip(&["email"]);
    let mut credentials = v1::RegistryCredentials {
        username: fields.text("username"),
        password: fields.text("password"),
        identity_token: fields.text("identitytoken"),
        registry_token: fields.text("registrytoken"),
    };
    let pair = fields.parsed("auth", base64).unwrap_or_default();
    if let Some((username, password)) = String::from_utf8_lossy(&pair).split_once(':') {
        (credentials.username, credentials.password) = (username.into(), password.into());
    }
    (fields.text("serveraddress"), Some(credentials).filter(|given| *given != Default::default()))
}

pub fn credentials(call: &Call) -> Result<Option<v1::RegistryCredentials>> {
    let Some(header) = call.headers.get("x-registry-auth").filter(|header| !header.is_empty())
    else {
        return Ok(None);
    };
    let bytes = header.to_str().ok().and_then(|text| base64(text).ok());
    let value = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok());
    let value = value.ok_or_else(|| Error::invalid("X-Registry-Auth: expected JSON in base64"))?;
    let ((_, credentials), _) = fields::read(value, login)?;
    Ok(credentials)
}

pub async fn auth(call: &Call) -> Reply {
    let (server, credentials) = call.read(login).await?;
    let answer = rpc!(call, images.login(RegistryLoginRequest { server, credentials })).await;
    let answer = answer.map_err(|status| match status.code() {
        Code::FailedPrecondition => Error::new(StatusCode::UNAUTHORIZED, status.message()),
        _ => status.into(),
    })?;
    reply::json(json!({"Status": "Login Succeeded", "IdentityToken": answer.identity_token}))
}

pub fn layer(layer: &v1::LayerProgress) -> Value {
    let detail = match layer.total {
        0 => json!({}),
        total => json!({"current": layer.current, "total": total}),
    };
    json!({"status": layer.state, "id": layer.layer, "progressDetail": detail})
}

/// Streams the progress of a transfer. After the headers, an error can only be a message.
pub fn progress(
    events: impl Stream<Item = std::result::Result<Vec<Value>, Status>> + Send + 'static,
) -> Reply {
    let failed = |status: Status| {
        vec![json!({"error": status.message(), "errorDetail": {"message": status.message()}})]
    };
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
        Some(pulling::Event::Layer(progress)) => vec![layer(&progress)],
        Some(pulling::Event::Pulled(image)) => {
            let result = if image.new { "Downloaded newer image" } else { "Image is up to date" };
            vec![
                json!({"status": format!("Digest: {}", image.digest)}),
                json!({"status": format!("Status: {result} for {}", familiar(&image.name))}),
            ]
        }
        None => Vec::new(),
    }))
}

pub async fn push(call: &Call, name: &str) -> Reply {
    let (name, credentials) = (one_tag(call, name)?, credentials(call)?);
    let events = rpc!(call, images.push(PushImageRequest { name, credentials })).await?;
    progress(reply::started(events).await?.map_ok(|answer| match answer.event {
        Some(pushing::Event::Layer(progress)) => vec![layer(&progress)],
        Some(pushing::Event::Pushed(v1::PushedImage { name, digest, size })) => {
            let tag = ImageName::parse(&name).map_or(name, |name| name.reference());
            vec![
                json!({"status": format!("{tag}: digest: {digest} size: {size}")}),
                json!({"progressDetail": {}, "aux": {"Tag": tag, "Digest": digest, "Size": size}}),
            ]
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
        let parts = ["os", "architecture", "variant"].into_iter().zip(platform.split('/'));
        parts.collect::<Value>()
    });
    reply::json(
        json!({"Descriptor": {"digest": pin.digest}, "Platforms": platforms.collect::<Value>()}),
    )
}
