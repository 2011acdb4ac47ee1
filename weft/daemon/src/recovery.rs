//! Recovers a cluster from its last manager or from a backup.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::{Duration, SystemTime},
};

use futures::future::join_all;
use tokio::time::Instant;
use tonic::{Code, Request, Response, Status};
use weft_identity::{LiveIdentity, seal};
use weft_manager::{
    backup::{Backup, BackupError},
    ca::{Authority, join_token},
    clock::model_time,
    manager::Manager,
};
use weft_model::{NodeId, State, spec::Role};
use weft_proto::{
    convert::status::{hinted, is_not_member, locked},
    v1::{
        FollowRequest, FollowResponse, GetNodeRequest, InitRequest, InitResponse, RestoreRequest,
        RestoreResponse, dispatcher_service_client::DispatcherServiceClient,
        recovery_service_server::RecoveryService,
    },
};

use super::{
    addresses::{Asked, OwnAddresses, asked},
    datakeys::DataKeys,
    lifecycle::{
        Prepared, check_free, create_manager, keep_keys, manager_identity, prepare, refused_start,
    },
    membership::Member,
    node::Node,
    refusal::{failed, invalid, not_a_member},
};

const NEWER_TASKS: &str = "tasks that started after the backup stop at once, and their services return to the \
                           specs of the backup; all volumes stay";

/// Maximum time that a closed store's files may still be in use.
const CLOSING: Duration = Duration::from_secs(10);

/// Maximum time to wait for a leader.
const ELECTION: Duration = Duration::from_secs(4);

/// Makes this manager the only one of its cluster after all others are lost.
pub(super) async fn force_new_cluster(
    node: &Arc<Node>,
    request: &InitRequest,
) -> Result<InitResponse, Status> {
    let _changing = node.changing.lock().await;
    let joined = node.joined().ok_or_else(|| not_available(node))?;
    let mut member = joined.member();
    readdress(node, &mut member, asked!(request))?;
    let refuse = |what: &str, hint: &str| Err(hinted(Code::FailedPrecondition, what, Some(hint)));
    if let Some(manager) = node.manager() {
        let status = manager.store().status();
        if let Some(refusal) = &status.condemned {
            let hint = "recover the cluster on another manager, or reset this manager's store as described";
            return refuse(&format!("this manager may have lost changes: {refusal}"), hint);
        }
        if status.voters.len() > 1 {
            let mut leadership = manager.store().leadership();
            // Right after the loss of the others, this manager still believes in its leader.
            let is_confirmed = async { manager.store().read_barrier().await.is_ok() };
            let lapsed = async {
                tokio::select! {
                    true = is_confirmed => {}
                    _ = leadership.wait_for(|now| now.leader.is_none()) => {}
                }
            };
            let _ = tokio::time::timeout(ELECTION, lapsed).await;
            // An election may be in progress, or the connection to the leader may be interrupted.
            let led = leadership.wait_for(|now| now.leader.is_some());
            let led = tokio::time::timeout(ELECTION, led).await.is_ok();
            if led || manager.store().status().missing().is_empty() {
                let hint =
                    "list the managers with weft node ls; remove a lost one with weft node demote";
                return refuse("a majority of managers is reachable, nothing to recover", hint);
            }
            // The leader sends nothing to a manager that was demoted or removed while it was away.
            if let Some(alive) = led_manager(&manager.view(), member.node, &joined.identity).await {
                let hint = "list the managers there with weft node ls; if this node was removed: \
                            weft cluster leave --force";
                return refuse(&format!("the cluster is running: {alive}"), hint);
            }
        }
        node.set_manager(None);
        manager.shutdown().await;
    } else if member.role == Role::Worker {
        return refuse(
            "this node is a worker; only a manager can recover the cluster",
            "run the same command on a manager",
        );
    }
    let config = || node.manager_config(&member, &joined.identity);
    let give_up = Instant::now() + CLOSING;
    let manager = loop {
        match Manager::recover(config()).await {
            Ok(manager) => break manager,
            // Calls that are still ending hold the store's files open.
            Err(_) if Instant::now() < give_up => tokio::time::sleep(CLOSING / 50).await,
            Err(error) => {
                // Continue as the manager it was before.
                match Manager::open(config()).await {
                    Ok(manager) => node.set_manager(Some(manager)),
                    Err(error) => tracing::error!(%error, "failed to open the replicated store"),
                }
                return Err(refused_start(error));
            }
        }
    };
    let state = manager.view();
    node.set_manager(Some(manager));
    member.managers.push(member.announced().address);
    node.update_member(&joined, |saved| saved.clone_from(&member))
        .map_err(|error| failed("failed to save the address of this node", &error))?;
    node.refresh_description(&joined).await;
    // The address may be new, and a manager that was being demoted knows only the others.
    node.worker().follow(vec![member.announced().address]);
    tracing::info!(cluster = %member.cluster, "this node is now the only manager of the cluster");
    answer(&member, &state)
}

