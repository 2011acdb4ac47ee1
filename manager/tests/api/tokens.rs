//! Tests of join tokens, client certificates and cluster settings.

use std::time::{Duration, SystemTime};

use tonic::Code;
use weft_identity::{Identity, LiveIdentity, NodeKey};
use weft_manager::{
    api::cluster,
    ca::{Authority, Subject},
};
use weft_model::{Command, NodeId, Time, object::ClientCertificate, spec::Role};
use weft_proto::{
    convert::value::duration,
    v1::{
        ClientCertificateRequest, InfoResponse, JoinTokenRequest, Role as WireRole,
        UpdateClusterRequest,
    },
};

use crate::support::{Node, describe, list_nodes, refused, refused_for, wire};

#[tokio::test]
async fn tokens_are_shown_rotated_created_and_used_up() {
    let node = Node::first().await;
    let manager = node.manager();
    let ask = async |request: JoinTokenRequest| cluster::token(&manager, request).await;
    let worker = JoinTokenRequest { role: WireRole::Worker.into(), ..Default::default() };
    let permanent = ask(worker.clone()).await.unwrap();
    assert_eq!(permanent.token, ask(worker.clone()).await.unwrap().token);
    assert_eq!(permanent.addr, node.address.to_string());
    assert!(permanent.expires_at.is_none());
    let rotated = ask(JoinTokenRequest { rotate: true, ..worker.clone() }).await.unwrap();
    assert_ne!(rotated.token, permanent.token);
    assert_eq!(ask(worker.clone()).await.unwrap().token, rotated.token);

    let once = JoinTokenRequest {
        uses: 1,
        ttl: Some(duration(Duration::from_secs(60))),
        request_id: "0123456789abcdef".into(),
        ..worker.clone()
    };
    let minted = ask(once.clone()).await.unwrap();
    assert!(minted.expires_at.is_some());
    assert_eq!(ask(once).await.unwrap(), minted, "a retry gets the first token");
    let mut answers = Vec::new();
    for port in [1, 2] {
        let about = describe("w", ([127, 0, 0, 1], port).into());
        let mut request = node.join_request(&NodeKey::generate().unwrap(), Role::Worker, &about);
        request.token.clone_from(&minted.token);
        answers.push(node.issue(request.clone()).await);
        if port == 1 {
            // A retry does not count as a second use.
            let first = answers[0].as_ref().unwrap();
            assert_eq!(node.issue(request).await.unwrap().node_id, first.node_id);
        }
    }
    refused(answers.remove(1), Code::Unauthenticated);
    let spare = ask(JoinTokenRequest { uses: 2, ..worker.clone() }).await.unwrap().token;
    let listed = ask(JoinTokenRequest { list: true, ..worker.clone() }).await.unwrap().tokens;
    assert_eq!(Vec::from_iter(listed.iter().map(|it| &it.token)), [&rotated.token, &spare]);
    let revoke = |token: &str| ask(JoinTokenRequest { revoke: token.into(), ..worker.clone() });
    assert_eq!(revoke(&spare).await.unwrap().tokens, listed[..1]);
    refused(revoke(&spare).await, Code::NotFound);
    refused(revoke(&rotated.token).await, Code::FailedPrecondition);
    refused(revoke("nonsense").await, Code::InvalidArgument);
    let both = JoinTokenRequest { rotate: true, uses: 1, ..worker };
    refused(ask(both).await, Code::InvalidArgument);
    refused(ask(JoinTokenRequest::default()).await, Code::InvalidArgument);
}

#[tokio::test]
async fn a_client_certificate_opens_the_api_and_no_more() {
    let node = Node::first().await;
    let manager = node.manager();
    let key = NodeKey::generate().unwrap();
    let (csr, hour) = (key.csr_der().unwrap(), duration(Duration::from_secs(3600)));
    let request = wire!(ClientCertificateRequest { name: "alice", ttl: hour, csr });
    let answer = cluster::client_certificate(&manager, request.clone()).await.unwrap();
    let identity =
        Identity::from_pem(&answer.certificate, &key.pem(), &answer.root_certificate).unwrap();
    assert_eq!(identity.subject().role, weft_identity::Role::Client);
    assert_eq!(list_nodes(node.channel_of(&LiveIdentity::new(identity))).await.unwrap().len(), 1);
    let ttl = |seconds| Some(duration(Duration::from_secs(seconds)));
    for bad in [
        ClientCertificateRequest { name: "Alice!".into(), ..request.clone() },
        ClientCertificateRequest { csr: request.csr[..20].to_vec(), ..request.clone() },
        ClientCertificateRequest { ttl: ttl(1), ..request.clone() },
        ClientCertificateRequest { ttl: ttl(500 * 86_400), ..request.clone() },
    ] {
        refused(cluster::client_certificate(&manager, bad).await, Code::InvalidArgument);
    }
}

#[tokio::test]
async fn a_certificate_without_a_record_is_listed_or_refused() {
    let node = Node::first().await;
    let manager = node.manager();
    let authority = Authority::of(manager.view().cluster().unwrap()).unwrap();
    let minute = Duration::from_secs(60);
    let unrecorded = |role, name: &str| {
        let subject = Subject { role, node_id: name.to_owned() };
        let identity = authority.issue_identity(&subject, 60 * minute, SystemTime::now() + minute);
        node.channel_of(&LiveIdentity::new(identity.unwrap()))
    };
    let old = unrecorded(weft_identity::Role::Client, "old");
    list_nodes(old.clone()).await.unwrap();

    let certificate = ClientCertificate::revocation_of_unlisted(Time(1));
    node.write(Command::NoteClient { certificate }).await;
    list_nodes(old).await.unwrap();
    let lost = unrecorded(weft_identity::Role::Client, "lost");
    refused_for(list_nodes(lost).await, Code::PermissionDenied, "recovered");
    let lost = unrecorded(weft_identity::Role::Manager, &NodeId::from_bytes([9; 32]).to_string());
    refused_for(list_nodes(lost).await, Code::PermissionDenied, "not a member");
    let listed = cluster::list_clients(&manager).await.unwrap().certificates;
    assert_eq!(Vec::from_iter(listed.iter().map(|it| &it.name)), ["old"]);
}

#[tokio::test]
async fn settings_are_shown_and_changed() {
    let node = Node::first().await;
    let manager = node.manager();
    let before = cluster::inspect(&manager).await.unwrap().cluster.unwrap();
    assert_eq!(before.id, node.cluster.to_string());
    let version = before.meta.unwrap().version;
    let update =
        UpdateClusterRequest { task_history_limit: Some(2), version, ..Default::default() };
    let after = cluster::update(&manager, update.clone()).await.unwrap().cluster.unwrap();
    assert_eq!(after.spec.unwrap().task_history_limit, 2);
    refused(cluster::update(&manager, update).await, Code::Aborted);
    let longest = 87_600 * 3600;
    for seconds in [60, longest + 1] {
        let cert_expiry = Some(duration(Duration::from_secs(seconds)));
        let update = wire!(UpdateClusterRequest { cert_expiry });
        let answer = cluster::update(&manager, update).await;
        refused_for(answer, Code::InvalidArgument, "--cert-expiry");
    }
    let mut info = InfoResponse::default();
    cluster::describe(&manager, &mut info);
    assert_eq!((info.manager_count, info.node_count), (1, 1));
    assert_eq!(info.raft.unwrap().leader, node.address.to_string());
}
