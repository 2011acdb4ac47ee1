//! Connections and streams that outlast their caller's permission, and calls that are passed on.

use futures::FutureExt as _;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use weft_manager::admit::{Consent, admit_each};

use super::*;
use crate::support::wait_for;

const LOGS: &str = "/weft.v1.ContainerService/Logs";

fn from(peer: Peer, signer: Signer) -> ConnectionInfo {
    ConnectionInfo { peer: Some(peer), remote: "192.0.2.9:1".parse().unwrap(), signer }
}

/// Calls a service whose response never ends, and returns that response.
async fn open(gate: &AuthorizationLayer, request: http::request::Builder) -> Result<Body, Status> {
    let inner = tower::service_fn(|_request: Request<Body>| async {
        let frames = futures::stream::pending::<Result<Frame<bytes::Bytes>, Status>>();
        Ok::<_, Infallible>(Response::new(Body::new(StreamBody::new(frames))))
    });
    let response = gate.layer(inner).call(request.body(Body::empty()).unwrap()).await.unwrap();
    Status::from_header_map(response.headers()).map_or(Ok(response.into_body()), Err)
}

/// Returns the code with which the stream has ended, if it has.
fn end_of(stream: &mut Body) -> Option<Code> {
    let trailers = stream.frame().now_or_never()?.unwrap().unwrap().into_trailers().unwrap();
    Some(Status::from_header_map(&trailers).unwrap().code())
}

impl Members {
    /// Returns the gate of a worker that knows the manager.
    fn worker_gate(&self) -> AuthorizationLayer {
        let (cluster, live) = (Some(self.node.cluster.to_string()), self.node.live.clone());
        let managers = vec![self.node.address.to_string()];
        let facts = ClusterFacts { cluster, managers, ..ClusterFacts::default() };
        AuthorizationLayer::new(Arc::default(), Arc::new(move || facts.clone()))
            .asking_managers(Arc::new(move || Some(live.clone())))
    }

    fn connection(&self, role: weft_identity::Role, name: impl ToString) -> ConnectionInfo {
        from(self.certificate(role, name), Signer::default())
    }
}

#[tokio::test]
async fn a_containers_stream_ends_for_a_revoked_client_and_never_for_an_administrator() {
    let members = Members::new().await;
    let (gate, client) = (members.gate(), members.connection(Client, "alice"));
    let mut remote = open(&gate, get(LOGS).extension(client)).await.unwrap();
    let administrator = UnixConnected { uid: 0, gid: 0, pid: None };
    let mut local = open(&gate, get(LOGS).extension(administrator)).await.unwrap();
    assert_eq!(end_of(&mut remote), None);
    members.node.write(Command::RevokeClient { serials: vec!["1".into()] }).await;
    let code = wait_for("the end of the stream", || std::future::ready(end_of(&mut remote))).await;
    assert_eq!(code, Code::PermissionDenied);
    members.node.manager().shutdown().await;
    assert_eq!(end_of(&mut local), None);
}

#[tokio::test]
async fn a_managers_stream_on_a_worker_ends_with_its_demotion() {
    let members = Members::new().await;
    let listing = |id| KnownManagers { ids: Some([id].into()), confirmed: true };
    let known = tokio::sync::watch::Sender::new(listing(MANAGER));
    let exec = get("/weft.v1.AgentService/Exec");
    let exec = exec.extension(members.connection(Manager, MANAGER));
    let mut stream = open(&members.worker_gate().obeying(known.subscribe()), exec).await.unwrap();
    assert_eq!(end_of(&mut stream), None);
    known.send_replace(listing(PROMOTED));
    assert_eq!(end_of(&mut stream), Some(Code::FailedPrecondition));
}

#[tokio::test]
async fn a_stream_of_an_unknown_manager_ends_when_the_state_is_newer_than_its_certificate() {
    let members = Members::new().await;
    let mut peer = members.certificate(Manager, NodeId::from_bytes([9; 32]));
    // The leader would set back a state that is 5 seconds ahead of its clock.
    let issued = Duration::from_secs(4);
    peer.not_before = SystemTime::now() + issued - BACKDATE;
    let raft = get("/weft.v1.RaftService/Exchange").extension(from(peer, Signer::default()));
    let mut stream = open(&members.gate(), raft).await.unwrap();
    assert_eq!(end_of(&mut stream), None);
    let now = SystemClock.now() + issued;
    let manager = members.node.manager();
    let nothing = admit_each(&manager.view(), Vec::new(), now, &Consent::default()).unwrap();
    manager.store().propose(nothing).await.unwrap();
    let code = wait_for("the end of the stream", || std::future::ready(end_of(&mut stream))).await;
    assert_eq!(code, Code::PermissionDenied);
}

#[tokio::test]
async fn a_connection_from_before_a_rotation_of_the_root_gets_no_new_call() {
    let members = Members::new().await;
    let pem = members.node.manager().view().cluster().unwrap().root_certificate.clone();
    let signer = Signer { root: weft_identity::root_id(&pem).unwrap(), former: false };
    let connection = from(members.certificate(Client, "alice"), signer);
    let info = || get("/weft.v1.ClusterService/Info").extension(connection.clone());
    let gate = members.worker_gate();
    open(&gate, info()).await.unwrap();
    members.node.live.set_former_roots(&[pem]).unwrap();
    assert_eq!(open(&gate, info()).await.unwrap_err().code(), Code::PermissionDenied);
}

#[tokio::test]
async fn a_new_store_refuses_raft_messages_under_a_replaced_root() {
    let members = Members::new().await;
    let new = members.node.join("new", Role::Worker).await;
    new.become_manager().await;
    let gate = AuthorizationLayer::new(new.slot.clone(), Arc::new(ClusterFacts::default));
    for former in [false, true] {
        let signer = Signer { former, ..Signer::default() };
        let connection = from(members.certificate(Manager, MANAGER), signer);
        let call = open(&gate, get("/weft.v1.RaftService/Call").extension(connection)).await;
        assert_eq!(call.is_err(), former);
    }
}

#[tokio::test]
async fn a_worker_does_not_lend_its_identity_to_a_client() {
    let members = Members::new().await;
    let list = get("/weft.v1.NetworkService/List").extension(members.connection(Client, "alice"));
    let status = open(&members.worker_gate(), list).await.unwrap_err();
    assert_eq!(status.message(), "this node is not a manager");
}

#[tokio::test]
async fn a_call_for_another_node_is_not_answered_by_the_manager() {
    let members = Members::new().await;
    let call = async |node: NodeId| {
        let logs = get(LOGS).header("weft-node", node.to_string());
        open(&members.gate(), logs.extension(members.connection(Client, "alice"))).await
    };
    call(members.node.id).await.unwrap();
    let status = call(WORKER).await.unwrap_err();
    assert!(status.message().starts_with("cannot reach node n: it is "), "{status:?}");
}

#[tokio::test]
async fn a_removed_manager_learns_of_its_removal_from_its_own_calls() {
    let members = Members::new().await;
    let gone = members.connection(Manager, NodeId::from_bytes([99; 32]));
    let origin = r#"{"credential":"Local","source":null,"asked":null}"#;
    let list = get("/weft.v1.NodeService/List").header("weft-origin", origin).extension(gone);
    let status = open(&members.gate(), list).await.unwrap_err();
    assert!(status.message().ends_with("is not a member of this cluster"), "{status:?}");
}
