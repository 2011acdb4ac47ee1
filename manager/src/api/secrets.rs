//! The API of secrets and configs.

use std::{collections::BTreeMap, sync::Arc};

use tonic::{Request, Response, Status};
use weft_identity::seal::keyed_digest;
use weft_manager_controller::{ids::IdSource, secrets::check_template};
use weft_model::{
    Command, SecretId, Service, State,
    command::UpdateKind,
    secret::{Secret, SecretData, SecretKind, SecretSpec, SecretUse, SecretVersion},
    stack,
};
use weft_proto::{
    convert::{environment::HideEnvironment, secret as convert, status::invalid},
    v1::{self, secret_service_server::SecretService},
};

use super::secret_containers::ContainerUses;
use super::{
    Answer, Api,
    networks::{cluster, pruned},
    pages,
    unproved::replaces_unproved,
};
use crate::{admit::Permission, resolve, shared::named};

#[tonic::async_trait]
impl SecretService for Api {
    async fn create(
        &self,
        request: Request<v1::CreateSecretRequest>,
    ) -> Answer<v1::CreateSecretResponse> {
        let name = named(request.get_ref())?;
        let wire = request.into_inner().spec.unwrap_or_default();
        let choice = |state: &State, ids: &mut dyn IdSource| {
            let mut wire = wire.clone();
            // A user can create it only in a stack, whose name it begins with.
            if let Some(owner) =
                state.grant().and_then(|grant| state.owner_by_name(&wire.name, grant))
            {
                wire.labels.entry(stack::NAMESPACE.to_owned()).or_insert_with(|| owner.to_owned());
            }
            create(&wire, ids)
        };
        let (id, state) = self.manager()?.decide(name, choice).await?;
        let secret = Some(convert::secret(&state, &*find(&state, wire.kind, &id)?));
        Ok(Response::new(v1::CreateSecretResponse { secret }))
    }

    async fn list(
        &self,
        request: Request<v1::ListSecretsRequest>,
    ) -> Answer<v1::ListSecretsResponse> {
        let state = self.manager()?.current().await?;
        let v1::ListSecretsRequest { kind, page_size, page_token, labels } = request.get_ref();
        let wanted = state
            .secrets(kind_of(*kind)?)
            .filter(|one| pages::has_labels(&one.spec.labels, labels));
        let id = |secret: &Secret| secret.id.to_string();
        let wire = |secret: &Secret| convert::secret(&state, secret);
        let (secrets, next_page_token) = pages::page(wanted, id, (*page_size, page_token), wire)?;
        Ok(Response::new(v1::ListSecretsResponse { secrets, next_page_token }))
    }

    async fn get(&self, request: Request<v1::GetSecretRequest>) -> Answer<v1::GetSecretResponse> {
        let state = self.manager()?.current().await?;
        let found = find(&state, request.get_ref().kind, &request.get_ref().secret)?;
        let mut secret = convert::secret(&state, &found);
        secret.digest = digest(&state, &found.data)?;
        // Like environment variables, configs often contain passwords.
        let hidden = request.extensions().get::<HideEnvironment>().is_some();
        if found.spec.kind == SecretKind::Config && !hidden {
            secret.spec = Some(with_content(&found));
        }
        Ok(Response::new(v1::GetSecretResponse { secret: Some(secret) }))
    }

    async fn update(
        &self,
        request: Request<v1::UpdateSecretRequest>,
    ) -> Answer<v1::UpdateSecretResponse> {
        let request = request.into_inner();
        let is_by_hand = !request.from_file;
        let choice = |state: &State, _: &mut dyn IdSource| {
            let secret = find(state, request.kind, &request.secret)?;
            let mut labels = secret.spec.labels.clone();
            labels.retain(|key, _| !request.label_rm.contains(key));
            labels.extend(request.label_add.clone());
            if request.data.is_some() {
                labels.remove(weft_model::secret::UNDEPLOYED_LABEL);
            }
            let is_new = request.data.as_ref().is_some_and(|data| data[..] != *secret.data.bytes());
            let is_secret = secret.spec.kind == SecretKind::Secret;
            if is_new && is_by_hand && is_secret && stack::name(&labels).is_some() {
                labels.insert(weft_model::secret::BY_HAND_LABEL.to_owned(), true.to_string());
            }
            if request.refuse_other_stack && is_new {
                super::owner::check_owner(&secret.spec.labels, &labels, super::owner::EXTERNAL)?;
            }
            let expect = (request.version != 0).then_some(request.version);
            let (command, updates) =
                update(state, &secret, expect, labels, request.data.as_deref(), |_| true)?;
            Ok(([vec![command], updates].concat(), secret.id.to_string()))
        };
        let manager = self.manager()?.allowing(is_by_hand.then_some(Permission::OverwriteSecrets));
        let id = manager.decide_all(named(&request)?, choice).await?;
        let id = id.unwrap_or_else(|| request.secret.clone());
        let state = self.manager()?.view();
        let secret = Some(convert::secret(&state, &*find(&state, request.kind, &id)?));
        Ok(Response::new(v1::UpdateSecretResponse { secret }))
    }

    async fn remove(
        &self,
        request: Request<v1::RemoveSecretRequest>,
    ) -> Answer<v1::RemoveSecretResponse> {
        let request = request.into_inner();
        let manager = self.manager()?;
        let containers = ContainerUses::ask(&manager, kind_of(request.kind)?).await;
        let choice = |state: &State, _: &mut dyn IdSource| {
            let secret = find(state, request.kind, &request.secret)?;
            containers.check_unused(&secret)?;
            Ok(Command::RemoveSecret { id: secret.id })
        };
        let (secret_id, _) = manager.decide(named(&request)?, choice).await?;
        Ok(Response::new(v1::RemoveSecretResponse { secret_id }))
    }

