//! Tests of tokens that expire or are refused.

use std::time::Duration;

use http::Method;
use weft_image::{manifest::OCI_LAYER, registry::Error};
use weft_mock_registry::{PASSWORD, Rules, Server, tar};

use crate::{Current as _, client, password};

#[tokio::test]
async fn token_is_renewed_before_it_expires() {
    for rules in [Rules::ecr_public(), Rules::ghcr()] {
        let server = Server::start(rules).await;
        let blob = server.add_blob("a", OCI_LAYER, b"content".to_vec());
        let repository = client().repository(&server.name("a"), None).unwrap();
        repository.config(&blob).await.unwrap();
        server.state().expire_tokens();
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(60)).await;
        tokio::time::resume();
        repository.config(&blob).await.unwrap();
        repository.config(&blob).await.unwrap();
        assert_eq!(server.count(Method::GET, "/token"), 2);
    }
}

#[tokio::test]
async fn refused_token_is_replaced_after_a_challenge_for_a_password() {
    let server = Server::start(Rules::harbor()).await;
    let blob = server.add_blob("a", OCI_LAYER, b"content".to_vec());
    for credentials in [None, password(PASSWORD)] {
        let repository = client().repository(&server.name("a"), credentials).unwrap();
        repository.config(&blob).await.unwrap();
        server.state().expire_tokens();
        repository.config(&blob).await.unwrap();
    }
}

#[tokio::test]
async fn missing_permission_is_not_a_wrong_password() {
    let server = Server::start(Rules { read_only: true, ..Rules::harbor() }).await;
    let repository = client().repository(&server.name("a"), password(PASSWORD)).unwrap();
    // The second request starts with the token of the first.
    for _ in 0..2 {
        let error = repository.upload().await.err();
        assert!(matches!(error, Some(Error::Denied { .. })), "{error:?}");
    }
}

#[tokio::test]
async fn plugin_is_found_on_registries_without_classes() {
    for rules in [Rules::quay(), Rules::gitlab()] {
        let server = Server::start(rules).await;
        let digest = server.add_image("a:1", &[tar(&[])]);
        let repository = client().repository(&server.name("a:1"), password(PASSWORD)).unwrap();
        assert_eq!(repository.of_plugin().current().await, Ok(digest));
    }
}
