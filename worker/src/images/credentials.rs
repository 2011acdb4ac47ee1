//! Credentials with which this node pulls the images of services.

use std::{sync::Arc, time::Duration};

use weft_image::{
    auth::{ConfigFile, Credentials},
    name::ImageName,
    pull, registry,
};
use weft_proto::v1;

use super::{Error, Images};

/// Credentials of the node itself.
const OWN: &str = "/root/.docker/config.json";
/// Maximum time for a credential helper. A locked one waits for a password that never comes.
const HELPER_TIMEOUT: Duration = Duration::from_secs(10);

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
    /// as it does when a token has expired, runs it with the node's own, or without any if
    /// those cannot be read: most helpers work only in a user's login, and most images are public.
    pub(super) async fn with_credentials<T, F>(
        &self,
        name: &ImageName,
        given: Option<Credentials>,
        attempt: impl Fn(Option<Credentials>) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut refused = None;
        if given.is_some() {
            match attempt(given).await {
                Err(Error::Pull(error)) if is_refusal(&error) => refused = Some(error),
                result => return result,
            }
        }
        let (file, host) = (ConfigFile::new(OWN).with_timeout(HELPER_TIMEOUT), name.host.clone());
        let (own, unreadable) = match self.blocking(move |_| Ok(file.credentials(&host))).await? {
            Ok(own) => (own, None),
            Err(error) => {
                tracing::warn!(%error, "failed to read the node's credentials for a registry");
                (None, Some(error))
            }
        };
        // The refusal of credentials says more than that of a stranger.
        let refused = refused.filter(|_| own.is_none());
        match attempt(own).await {
            Err(Error::Pull(error)) if is_refusal(&error) => {
                let refusal = refused.unwrap_or(error);
                Err(match unreadable {
                    Some(cause) => Error::Credentials { refusal, cause: Arc::new(cause) },
                    None => Error::Pull(refusal),
                })
            }
            result => result,
        }
    }
}

fn is_refusal(error: &pull::Error) -> bool {
    use registry::Error::{Denied, Login};
    matches!(error, pull::Error::Registry(Denied { .. } | Login { .. }))
}
