//! Credentials with which this node pulls the images of services.

use weft_image::{
    auth::{ConfigFile, Credentials},
    name::ImageName,
    pull, registry,
};
use weft_proto::v1;

use super::{Error, Images};

/// Credentials of the node itself.
const OWN: &str = "/root/.docker/config.json";

/// Returns `None` if all fields are empty.
pub(crate) fn credentials_of(wire: v1::RegistryCredentials) -> Option<Credentials> {
    let v1::RegistryCredentials { username, password, identity_token, registry_token } = wire;
    if !identity_token.is_empty() {
        return Some(Credentials::IdentityToken(identity_token));
    }
    if !registry_token.is_empty() {
        return Some(Credentials::RegistryToken(registry_token));
    }
    (!username.is_empty()).then_some(Credentials::Password { user: username, password })
}

impl Images {
    /// Runs `attempt` with the given credentials. If there are none or the registry refuses them,
    /// as it does when a token has expired, runs it with the node's own.
    pub(super) async fn with_credentials<T, F>(
        &self,
        name: &ImageName,
        given: Option<Credentials>,
        attempt: impl Fn(Option<Credentials>) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        if given.is_some() {
            match attempt(given).await {
                Err(Error::Pull(error)) if is_refusal(&error) => {}
                result => return result,
            }
        }
        let host = name.host.clone();
        // May run a credential helper.
        let own = self.blocking(move |_| Ok(ConfigFile::new(OWN).credentials(&host)?)).await?;
        attempt(own).await
    }
}

fn is_refusal(error: &pull::Error) -> bool {
    use registry::Error::{Denied, Login};
    matches!(error, pull::Error::Registry(Denied { .. } | Login { .. }))
}
