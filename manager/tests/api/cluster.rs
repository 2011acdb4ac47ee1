//! Tests with three managers: forwarding by followers, and the failure of a leader.

use std::collections::BTreeSet;

use tonic::Code;
use weft_identity::{Identity, LiveIdentity, NodeKey};
use weft_manager::api;
use weft_model::spec::Role;
use weft_proto::v1::{
    self, ClientCertificateRequest, ListNodesRequest, Role as WireRole, WatchRequest,
    node_service_client::NodeServiceClient, watch_service_client::WatchServiceClient,
};

use crate::support::{
    Node, PATIENCE, Session, error_of, list_nodes, refused, refused_for, until, wait_for, wire,
};

/// Starts three managers with a vote each.
async fn three() -> (Vec<Node>, Vec<Session>) {
    let first = Node::first().await;
    let mut sessions = vec![first.session(&first).await.unwrap()];
    let mut nodes = vec![first];
    for name in ["n2", "n3"] {
        let node = nodes[0].join(name, Role::Manager).await;
        sessions.push(node.session(&nodes[0]).await.unwrap());
        nodes.push(node);
    }
    let store = nodes[0].manager().store().clone();
    until("three voters", || store.voters().len() == 3).await;
    (nodes, sessions)
}

async fn create(node: &Node, name: &str, request_id: &str) -> Result<String, tonic::Status> {
    Ok(node.create_network(wire!(NetworkSpec { name }), request_id).await?.id)
}

#[tokio::test]
async fn any_manager_accepts_any_call() {
    let (nodes, _sessions) = three().await;
    let id = create(&nodes[1], "net", "0123456789abcdef").await.unwrap();
    // A retry through another manager is recognized.
    assert_eq!(create(&nodes[2], "net", "0123456789abcdef").await.unwrap(), id);
    let (what, hint) = refused(create(&nodes[2], "net", "").await, Code::AlreadyExists);
    assert!(what.contains("already exists") && !hint.is_empty(), "trailers come through: {what}");
    for node in &nodes {
        let mut client = node.nodes();
        let own = client.get(wire!(GetNodeRequest { node: "self" })).await.unwrap();
        assert_eq!(own.into_inner().node.unwrap().id, node.id.to_string(), "of the node asked");
        let list = client.list(ListNodesRequest::default()).await.unwrap().into_inner().nodes;
        let managers: Vec<_> = list.iter().filter_map(|node| node.manager.as_ref()).collect();
        assert_eq!(managers.iter().filter(|manager| manager.leader).count(), 1);
        assert_eq!(managers.iter().filter(|manager| manager.voter).count(), 3);
    }
    // A worker's session through a follower reaches the leader, with the worker as its caller.
    let worker = nodes[1].join("w", Role::Worker).await;
    let session = worker.session(&nodes[2]).await.unwrap();
    assert_eq!(session.welcome.managers.len(), 3);
    let mut client = NodeServiceClient::new(worker.channel_to(&nodes[2]));
    refused(client.list(ListNodesRequest::default()).await, Code::PermissionDenied);
    // The worker cannot claim to be another caller either.
    let mut request = tonic::Request::new(ListNodesRequest::default());
    let note = r#"{"credential":"Local","source":null,"asked":null}"#;
    request.metadata_mut().insert("weft-origin", note.parse().unwrap());
    refused(client.list(request).await, Code::PermissionDenied);
}

#[tokio::test]
async fn a_follower_forwards_more_calls_than_a_connection_has_streams() {
    let (nodes, _sessions) = three().await;
    let follower = nodes.iter().find(|node| !node.manager().is_leader()).unwrap();
    let mut watches = Vec::new();
    for _ in 0..3 {
        // Use a new client for every hundred streams, because the follower limits the streams of a
        // connection.
        let mut client = follower.watches();
        for _ in 0..100 {
            watches.push(client.watch(WatchRequest::default()).await.unwrap());
        }
    }
    let list = tokio::time::timeout(PATIENCE, list_nodes(follower.local())).await;
    assert_eq!(list.expect("no stream is free").unwrap().len(), 3);
}

