//! `ClusterService`: changes to this node are handled here, changes to the cluster by its manager.

use std::sync::{Arc, Weak};

use nix::sys::statfs::{CGROUP2_SUPER_MAGIC, statfs};
use tonic::{Request, Response, Status, Streaming};
use weft_manager::api;
use weft_model::assignments::{Item, Key};
use weft_proto::{
    convert::{
        self,
        cluster::{BACKUP_PART_BYTES, ONLY_NODE},
        status::{COPY_HINT, LOCKED},
        value,
    },
    v1::{
        BackupRequest, BackupResponse, ClientCertificateRequest, ClientCertificateResponse,
        DataPathHealth, InfoRequest, InfoResponse, InitRequest, InitResponse,
        InspectClusterRequest, InspectClusterResponse, JoinRequest, JoinResponse, JoinTokenRequest,
        JoinTokenResponse, LeaveRequest, LeaveResponse, ListClientCertificatesRequest,
        ListClientCertificatesResponse, ReconnectRequest, ReconnectResponse, RestoreRequest,
        RestoreResponse, RevokeClientCertificateRequest, RevokeClientCertificateResponse,
        RotateRootRequest, RotateRootResponse, UnlockKeyRequest, UnlockKeyResponse, UnlockRequest,
        UnlockResponse, UpdateClusterRequest, UpdateClusterResponse,
        cluster_service_server::ClusterService,
    },
};

use super::{
    autolock, contacts, firewall, lifecycle,
    node::{self, Node},
    public::PublicName,
    recovery,
    refusal::{failed, not_a_member},
};
use weft_worker::runtime::{AppArmor, Phase};
use weft_worker::{api::RetryCache, host::facts};

/// Maximum size of a backup, the same as for a snapshot.
const BACKUP_MAX: usize = 1024 * 1024 * 1024;

pub struct ClusterApi {
    node: Weak<Node>,
    retries: RetryCache,
}

impl ClusterApi {
    pub fn new(node: Weak<Node>) -> Self {
        Self { node, retries: RetryCache::default() }
    }

    fn node(&self) -> Result<Arc<Node>, Status> {
        self.node.upgrade().ok_or_else(|| Status::unavailable("the daemon is stopping"))
    }

    /// The gate only admits these calls on a manager, but it may have stopped since.
    fn manager(&self) -> Result<weft_manager::manager::Manager, Status> {
        Ok(self.node()?.manager().ok_or_else(not_a_member)?.for_caller())
    }
}

/// Runs a membership change to completion, even if the client disconnects.
fn run_to_completion<T: Send + 'static>(
    work: impl Future<Output = Result<T, Status>> + Send + 'static,
) -> impl Future<Output = Result<T, Status>> {
    // It has tens of kilobytes. Without optimization, the copies of its callers fill a thread's stack.
    let work = Box::pin(work);
    async move {
        weft_proto::task::spawn(work)
            .await
            .unwrap_or_else(|error| Err(Status::internal(error.to_string())))
    }
}

type Answer<T> = Result<Response<T>, Status>;
type Parts = tokio_stream::Iter<std::vec::IntoIter<Result<BackupResponse, Status>>>;

#[tonic::async_trait]
impl ClusterService for ClusterApi {
    type BackupStream = Parts;

    async fn backup(&self, request: Request<BackupRequest>) -> Answer<Parts> {
        let manager = self.manager()?;
        let (file, key) = api::cluster::backup(&manager, request.get_ref().accept_key).await?;
        if !request.get_ref().confirms {
            weft_worker::host::backups::record(
                &self.node()?.settings().state_dir,
                weft_model::object::NodeHealth::CLUSTER_STATE,
            );
        }
        let key = key.unwrap_or_default();
        let part = |data: &[u8]| Ok(BackupResponse { data: data.to_vec(), key: key.clone() });
        let parts: Vec<_> = file.chunks(BACKUP_PART_BYTES).map(part).collect();
        Ok(Response::new(tokio_stream::iter(parts)))
    }