/// Gives a member the addresses that the user asks for, unless it has them. The cluster port stays.
fn readdress(node: &Node, member: &mut Member, asked: Asked<'_>) -> Result<(), Status> {
    if [asked.advertise, asked.data_path, asked.public].iter().all(|text| text.is_empty()) {
        return Ok(());
    }
    let bound = node.listen_address();
    let own =
        OwnAddresses::choose(Asked { listen: "", ..asked }, bound, Some(member.address.ip()))?;
    let address = own.local.address;
    if !bound.ip().is_unspecified() && bound.ip() != address.ip() {
        let what = format!("invalid --advertise-addr {address}: this node only listens on {bound}");
        return Err(invalid(what, "omit the option to keep the address"));
    }
    // A public address that the node has learned is not given again.
    if own.local != member.local() || !own.public.is_none() {
        own.replace_in(member);
    }
    Ok(())
}

fn answer(member: &Member, state: &State) -> Result<InitResponse, Status> {
    let cluster = state.cluster().ok_or_else(not_a_member)?;
    Ok(InitResponse {
        node_id: member.node.to_string(),
        warnings: Vec::new(),
        cluster_id: member.cluster.to_string(),
        worker_token: join_token(&cluster.root_certificate, cluster.tokens.worker).to_string(),
        addr: member.announced().address.to_string(),
        private_addr: member.public.address.map(|_| member.address.to_string()).unwrap_or_default(),
        unlock_key: cluster.spec.autolock.as_ref().map(seal::key_text).unwrap_or_default(),
    })
}

/// Makes this node, which must not be in a cluster, the only manager of a cluster from a backup.
pub(super) async fn restore(
    node: &Arc<Node>,
    request: RestoreRequest,
) -> Result<RestoreResponse, Status> {
    let _changing = node.changing.lock().await;
    check_free(node)?;
    let unlock = seal::key_of_text(&request.unlock_key);
    let Backup { node: id, state, .. } = Backup::from_bytes(&request.data, unlock.as_ref(), weft_migrations::replicated::RETIRED_FIELDS).map_err(|error| {
            let hint = match error {
                BackupError::Unreadable(_) => "give a file that `weft cluster backup` wrote",
                BackupError::Newer { .. } => "restore it with that release, or a later one",
BackupError::Locked | BackupError::Key(_) => {
                    "give the unlock key that the cluster had when the backup was made, or the key in FILE.key"
                }
            };
            invalid(error.to_string(), hint)
        })?;
    let incomplete = || invalid("the backup contains no cluster", "use another backup");
    let cluster = state.cluster().cloned().ok_or_else(incomplete)?;
    let number = state.node(id).ok_or_else(incomplete)?.number;
    let authority = Authority::of(&cluster)
        .map_err(|error| failed("the certificate authority in the backup is invalid", &error))?;
    let identity =
        manager_identity(&authority, id, cluster.spec.certificate_expiry, SystemTime::now())?;
    refuse_if_alive(&state, id, &LiveIdentity::new(identity.clone())).await?;
    let Prepared { own, listener } = prepare(node, asked!(request), None)?;
    let member = own.member(id, cluster.id, number, Role::Manager);
    keep_keys(node, DataKeys::new(cluster.spec.autolock, cluster.meta.version))?;
    let mut warnings = regained_access(&state);
    warnings.extend(state.services().next().map(|_| NEWER_TASKS.to_owned()));
    let writer = state.node(id).map(|it| &it.description);
    if let Some(replaced) = writer.filter(|writer| writer.address != member.announced().address) {
        warnings.push(format!(
            "this host takes the place of node {}; never start the daemon of that node again",
            replaced.hostname
        ));
    }
    create_manager(node, member, identity, listener, async |config| {
        Manager::restore(config, state).await
    })
    .await?;
    Ok(RestoreResponse { node_id: id.to_string(), cluster_id: cluster.id.to_string(), warnings })
}

