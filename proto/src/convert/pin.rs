//! Conversion of the image pins and registry credentials of services.

use weft_model::spec::{ContainerSpec, ImagePin, RegistryAuth};

use crate::v1;

pub fn pin(spec: &ContainerSpec) -> Option<v1::ImagePin> {
    let ImagePin { digest, platforms } = spec.image_pin.clone()?;
    Some(v1::ImagePin { image: spec.image.clone(), digest, platforms })
}

/// Returns the pin of a spec, unless it is left over from another image.
pub(super) fn pin_of(wire: &v1::ServiceSpec) -> Option<ImagePin> {
    let container = wire.container.as_ref()?;
    let v1::ImagePin { image, digest, platforms } = container.image_pin.clone()?;
    (image == container.image).then_some(ImagePin { digest, platforms })
}

pub fn credentials(auth: RegistryAuth) -> v1::RegistryCredentials {
    let RegistryAuth { username, password, identity_token, registry_token, image: _ } = auth;
    v1::RegistryCredentials { username, password, identity_token, registry_token }
}

/// Returns the credentials of a spec, unless they are empty.
pub(super) fn auth_of(wire: &v1::ServiceSpec) -> Option<RegistryAuth> {
    let given = wire.registry_credentials.clone();
    let v1::RegistryCredentials { username, password, identity_token, registry_token } =
        given.filter(|given| *given != v1::RegistryCredentials::default())?;
    let image = wire.container.as_ref()?.image.clone();
    Some(RegistryAuth { image, username, password, identity_token, registry_token })
}
