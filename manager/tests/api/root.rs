//! Tests of root certificate rotation, with simulated nodes.

use tonic::{Code, Status};
use weft_identity::{LiveIdentity, NodeKey};
use weft_manager::api;
use weft_model::{
    Command,
    object::{NodeDescription, NodeState},
    spec::Role,
};
use weft_proto::{
    convert::status::is_not_member,
    v1::{RootRotation, RotateRootRequest, WatchRequest, watch_service_client::WatchServiceClient},
};

use crate::{
    cluster::client,
    support::{Node, PATIENCE, describe, list_nodes, refused_for, wait_for, wire},
};

/// Reports the node's current certificate to the managers.
async fn report_certificate(node: &Node, manager: &Node) {
    let identity = node.live.current();
    let description = NodeDescription {
        certificate_root: identity.certificate_root().to_owned(),
        trusted_root: identity.trusted_root().to_owned(),
        ..node.description.clone()
    };
    let describe = Command::DescribeNode { id: node.id, description, raft_incarnation: None };
    manager.write(describe).await;
}

async fn rotate(manager: &Node, request: RotateRootRequest) -> Result<RootRotation, Status> {
    let answer = api::root::rotate(&manager.manager(), request).await?;
    Ok(answer.root_rotation.unwrap())
}

async fn progress(manager: &Node) -> Option<RootRotation> {
    api::cluster::inspect(&manager.manager()).await.unwrap().root_rotation
}

#[tokio::test]
async fn root_rotation_keeps_streams_open_and_refuses_old_certificates() {
    let first = Node::first().await;
    let worker = first.join("w", Role::Worker).await;
    let away = first.join("away", Role::Worker).await;
    let ci = client(&first, "ci").await;
    let key = NodeKey::generate().unwrap();
    let late =
        first.join_request(&key, Role::Worker, &describe("x", "127.0.0.1:9".parse().unwrap()));
    for node in [&first, &worker, &away] {
        report_certificate(node, &first).await;
    }

    let started = rotate(&first, Default::default()).await.unwrap();
    assert_eq!((started.nodes, started.without_certificate.len()), (3, 3));
    assert_eq!(started.clients, ["ci"]);
    let mut watch = WatchServiceClient::new(first.channel_to(&first));
    let mut watch = watch.watch(WatchRequest::default()).await.unwrap().into_inner();
    // The worker trusts only the old root, while the manager has a certificate of the new one.
    for node in [&first, &worker] {
        node.renew(&first).await.unwrap();
        report_certificate(node, &first).await;
    }
    let waiting = progress(&first).await.unwrap().without_certificate;
    assert_eq!(waiting.iter().map(|node| node.hostname.as_str()).collect::<Vec<_>>(), ["away"]);
    let list = |who: &LiveIdentity| list_nodes(first.channel_of(who));
    list(&ci).await.expect("the old root counts until the end");
    let new_ci = client(&first, "ci").await;

    let (id, message) = (away.id, String::new());
    first.write(Command::SetNodeState { id, state: NodeState::Down, message }).await;
    let remove = wire!(RemoveNodeRequest { node: "away" });
    first.nodes().remove(remove).await.unwrap();
    let manager = first.manager();
    let cluster = wait_for("the end of the rotation", || async {
        manager.view().cluster().filter(|cluster| cluster.root_rotation.is_none()).cloned()
    })
    .await;
    assert_eq!(cluster.root_certificate, started.root_certificate);
    let former: Vec<_> =
        cluster.former_roots.iter().map(|former| former.certificate.clone()).collect();
    for node in [&first, &worker] {
        node.live.set_former_roots(&former).unwrap();
        let next = node.live.current().trusting(&cluster.root_certificate).unwrap();
        node.live.replace(next).unwrap();
    }

    let words = "client ci was signed by a root certificate that was replaced";
    let hint = refused_for(list(&ci).await, Code::PermissionDenied, words);
    assert_eq!(hint, "on a manager: weft cluster client-cert ci");
    list(&new_ci).await.unwrap();
    let removed = away.session(&first).await.err().expect("it was removed");
    assert!(is_not_member(&removed), "{removed:?}");
    let answer = first.issue(late).await;
    let hint = refused_for(answer, Code::Unauthenticated, "older than the root certificate");
    assert!(hint.contains("weft cluster join-token"), "{hint}");
    worker.renew(&first).await.unwrap();
    let about = NodeDescription { ..describe("newcomer", "127.0.0.1:9".parse().unwrap()) };
    first.issue(first.join_request(&key, Role::Worker, &about)).await.unwrap();
    let seen = tokio::time::timeout(PATIENCE, async {
        while !format!("{:?}", watch.message().await.unwrap().unwrap()).contains("newcomer") {}
    });
    seen.await.expect("the stream goes on");
}

#[tokio::test]
async fn bad_root_certificates_are_refused_and_change_nothing() {
    let first = Node::first().await;
    report_certificate(&first, &first).await;
    for (ca_certificate, ca_key, wanted) in [
        ("x", "", "--ca-cert"),
        ("", "x", "--ca-key"),
        ("x", "x", "must have exactly one certificate in PEM"),
    ] {
        let answer = rotate(&first, wire!(RotateRootRequest { ca_certificate, ca_key })).await;
        assert_ne!(refused_for(answer, Code::InvalidArgument, wanted), "");
    }
    assert_eq!(progress(&first).await, None);
}
