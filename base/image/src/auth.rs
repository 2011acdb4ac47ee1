//! Registry credentials, and the files and helper programs that store them.
//!
//! [`ConfigFile`] is for the process of the user. A daemon receives [`Credentials`] as a value.

mod error;
pub(crate) mod file;
mod helper;

use std::fmt;

use base64::{Engine, prelude::BASE64_STANDARD};

pub use self::{
    error::AuthError,
    file::{ConfigFile, CredentialStore},
};

/// Credentials for a registry or its token service.
#[derive(Clone, PartialEq, Eq)]
pub enum Credentials {
    Password {
        user: String,
        password: String,
    },
    /// A long-lived token from a login, exchanged for access tokens.
    IdentityToken(String),
    /// An access token, sent to the registry as it is.
    RegistryToken(String),
}

impl Credentials {
    pub(crate) fn secret(&self) -> &str {
        match self {
            Credentials::Password { password, .. } => password,
            Credentials::IdentityToken(token) | Credentials::RegistryToken(token) => token,
        }
    }

    /// Returns the value of an `Authorization` header, if the credentials can be sent as one.
    pub(crate) fn header(&self) -> Option<String> {
        match self {
            Credentials::Password { user, password } => {
                Some(format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}"))))
            }
            Credentials::RegistryToken(token) => Some(format!("Bearer {token}")),
            Credentials::IdentityToken(_) => None,
        }
    }
}

/// Omits passwords and tokens.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Credentials::Password { user, .. } => write!(f, "Password({user:?})"),
            Credentials::IdentityToken(_) => f.write_str("IdentityToken"),
            Credentials::RegistryToken(_) => f.write_str("RegistryToken"),
        }
    }
}