#[tokio::test]
async fn a_dead_leader_is_replaced_and_a_retry_changes_nothing_twice() {
    let (nodes, _sessions) = three().await;
    let id = create(&nodes[1], "net", "0123456789abcdef").await.unwrap();
    let dead = nodes.iter().position(|node| node.manager().is_leader()).unwrap();
    nodes[dead].manager().shutdown().await;
    let alive = nodes.iter().enumerate().find(|(index, _)| *index != dead).unwrap().1;
    let again = wait_for("a new leader", || async {
        let answer = create(alive, "net", "0123456789abcdef").await;
        answer.inspect_err(|status| assert_eq!(status.code(), Code::Unavailable, "{status:?}")).ok()
    })
    .await;
    assert_eq!(again, id);
}

#[tokio::test]
async fn a_demoted_manager_loses_its_vote_and_a_promoted_worker_gets_one() {
    let (nodes, _sessions) = three().await;
    let voters = |node: &Node| {
        let voters = node.manager().store().voters();
        voters.iter().map(|voter| voter.number).collect::<BTreeSet<_>>()
    };
    nodes[0].set_role("n3", WireRole::Worker).await.unwrap();
    until("two voters", || voters(&nodes[0]) == [1, 2].into()).await;
    let worker = nodes[0].join("w", Role::Worker).await;
    nodes[0].set_role("w", WireRole::Manager).await.unwrap();
    assert_eq!(worker.renew(&nodes[0]).await.unwrap(), weft_identity::Role::Manager);
    worker.become_manager().await;
    let _session = worker.session(&nodes[0]).await.unwrap();
    until("its vote", || voters(&nodes[0]) == [1, 2, worker.number].into()).await;
    until("its copy of the state", || {
        voters(&worker).len() == 3 && worker.manager().view().cluster().is_some()
    })
    .await;
}

#[tokio::test]
async fn the_only_voter_is_not_demoted() {
    let first = Node::first().await;
    // Without a session the second manager never reports its store.
    let _second = first.join("n2", Role::Manager).await;
    let demoted = first.set_role(&first.id.to_string(), WireRole::Worker).await;
    refused_for(demoted, Code::FailedPrecondition, "without a vote: n2");
}

#[tokio::test]
async fn the_leader_completes_an_interrupted_change_of_the_voters() {
    let (nodes, _sessions) = three().await;
    let store = nodes[0].manager().store().clone();
    until("the last vote", || store.status().settled).await;
    let before = store.status().last_log;
    // The caller writes the second of the two entries, so dropping the call leaves the first.
    assert!(futures::FutureExt::now_or_never(store.demote_others()).is_none());
    until("the demotion to complete, and the managers to get their votes back", || {
        let status = store.status();
        status.last_log >= before + 4 && status.settled && status.voters.len() == 3
    })
    .await;
}

#[tokio::test]
async fn a_demoted_leader_transfers_its_leadership_first() {
    let (nodes, mut sessions) = three().await;
    let leader = nodes.iter().position(|node| node.manager().is_leader()).unwrap();
    let other = &nodes[(leader + 1) % 3];
    other.set_role(&nodes[leader].id.to_string(), WireRole::Worker).await.unwrap();
    until("another leader and two voters", || {
        let store = other.manager().store().clone();
        let voters: Vec<_> = store.voters().iter().map(|voter| voter.number).collect();
        let leads = store.leadership().borrow().leader.as_ref().map(|leader| leader.number);
        let gone = nodes[leader].number;
        voters.len() == 2 && !voters.contains(&gone) && leads != Some(gone)
    })
    .await;
    create(other, "after", "").await.unwrap();
    // The former leader's sessions have ended, so that the nodes look for the new one.
    let end = sessions.remove(0).end().await;
    assert_eq!(end.code(), Code::Unavailable, "{end:?}");
}

#[tokio::test]
async fn a_removed_node_is_disconnected_from_followers_too() {
    let (nodes, _sessions) = three().await;
    let follower = nodes.iter().find(|node| !node.manager().is_leader()).unwrap();
    let worker = follower.join("w", Role::Worker).await;
    let session = worker.session(follower).await.unwrap();
    let request = wire!(RemoveNodeRequest { node: "w", force: true });
    follower.nodes().remove(request).await.unwrap();
    let end = tokio::time::timeout(std::time::Duration::from_secs(2), session.end()).await;
    let end = end.expect("the session goes on after the node was removed");
    assert_eq!(end.code(), Code::PermissionDenied, "{end:?}");
}