/// Fails if a manager of the backup reaches a leader. The restored manager would take over that cluster's
/// nodes, and stop what is newer than the backup.
async fn refuse_if_alive(
    state: &State,
    own: NodeId,
    identity: &LiveIdentity,
) -> Result<(), Status> {
    let Some(alive) = led_manager(state, own, identity).await else { return Ok(()) };
    let message = format!("the cluster of this backup is running: {alive}");
    let hint = "to rehearse a rebuild, use hosts that cannot reach its nodes; \
                to replace it, first stop the daemons of its managers";
    Err(hinted(Code::FailedPrecondition, message, Some(hint)))
}

/// Describes one of the managers in `state` that reaches a leader.
async fn led_manager(state: &State, own: NodeId, identity: &LiveIdentity) -> Option<String> {
    let ask = async |manager: &Arc<weft_model::Node>| {
        let channel = weft_identity::channel(identity, &manager.description.address.into());
        let request = GetNodeRequest { node: own.to_string() };
        let mut client = DispatcherServiceClient::new(channel);
        // A leader answers only after a majority has confirmed it.
        let answer = tokio::time::timeout(ELECTION, client.get_node(request)).await.ok()?;
        let is_led = answer.map_or_else(|status| is_not_member(&status), |_| true);
        is_led.then(|| manager.description.clone())
    };
    let answers = join_all(Vec::from_iter(state.manager_nodes().map(ask))).await;
    let alive = answers.into_iter().flatten().next()?;
    Some(format!("its manager {} answers at {}", alive.hostname, alive.address))
}

/// Names what has access according to a backup, which lacks the revocations that came after it.
fn regained_access(state: &State) -> Vec<String> {
    let now = model_time(SystemTime::now());
    let mut holders = BTreeMap::<_, BTreeSet<_>>::new();
    for credential in
        state.credentials(now).into_iter().filter(|credential| credential.validity.gives_access())
    {
        holders.entry(credential.kind.word()).or_default().insert(credential.holder);
    }
    let warning = |kind: &str, list: &str| {
        format!(
            "{kind}s that lost their access after the backup have it again, and newer ones have none; check{list}"
        )
    };
    let of_credentials = holders.into_iter().map(|(kind, names)| {
        warning(kind, &format!(" {}: weft cluster credentials", Vec::from_iter(names).join(", ")))
    });
    let locked = state.cluster().and_then(|cluster| cluster.spec.autolock).map(|_| {
        "the unlock key is that of the backup, also if it was replaced since: \
         weft cluster unlock-key --rotate"
            .to_owned()
    });
    of_credentials
        .chain(locked)
        .chain(restored_restrictions(state))
        .chain((state.nodes().count() > 1).then(|| warning("node", ": weft node ls")))
        .collect()
}

/// Names what has no rules, because the lost state is not there to compare with.
fn restored_restrictions(state: &State) -> Option<String> {
    const WARNING: &str = "rules, policies and restrictions of routes are those of the backup, \
                           which opens what was closed since";
    state.services().next()?;
    let open = state
        .routes()
        .filter(|(_, route)| !route.is_guarded())
        .map(|(_, route)| format!("route {route}"));
    let unruled = state
        .services()
        .filter(|service| !service.spec.rules.is_enforced())
        .map(|service| service.spec.name.clone());
    let names = Vec::from_iter(open.chain(unruled)).join(", ");
    Some(match names.is_empty() {
        true => WARNING.to_owned(),
        false => format!("{WARNING}; without rules: {names:.500}"),
    })
}

/// Service through which a leader contacts nodes that may belong to earlier managers.
pub(super) struct Recovery(pub(super) Weak<Node>);

#[tonic::async_trait]
impl RecoveryService for Recovery {
    async fn follow(
        &self,
        request: Request<FollowRequest>,
    ) -> Result<Response<FollowResponse>, Status> {
        let node = self.0.upgrade().ok_or_else(|| Status::unavailable("the daemon is stopping"))?;
        let FollowRequest { managers, group } = request.into_inner();
        let mut answer = FollowResponse::default();
        if let Some(manager) = node.manager() {
            manager.store().superseded_by(&group);
            if !manager.is_superseded() {
                answer.raft_incarnation = manager.raft_incarnation();
            }
        }
        node.worker().follow(managers.iter().filter_map(|address| address.parse().ok()).collect());
        Ok(Response::new(answer))
    }
}

/// Error for a node that is locked or not in a cluster.
fn not_available(node: &Node) -> Status {
    if node.is_locked() { locked() } else { not_a_member() }
}
