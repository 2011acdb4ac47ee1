//! The part of `ClusterService` that concerns the replicated state. The daemon implements the
//! service, because the rest concerns the node itself, and calls these functions.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use sha2::{Digest as _, Sha256};
use tonic::{Code, Status};
use weft_identity::{JoinToken, seal};
use weft_manager_controller::{ids::IdSource, ingress};
use weft_model::{
    Command, Rejected, State, Time,
    object::{ClientCertificate, ClientRole, ClusterSpec, ExtraToken, SERIALS_BETWEEN, Secret},
    spec::{Field, Invalid, Role, escape},
};
use weft_proto::{
    convert::{
        cluster::{cluster as to_wire, spec, spec_of_update},
        node::role_of,
        status::{hinted, invalid, refused},
        value::{span, timestamp},
    },
    v1::{
        self, ClientCertificateInfo, ClientCertificateRequest, ClientCertificateResponse,
        InfoResponse, InspectClusterResponse, JoinTokenInfo, JoinTokenRequest, JoinTokenResponse,
        ListClientCertificatesResponse, RaftHealth, RevokeClientCertificateRequest,
        RevokeClientCertificateResponse, UnlockKeyRequest, UnlockKeyResponse, UpdateClusterRequest,
        UpdateClusterResponse,
    },
};

use super::{autolock, networks::cluster, root};
use crate::{
    backup::Backup,
    ca::{Authority, IssueError, Subject, join_token, new_secret},
    clock::{model_time, system_time},
    dispatcher::managers,
    manager::Manager,
    resolve::NAME_SHOWN,
    shared::{named, no_leader},
    store::{Member, Status as StoreStatus},
};

const CLIENT_TTL: Duration = Duration::from_secs(24 * 3600);
const CLIENT_TTL_MAX: Duration = Duration::from_secs(400 * 24 * 3600);

pub async fn inspect(manager: &Manager) -> Result<InspectClusterResponse, Status> {
    let state = manager.current().await?;
    let root_rotation = root::progress(&state);
    Ok(InspectClusterResponse { cluster: Some(to_wire(&*cluster(&state)?)), root_rotation })
}

pub async fn create_ingress(manager: &Manager) -> Result<(), Status> {
    let choice = |state: &State, ids: &mut dyn IdSource| {
        ingress::first_network(state, &*cluster(state)?, ids).map_err(|error| refused(&error))
    };
    manager.decide(None, choice).await.map(drop)
}

pub async fn update(
    manager: &Manager,
    request: UpdateClusterRequest,
) -> Result<UpdateClusterResponse, Status> {
    let choice = |state: &State, _: &mut dyn IdSource| {
        let present = &cluster(state)?.spec;
        let mut spec = spec_of_update(present, &request).map_err(|error| invalid(&error))?;
        crate::https::authority::check_settings(&spec).map_err(|error| invalid(&error))?;
        if let Some(on) = request.autolock {
            spec.autolock = on.then(|| present.autolock.unwrap_or_else(seal::draw));
        }
        if spec.autolock != present.autolock {
            autolock::check_room(manager)?;
        }
        let expect = (request.version != 0).then_some(request.version);
        Ok(Command::UpdateCluster { expect, spec })
    };
    let (_, state) = manager.decide(named(&request)?, choice).await?;
    if request.autolock == Some(true) {
        autolock::await_managers(manager, &state).await;
    }
    if request.trusted_proxies.iter().any(|text| !text.is_empty()) {
        let text = "a trusted proxy must write X-Forwarded-For itself; if it passes TCP, \
                    visitors can claim any address: use --proxy-protocol instead";
        manager.warn([text.to_owned()]);
    }
    Ok(UpdateClusterResponse { cluster: Some(to_wire(&*cluster(&state)?)) })
}

