//! Tells the managers how to find the images of services, and passes on the user's registry credentials.

use weft_proto::v1::{self, LookupPolicy};

use super::credentials;
use crate::{args::image::PinArgs, commands::Context};

/// Returns the name of a service's image.
pub fn image_of(spec: &v1::ServiceSpec) -> &str {
    spec.container.as_ref().map_or("", |container| &container.image)
}

/// What a command for one service sends about its image.
#[derive(Debug, Clone, Default)]
pub struct ImageOptions {
    pub lookup: v1::ImageLookup,
    /// For the nodes. An empty message removes those of the service.
    credentials: Option<v1::RegistryCredentials>,
    drops_pin: bool,
}

impl ImageOptions {
    /// For a command that names the image.
    pub fn of_new(image: &str, args: PinArgs, context: &mut Context<'_>) -> Self {
        let own = credentials::of_image(image, context);
        let policy = if args.no_resolve_image { LookupPolicy::Never } else { LookupPolicy::Always };
        Self {
            credentials: args.with_registry_auth.then(|| own.clone().unwrap_or_default()),
            lookup: v1::ImageLookup { policy: policy.into(), credentials: own, volumes: None },
            drops_pin: true,
        }
    }

    /// For a command that leaves the image as it is.
    pub fn of_present(image: &str, args: PinArgs, context: &mut Context<'_>) -> Self {
        let own = args.with_registry_auth.then(|| credentials::of_image(image, context));
        Self { credentials: own.map(Option::unwrap_or_default), ..Self::default() }
    }

    pub fn apply(&self, spec: &mut v1::ServiceSpec) {
        if self.drops_pin {
            let asks_for_none = self.lookup.policy() == LookupPolicy::Never;
            spec.container.get_or_insert_default().image_pin = asks_for_none.then(Default::default);
        }
        spec.registry_credentials.clone_from(&self.credentials);
    }
}