    async fn prune(
        &self,
        request: Request<v1::PruneSecretsRequest>,
    ) -> Answer<v1::PruneSecretsResponse> {
        let (name, kind) = (named(request.get_ref())?, kind_of(request.get_ref().kind)?);
        let manager = self.manager()?;
        let containers = ContainerUses::ask(&manager, kind).await;
        containers.check_complete()?;
        let unused = |state: &State| {
            let specs = || state.services().flat_map(|service| service.specs_in_use());
            let unused = state.secrets(kind).filter(|it| !specs().any(|spec| it.is_used_by(spec)));
            let unused = unused.filter(|secret| {
                containers.check_unused(secret).is_ok()
                    && !state.vacant_routes().any(|it| secret.is_used_by_route(&it.route))
            });
            unused.map(|secret| Command::RemoveSecret { id: secret.id }).collect()
        };
        let (outcome, before) = manager.decide_each(name, unused).await?;
        let name_of = |id: String| {
            let found = id.parse().ok().and_then(|id| before.secret(id));
            found.map_or(id, |secret| secret.spec.name.clone())
        };
        let removed = pruned(outcome)?.into_iter().map(name_of).collect();
        Ok(Response::new(v1::PruneSecretsResponse { removed }))
    }
}

pub(super) fn create(wire: &v1::SecretSpec, ids: &mut dyn IdSource) -> Result<Command, Status> {
    let spec = convert::spec_of(wire).map_err(|error| invalid(&error))?;
    let data = SecretData::from(wire.data.clone());
    check(&spec, Some(&data))?;
    Ok(Command::CreateSecret { id: SecretId::from_bytes(ids.bytes()), spec, data })
}

/// Decides the update of a secret. If `data` is given, it is rolled out to the users that `rolls`
/// selects. Jobs are left out, because they would run again.
///
/// Also returns the updates, to apply afterwards, of the services that must keep their way back.
pub(super) fn update(
    state: &State,
    secret: &Secret,
    expect: Option<u64>,
    labels: BTreeMap<String, String>,
    data: Option<&[u8]>,
    rolls: impl Fn(&Service) -> bool,
) -> Result<(Command, Vec<Command>), Status> {
    let data = data.map(|bytes| SecretData::from(bytes.to_vec()));
    let spec = SecretSpec { labels, ..secret.spec.clone() };
    check(&spec, data.as_ref())?;
    let users = state.secret_users(secret.id).map(|(service, _)| service);
    let rolled = users.filter(|user| data.is_some() && !user.spec.mode.is_job() && rolls(user));
    let is_new = data.as_ref().is_some_and(|data| *data != secret.data);
    let newest = SecretVersion { id: secret.id, number: secret.number + u64::from(is_new) };
    let mut services = Vec::new();
    let mut updates = Vec::new();
    for service in rolled {
        let next = service.spec.with_secret_version(newest);
        if next != *service.spec && replaces_unproved(state, service, &next) {
            updates.push(Command::UpdateService {
                id: service.id,
                expect: None,
                spec: Arc::new(next),
                vips: service.vips.clone(),
                kind: UpdateKind::Supersede,
            });
        } else {
            services.push(service.id);
        }
    }
    let labels = spec.labels;
    Ok((Command::UpdateSecret { id: secret.id, expect, labels, data, services }, updates))
}

fn check(spec: &SecretSpec, data: Option<&SecretData>) -> Result<(), Status> {
    let template = data.filter(|_| spec.template);
    spec.check(data)
        .and_then(|()| template.map_or(Ok(()), |data| check_template(spec, data)))
        .map_err(|error| invalid(&error))
}

/// Looks up the secrets and configs of a service, and chooses their versions.
pub(super) fn uses(state: &State, wire: &v1::ServiceSpec) -> Result<Vec<SecretUse>, Status> {
    let find = |(kind, reference): (SecretKind, &v1::SecretReference)| {
        let secret = resolve::secret(state, kind, &reference.source)?;
        let version = Some(match reference.content_version {
            0 => secret.newest(),
            number => SecretVersion { id: secret.id, number },
        });
        let archive = secret.spec.labels.contains_key(weft_model::secret::ARCHIVE_LABEL);
        Ok(SecretUse { version, archive, ..convert::use_of(kind, &secret.spec.name, reference) })
    };
    wire.container.iter().flat_map(convert::references_of).map(find).collect()
}

pub(crate) fn find(state: &State, kind: i32, text: &str) -> Result<Arc<Secret>, Status> {
    resolve::secret(state, kind_of(kind)?, text)
}

/// Converts a secret to a message with its newest content.
pub(crate) fn with_content(secret: &Secret) -> v1::SecretSpec {
    v1::SecretSpec { data: secret.data.bytes().to_vec(), ..convert::spec(&secret.spec) }
}

fn kind_of(wire: i32) -> Result<SecretKind, Status> {
    convert::kind_of(wire).map_err(|error| invalid(&error))
}

/// Returns a digest that tells contents apart. It is keyed, so that passwords cannot be guessed.
fn digest(state: &State, data: &SecretData) -> Result<String, Status> {
    let key = keyed_digest(cluster(state)?.root_key.as_bytes(), b"secret digest");
    Ok(keyed_digest(&key, data.bytes()).map(|byte| format!("{byte:02x}")).concat())
}