/// Returns the key that unlocks managers, after replacing it if requested.
pub async fn unlock_key(
    manager: &Manager,
    request: UnlockKeyRequest,
) -> Result<UnlockKeyResponse, Status> {
    let mut state = manager.current().await?;
    if request.of_backups {
        return backup_key(manager, &state, &request).await;
    }
    if request.rotate {
        let choice = |state: &State, _: &mut dyn IdSource| {
            let cluster = cluster(state)?;
            cluster.spec.autolock.ok_or_else(no_unlock_key)?;
            autolock::check_room(manager)?;
            let spec = ClusterSpec { autolock: Some(seal::draw()), ..cluster.spec.clone() };
            Ok(Command::UpdateCluster { expect: Some(cluster.meta.version), spec })
        };
        (_, state) = manager.decide(named(&request)?, choice).await?;
        autolock::await_managers(manager, &state).await;
    } else {
        autolock::warn_of_managers(manager, &state);
    }
    let key = cluster(&state)?.spec.autolock.ok_or_else(no_unlock_key)?;
    Ok(UnlockKeyResponse { key: seal::key_text(&key) })
}

/// Returns the key that a backup would get now, and records that its owner has it.
async fn backup_key(
    manager: &Manager,
    state: &State,
    request: &UnlockKeyRequest,
) -> Result<UnlockKeyResponse, Status> {
    if request.rotate {
        let reason = "the key of backups changes with the root certificate";
        let error = Invalid::new(Field::Rotate, "true", reason).hint("weft cluster ca --rotate");
        return Err(invalid(&error));
    }
    if state.awaits_saving_of_backup_key() {
        manager.decide(named(request)?, |_, _| Ok(Command::SaveBackupKey)).await?;
    }
    Ok(UnlockKeyResponse { key: seal::key_text(&crate::backup::key(&*cluster(state)?)) })
}

fn no_unlock_key() -> Status {
    let hint = "to lock managers when their daemon starts: weft cluster update --autolock=true";
    hinted(Code::FailedPrecondition, "no unlock key is set: autolock is off", Some(hint))
}

/// Returns the permanent join token of a role, after replacing it if requested, or a new extra
/// token that expires.
pub async fn token(
    manager: &Manager,
    request: JoinTokenRequest,
) -> Result<JoinTokenResponse, Status> {
    let needed = || invalid(&Invalid::new(Field::Role, "", "must be worker or manager"));
    let role = role_of(request.role).map_err(|error| invalid(&error))?.ok_or_else(needed)?;
    let ttl = span(Field::Ttl, request.ttl.as_ref()).map_err(|error| invalid(&error))?;
    let extra = ttl.is_some() || request.uses > 0;
    if extra && request.rotate {
        let reason = "rotates the permanent token and cannot be combined with --ttl or --uses";
        return Err(invalid(&Invalid::new(Field::Rotate, "true", reason)));
    }
    if request.list || !request.revoke.is_empty() {
        if extra || request.rotate {
            return Err(Status::invalid_argument(
                "a call that lists or revokes tokens cannot create one",
            ));
        }
        return list_tokens(manager, role, &request).await;
    }
    let mut state = manager.current().await?;
    if extra {
        return create_extra_token(manager, role, ttl, &request).await;
    }
    if request.rotate {
        let choice = |state: &State, _: &mut dyn IdSource| {
            let mut commands = vec![Command::RotateToken { role, secret: new_secret() }];
            // Whoever knew the permanent token may also know the others.
            let tokens = &cluster(state)?.tokens.extra;
            let others = tokens.iter().filter(|token| token.role == role).cloned();
            commands.extend(others.map(|token| Command::RevokeToken { token }));
            Ok((commands, ()))
        };
        manager.decide_all(named(&request)?, choice).await?;
        // The stored secret is returned: a repeated request does not rotate again.
        state = manager.current().await?;
    }
    answer(manager, &state, permanent_token(&state, role)?, None)
}

/// Returns the valid tokens of a role, after revoking one if requested.
async fn list_tokens(
    manager: &Manager,
    role: Role,
    request: &JoinTokenRequest,
) -> Result<JoinTokenResponse, Status> {
    let mut state = manager.current().await?;
    if !request.revoke.is_empty() {
        let choice = |state: &State, _: &mut dyn IdSource| revocation(state, role, &request.revoke);
        (_, state) = manager.decide(named(request)?, choice).await?;
    }
    let (cluster, now) = (cluster(&state)?, manager.core.clock.now());
    let permanent =
        ExtraToken { secret: permanent_token(&state, role)?, role, expires: None, uses: None };
    let valid = [&permanent]
        .into_iter()
        .chain(&cluster.tokens.extra)
        .filter(|it| it.role == role && it.uses != Some(0) && it.expires.is_none_or(|at| at > now));
    let tokens = valid.map(|it| JoinTokenInfo {
        token: join_token(&cluster.root_certificate, it.secret).to_string(),
        expires_at: it.expires.map(timestamp),
        uses: it.uses,
    });
    Ok(JoinTokenResponse {
        tokens: tokens.collect(),
        ..answer(manager, &state, permanent.secret, None)?
    })
}

