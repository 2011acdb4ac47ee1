//! Tests of authorization: every method of the API with every kind of caller, through the real
//! layer.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    time::{Duration, SystemTime},
};

use http::{Request, Response};
use prost_types::FileDescriptorSet;
use tonic::{Code, Status, body::Body};
use tower::{Layer as _, Service as _};
use weft_identity::{
    ConnectionInfo, Peer,
    Role::{Client, Manager, Reader, Worker},
    Signer, UnixConnected,
};
use weft_manager::{
    ca::authority::BACKDATE,
    clock::{Clock as _, SystemClock},
    gate::{
        AuthorizationLayer, CallTarget, ClusterFacts, Credential, Denied, Holder, KnownManagers,
        RULES, Rule, Shape, admit, rule_of,
    },
};
use weft_model::{
    AttachmentId, Command, NetworkId, NodeId, State, Subnet, Time,
    command::{Force, NewExternalAttachment, NewNode},
    object::{ClientCertificate, ClientRole, NodeState, Secret},
    spec::{NetworkSpec, NodeSpec, Role},
};
use weft_proto::Message as _;
use weft_proto::{
    convert::{details, status::hint_of},
    v1,
};

use crate::support::{Node, describe};

mod connections;

/// Serial number of a revoked client certificate.
const REVOKED: &str = "2";

/// Returns all methods of the API and of the two standard services.
fn methods() -> BTreeSet<(String, Shape)> {
    let sets = [
        v1::FILE_DESCRIPTOR_SET,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ];
    let files = sets.iter().flat_map(|set| FileDescriptorSet::decode(*set).unwrap().file);
    let mut methods = BTreeSet::new();
    for file in files {
        for service in &file.service {
            for method in &service.method {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                let streams = method.client_streaming() || method.server_streaming();
                methods.insert((path, if streams { Shape::Stream } else { Shape::Call }));
            }
        }
    }
    methods
}

/// Returns the expected callers of a method, independently of [`RULES`]: L a local administrator, M
/// a manager, W a worker, R a removed node that still has resources, C a client, V a read-only
/// client, A a caller without a certificate.
fn allowed(path: &str) -> &'static str {
    let (service, method) = path[1..].split_once('/').unwrap();
    match (service, method) {
        (
            "weft.v1.ClusterService",
            "Init" | "Join" | "Leave" | "Backup" | "Restore" | "Unlock" | "Reconnect",
        )
        | ("weft.v1.AttachmentService" | "weft.v1.LocalFaultService", _)
        | ("weft.v1.AgentService", "Doctor") => "L",
        ("weft.v1.AgentService", "Links" | "Probe") | ("weft.v1.TrafficService", "Flows") => "LM",
        ("weft.v1.FlowService" | "weft.v1.AuditService" | "weft.v1.ProblemService", "List")
        | ("weft.v1.UserService" | "weft.v1.AlertService", "List" | "ListCredentials") => "LMCV",
        ("weft.v1.UserService", "Login") => "LMWCA",
        ("weft.v1.AuditService", "Read") => "M",
        ("weft.v1.RuntimeService", "Stats" | "History") | ("weft.v1.EventService", _) => "LMCV",
        ("weft.v1.RuntimeService" | "weft.v1.TraceService", _) => "LMC",
        ("weft.v1.ClusterService", "Info" | "Inspect" | "ListClientCertificates")
        | ("weft.v1.NodeService", "List" | "Get" | "Links")
        | ("weft.v1.NetworkService" | "weft.v1.LocalNetworkService", "List" | "Get")
        | ("weft.v1.PolicyService", "List" | "Enforcement")
        | ("weft.v1.DeviceService", "List" | "Get")
        | ("weft.v1.RouteService", "List" | "Get" | "Logs")
        | ("weft.v1.StackService", "History" | "Wait")
        | ("weft.v1.PluginService" | "weft.v1.FaultService", "List" | "Get")
        | ("weft.v1.BindingService", "List" | "Locate")
        | ("weft.v1.ServiceService", "List" | "Get" | "Logs")
        | ("weft.v1.SecretService", "List" | "Get")
        | ("weft.v1.TaskService", "List" | "Get")
        | ("weft.v1.TaskContainerService", "Get" | "Logs")
        | ("weft.v1.ContainerService", "List" | "Get" | "Logs" | "Wait")
        | ("weft.v1.ImageService" | "weft.v1.VolumeService", "List" | "Get")
        | ("weft.v1.WatchService", "Watch")
        | (_, "ServerReflectionInfo") => "LMCV",
        ("weft.v1.JoinService", "RenewExpiredCertificate") => "MWA",
        ("weft.v1.DispatcherService", "ReadSecret") => "M",
        ("weft.v1.DeviceGatewayService", _) => "M",
        ("weft.v1.DispatcherService", "Leave") => "MWR",
        ("weft.v1.JoinService", "RenewCertificate") | ("weft.v1.DispatcherService", _) => "MW",
        ("weft.v1.AddressService", "Reflect") | ("weft.v1.CallbackService", _) => "MW",
        ("weft.v1.JoinService" | "weft.v1.AddressService", _) => "LMWCA",
        ("weft.v1.RaftService" | "weft.v1.AgentService" | "weft.v1.RecoveryService", _) => "M",
        ("weft.v1.ImageDirectoryService", _) | ("weft.v1.ImagePeerService", "ReadBlob") => "MW",
        ("weft.v1.BindingService", "Release" | "ClaimStop") => "MW",
        ("weft.v1.BindingService", "Get") => "LMWCV",
        ("weft.v1.VolumeMoveService", "List") => "LMCV",
        ("weft.v1.VolumePeerService", "Measure") => "M",
        ("weft.v1.VolumeMoveService", "Report") | ("weft.v1.VolumePeerService", _) => "MW",
        ("weft.v1.FaultSyncService", "Sync" | "AwaitApplied") => "MW",
        ("weft.v1.ImagePeerService" | "weft.v1.FaultSyncService", _) => "M",
        ("weft.v1.ContainerLayerService", "DiskUsage") => "LMCV",
        ("grpc.health.v1.Health", _) => "LMWCV",
        _ => "LMC",
    }
}

