//! Users, and the certificates for their tokens.

use std::{sync::Arc, time::Duration};

use sha2::{Digest as _, Sha256};
use tonic::{Code, Request, Response, Status};
use weft_identity::{JoinToken, ca_digest, seal::keyed_digest};
use weft_manager_controller::ids::IdSource;
use weft_model::{
    Command, State,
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
        let ttl = checked_ttl(&request).map_err(|error| invalid(&error))?;
        let grant = team::grant_of(request.grant.clone().unwrap_or_default())
            .map_err(|error| invalid(&error))?;
        let choice = |state: &State, ids: &mut dyn IdSource| {
            let (name, created) = (request.name.clone(), manager.core.clock.now());
            let id = format!(
                "{name}.{}",
                String::from_iter(ids.bytes()[..12].iter().map(|byte| format!("{byte:02x}")))
            );
            let token = UserToken {
                digest: Sha256::digest(proof(state, &id)?.secret).into(),
                expires: created + ttl,
                is_key: request.key,
            };
            Ok(Command::PutUser {
                user: Arc::new(User {
                    id,
                    name,
                    created,
                    grant: grant.clone(),
                    token: Some(token),
                }),
            })
        };
        let (name, state) = manager.decide(named(&request)?, choice).await?;
        let user = state.user(&name).map_err(|error| refused(&error))?;
        let managers =
            Vec::from_iter(state.manager_nodes().map(|it| it.description.address.to_string()));
        let has_no_place = managers.len() == state.nodes().count()
            && grant.is_some_and(|it| !it.managers && !it.deploy.is_empty());
        let notice = || {
            format!(
                "all nodes are managers, where the tasks of {name} may not run; to allow it: weft user update {name} --managers"
            )
        };
        let token =
            weft_identity::UserToken { proof: proof(&state, &user.id)?, managers }.to_string();
        Ok(Response::new(v1::AddUserResponse {
            user: Some(team::user(user)),
            token,
            notices: Vec::from_iter(has_no_place.then(notice)),
        }))
    }

    async fn list(&self, _: Request<v1::ListUsersRequest>) -> Answer<v1::ListUsersResponse> {
        let users = self.manager()?.current().await?.users().map(|it| team::user(it)).collect();
        Ok(Response::new(v1::ListUsersResponse { users }))
    }

    async fn update(
        &self,
        request: Request<v1::UpdateUserRequest>,
    ) -> Answer<v1::UpdateUserResponse> {
        let request = request.into_inner();
        let grant = team::grant_of(request.grant.clone().unwrap_or_default())
            .map_err(|error| invalid(&error))?;
        let choice = |state: &State, _: &mut dyn IdSource| {
            let user = state.user(&request.name).map_err(|error| refused(&error))?;
            Ok(Command::PutUser {
                user: Arc::new(User { grant: grant.clone(), ..User::clone(user) }),
            })
        };
        self.manager()?.decide(named(&request)?, choice).await?;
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
                Some("ask an administrator for a new one"),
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
        let ttl = match &user.token {
            Some(token) if token.expires <= now => return Err(unknown()),
            Some(token) if token.is_key => {
                token.expires.since(now).min(if request.key { DAY } else { LONG })
            }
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
        if user.token.as_ref().is_some_and(|it| !it.is_key) {
            let used = |state: &State, _: &mut dyn IdSource| {
                Ok(Command::PutUser {
                    user: Arc::new(User {
                        token: None,
                        ..User::clone(&*holder(state).ok_or_else(unknown)?)
                    }),
                })
            };
            manager
                .acting_for(Some(Arc::new(Actor { name: user.name.clone(), grant: None })))
                .decide(write, used)
                .await?;
        }
        Ok(Response::new(v1::UserLoginResponse {
            certificate: issued.chain_pem,
            root_certificate: authority.root_pem().to_owned(),
        }))
    }
}

fn checked_ttl(request: &v1::AddUserRequest) -> Result<Duration, Invalid> {
    check_name(Field::TeamName, &request.name)?;
    if request.name.len() > NAME_MAX || request.name.eq_ignore_ascii_case("root") {
        return Err(Invalid::new(
            Field::TeamName,
            &request.name,
            format!("has at most {NAME_MAX} characters, and is not root"),
        ));
    }
    let ttl =
        span(Field::Ttl, request.ttl.as_ref())?.unwrap_or(if request.key { LONG } else { DAY });
    if ttl.is_zero() || ttl > TTL_MAX {
        return Err(Invalid::new(
            Field::Ttl,
            format!("{} s", ttl.as_secs()),
            "more than 0, and at most 400 days",
        ));
    }
    Ok(ttl)
}

/// The secret is derived, so that a repeated request gets the same one.
fn proof(state: &State, id: &str) -> Result<JoinToken, Status> {
    let whole = keyed_digest(cluster(state)?.root_key.as_bytes(), format!("user {id}").as_bytes());
    Ok(JoinToken {
        ca_digest: ca_digest(authority(state)?.root_pem()),
        secret: std::array::from_fn(|at| whole[at]),
    })
}