fn revocation(state: &State, role: Role, text: &str) -> Result<Command, Status> {
    let list = format!("list them: weft cluster join-token --ls {}", role.word());
    let given = text
        .parse::<JoinToken>()
        .map_err(|error| hinted(Code::InvalidArgument, error.to_string(), Some(&list)))?;
    if given.secret == permanent_token(state, role)? {
        let hint = format!("replace it: weft cluster join-token --rotate {}", role.word());
        return Err(hinted(
            Code::FailedPrecondition,
            "this is the permanent join token",
            Some(&hint),
        ));
    }
    let found = cluster(state)?.tokens.extra.iter().find(|it| it.secret == given.secret).cloned();
    let token = found.ok_or_else(|| hinted(Code::NotFound, "no such join token", Some(&list)))?;
    Ok(Command::RevokeToken { token })
}

async fn create_extra_token(
    manager: &Manager,
    role: Role,
    ttl: Option<Duration>,
    request: &JoinTokenRequest,
) -> Result<JoinTokenResponse, Status> {
    let secret = extra_token_secret(&*manager.current().await?, &request.request_id)?;
    let expires = ttl.map(|ttl| manager.core.clock.now() + ttl);
    let uses = (request.uses > 0).then_some(request.uses);
    let token = ExtraToken { secret, role, expires, uses };
    let choice = |_: &State, _: &mut dyn IdSource| Ok(Command::MintToken { token: token.clone() });
    let (_, state) = manager.decide(named(request)?, choice).await?;
    let minted = cluster(&state)?;
    // A retry returns the token of the first call, with its expiry.
    let found = minted.tokens.extra.iter().find(|extra| extra.secret == secret);
    let expires = found.map_or(expires, |found| found.expires);
    answer(manager, &state, secret, expires)
}

/// Returns the secret of a new token. With a request ID it is derived from the ID and the root's
/// key, which only managers have, so that a retry returns the same token.
fn extra_token_secret(state: &State, request_id: &str) -> Result<Secret, Status> {
    if request_id.is_empty() {
        return Ok(new_secret());
    }
    let key = &cluster(state)?.root_key;
    let digest = Sha256::new()
        .chain_update(b"weft join token\0")
        .chain_update(Sha256::digest(key.as_bytes()))
        .chain_update(request_id.as_bytes())
        .finalize();
    let mut secret = Secret::default();
    secret.copy_from_slice(&digest[..size_of::<Secret>()]);
    Ok(secret)
}

fn permanent_token(state: &State, role: Role) -> Result<Secret, Status> {
    let cluster = cluster(state)?;
    Ok(match role {
        Role::Worker => cluster.tokens.worker,
        Role::Manager => cluster.tokens.manager,
    })
}

fn answer(
    manager: &Manager,
    state: &State,
    secret: Secret,
    expires: Option<Time>,
) -> Result<JoinTokenResponse, Status> {
    let own = state.node(manager.node());
    Ok(JoinTokenResponse {
        token: join_token(&cluster(state)?.root_certificate, secret).to_string(),
        addr: own.map(|node| node.description.address.to_string()).unwrap_or_default(),
        expires_at: expires.map(timestamp),
        tokens: Vec::new(),
    })
}