#[test]
fn the_table_has_every_method_and_no_other() {
    let rules: BTreeSet<_> = RULES.iter().map(|rule| (rule.path.to_owned(), rule.shape)).collect();
    assert_eq!(rules.len(), RULES.len(), "a method has two rules");
    assert_eq!(rules, methods());
}

const WORKER: NodeId = NodeId::from_bytes([1; 32]);
const MANAGER: NodeId = NodeId::from_bytes([2; 32]);
const DEMOTED: NodeId = NodeId::from_bytes([3; 32]);
const PROMOTED: NodeId = NodeId::from_bytes([4; 32]);
const REMOVED: NodeId = NodeId::from_bytes([5; 32]);
const HOLDING: NodeId = NodeId::from_bytes([6; 32]);

/// A manager with the members above.
struct Members {
    node: Node,
}

impl Members {
    async fn new() -> Self {
        let node = Node::first().await;
        let state = node.manager().view();
        let tokens = state.cluster().unwrap().tokens.clone();
        let members = Self { node };
        members.add(WORKER, Role::Worker, tokens.worker, 1).await;
        members.add(MANAGER, Role::Manager, tokens.manager, 2).await;
        members.add(DEMOTED, Role::Manager, tokens.manager, 3).await;
        members.add(PROMOTED, Role::Worker, tokens.worker, 4).await;
        members.add(REMOVED, Role::Worker, tokens.worker, 5).await;
        members.set_role(DEMOTED, Role::Worker).await;
        members.set_role(PROMOTED, Role::Manager).await;
        members.node.write(Command::RemoveNode { id: REMOVED, force: Force::Yes }).await;
        let now = SystemClock.now();
        for serial in ["1", REVOKED] {
            let certificate = ClientCertificate {
                serial: serial.into(),
                name: "alice".into(),
                issued: now,
                expires: now + Duration::from_secs(3600),
                revoked: None,
                client_role: ClientRole::Admin,
                former_root: false,
            };
            members.node.write(Command::NoteClient { certificate }).await;
        }
        members.node.write(Command::RevokeClient { serials: vec![REVOKED.into()] }).await;
        members.add(HOLDING, Role::Worker, tokens.worker, 6).await;
        members.remove_while_it_holds(HOLDING).await;
        members
    }

    async fn add(&self, id: NodeId, role: Role, secret: Secret, port: u16) {
        let description = describe("n", ([127, 0, 0, 1], port).into());
        let spec = NodeSpec { role, ..NodeSpec::default() };
        self.node.write(Command::AddNode { node: NewNode { id, spec, description }, secret }).await;
    }

