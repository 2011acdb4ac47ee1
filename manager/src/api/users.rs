//! Users, and the certificates for their tokens.

use std::{sync::Arc, time::Duration};

use sha2::{Digest as _, Sha256};
use tonic::{Code, Request, Response, Status};
use weft_identity::{JoinToken, ca_digest};
use weft_manager_controller::ids::IdSource;
use weft_model::{
    Command, State, Time,
    credential::{Kind, Validity},
    spec::{Field, Invalid, check_name},
    team::{User, UserToken},
};
use weft_proto::{
    convert::{
        status::{hinted, invalid, refused},
        team,
        value::span,
    },
    v1::{self, user_service_server::UserService},
};

use super::{
    Answer, Api, caller_of,
    cluster::{authority, not_signed},
    networks::cluster,
};
use crate::{
    ca::Subject,
    clock::system_time,
    gate::Caller,
    shared::{Actor, named},
};

const DAY: Duration = Duration::from_secs(86_400);
/// Life of a key, and of a person's certificate.
const LONG: Duration = Duration::from_secs(90 * 86_400);
const TTL_MAX: Duration = Duration::from_secs(400 * 86_400);
/// The subject of a certificate must have room for the rest of the ID.
const NAME_MAX: usize = 32;

#[tonic::async_trait]
impl UserService for Api {
    async fn add(&self, request: Request<v1::AddUserRequest>) -> Answer<v1::AddUserResponse> {
        let (manager, request) = (self.manager()?, request.into_inner());
        check_user_name(&request.name).map_err(|error| invalid(&error))?;
        let ttl =
            checked_ttl(request.ttl.as_ref(), request.key).map_err(|error| invalid(&error))?;
        let grant = team::grant_of(request.grant.clone().unwrap_or_default())
            .map_err(|error| invalid(&error))?;
        let choice = |state: &State, ids: &mut dyn IdSource| {
            let created = manager.core.clock.now();
            let name = request.name.clone();
            let (id, token) = new_token(state, &name, created + ttl, request.key, ids)?;
            let user =
                User { id, name, created, grant: grant.clone(), token: Some(token), login: None };
            Ok(Command::PutUser { user: Arc::new(user) })
        };
        let (name, state) = manager.decide(named(&request)?, choice).await?;
        manager.warn(too_little_memory(grant.as_deref()));
        with_token(&state, &name).map(Response::new)
    }

    async fn renew(&self, request: Request<v1::RenewUserRequest>) -> Answer<v1::AddUserResponse> {
        let manager = self.manager()?;
        let request = request.into_inner();
        let choice = |state: &State, ids: &mut dyn IdSource| {
            let user = state.user(&request.name).map_err(|error| refused(&error))?;
            let is_key = user.token.as_ref().is_some_and(|token| token.is_key);
            let ttl = checked_ttl(request.ttl.as_ref(), is_key).map_err(|error| invalid(&error))?;
            // The certificates of the user name its former ID, and so end too.
            let (id, token) =
                new_token(state, &user.name, manager.core.clock.now() + ttl, is_key, ids)?;
            let renewed = User { id, token: Some(token), login: None, ..User::clone(user) };
            let removal = Command::RemoveUser { name: user.name.clone() };
            Ok((vec![removal, Command::PutUser { user: Arc::new(renewed) }], ()))
        };
        manager.decide_all(named(&request)?, choice).await?;
        with_token(&manager.view(), &request.name).map(Response::new)
    }

    async fn list(&self, request: Request<v1::ListUsersRequest>) -> Answer<v1::ListUsersResponse> {
        let manager = self.manager()?;
        let state = manager.current().await?;
        let to_wire = |user: &Arc<User>| team::user(&state, user, manager.core.clock.now());
        let users = match caller_of(&request)? {
            Caller::User(user) if user.grant.is_some() => vec![to_wire(user)],
            _ => state.users().map(to_wire).collect(),
        };
        Ok(Response::new(v1::ListUsersResponse { users }))
    }

