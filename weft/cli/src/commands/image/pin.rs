//! Pins the images of services, and passes on the user's registry credentials.

use weft_client::{Client, retry};
use weft_docker_types::text::escape::one_line;
use weft_model::spec::ROOTFS;
use weft_proto::v1;

use super::credentials;
use crate::{
    args::image::PinArgs,
    commands::{Context, notices::warn},
    error::{CliError, Result},
};

/// Additions to the spec of a service. Absent ones leave the spec as it is.
#[derive(Debug, Clone, Default)]
pub struct Pinned {
    pub pin: Option<v1::ImagePin>,
    pub credentials: Option<v1::RegistryCredentials>,
}

impl Pinned {
    pub fn apply(&self, spec: &mut v1::ServiceSpec) {
        if self.pin.is_some() {
            spec.container.get_or_insert_default().image_pin.clone_from(&self.pin);
        }
        spec.registry_credentials.clone_from(&self.credentials);
    }
}

/// Handling of an image that is known not to exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Missing {
    Refuse,
    /// The image may be on its way. A task that serves is stopped only when its successor has it.
    Warn,
}

impl Missing {
    /// Refuses only where the command would wait for a task that cannot start.
    pub fn of(spec: &v1::ServiceSpec, detach: bool) -> Self {
        let mode = spec.mode.as_ref().and_then(|it| it.mode.as_ref());
        let is_idle =
            matches!(mode, Some(v1::service_mode::Mode::Replicated(it)) if it.replicas == 0);
        if detach || is_idle { Self::Warn } else { Self::Refuse }
    }
}

/// Returns the name of a service's image.
pub fn image_of(spec: &v1::ServiceSpec) -> &str {
    spec.container.as_ref().map_or("", |container| &container.image)
}

/// Looks up an image. Prints a warning if only nodes have it, or the registry gives no answer.
pub async fn resolve(
    client: &Client,
    what: &str,
    image: &str,
    service: &str,
    args: PinArgs,
    missing: Missing,
    context: &mut Context<'_>,
) -> Result<Pinned> {
    if image.starts_with(ROOTFS) {
        return Ok(Pinned::default());
    }
    let own = credentials::of_image(image, context);
    // Empty messages remove what the service has.
    let credentials = args.with_registry_auth.then(|| own.clone().unwrap_or_default());
    if args.no_resolve_image {
        return Ok(Pinned { pin: Some(v1::ImagePin::default()), credentials });
    }
    let request = v1::ResolveImageRequest {
        image: image.to_owned(),
        credentials: own,
        service: service.to_owned(),
    };
    let answer = retry!(client, service_images.resolve(request));
    let answer = answer.await.map_err(|status| client.refused(what, &status))?;
    if answer.missing && missing == Missing::Refuse {
        let why = format!("image {} was not found in the registry or on any node", one_line(image));
        let hint = "check the name, or push the image; to deploy before it exists, use \
                    service create or update with --no-resolve-image, or stack deploy --resolve-image never";
        return Err(CliError::refused(what, why).or_hint(hint));
    }
    if !answer.warning.is_empty() {
        warn(&answer.warning, context)?;
    }
    Ok(Pinned { pin: answer.pin, credentials })
}