    async fn restore(
        &self,
        request: Request<Streaming<RestoreRequest>>,
    ) -> Answer<RestoreResponse> {
        let node = self.node()?;
        let mut parts = request.into_inner();
        let missing = || Status::invalid_argument("the backup is missing");
        let mut whole = parts.message().await?.ok_or_else(missing)?;
        while let Some(part) = parts.message().await? {
            if whole.data.len() + part.data.len() > BACKUP_MAX {
                return Err(Status::invalid_argument("the backup is larger than 1 GiB"));
            }
            whole.data.extend(part.data);
        }
        let asked = RestoreRequest { data: Vec::new(), ..whole.clone() };
        let restored = run_to_completion(async move {
            let name = PublicName::take(&mut whole.public_addr).await?;
            let restored = recovery::restore(&node, whole).await?;
            name.keep(&node).map(|()| restored)
        });
        self.retries.once(&asked.request_id, &asked, restored).await.map(Response::new)
    }

    async fn init(&self, request: Request<InitRequest>) -> Answer<InitResponse> {
        let node = self.node()?;
        let (asked, mut request) = (request.get_ref().clone(), request.into_inner());
        let made = run_to_completion(async move {
            let name = PublicName::take(&mut request.public_addr).await?;
            let made = if request.force_new_cluster {
                recovery::force_new_cluster(&node, &request).await?
            } else {
                let init = lifecycle::init(&node, request.clone());
                let (made, warnings) =
                    firewall::entering(&node, &request.listen_addr, init).await?;
                InitResponse { warnings, ..made }
            };
            name.keep(&node).map(|()| made)
        });
        self.retries.once(&asked.request_id, &asked, made).await.map(Response::new)
    }

    async fn join(&self, request: Request<JoinRequest>) -> Answer<JoinResponse> {
        let node = self.node()?;
        let (asked, mut request) = (request.get_ref().clone(), request.into_inner());
        let joined = run_to_completion(async move {
            let name = PublicName::take(&mut request.public_addr).await?;
            let join = lifecycle::join(&node, request.clone());
            let (mut joined, warnings) =
                firewall::entering(&node, &request.listen_addr, join).await?;
            joined.warnings.extend(warnings);
            name.keep(&node).map(|()| joined)
        });
        self.retries.once(&asked.request_id, &asked, joined).await.map(Response::new)
    }

    async fn reconnect(&self, request: Request<ReconnectRequest>) -> Answer<ReconnectResponse> {
        let (node, request) = (self.node()?, request.into_inner());
        run_to_completion(async move { contacts::reconnect(&node, request).await }).await?;
        Ok(Response::new(ReconnectResponse {}))
    }

    async fn leave(&self, request: Request<LeaveRequest>) -> Answer<LeaveResponse> {
        let node = self.node()?;
        let request = request.into_inner();
        let force = request.force;
        let left = async {
            let warnings =
                run_to_completion(async move { lifecycle::leave(&node, force).await }).await?;
            Ok(LeaveResponse { warnings })
        };
        self.retries.once(&request.request_id, &request, left).await.map(Response::new)
    }

    async fn info(&self, request: Request<InfoRequest>) -> Answer<InfoResponse> {
        let all = info(&*self.node()?).await?;
        if request.extensions().get::<convert::team::Limited>().is_none() {
            return Ok(Response::new(all));
        }
        let InfoResponse {
            version,
            hostname,
            architecture,
            cluster_active,
            cluster_id,
            node_id,
            is_manager,
            managers,
            next_root,
            manager_count,
            node_count,
            ..
        } = all;
        Ok(Response::new(InfoResponse {
            version,
            hostname,
            architecture,
            cluster_active,
            cluster_id,
            node_id,
            is_manager,
            managers,
            next_root,
            manager_count,
            node_count,
            ..Default::default()
        }))
    }

    async fn inspect(&self, _: Request<InspectClusterRequest>) -> Answer<InspectClusterResponse> {
        api::cluster::inspect(&self.manager()?).await.map(Response::new)
    }