    async fn list_credentials(
        &self,
        _: Request<v1::ListCredentialsRequest>,
    ) -> Answer<v1::ListCredentialsResponse> {
        let manager = self.manager()?;
        let all = manager.current().await?.credentials(manager.core.clock.now());
        Ok(Response::new(v1::ListCredentialsResponse {
            credentials: all.iter().map(team::credential).collect(),
        }))
    }

    async fn update(
        &self,
        request: Request<v1::UpdateUserRequest>,
    ) -> Answer<v1::UpdateUserResponse> {
        let request = request.into_inner();
        let grant = team::grant_of(request.grant.clone().unwrap_or_default())
            .map_err(|error| invalid(&error))?;
        let mut warnings = Vec::new();
        let choice = |state: &State, _: &mut dyn IdSource| {
            let user = state.user(&request.name).map_err(|error| refused(&error))?;
            let mut grant = grant.clone();
            if let Some((old, new)) = user.grant.as_ref().zip(grant.as_mut()) {
                warnings = state.note_revoked(old, Arc::make_mut(new));
            }
            Ok(Command::PutUser { user: Arc::new(User { grant, ..User::clone(user) }) })
        };
        self.manager()?.decide(named(&request)?, choice).await?;
        self.manager()?.warn(warnings.into_iter().chain(too_little_memory(grant.as_deref())));
        Ok(Response::new(v1::UpdateUserResponse {}))
    }

    async fn remove(
        &self,
        request: Request<v1::RemoveUserRequest>,
    ) -> Answer<v1::RemoveUserResponse> {
        let request = request.into_inner();
        self.manager()?
            .decide(named(&request)?, |_, _| Ok(Command::RemoveUser { name: request.name.clone() }))
            .await?;
        Ok(Response::new(v1::RemoveUserResponse {}))
    }

    async fn login(&self, request: Request<v1::UserLoginRequest>) -> Answer<v1::UserLoginResponse> {
        let (manager, caller) = (self.manager()?.acting_for(None), caller_of(&request)?.clone());
        let (request, state, now) =
            (request.into_inner(), manager.current().await?, manager.core.clock.now());
        let unknown = || {
            hinted(
                Code::Unauthenticated,
                "the token has expired, was used already, or its user was removed",
                Some("ask an administrator for a new one: weft user renew NAME"),
            )
        };
        let digest = request
            .token
            .parse::<weft_identity::UserToken>()
            .ok()
            .map(|it| Sha256::digest(it.proof.secret).into());
        let holder = |state: &State| {
            state
                .users()
                .find(|it| it.token.as_ref().is_some_and(|it| Some(it.digest) == digest))
                .cloned()
        };
        let write = named(&request)?;
        let repeated = write.as_ref().and_then(|it| {
            state
                .user(&state.repeated(it)?.into_result().ok()?.id)
                .ok()
                .filter(|it| it.token.is_none())
                .cloned()
        });
        let repeated = repeated.filter(|it| {
            proof(&state, &it.id).is_ok_and(|it| Some(Sha256::digest(it.secret).into()) == digest)
        });
        let user = match caller {
            Caller::User(user) if request.token.is_empty() => user,
            _ => holder(&state).or(repeated).ok_or_else(unknown)?,
        };
        check_root(&state, &user, now)?;
        let ttl = match &user.token {
            Some(token) if token.expires <= now => return Err(unknown()),
            Some(token) if token.is_key => token
                .expires
                .since(now)
                .clamp(crate::ca::MIN_VALIDITY, if request.key { DAY } else { LONG }),
            _ if request.key => {
                return Err(hinted(
                    Code::InvalidArgument,
                    "this is an invitation, and no key",
                    Some("weft context join NAME TOKEN"),
                ));
            }
            _ => LONG,
        };
        let (authority, subject) = (
            authority(&state)?,
            Subject { role: weft_identity::Role::User, node_id: user.id.clone() },
        );
        let issued = authority
            .sign_csr(&request.csr, &subject, ttl, system_time(now))
            .map_err(|error| not_signed(&error))?;
        let cluster = cluster(&state)?;
        if user.token.as_ref().is_none_or(|token| !token.is_key) {
            let used = |state: &State, _: &mut dyn IdSource| {
                let present =
                    state.users().find(|other| other.id == user.id && other.token == user.token);
                let login = Some(cluster.user_login(now + ttl));
                let next = User { token: None, login, ..User::clone(present.ok_or_else(unknown)?) };
                Ok(Command::PutUser { user: Arc::new(next) })
            };
            manager
                .acting_for(Some(Arc::new(Actor::new(user.name.clone(), None))))
                .decide(write, used)
                .await?;
        }
        Ok(Response::new(v1::UserLoginResponse {
            certificate: issued.chain_pem,
            root_certificate: authority.root_pem().to_owned(),
        }))
    }
}