    /// Removes a node that is down and has an attachment.
    async fn remove_while_it_holds(&self, id: NodeId) {
        let network = NetworkId::from_bytes([1; 32]);
        let mut spec = NetworkSpec::overlay("open");
        spec.attachable = true;
        let range = "10.0.1.0/24".parse().unwrap();
        let subnet = Subnet {
            cidr: range,
            gateway: "10.0.1.1".parse().unwrap(),
            range,
            auxiliary: BTreeMap::default(),
            cursor: None,
            resting: BTreeMap::default(),
        };
        let (vni, subnets) = (Some(65_536), vec![subnet]);
        self.node.write(Command::CreateNetwork { id: network, spec, vni, subnets }).await;
        let external = NewExternalAttachment {
            id: AttachmentId::from_bytes([1; 32]),
            network,
            node: id,
            name: "probe".into(),
            aliases: Vec::new(),
            hostname: String::new(),
            service: None,
            addresses: vec!["10.0.1.9".parse().unwrap()],
        };
        self.node.write(Command::AttachExternal { external }).await;
        let message = "not heard of".to_owned();
        self.node.write(Command::SetNodeState { id, state: NodeState::Down, message }).await;
        self.node.write(Command::RemoveNode { id, force: Force::No }).await;
    }

    async fn set_role(&self, id: NodeId, role: Role) {
        let spec = NodeSpec { role, ..NodeSpec::default() };
        self.node.write(Command::UpdateNode { id, expect: None, spec }).await;
    }

    fn gate(&self) -> AuthorizationLayer {
        AuthorizationLayer::new(self.node.slot.clone(), Arc::new(ClusterFacts::default))
    }

    /// Returns a certificate that was signed an hour ago.
    fn certificate(&self, role: weft_identity::Role, name: impl ToString) -> Peer {
        let issued = SystemTime::now() - Duration::from_secs(3600);
        Peer {
            role,
            node_id: name.to_string(),
            cluster_id: self.node.cluster.to_string(),
            serial: "1".into(),
            not_before: issued - BACKDATE,
            not_after: issued + Duration::from_secs(86_400),
        }
    }

    /// Returns every kind of caller with its letter in [`allowed`]; `-` for none.
    fn callers(&self) -> Vec<(&'static str, char, Option<Peer>)> {
        let foreign = |mut peer: Peer| {
            peer.cluster_id = "f".repeat(64);
            Some(peer)
        };
        let revoked = Peer { serial: REVOKED.into(), ..self.certificate(Client, "alice") };
        let some = |role, id: &NodeId| Some(self.certificate(role, id));
        vec![
            ("local", 'L', None),
            ("anonymous", 'A', None),
            ("worker", 'W', some(Worker, &WORKER)),
            ("manager", 'M', some(Manager, &MANAGER)),
            ("client", 'C', Some(self.certificate(Client, "alice"))),
            ("client that may only read", 'V', Some(self.certificate(Reader, "alice"))),
            ("revoked client", '-', Some(revoked)),
            ("removed", '-', some(Worker, &REMOVED)),
            ("removed, and holding an address", 'R', some(Worker, &HOLDING)),
            ("unknown manager", '-', some(Manager, &NodeId::from_bytes([9; 32]))),
            ("manager of another cluster", '-', foreign(self.certificate(Manager, MANAGER))),
            ("client of another cluster", '-', foreign(self.certificate(Client, "alice"))),
            ("demoted, with the certificate of before", 'W', some(Manager, &DEMOTED)),
            ("worker with a manager's certificate", 'W', some(Manager, &WORKER)),
            ("promoted, with the certificate of before", 'W', some(Worker, &PROMOTED)),
            ("no node at all", '-', Some(self.certificate(Manager, "alice"))),
        ]
    }
}

fn get(path: &str) -> http::request::Builder {
    Request::builder().uri(path)
}

/// Sends an empty request through the layer to a service that answers with a header.
async fn send(
    gate: &AuthorizationLayer,
    request: http::request::Builder,
    letter: char,
    peer: Option<Peer>,
) -> Result<(), Status> {
    let mut request = request.body(Body::empty()).unwrap();
    let inner = tower::service_fn(|_request: Request<Body>| async {
        let response = Response::builder().header("reached", "yes").body(Body::empty());
        Ok::<_, Infallible>(response.unwrap())
    });
    if letter == 'L' {
        request.extensions_mut().insert(UnixConnected { uid: 0, gid: 0, pid: None });
    } else {
        let remote = "192.0.2.9:1".parse().unwrap();
        request.extensions_mut().insert(ConnectionInfo { peer, remote, signer: Signer::default() });
    }
    let response = gate.layer(inner).call(request).await.unwrap();
    if response.headers().contains_key("reached") {
        return Ok(());
    }
    Err(Status::from_header_map(response.headers()).expect("a status"))
}

