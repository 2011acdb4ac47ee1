//! Single handshakes in memory: accepted pairs, and the errors of all others.

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ServerConfig};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::{TestServer, call, full_message};
use crate::accept::AcceptLimits;
use crate::bootstrap::{bootstrap_client_config, bootstrap_client_config_with_clock};
use crate::config::{anonymous_client_config, client_config, server_config};
use crate::connect::channel;
use crate::identity::Identity;
use crate::is_clock_error;
use crate::live::LiveIdentity;
use crate::peer::{Peer, Role};
use crate::testing::{LIFE, Stopped, TestCa};

/// Size of the in-memory pipe: larger than a complete handshake.
const PIPE: usize = 1 << 16;

/// Result of a handshake: the peer that the server sees, or its error; and the error of the client.
struct Outcome {
    server: Result<Option<Peer>, String>,
    client: Result<(), String>,
}

async fn handshake(server: Arc<ServerConfig>, client: Arc<ClientConfig>) -> Outcome {
    let (near, far) = tokio::io::duplex(PIPE);
    let serving = async {
        let mut stream = TlsAcceptor::from(server).accept(near).await?;
        let leaf = stream.get_ref().1.peer_certificates().map(|chain| chain[0].clone());
        stream.write_all(b"!").await?;
        stream.shutdown().await?;
        Ok::<_, io::Error>(leaf.map(|leaf| Peer::from_der(&leaf).unwrap()))
    };
    let calling = async {
        let name = ServerName::try_from("weft-manager").unwrap();
        let mut stream = TlsConnector::from(client).connect(name, far).await?;
        // In TLS 1.3, the client finishes before the server has checked its certificate.
        stream.read_u8().await?;
        Ok::<_, io::Error>(())
    };
    let (server, client) = tokio::join!(serving, calling);
    let text = |error: io::Error| full_message(&error);
    Outcome { server: server.map_err(text), client: client.map_err(text) }
}

fn live(identity: Identity) -> LiveIdentity {
    LiveIdentity::new(identity)
}

fn live_at(identity: Identity, now: SystemTime) -> LiveIdentity {
    LiveIdentity::with_clock(identity, Arc::new(Stopped(now)))
}

#[track_caller]
fn refused_by_server(outcome: &Outcome, reason: &str) {
    let error = outcome.server.as_ref().expect_err("the server must refuse");
    assert!(error.contains(reason), "{error}");
    assert!(outcome.client.is_err(), "the client must notice");
}

#[track_caller]
fn refused_by_client(outcome: &Outcome, reason: &str) {
    let error = outcome.client.as_ref().expect_err("the client must refuse");
    assert!(error.contains(reason), "{error}");
    assert!(outcome.server.is_err(), "the server must notice");
}

#[tokio::test]
async fn client_without_a_certificate_is_anonymous() {
    let ca = TestCa::new("c1");
    let manager = server_config(&live(ca.manager("m1")));
    let joining = bootstrap_client_config(ca.token().ca_digest);
    for client in [joining, anonymous_client_config(&live(ca.worker("w1")))] {
        let outcome = handshake(manager.clone(), client).await;
        assert_eq!((outcome.server, outcome.client), (Ok(None), Ok(())));
    }
}

#[tokio::test]
async fn certificates_of_other_clusters_are_rejected() {
    let (ca, foreign) = (TestCa::new("c1"), TestCa::new("c1"));
    let manager = server_config(&live(ca.manager("m1")));
    // The stranger trusts our manager, to get as far as possible.
    let by_other_root = foreign.issue(Role::Manager, "m1", "c1", &ca_and(&foreign, &ca));
    let outcome = handshake(manager.clone(), client_config(&live(by_other_root))).await;
    refused_by_server(&outcome, "BadSignature");
    // Two clusters can have the same root if a backup was restored twice.
    let other_cluster = live(ca.issue(Role::Worker, "w1", "c2", &ca.root_pem));
    let outcome = handshake(server_config(&live(ca.manager("m1"))), trusting(&other_cluster)).await;
    refused_by_server(&outcome, "OtherCluster { ours: \"c1\", found: \"c2\" }");
    let outcome = handshake(manager, client_config(&other_cluster)).await;
    refused_by_client(&outcome, "OtherCluster { ours: \"c2\", found: \"c1\" }");
}