    async fn update(
        &self,
        request: Request<UpdateClusterRequest>,
    ) -> Answer<UpdateClusterResponse> {
        let node = self.node()?;
        let manager = self.manager()?;
        let answer = api::cluster::update(&manager, request.into_inner()).await?;
        manager.warn(follow_autolock(&node).await);
        Ok(Response::new(answer))
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> Answer<UnlockResponse> {
        let node = self.node()?;
        let key = request.into_inner().key;
        run_to_completion(async move { lifecycle::unlock(&node, &key).await }).await?;
        Ok(Response::new(UnlockResponse {}))
    }

    async fn unlock_key(&self, request: Request<UnlockKeyRequest>) -> Answer<UnlockKeyResponse> {
        let node = self.node()?;
        let manager = self.manager()?;
        let answer = api::cluster::unlock_key(&manager, request.into_inner()).await?;
        manager.warn(follow_autolock(&node).await);
        Ok(Response::new(answer))
    }

    async fn rotate_root(&self, request: Request<RotateRootRequest>) -> Answer<RotateRootResponse> {
        api::root::rotate(&self.manager()?, request.into_inner()).await.map(Response::new)
    }

    async fn join_token(&self, request: Request<JoinTokenRequest>) -> Answer<JoinTokenResponse> {
        api::cluster::token(&self.manager()?, request.into_inner()).await.map(Response::new)
    }

    async fn client_certificate(
        &self,
        request: Request<ClientCertificateRequest>,
    ) -> Answer<ClientCertificateResponse> {
        api::cluster::client_certificate(&self.manager()?, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn list_client_certificates(
        &self,
        _request: Request<ListClientCertificatesRequest>,
    ) -> Answer<ListClientCertificatesResponse> {
        api::cluster::list_clients(&self.manager()?).await.map(Response::new)
    }

    async fn revoke_client_certificate(
        &self,
        request: Request<RevokeClientCertificateRequest>,
    ) -> Answer<RevokeClientCertificateResponse> {
        api::cluster::revoke_client(&self.manager()?, request.into_inner()).await.map(Response::new)
    }
}

/// Encrypts this manager's files with the cluster's current key before responding. The other
/// managers do so in the background. A failure is only a warning, because the cluster has the key
/// by now, and the caller must get it.
async fn follow_autolock(node: &Arc<Node>) -> Option<String> {
    let joined = node.joined()?;
    let node = Arc::clone(node);
    let applied = run_to_completion(async move {
        let what = "failed to encrypt the leader's files with the new key";
        autolock::apply(&node, &joined).await.map_err(|error| failed(what, &error))
    });
    let status = applied.await.err()?;
    Some(format!("{}; it tries again, so keep both the former key and this one", status.message()))
}

async fn info(node: &Node) -> Result<InfoResponse, Status> {
    let facts =
        facts::read().map_err(|error| failed("failed to read system information", &error))?;
    let found = node.worker().runtime().list().await.unwrap_or_default();
    let running = found.iter().filter(|found| found.status.phase == Phase::Running).count();
    let session_status = node.worker().session_status().borrow().clone();
    let wireguard = node.worker().wireguard();
    let paused = found.iter().filter(|found| found.paused).count();
    let reloaded = node.reloaded.load_full();
    let mut info = InfoResponse {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        hostname: node.hostname(&facts),
        state_dir: node.settings().state_dir.display().to_string(),
        run_dir: node.settings().run_dir.display().to_string(),
        containers: count(found.len()),
        containers_running: count(running - paused),
        containers_paused: count(paused),
        images: count(node.worker().images().store().images().len()),
        operating_system: operating_system(),
        architecture: std::env::consts::ARCH.to_owned(),
        labels: reloaded.labels.clone(),
        log_driver: reloaded.containers.log.driver.unwrap_or_default().word().to_owned(),
        registry_mirrors: node
            .settings()
            .registries
            .mirrors
            .iter()
            .map(|url| without_login(url))
            .collect(),
        insecure_registries: node.settings().registries.insecure.clone(),
        system_time: Some(std::time::SystemTime::now().into()),
        kernel_version: facts.kernel,
        cgroup_version: cgroup_version().to_owned(),
        apparmor: AppArmor::prepare().summary(),
        cpus: u32::try_from(facts.nano_cpus / 1_000_000_000).unwrap_or(u32::MAX),
        memory_bytes: facts.memory,
        data_path: Some(data_path(node)),
        wireguard: format!("{} ({})", wireguard.engine.word(), wireguard.reason),
        locked: node.is_locked(),
        cluster_id: node.cluster_id().map(|id| id.to_string()).unwrap_or_default(),
        volume_plugins: node.worker().plugins().names(weft_worker::plugins::Kind::Volume),
        network_plugins: node.worker().plugins().names(weft_worker::plugins::Kind::Network),
        ..InfoResponse::default()
    };
    info.warnings.extend(node.is_locked().then(|| LOCKED.to_owned()));
    let Some(joined) = node.joined() else { return Ok(info) };
    let member = joined.member();
    info.cluster_active = true;
    info.node_id = member.node.to_string();
    info.is_manager = node.manager().is_some();
    // A renewed client trusts only the next root.
    if let Some(state) = node.manager().map(|manager| manager.view())
        && let Some(next) = state.cluster().and_then(|cluster| cluster.root_rotation.as_ref())
        && next.keep_clients
        && state.nodes_without_certificate_of(&next.id).next().is_none()
    {
        info.next_root.clone_from(&next.id);
    }
    info.node_addr = member.announced().address.ip().to_string();
    info.data_path_addr = member.announced().data_path.to_string();
    info.managers = node.known_managers().iter().map(ToString::to_string).collect();
    info.warnings
        .extend(session_status.copy.then(|| format!("{}; {COPY_HINT}", session_status.error)));
    info.warnings.extend(member.address.ip().is_loopback().then(|| ONLY_NODE.to_owned()));
    info.session_error = session_status.error;
    info.certificate_expires_at = Some(value::timestamp(node::expires(&joined.identity)));
    if let Some(manager) = node.manager() {
        let state = manager.view();
        info.node_count = count(state.nodes().count());
        let managers = state.manager_nodes().count();
        info.manager_count = count(managers);
        info.cluster = state.cluster().map(|cluster| convert::cluster::spec(&cluster.spec));
        info.raft = Some(api::cluster::raft_health(&manager.store().status()));
        // The store was wiped, rolled back or copied; the operator must know.
        let condemned = manager.store().condemned().borrow().clone();
        info.warnings.extend(
            condemned.map(|refusal| format!("this manager is excluded from Raft: {refusal}")),
        );
        info.warnings.extend(api::cluster::leaderless(&manager));
        info.warnings.extend(api::votes::warnings(&manager));
        info.warnings.extend(manager.store().no_room().map(|(free, reserve)| {
            format!("this manager's disk is nearly full: {free} bytes free, {reserve} required")
        }));
    } else if let (_, assignments) = node.worker().assigned().borrow().clone()
        && let Some(Item::Cluster(cluster)) = assignments.items.get(&Key::Cluster)
    {
        info.manager_count = count(cluster.managers.len());
        info.node_count = count(cluster.members.len());
    }
    Ok(info)
}

fn operating_system() -> String {
    let text = std::fs::read_to_string("/etc/os-release").unwrap_or_default();
    let name = text.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="));
    name.unwrap_or("Linux").trim_matches(['"', '\'']).to_owned()
}

fn without_login(url: &str) -> String {
    url.rsplit('@').next().unwrap_or(url).to_owned()
}

/// Returns the cgroup version like Docker: "2" for the unified hierarchy, otherwise "1", even if
/// cgroup2 is mounted as well (hybrid mode).
fn cgroup_version() -> &'static str {
    match statfs("/sys/fs/cgroup") {
        Ok(found) if found.filesystem_type() == CGROUP2_SUPER_MAGIC => "2",
        Ok(_) => "1",
        Err(_) => "",
    }
}

fn data_path(node: &Node) -> DataPathHealth {
    let status = node.worker().dataplane_status().borrow().clone();
    let (_, assignments) = node.worker().assigned().borrow().clone();
    let networks = assignments.items.values().filter(|item| matches!(item, Item::Network(_)));
    DataPathHealth {
        networks: count(networks.count()),
        attachments: count(status.sandboxes.len()),
        applied_revision: status.revision,
        errors: status.errors.into_iter().chain(status.troubled.into_values()).collect(),
        repairs: status.repairs,
    }
}

fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}