#[tokio::test]
async fn every_caller_is_authorized_as_expected() {
    let members = Members::new().await;
    let gate = members.gate();
    let callers = members.callers();
    let mut wrong = Vec::new();
    for rule in RULES {
        for (name, letter, peer) in &callers {
            let expected = allowed(rule.path).contains(*letter);
            let denied =
                if *letter == 'A' { Code::Unauthenticated } else { Code::PermissionDenied };
            match (send(&gate, get(rule.path), *letter, peer.clone()).await, expected) {
                (Ok(()), true) => {}
                (Err(status), false) if status.code() == denied => {}
                (found, _) => wrong.push((rule.path, *name, expected, found)),
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    let unknown = send(&gate, get("/weft.v1.NodeService/Drop"), 'L', None).await.unwrap_err();
    assert_eq!(unknown.code(), Code::Unimplemented);
}

#[tokio::test]
async fn a_call_through_a_demoted_manager_may_be_repeated_elsewhere() {
    let members = Members::new().await;
    let note = r#"{"credential":"Local","source":null,"asked":null}"#;
    let request = get("/weft.v1.NodeService/List").header("weft-origin", note);
    let demoted = members.certificate(Manager, DEMOTED);
    let status = send(&members.gate(), request, 'M', Some(demoted)).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status:?}");
}

#[tokio::test]
async fn a_forwarded_call_needs_a_valid_origin() {
    let members = Members::new().await;
    let gate = members.gate();
    let forwarded = async |note: &str| {
        let request = get("/weft.v1.NodeService/List").header("weft-origin", note);
        let manager = members.certificate(Manager, MANAGER);
        send(&gate, request, 'M', Some(manager)).await
    };
    forwarded(r#"{"credential":"Local","source":null,"asked":null}"#).await.unwrap();
    // A later release may have other callers, which must not get the manager's rights.
    for note in [r#"{"credential":"Guest","source":null,"asked":null}"#, "{}", "x"] {
        let status = forwarded(note).await.unwrap_err();
        assert_eq!(status.code(), Code::PermissionDenied, "{note}: {status:?}");
        assert!(hint_of(&status).unwrap().contains("upgrade"), "{note}: {status:?}");
    }
}

#[tokio::test]
async fn a_worker_names_its_managers() {
    let ask = async |cluster_facts: ClusterFacts| {
        let gate = AuthorizationLayer::new(Arc::default(), Arc::new(move || cluster_facts.clone()));
        let here = |rule: &&Rule| matches!(rule.place, CallTarget::Node | CallTarget::Named);
        for rule in RULES.iter().filter(here) {
            let answer = send(&gate, get(rule.path), 'L', None).await;
            assert_eq!(answer.is_ok(), allowed(rule.path).contains('L'), "{}", rule.path);
        }
        let status = send(&gate, get("/weft.v1.NodeService/List"), 'L', None).await.unwrap_err();
        assert_eq!(status.code(), Code::FailedPrecondition);
        (
            format!("{}: {}", details::info(&status).reason, status.message()),
            hint_of(&status).unwrap(),
        )
    };
    let (what, hint) = ask(ClusterFacts::default()).await;
    assert_eq!(what, "NO_CLUSTER: this node is not part of a cluster");
    assert!(hint.contains("weft cluster init"), "{hint}");
    let cluster = Some("c".to_owned());
    let managers = vec!["10.0.0.1:2377".into()];
    let cluster_facts = ClusterFacts { cluster, managers, ..ClusterFacts::default() };
    let (what, hint) = ask(cluster_facts).await;
    assert_eq!(what, "NEEDS_MANAGER: this node is not a manager");
    assert!(hint.contains("10.0.0.1:2377"), "{hint}");
}

/// Workers cannot authorize remote callers; managers do it for them.
#[tokio::test]
async fn a_worker_accepts_container_calls_forwarded_by_managers() {
    let members = Members::new().await;
    let cluster_facts = ClusterFacts {
        cluster: Some(members.node.cluster.to_string()),
        managers: vec!["10.0.0.1:2377".into()],
        revoked: [REVOKED.to_owned()].into(),
        ..ClusterFacts::default()
    };
    let gate = AuthorizationLayer::new(Arc::default(), Arc::new(move || cluster_facts.clone()));
    let list = "/weft.v1.ContainerService/List";
    let client = members.certificate(Client, "alice");
    let status = send(&gate, get(list), 'C', Some(client.clone())).await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition, "{status:?}");
    assert!(hint_of(&status).unwrap().contains("10.0.0.1:2377"), "{status:?}");

    let forwarded = async |path: &str, holder: &str| {
        let note = serde_json::json!({
            "credential": {"Certificate": {
                "holder": holder, "name": "alice", "cluster": members.node.cluster.to_string(), "issued": 1,
                "serial": "1",
            }},
            "source": null,
            "asked": null,
        });
        let request = get(path).header("weft-origin", note.to_string());
        let manager = members.certificate(Manager, MANAGER);
        send(&gate, request, 'M', Some(manager)).await
    };
    forwarded(list, "Client").await.unwrap();
    forwarded(list, "Reader").await.unwrap();
    let status = forwarded("/weft.v1.ContainerService/Exec", "Reader").await.unwrap_err();
    assert_eq!(details::info(&status).reason, "NOT_ALLOWED", "{status:?}");

    // Revoked certificates are refused even for calls that the worker answers itself.
    let info = "/weft.v1.ClusterService/Info";
    send(&gate, get(info), 'C', Some(client.clone())).await.unwrap();
    let revoked = Peer { serial: REVOKED.into(), ..client };
    let status = send(&gate, get(info), 'C', Some(revoked)).await.unwrap_err();
    assert_eq!(details::info(&status).reason, "CERTIFICATE_REVOKED", "{status:?}");

    let request = get(list).header("weft-node", "n2");
    let status = send(&gate, request, 'L', None).await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition, "only managers reach other nodes");
}

#[tokio::test]
async fn a_worker_obeys_only_the_managers_in_its_assignments() {
    let members = Members::new().await;
    let cluster = Some(members.node.cluster.to_string());
    let known = tokio::sync::watch::Sender::new(KnownManagers::default());
    let gate = |adrift| {
        let facts = ClusterFacts { cluster: cluster.clone(), adrift, ..ClusterFacts::default() };
        AuthorizationLayer::new(Arc::default(), Arc::new(move || facts.clone()))
            .obeying(known.subscribe())
    };
    let call = async |path, node, adrift| {
        let peer = members.certificate(Manager, node);
        send(&gate(adrift), get(path), 'M', Some(peer)).await.map_err(|status| status.code())
    };
    let (exec, follow) = ("/weft.v1.AgentService/Exec", "/weft.v1.RecoveryService/Follow");
    tokio::time::pause();

    known.send_replace(KnownManagers { ids: Some([MANAGER].into()), confirmed: false });
    assert_eq!(call(exec, MANAGER, false).await, Err(Code::Unavailable));
    assert_eq!(call(follow, MANAGER, false).await, Ok(()));

    known.send_modify(|known| known.confirmed = true);
    assert_eq!(call(exec, MANAGER, false).await, Ok(()));
    let of_node = |rule: &&Rule| matches!(rule.place, CallTarget::Node | CallTarget::Named);
    // A demoted manager is a worker, and needs to learn its public address like any other.
    let reflect = "/weft.v1.AddressService/Reflect";
    assert_eq!(call(reflect, DEMOTED, false).await, Ok(()));
    for rule in RULES.iter().filter(of_node).filter(|rule| rule.path != reflect) {
        let refused = call(rule.path, DEMOTED, false).await;
        assert_eq!(refused, Err(Code::FailedPrecondition), "{}", rule.path);
    }
    assert_eq!(call(follow, DEMOTED, true).await, Ok(()));
    assert_eq!(call(exec, DEMOTED, true).await, Err(Code::FailedPrecondition));

    // It may have missed a revocation.
    let of_client = async |adrift| {
        let peer = Some(members.certificate(Client, "alice"));
        send(&gate(adrift), get("/weft.v1.ClusterService/Info"), 'C', peer).await
    };
    of_client(false).await.unwrap();
    assert!(of_client(true).await.unwrap_err().message().contains("out of touch"));
}

#[tokio::test]
async fn a_node_that_starts_waits_for_the_revocations() {
    let members = Members::new().await;
    let cluster = Some(members.node.cluster.to_string());
    let known = tokio::sync::watch::Sender::new(KnownManagers::default());
    let assigned = known.subscribe();
    let facts = move || ClusterFacts {
        cluster: cluster.clone(),
        revoked: assigned.borrow().confirmed.then(|| REVOKED.to_owned()).into_iter().collect(),
        ..ClusterFacts::default()
    };
    tokio::time::pause();
    let gate = AuthorizationLayer::new(Arc::default(), Arc::new(facts)).obeying(known.subscribe());
    let revoked = Peer { serial: REVOKED.into(), ..members.certificate(Client, "alice") };
    let call = || send(&gate, get("/weft.v1.ClusterService/Info"), 'C', Some(revoked.clone()));
    let session = async {
        // The clock is paused, so this returns as soon as the call can do nothing but wait.
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        known.send_modify(|known| known.confirmed = true);
    };
    let (answer, ()) = tokio::join!(call(), session);
    assert_eq!(details::info(&answer.unwrap_err()).reason, "CERTIFICATE_REVOKED");

    known.send_modify(|known| known.confirmed = false);
    let refusal = call().await.unwrap_err();
    assert!(refusal.message().contains("out of touch"), "{refusal}");
}

#[tokio::test]
async fn a_manager_that_is_behind_takes_the_log_from_one_in_its_assignments() {
    let members = Members::new().await;
    for (ids, confirmed, is_taken) in [
        (Some([WORKER]), true, true),
        (Some([WORKER]), false, false),
        (Some([MANAGER]), true, false),
        (None, true, false),
    ] {
        let known = KnownManagers { ids: ids.map(BTreeSet::from), confirmed };
        let gate = members.gate().obeying(tokio::sync::watch::channel(known.clone()).1);
        let promoted = members.certificate(Manager, WORKER);
        let sent = send(&gate, get("/weft.v1.RaftService/Call"), 'M', Some(promoted)).await;
        assert_eq!(sent.is_ok(), is_taken, "{known:?}: {sent:?}");
    }
}

#[tokio::test]
async fn a_removed_forwarder_does_not_make_a_worker_think_that_it_was_removed() {
    let members = Members::new().await;
    let gate = members.gate();
    let worker = Credential::of_peer(&members.certificate(Worker, WORKER), "");
    let note = serde_json::json!({"credential": worker, "source": null, "asked": null});
    let request = get("/weft.v1.DispatcherService/Session").header("weft-origin", note.to_string());
    let gone = members.certificate(Manager, NodeId::from_bytes([99; 32]));
    let status = send(&gate, request, 'M', Some(gone)).await;
    assert_eq!(details::info(&status.unwrap_err()).reason, "NOT_A_MANAGER");
}

#[tokio::test]
async fn a_certificate_newer_than_the_state_is_accepted() {
    let members = Members::new().await;
    let state = State::clone(&members.node.manager().view());
    let cluster = members.node.cluster.to_string();
    let raft = rule_of("/weft.v1.RaftService/Call").unwrap();
    let show = |holder, id: NodeId, issued| Credential::Certificate {
        holder,
        expires: None,
        name: id.to_string(),
        cluster: cluster.clone(),
        issued,
        serial: String::new(),
        root: String::new(),
    };
    let later = state.now() + Duration::from_secs(1);
    let judge = |credential: &Credential| admit(raft, credential, Some(&cluster), Some(&state));
    let unknown = NodeId::from_bytes([9; 32]);
    let not_member = Err(Denied::NotMember { node: unknown.to_string() });
    assert!(judge(&show(Holder::Manager, unknown, later)).is_ok());
    assert_eq!(judge(&show(Holder::Manager, unknown, state.now())), not_member);
    // Promoted after this state; and demoted, with an older certificate.
    assert!(judge(&show(Holder::Manager, WORKER, later)).is_ok());
    let demotion = state.node(DEMOTED).unwrap().meta.updated;
    assert!(judge(&show(Holder::Manager, DEMOTED, demotion)).is_err());
    // A manager that was not added to the cluster yet has an empty state.
    let empty = State::default();
    let credential = show(Holder::Manager, unknown, Time(0));
    assert!(admit(raft, &credential, Some(&cluster), Some(&empty)).is_ok());
}
