//! Tests of joining: tokens, roles, retries, and the permissions of certificates.

use tonic::Code;
use weft_identity::{Identity, JoinToken, LiveIdentity, NodeKey, anonymous_channel};
use weft_manager::ca::{join_token, new_secret, throttle::BURST};
use weft_model::{
    Command,
    command::Force,
    object::{NodeDescription, NodeState},
    spec::Role,
};
use weft_proto::{
    convert::{node::description, status::is_not_member},
    v1::{
        RenewExpiredCertificateRequest, Role as WireRole, join_service_client::JoinServiceClient,
    },
};

use crate::support::{
    Node, describe, host_port, list_nodes, refused, refused_for, until, wait_for,
};

#[tokio::test]
async fn a_token_gives_its_role_and_a_retry_the_same_node() {
    let node = Node::first().await;
    let key = NodeKey::generate().unwrap();
    let about = describe("w", "127.0.0.1:9".parse().unwrap());
    let request = node.join_request(&key, Role::Worker, &about);
    let first = node.issue(request.clone()).await.unwrap();
    let again = node.issue(request.clone()).await.unwrap();
    assert_eq!((&first.node_id, first.number), (&again.node_id, 2));
    assert_eq!(first.role(), WireRole::Worker);
    assert_eq!(first.managers[0].addr, node.address.to_string());
    let identity = node.identity_of(&first, &key);
    assert_eq!(identity.subject().node_id, first.node_id);
    assert_eq!(node.manager().view().nodes().count(), 2);
    // Another key means another node, which must have another address.
    let other = NodeKey::generate().unwrap();
    let answer = node.issue(node.join_request(&other, Role::Worker, &about)).await;
    refused_for(answer, Code::FailedPrecondition, "node w ");
}

#[tokio::test]
async fn another_machine_may_join_at_the_address_of_a_node_that_is_down() {
    let node = Node::first().await;
    let about = describe("w", "127.0.0.1:9".parse().unwrap());
    let join = async |about: &NodeDescription| {
        let key = NodeKey::generate().unwrap();
        node.issue(node.join_request(&key, Role::Worker, about)).await.unwrap().number
    };
    let first = join(&about).await;
    let find = |number| node.manager().view().nodes().find(|node| node.number == number).cloned();
    let id = find(first).unwrap().id;
    node.write(Command::SetNodeState { id, state: NodeState::Down, message: String::new() }).await;
    let second = join(&describe("other", about.address)).await;
    assert_eq!(find(second).unwrap().description.address, about.address);
    let kept = find(first).expect("containers may still run on the first");
    assert_ne!(kept.description.address, about.address);
}

#[tokio::test]
async fn wrong_tokens_and_descriptions_are_refused_and_change_nothing() {
    let node = Node::first().await;
    let key = NodeKey::generate().unwrap();
    let about = describe("w", "127.0.0.1:9".parse().unwrap());
    let good = node.join_request(&key, Role::Worker, &about);
    let root = node.manager().view().cluster().unwrap().root_certificate.clone();
    let mut bad = good.clone();
    bad.token = "WFTKN-1-abc".into();
    refused_for(node.issue(bad.clone()).await, Code::InvalidArgument, "parts");
    bad.token = JoinToken { ca_digest: [9; 32], secret: new_secret() }.to_string();
    refused_for(node.issue(bad.clone()).await, Code::Unauthenticated, "another cluster");
    let mut odd = about.clone();
    odd.address = "0.0.0.0:2377".parse().unwrap();
    let mut unspecified = good.clone();
    unspecified.description = Some(description(&odd));
    refused_for(node.issue(unspecified).await, Code::InvalidArgument, "--advertise-addr");
    let mut garbage = good.clone();
    garbage.csr = vec![0x30, 0];
    // The node must not be added before its key is known to be valid.
    let before = node.manager().view().nodes().count();
    refused(node.issue(garbage).await, Code::InvalidArgument);
    assert_eq!(node.manager().view().nodes().count(), before);

    bad.token = join_token(&root, new_secret()).to_string();
    for _ in 0..BURST {
        let (what, _) = refused(node.issue(bad.clone()).await, Code::Unauthenticated);
        assert_eq!(what, "the join token is not valid for this cluster");
    }
    // Now the source is refused, even with a valid token.
    let (_, hint) = refused(node.issue(good).await, Code::ResourceExhausted);
    assert!(hint.starts_with("retry in"), "{hint}");
}