pub(crate) async fn client(leader: &Node, name: &str) -> LiveIdentity {
    let key = NodeKey::generate().unwrap();
    let csr = key.csr_der().unwrap();
    let request = wire!(ClientCertificateRequest { name, csr });
    let answer = api::cluster::client_certificate(&leader.manager(), request).await.unwrap();
    let identity = Identity::from_pem(&answer.certificate, &key.pem(), &answer.root_certificate);
    LiveIdentity::new(identity.unwrap())
}

#[tokio::test]
async fn a_retry_returns_the_same_certificate_with_the_role_that_was_asked_for() {
    let node = Node::first().await;
    let key = NodeKey::generate().unwrap();
    let (csr, request_id) = (key.csr_der().unwrap(), "0123456789abcdef");
    let request = wire!(ClientCertificateRequest { name: "alice", csr, request_id });
    let ask = async |request| api::cluster::client_certificate(&node.manager(), request).await;
    let peer = |answer: v1::ClientCertificateResponse| {
        let pem = (&answer.certificate, &answer.root_certificate);
        Identity::from_pem(pem.0, &key.pem(), pem.1).unwrap().subject().clone()
    };
    let first = peer(ask(request.clone()).await.unwrap());
    assert_eq!(peer(ask(request.clone()).await.unwrap()), first);
    let other = ClientCertificateRequest { name: "bob".into(), ..request.clone() };
    refused(ask(other).await, Code::InvalidArgument);
    let role = v1::ClientRole::Read.into();
    let reader = ClientCertificateRequest { role, request_id: String::new(), ..request };
    assert_eq!(peer(ask(reader).await.unwrap()).role, weft_identity::Role::Reader);
}

#[tokio::test]
async fn a_revoked_client_is_refused_by_all_managers_and_its_streams_end() {
    let (nodes, _sessions) = three().await;
    let leader = nodes.iter().find(|node| node.manager().is_leader()).unwrap();
    let (mallory, alice) = (client(leader, "mallory").await, client(leader, "alice").await);
    let serial = alice.subject().serial;
    let list = |who: &LiveIdentity, node: &Node| list_nodes(node.channel_of(who));
    let mut watches = Vec::new();
    for node in &nodes {
        let mut client = WatchServiceClient::new(node.channel_of(&mallory));
        watches.push(client.watch(WatchRequest::default()).await.unwrap().into_inner());
    }
    let revoke = async |certificate: &str| {
        let request = wire!(RevokeClientCertificateRequest { certificate });
        api::cluster::revoke_client(&leader.manager(), request).await
    };
    assert_eq!(revoke("mallory").await.unwrap().serials, [mallory.subject().serial.clone()]);
    for watch in &mut watches {
        let end = error_of(watch).await;
        assert_eq!(end.code(), Code::PermissionDenied, "{end:?}");
    }
    for node in &nodes {
        let hint =
            refused_for(list(&mallory, node).await, Code::PermissionDenied, "mallory was revoked");
        assert!(hint.contains("client-cert"), "{hint}");
        list(&alice, node).await.expect("others are not meant");
    }
    refused(revoke("mallory").await, Code::FailedPrecondition);
    refused(revoke("nobody").await, Code::NotFound);
    // A new certificate with the same name is valid, and a certificate can be revoked by serial
    // number.
    let again = client(leader, "mallory").await;
    list(&again, &nodes[0]).await.expect("it is in force");
    assert_eq!(revoke(&serial).await.unwrap().serials, [serial]);
    refused(list(&alice, &nodes[0]).await, Code::PermissionDenied);
    let found = api::cluster::list_clients(&leader.manager()).await.unwrap().certificates;
    let found: Vec<_> =
        found.iter().map(|one| (one.name.as_str(), one.revoked_at.is_some())).collect();
    assert_eq!(found, [("alice", true), ("mallory", true), ("mallory", false)]);
}