/// Returns the configuration of a client that presents its certificate and trusts any server under
/// its roots.
fn trusting(live: &LiveIdentity) -> Arc<ClientConfig> {
    let roots = crate::pem::certificates(&live.current().roots_pem()).unwrap();
    let mut store = rustls::RootCertStore::empty();
    roots.into_iter().for_each(|root| store.add(root).unwrap());
    let mut config = ClientConfig::builder_with_provider(crate::provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_root_certificates(store)
        .with_client_cert_resolver(Arc::new(live.clone()));
    config.alpn_protocols = vec![b"h2".to_vec()];
    Arc::new(config)
}

fn ca_and(one: &TestCa, other: &TestCa) -> String {
    [one.root_pem.as_str(), &other.root_pem].concat()
}

#[tokio::test]
async fn server_must_be_a_manager() {
    let ca = TestCa::new("c1");
    let client = live(ca.worker("w2"));
    let worker = server_config(&live(ca.worker("w1")));
    let outcome = handshake(worker.clone(), client_config(&client)).await;
    refused_by_client(&outcome, "not valid for name");
    let outcome = handshake(worker, bootstrap_client_config(ca.token().ca_digest)).await;
    refused_by_client(&outcome, "not valid for name");
}

#[tokio::test]
async fn only_the_expected_node_is_accepted_in_any_role() {
    let (ours, other) = (TestCa::new("c1"), TestCa::new("c1"));
    let client = crate::member_client_config(&live(ours.manager("m1")), "w1");
    for (server, expected) in [
        (ours.worker("w1"), true),
        (ours.manager("w1"), true),
        (ours.worker("w2"), false),
        (ours.issue(Role::Client, "w1", "c1", &ours.root_pem), false),
        (ours.issue(Role::Worker, "w1", "c2", &ours.root_pem), false),
        (other.worker("w1"), false),
    ] {
        let outcome = handshake(server_config(&live(server.clone())), client.clone()).await;
        assert_eq!(outcome.client.is_ok(), expected, "{server:?}");
    }
}

#[tokio::test]
async fn certificates_are_checked_by_the_given_clock() {
    let ca = TestCa::new("c1");
    let (now, later) = (SystemTime::now(), SystemTime::now() + LIFE);
    let before = now - Duration::from_secs(2 * 3600);
    let worker = live_at(ca.worker("w1"), now);
    let at =
        |time| handshake(server_config(&live_at(ca.manager("m1"), time)), client_config(&worker));
    let outcome = at(now).await;
    assert_eq!((outcome.server, outcome.client), (Ok(Some(worker.subject())), Ok(())));
    refused_by_server(&at(later).await, "certificate expired");
    refused_by_server(&at(before).await, "not valid yet");
    let manager = server_config(&live(ca.manager("m1")));
    let digest = ca.token().ca_digest;
    for client in [
        client_config(&live_at(ca.worker("w1"), later)),
        anonymous_client_config(&live_at(ca.worker("w1"), later)),
        bootstrap_client_config_with_clock(digest, Arc::new(Stopped(later))),
    ] {
        refused_by_client(&handshake(manager.clone(), client).await, "certificate expired");
    }
}

#[tokio::test]
async fn wrong_clock_is_reported() {
    let ca = TestCa::new("c1");
    let server = TestServer::start(&live(ca.manager("m1")), AcceptLimits::default()).await;
    for now in [SystemTime::now() + LIFE, SystemTime::now() - Duration::from_secs(2 * 3600)] {
        let client = channel(&live_at(ca.worker("w1"), now), &server.host_port());
        let error = call(&client).await.unwrap_err();
        let text = full_message(&error);
        assert!(is_clock_error(&error) && text.contains("compare the clocks"), "{text}");
    }
}

#[tokio::test]
async fn man_in_the_middle_is_rejected_before_anything_is_sent() {
    let (ca, evil) = (TestCa::new("c1"), TestCa::new("c1"));
    let digest = ca.token().ca_digest;
    let own_root = evil.manager("m1");
    let outcome = handshake(server_config(&live(own_root)), bootstrap_client_config(digest)).await;
    refused_by_client(&outcome, "OtherRoot");
    // Replaying the genuine root, which is public, does not help.
    let identity = evil.manager("m1");
    let leaf = crate::pem::certificate_pem(identity.certificate_der());
    let replayed =
        Identity::from_pem(&(leaf + &ca.root_pem), &identity.key_pem(), &evil.root_pem).unwrap();
    let outcome = handshake(server_config(&live(replayed)), bootstrap_client_config(digest)).await;
    refused_by_client(&outcome, "BadSignature");
}

#[tokio::test]
async fn other_protocols_are_rejected() {
    let ca = TestCa::new("c1");
    let manager = server_config(&live(ca.manager("m1")));
    let client = live(ca.worker("w1"));
    let mut http1 = ClientConfig::clone(&client_config(&client));
    http1.alpn_protocols = vec![b"http/1.1".to_vec()];
    refused_by_server(&handshake(manager.clone(), Arc::new(http1)).await, "known protocol");
    let mut roots = rustls::RootCertStore::empty();
    roots.add(crate::pem::certificates(&ca.root_pem).unwrap()[0].clone()).unwrap();
    let tls12 = ClientConfig::builder_with_provider(crate::provider())
        .with_protocol_versions(&[&rustls::version::TLS12])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    refused_by_server(&handshake(manager, Arc::new(tls12)).await, "Tls");
}

#[test]
fn token_finds_its_root_among_others() {
    let (ca, other) = (TestCa::new("c1"), TestCa::new("c1"));
    assert!(ca.token().pins(&ca_and(&other, &ca)));
    assert!(!ca.token().pins(&other.root_pem));
    assert!(!ca.token().pins(""));
}