#[tokio::test]
async fn the_state_limits_the_role_of_a_certificate() {
    let node = Node::first().await;
    let worker = node.join("w", Role::Worker).await;
    let list = |from: &Node| list_nodes(from.channel_to(&node));
    refused(list(&worker).await, Code::PermissionDenied);
    let session = worker.session(&node).await.unwrap();
    assert_eq!(session.welcome.role(), WireRole::Worker);

    node.set_role("w", WireRole::Manager).await.unwrap();
    // The old certificate still has the worker role.
    refused(list(&worker).await, Code::PermissionDenied);
    assert_eq!(worker.renew(&node).await.unwrap(), weft_identity::Role::Manager);
    assert_eq!(list(&worker).await.unwrap().len(), 2);
    node.set_role("w", WireRole::Worker).await.unwrap();
    // Now the newer certificate has the manager role, but counts as a worker's.
    wait_for("the demotion to count", || async { list(&worker).await.is_err().then_some(()) })
        .await;
    refused(list(&worker).await, Code::PermissionDenied);
    assert_eq!(worker.renew(&node).await.unwrap(), weft_identity::Role::Worker);
}

#[tokio::test]
async fn a_removed_node_is_disconnected_at_once() {
    let node = Node::first().await;
    let worker = node.join("w", Role::Worker).await;
    let session = worker.session(&node).await.unwrap();
    node.write(Command::RemoveNode { id: worker.id, force: Force::Yes }).await;
    let end = tokio::time::timeout(std::time::Duration::from_secs(2), session.end()).await;
    let end = end.expect("the session goes on after the node was removed");
    assert_eq!(end.code(), Code::PermissionDenied, "{end:?}");
    assert!(is_not_member(&end), "the node must know why: {end:?}");
    let refused_again = worker.session(&node).await.err().expect("a new session");
    assert!(is_not_member(&refused_again), "{refused_again:?}");
    refused(worker.renew(&node).await, Code::PermissionDenied);
}

#[tokio::test]
async fn a_newer_session_replaces_the_older_and_silence_is_detected() {
    let node = Node::first().await;
    let worker = node.join("w", Role::Worker).await;
    let older = worker.session_of(&node, "first").await.unwrap();
    let newer = worker.session_of(&node, "second").await.unwrap();
    let end = older.end().await;
    assert_eq!(end.code(), Code::Aborted);
    assert!(end.message().contains("second"), "{end:?}");
    let manager = node.manager();
    let state = || manager.view().node(worker.id).unwrap().state;
    assert_eq!(state(), NodeState::Ready);
    drop(newer);
    until("the silence to be noticed", || state() == NodeState::Silent).await;
    let _back = worker.session_of(&node, "third").await.unwrap();
    assert_eq!(state(), NodeState::Ready, "back at once");
}

#[tokio::test]
async fn an_expired_certificate_and_its_key_are_enough_to_renew() {
    let node = Node::first().await;
    let key = NodeKey::generate().unwrap();
    let about = describe("w", "127.0.0.1:9".parse().unwrap());
    let answer = node.issue(node.join_request(&key, Role::Worker, &about)).await.unwrap();
    let identity = node.identity_of(&answer, &key);
    let channel = anonymous_channel(&LiveIdentity::new(identity.clone()), &host_port(node.address));
    let mut client = JoinServiceClient::new(channel);
    // The certificate need not have expired for this test, because the connection does not use it.
    let good = RenewExpiredCertificateRequest {
        csr: key.csr_der().unwrap(),
        certificate: identity.certificate_der().to_vec(),
    };
    let renewed = client.renew_expired_certificate(good.clone()).await.unwrap().into_inner();
    let renewed =
        Identity::from_pem(&renewed.certificate, &key.pem(), &renewed.root_certificate).unwrap();
    assert_eq!(renewed.subject().node_id, answer.node_id);

    let mut bad = good.clone();
    bad.csr = NodeKey::generate().unwrap().csr_der().unwrap();
    refused(client.renew_expired_certificate(bad).await, Code::Unauthenticated);
    let mut bad = good.clone();
    bad.certificate.clear();
    refused(client.renew_expired_certificate(bad).await, Code::Unauthenticated);
    let id = answer.node_id.parse().unwrap();
    node.write(Command::RemoveNode { id, force: Force::Yes }).await;
    refused(client.renew_expired_certificate(good).await, Code::PermissionDenied);
}
