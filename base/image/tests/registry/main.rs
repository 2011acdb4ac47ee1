//! Tests of the client with registries on the loopback interface.

#![allow(clippy::unwrap_used)]

mod auth;
mod debian;
mod openssl;
mod pull;
mod push;
mod quirks;
mod read;
mod tokens;

use std::time::Duration;

use weft_image::{
    auth::Credentials,
    digest::Digest,
    registry::{Client, Error, Repository, Settings},
};
use weft_mock_registry as server;

/// Returns settings that retry failed requests without a noticeable delay.
fn settings() -> Settings {
    let certificates = "/nonexistent".into();
    Settings { certificates, retry_delay: Duration::from_millis(1), ..Settings::default() }
}

fn client() -> Client {
    Client::new(settings())
}

fn password(password: &str) -> Option<Credentials> {
    Some(Credentials::Password { user: server::USER.into(), password: password.into() })
}

trait Current {
    /// Returns the digest that the repository's name refers to.
    async fn current(&self) -> Result<Digest, Error>;
}

impl Current for Repository {
    async fn current(&self) -> Result<Digest, Error> {
        Ok(self.resolve().await?.digest)
    }
}
