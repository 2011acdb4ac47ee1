//! Pins: the images that a name refers to at one time.

use weft_image::{
    archive::LayoutPath,
    auth::Credentials,
    config::ImageConfig,
    digest::Digest,
    manifest::{Descriptor, Index},
    name::ImageName,
    platform::Platform,
    pull::{self, Resolved},
};
use weft_model::{
    id::SHORT,
    spec::{ImagePin, OCI_LAYOUT},
};
use weft_proto::v1;

use super::{Error, Images, credentials_of, is_digits};

/// Returns the ID of the pin's image for this node.
pub(super) fn own_id(pin: &ImagePin) -> Result<Digest, Error> {
    let entries = pin.platforms.iter().filter_map(|(platform, id)| {
        let platform = Some(platform.parse().ok()?);
        Some(Descriptor { platform, ..Descriptor::new("", id.parse().ok()?, 0) })
    });
    let index = Index { manifests: entries.collect(), ..Index::default() };
    Ok(index.select(&Platform::host())?.digest)
}

impl Images {
    /// Looks up a name in its registry.
    pub(crate) async fn pin_remote(
        &self,
        image: String,
        credentials: Option<Credentials>,
    ) -> Result<v1::ImagePin, Error> {
        if is_id(&image) {
            return Err(Error::IdInRegistry);
        }
        let name = &ImageName::parse(&image)?;
        let resolve = |credentials| async move {
            Ok(pull::resolve(&self.client.repository(name, credentials)?).await?)
        };
        let Resolved { digest, ids } = self.with_credentials(name, credentials, resolve).await?;
        let platforms = ids.iter().map(|(platform, id)| (platform.to_string(), id.to_string()));
        Ok(v1::ImagePin { image, digest: digest.to_string(), platforms: platforms.collect() })
    }

    /// Returns the config of an image, without pulling or loading it.
    pub(crate) async fn config_of(
        &self,
        request: v1::ImageVolumesRequest,
    ) -> Result<ImageConfig, Error> {
        let v1::ImageVolumesRequest { image, pin, credentials } = request;
        if let Some(layout) = image.strip_prefix(OCI_LAYOUT).map(LayoutPath::parse) {
            return self.blocking(move |_| Ok(layout.config(&Platform::host())?)).await;
        }
        let pin = match pin {
            Some(pin) => pin,
            None => self.pin_local(image.clone())?,
        };
        let ids: Vec<Digest> = pin.platforms.values().flat_map(|id| id.parse()).collect();
        if let Some(config) = ids.iter().find_map(|id| self.store.config(id).ok()) {
            return Ok(config);
        }
        let Some(id) = ids.first().filter(|_| !pin.digest.is_empty()) else {
            return Err(Error::NotFound(image));
        };
        let (name, blob) = (&ImageName::parse(&image)?, &Descriptor::new("", *id, 0));
        let read = |credentials| async move {
            Ok(pull::config(&self.client.repository(name, credentials)?, blob).await?)
        };
        self.with_credentials(name, credentials.and_then(credentials_of), read).await
    }

    /// Looks up a name or an ID in the store.
    pub(crate) fn pin_local(&self, image: String) -> Result<v1::ImagePin, Error> {
        // The complete name, because `db` is also the beginning of some IDs.
        let name = ImageName::parse(&image).ok().filter(|_| !is_id(&image));
        let id = self.resolve(&name.as_ref().map_or_else(|| image.clone(), ToString::to_string))?;
        // A service is about to need it.
        self.store.touch(&id);
        let known = self.store.image(&id)?.digests;
        let digest = name.and_then(|name| {
            let mut digests = known.iter().filter_map(|known| known.digest);
            name.digest
                .or_else(|| digests.find(|digest| known.contains(&name.with_digest(*digest))))
        });
        let digest = digest.map(String::from).unwrap_or_default();
        let platform = self.store.config(&id)?.platform().normalized();
        let platforms = [(platform.to_string(), id.to_string())].into();
        Ok(v1::ImagePin { image, digest, platforms })
    }
}

fn is_id(text: &str) -> bool {
    is_digits(text) && text.len() >= SHORT
}