/// Refuses a credential of a replaced root. Whoever has stolen that root must not trade one for a
/// certificate that outlasts the rotation, either.
fn check_root(state: &State, user: &User, now: Time) -> Result<(), Status> {
    let credential = state.credential_of(user, now);
    let is_planned = cluster(state)?.root_rotation.as_ref().is_some_and(|next| next.keep_clients);
    let would_outlast =
        credential.validity == Validity::Ending && credential.kind != Kind::Key && !is_planned;
    if credential.validity != Validity::Rotated && !would_outlast {
        return Ok(());
    }
    tracing::info!(user = user.name, "refused a credential of a replaced root");
    let message =
        format!("the {} has ended with a rotation of the root certificate", credential.kind.word());
    let hint = format!("ask an administrator for a new one: {}", credential.renewal());
    Err(hinted(Code::Unauthenticated, message, Some(&hint)))
}

/// Returns a new ID for a user, and the token for it.
fn new_token(
    state: &State,
    name: &str,
    expires: Time,
    is_key: bool,
    ids: &mut dyn IdSource,
) -> Result<(String, UserToken), Status> {
    let digits = String::from_iter(ids.bytes()[..12].iter().map(|byte| format!("{byte:02x}")));
    let id = format!("{name}.{digits}");
    let digest = Sha256::digest(proof(state, &id)?.secret).into();
    Ok((id, UserToken { digest, expires, is_key }))
}

fn with_token(state: &State, name: &str) -> Result<v1::AddUserResponse, Status> {
    let user = state.user(name).map_err(|error| refused(&error))?;
    let managers =
        Vec::from_iter(state.manager_nodes().map(|node| node.description.address.to_string()));
    let mut notices = Vec::new();
    if managers.len() == state.nodes().count()
        && user.grant.as_ref().is_some_and(|grant| !grant.managers && !grant.deploy.is_empty())
    {
        notices.push(format!(
            "all nodes are managers, where the tasks of {name} may not run; \
             to allow it: weft user update {name} --managers"
        ));
    }
    let token = weft_identity::UserToken { proof: proof(state, &user.id)?, managers }.to_string();
    Ok(v1::AddUserResponse { user: Some(team::user(state, user, state.now())), token, notices })
}

fn too_little_memory(grant: Option<&weft_model::team::Grant>) -> Option<String> {
    let bytes = Some(grant?.max_memory).filter(|bytes| *bytes < 6 << 20)?;
    Some(format!("no task can start with {bytes} bytes; give --max-memory a unit, as in 512m"))
}

fn check_user_name(name: &str) -> Result<(), Invalid> {
    check_name(Field::TeamName, name)?;
    if name.len() > NAME_MAX || name.eq_ignore_ascii_case("root") {
        return Err(Invalid::new(
            Field::TeamName,
            name,
            format!("has at most {NAME_MAX} characters, and is not root"),
        ));
    }
    Ok(())
}

fn checked_ttl(
    given: Option<&weft_proto::well_known::Duration>,
    is_key: bool,
) -> Result<Duration, Invalid> {
    let ttl = span(Field::Ttl, given)?.unwrap_or(if is_key { LONG } else { DAY });
    if ttl.is_zero() || ttl > TTL_MAX {
        return Err(Invalid::new(
            Field::Ttl,
            format!("{} s", ttl.as_secs()),
            "more than 0, and at most 400 days",
        ));
    }
    Ok(ttl)
}

fn proof(state: &State, id: &str) -> Result<JoinToken, Status> {
    Ok(JoinToken {
        ca_digest: ca_digest(authority(state)?.root_pem()),
        secret: cluster(state)?.user_secret(id),
    })
}
