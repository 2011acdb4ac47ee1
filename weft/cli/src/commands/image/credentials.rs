//! The caller's credentials for registries, from Docker's configuration file. They go with each
//! call: the daemon does not store them.

use weft_docker_types::text::escape::one_line;
use weft_image::{auth::Credentials, name::ImageName};
use weft_proto::v1;

use crate::commands::Context;

/// Returns the credentials for the registry of an image. If they cannot be read, a warning is
/// printed: most images need none.
pub fn of_image(image: &str, context: &mut Context<'_>) -> Option<v1::RegistryCredentials> {
    let name = ImageName::parse(image).ok()?;
    let found = context.docker_config.as_ref()?.credentials(&name.host);
    match found {
        Ok(found) => found.map(message),
        Err(error) => {
            // A closed standard error cannot be reported.
            let _ = writeln!(context.err, "warning: {}", one_line(&error.to_string()));
            None
        }
    }
}

pub fn message(credentials: Credentials) -> v1::RegistryCredentials {
    let mut message = v1::RegistryCredentials::default();
    match credentials {
        Credentials::Password { user, password } => {
            message.username = user;
            message.password = password;
        }
        Credentials::IdentityToken(token) => message.identity_token = token,
        Credentials::RegistryToken(token) => message.registry_token = token,
    }
    message
}