/// Signs a certificate for an API client. The authorization layer has checked the caller.
pub async fn client_certificate(
    manager: &Manager,
    request: ClientCertificateRequest,
) -> Result<ClientCertificateResponse, Status> {
    let (write, role) = (named(&request)?, client_role(request.role)?);
    let ttl = span(Field::Ttl, request.ttl.as_ref()).map_err(|error| invalid(&error))?;
    let ttl = ttl.unwrap_or(CLIENT_TTL);
    if ttl > CLIENT_TTL_MAX {
        let value = format!("{} s", ttl.as_secs());
        return Err(invalid(&Invalid::new(Field::Ttl, value, "at most 400 days")));
    }
    let state = manager.current().await?;
    let holder = match role {
        ClientRole::Admin => weft_identity::Role::Client,
        ClientRole::Read => weft_identity::Role::Reader,
    };
    let subject = Subject { role: holder, node_id: request.name };
    let authority = authority(&state)?;
    let now = system_time(manager.core.clock.now());
    let issued = authority.sign_csr(&request.csr, &subject, ttl, now);
    let mut issued = issued.map_err(|error| not_signed(&error))?;
    // Record the certificate before returning it, so that it can always be revoked.
    let certificate = ClientCertificate {
        serial: issued.peer.serial.clone(),
        name: issued.peer.node_id.clone(),
        issued: manager.core.clock.now(),
        expires: model_time(issued.peer.not_after),
        revoked: None,
        client_role: role,
        former_root: false,
    };
    let note = Command::NoteClient { certificate };
    let (serial, state) = manager.decide(write, |_, _| Ok(note.clone())).await?;
    if serial != issued.peer.serial {
        let first = state.client(&serial).ok_or_else(|| refused(&Rejected::OtherRequest))?;
        let life = (system_time(first.issued), system_time(first.expires));
        let again = authority.sign_again(&request.csr, &subject, &serial, life);
        issued = again.map_err(|error| not_signed(&error))?;
    }
    Ok(ClientCertificateResponse {
        certificate: issued.chain_pem,
        root_certificate: authority.root_pem().to_owned(),
        expires_at: Some(timestamp(model_time(issued.peer.not_after))),
    })
}

fn client_role(wire: i32) -> Result<ClientRole, Status> {
    match v1::ClientRole::try_from(wire) {
        Ok(v1::ClientRole::Unspecified | v1::ClientRole::Admin) => Ok(ClientRole::Admin),
        Ok(v1::ClientRole::Read) => Ok(ClientRole::Read),
        Err(_) => Err(invalid(&Invalid::new(Field::Role, wire, "must be admin or read"))),
    }
}

/// Returns the client certificates that have not expired.
pub async fn list_clients(manager: &Manager) -> Result<ListClientCertificatesResponse, Status> {
    let state = manager.current().await?;
    let now = manager.core.clock.now();
    let mut noted: Vec<_> = state.clients().filter(|noted| noted.expires > now).collect();
    noted.retain(|noted| noted.serial != ClientCertificate::UNLISTED);
    noted.sort_by(|a, b| (&a.name, a.issued, &a.serial).cmp(&(&b.name, b.issued, &b.serial)));
    let certificates = noted.into_iter().map(|noted| ClientCertificateInfo {
        name: noted.name.clone(),
        serial: noted.serial.clone(),
        issued_at: Some(timestamp(noted.issued)),
        expires_at: Some(timestamp(noted.expires)),
        revoked_at: noted.revoked.map(timestamp),
        role: match noted.client_role {
            ClientRole::Admin => v1::ClientRole::Admin.into(),
            ClientRole::Read => v1::ClientRole::Read.into(),
        },
        former_root: noted.former_root,
    });
    Ok(ListClientCertificatesResponse { certificates: certificates.collect() })
}

/// Revokes one certificate, or all certificates of a client.
pub async fn revoke_client(
    manager: &Manager,
    request: RevokeClientCertificateRequest,
) -> Result<RevokeClientCertificateResponse, Status> {
    let name = named(&request)?;
    let choice = |state: &State, _: &mut dyn IdSource| {
        let serials = revoked_by(state, &request.certificate)?;
        Ok(Command::RevokeClient { serials })
    };
    let (serials, _) = manager.decide(name, choice).await?;
    let serials = serials.split(SERIALS_BETWEEN).map(str::to_owned).collect();
    Ok(RevokeClientCertificateResponse { serials, warnings: Vec::new() })
}

