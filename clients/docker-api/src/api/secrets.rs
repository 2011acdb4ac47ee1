//! `/secrets` and `/configs`.

use tonic::Code;
use weft_docker_types::{
    filter::lists,
    json::secret::{Secret, SecretSpec},
    objects,
};
use weft_proto::v1::{self, SecretKind};

use crate::{Call, Error, Reply, Result, reply};

objects! {
    struct Created {
        "ID" id: String,
    }
}

fn kind(call: &Call) -> SecretKind {
    let is_config = call.path.trim_start_matches('/').starts_with("configs");
    if is_config { SecretKind::Config } else { SecretKind::Secret }
}

async fn spec(call: &Call) -> Result<v1::SecretSpec> {
    call.body(|spec: SecretSpec, report| spec.into_proto(kind(call), report)).await
}

async fn get(call: &Call, name: &str) -> Result<v1::Secret> {
    let ask = |secret: String| {
        rpc!(call, secrets.get(GetSecretRequest { kind: kind(call).into(), secret }))
    };
    let unknown = match ask(name.to_owned()).await {
        Err(status) if status.code() == Code::NotFound => status,
        answer => return Ok(answer?.secret.unwrap_or_default()),
    };
    // The managers take a short word for a name; Docker's clients may give any unique prefix.
    let mut all =
        rpc!(call, secrets.list(ListSecretsRequest { kind: kind(call).into() })).await?.secrets;
    all.retain(|secret| secret.id.starts_with(name));
    match &all[..] {
        [] => Err(unknown.into()),
        [only] => Ok(ask(only.id.clone()).await?.secret.unwrap_or_default()),
        several => {
            Err(Error::invalid(format!("{name} is ambiguous: {} IDs begin so", several.len())))
        }
    }
}

pub async fn list(call: &Call) -> Reply {
    let mut secrets =
        rpc!(call, secrets.list(ListSecretsRequest { kind: kind(call).into() })).await?.secrets;
    secrets.retain(lists::secrets(&call.query.filters()?)?);
    let mut found = Vec::from_iter(secrets.iter().map(Secret::new));
    // Docker lists configs with their content, which Portainer decodes.
    if kind(call) == SecretKind::Config && !call.is_read_only() {
        for config in &mut found {
            // The config may have been removed meanwhile.
            if let Ok(whole) = get(call, &config.id).await {
                *config = Secret::new(&whole);
            }
        }
    }
    reply::json(found)
}

pub async fn inspect(call: &Call, name: &str) -> Reply {
    let mut secret = get(call, name).await?;
    if call.is_read_only() {
        secret.spec.get_or_insert_default().data.clear();
    }
    reply::json(Secret::new(&secret))
}

pub async fn create(call: &Call) -> Reply {
    let spec = Some(spec(call).await?);
    let answer = change!(call, secrets.create(CreateSecretRequest { spec })).await?;
    reply::created(Created { id: answer.secret.unwrap_or_default().id })
}

/// Unlike Docker, accepts new content, so that `docker stack deploy` rolls out a changed file.
pub async fn update(call: &Call, name: &str) -> Reply {
    let (new, secret) = (spec(call).await?, get(call, name).await?);
    let old = secret.spec.unwrap_or_default();
    if new.name != old.name || new.template != old.template {
        return Err(Error::invalid("only updates to Labels are allowed, and in Weft to Data"));
    }
    let batch = call.batch(None).await;
    change!(
        batch,
        secrets.update(UpdateSecretRequest {
            kind: new.kind,
            secret: secret.id,
            version: call.query.object_version()?,
            data: Some(new.data).filter(|data| !data.is_empty()),
            label_rm: old.labels.into_keys().filter(|key| !new.labels.contains_key(key)).collect(),
            label_add: new.labels,
            refuse_other_stack: true,
            from_file: true,
        })
    )
    .await?;
    reply::ok()
}

pub async fn remove(call: &Call, name: &str) -> Reply {
    let (kind, secret) = (kind(call).into(), get(call, name).await?.id);
    change!(call, secrets.remove(RemoveSecretRequest { kind, secret })).await?;
    reply::no_content()
}