/// Returns the serial numbers of the valid certificates that `text` names.
fn revoked_by(state: &State, text: &str) -> Result<Vec<String>, Status> {
    let known = |noted: &&Arc<ClientCertificate>| noted.serial == text || noted.name == text;
    let mut known = state.clients().filter(known).peekable();
    if known.peek().is_none() {
        let message = format!("no such client certificate: {}", escape(text, NAME_SHOWN));
        let hint = "list them: weft cluster client-cert --ls";
        return Err(hinted(Code::NotFound, message, Some(hint)));
    }
    let in_force = known.filter(|noted| noted.revoked.is_none());
    let serials: Vec<_> = in_force.map(|noted| noted.serial.clone()).collect();
    if serials.is_empty() {
        let message = format!("client certificate {} is already revoked", escape(text, NAME_SHOWN));
        return Err(hinted(Code::FailedPrecondition, message, None));
    }
    Ok(serials)
}

/// Loads the cluster's certificate authority from the state.
pub(crate) fn authority(state: &State) -> Result<Authority, Status> {
    let cluster = cluster(state)?;
    Authority::of(&cluster).map_err(|error| {
        Status::internal(format!("cannot load the cluster's root certificate: {error}"))
    })
}

pub(crate) fn not_signed(error: &IssueError) -> Status {
    let source = std::error::Error::source(error);
    let message = source.map_or_else(|| error.to_string(), |source| format!("{error}: {source}"));
    match error {
        IssueError::Csr(_) | IssueError::Id | IssueError::Validity { .. } => {
            hinted(Code::InvalidArgument, message, None)
        }
        IssueError::RootEnds => hinted(Code::FailedPrecondition, message, None),
        IssueError::Sign(_) | IssueError::Unusable(_) => Status::internal(message),
    }
}

/// Adds a manager's part to its daemon's answer to `Info`: the cluster, its managers and the status
/// of Raft, as this manager knows them.
pub fn describe(manager: &Manager, info: &mut InfoResponse) {
    let (state, status) = (manager.view(), manager.store().status());
    let managers = managers(&state);
    info.cluster_active = true;
    info.is_manager = true;
    info.node_id = manager.node().to_string();
    info.cluster_id = manager.cluster().to_string();
    info.manager_count = u32::try_from(managers.len()).unwrap_or(u32::MAX);
    info.node_count = u32::try_from(state.nodes().count()).unwrap_or(u32::MAX);
    info.managers = managers.into_iter().map(|(_, _, address)| address).collect();
    info.cluster = state.cluster().map(|cluster| spec(&cluster.spec));
    if let Some(refusal) = &status.condemned {
        info.warnings.push(format!("this manager is excluded from the cluster: {refusal}"));
    }
    info.raft = Some(raft_health(&status));
}

pub fn raft_health(status: &StoreStatus) -> RaftHealth {
    let addresses =
        |members: &[Member]| members.iter().map(|member| member.address.clone()).collect();
    let leader = status.leadership.leader.as_ref();
    RaftHealth {
        term: status.leadership.term,
        last_log: status.last_log,
        committed: status.committed,
        applied: status.applied,
        snapshot: status.snapshot,
        leader: leader.map(|leader| leader.address.clone()).unwrap_or_default(),
        voters: addresses(&status.voters),
        learners: addresses(&status.learners),
    }
}

/// Returns a backup of the cluster, and its key unless that is the unlock key.
pub async fn backup(
    manager: &Manager,
    accepts_key: bool,
) -> Result<(Bytes, Option<String>), Status> {
    let state = State::clone(&*manager.current().await?);
    let cluster = cluster(&state)?;
    let key =
        cluster.spec.autolock.is_none().then(|| seal::key_text(&crate::backup::key(&cluster)));
    if key.is_some() && !accepts_key && !cluster.backup_key_is_saved {
        let text = "a backup is encrypted, and nobody has saved its key";
        let hint = "save it with weft cluster backup-key, or set accept_key";
        return Err(hinted(Code::FailedPrecondition, text, Some(hint)));
    }
    let key = key.filter(|_| accepts_key);
    let backup = Backup::new(manager.node(), state);
    let made = weft_proto::task::spawn_blocking(move || backup.to_bytes()).await;
    let made = made.map_err(|error| Status::internal(error.to_string()))?;
    made.map(|file| (Bytes::from(file), key)).map_err(|error| Status::internal(error.to_string()))
}

/// Returns why the cluster cannot be changed, if there is no leader.
pub fn leaderless(manager: &Manager) -> Option<String> {
    let status = manager.store().status();
    let led = status.leadership.leader.is_some();
    (!led).then(|| no_leader(&manager.core).message().to_owned())
}
