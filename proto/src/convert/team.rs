//! Users and their grants, and the subjects of audited requests.

use std::{collections::BTreeSet, sync::Arc};

use prost_reflect::DynamicMessage;
use weft_model::{
    State, Time,
    credential::Credential,
    spec::{
        Field, Invalid, check_name,
        rules::{Rule, RulePeer, RulePorts},
    },
    team::{Grant, Right, User},
};

use super::{mask::POOL, value::timestamp};
use crate::v1;

const TASKS: u32 = 100;
const MEMORY: u64 = 2 << 30;

/// Extension of a request whose caller has a grant, and is no administrator.
#[derive(Clone, Copy)]
pub struct Limited;

pub fn credential(credential: &Credential) -> v1::Credential {
    v1::Credential {
        kind: credential.kind.word().to_owned(),
        holder: credential.holder.clone(),
        expires_at: credential.expires.map(timestamp),
        validity: credential.validity.word().to_owned(),
        renewal: credential.renewal(),
        revocation: credential.revocation(),
    }
}

pub fn user(state: &State, user: &User, now: Time) -> v1::User {
    let credential = state.credential_of(user, now);
    let list = |set: &BTreeSet<String>| set.iter().cloned().collect();
    let grant = user.grant.as_deref().map(
        |Grant {
             read,
             deploy,
             exec,
             routes,
             ports,
             uses,
             gpus,
             managers,
             max_tasks,
             max_memory,
             images: _,
             revoked: _,
         }| v1::Grant {
            admin: false,
            read: list(read),
            deploy: list(deploy),
            exec: list(exec),
            routes: list(routes),
            ports: ports.iter().copied().map(u32::from).collect(),
            uses: list(uses),
            gpus: *gpus,
            managers: *managers,
            max_tasks: *max_tasks,
            max_memory_bytes: *max_memory,
        },
    );
    v1::User {
        name: user.name.clone(),
        created_at: Some(timestamp(user.created)),
        grant: grant.or(Some(v1::Grant { admin: true, ..Default::default() })),
        state: user
            .token
            .as_ref()
            .map_or("joined", |it| if it.is_key { "key" } else { "invited" })
            .to_owned(),
        expires_at: credential.expires.map(timestamp),
        validity: credential.validity.word().to_owned(),
    }
}

/// Returns `None` for an administrator.
pub fn grant_of(wire: v1::Grant) -> Result<Option<Arc<Grant>>, Invalid> {
    let invalid =
        |value: &dyn ToString, reason: &str| Invalid::new(Field::Grant, value.to_string(), reason);
    if wire.admin {
        let is_alone = wire == v1::Grant { admin: true, ..Default::default() };
        return if is_alone { Ok(None) } else { Err(invalid(&"admin", "includes all others")) };
    }
    let host = |text: &String| match Rule::egress(text) {
        Ok(Rule { peer: RulePeer::Name(name), ports: RulePorts::All }) => Ok(name),
        _ => Err(invalid(
            text,
            "a route is granted by its host, such as shop.example.com or *.example.com",
        )),
    };
    let is_usable = |text: &str| match text.split_once('/') {
        Some(("network" | "secret" | "config" | "volume", name)) => !name.is_empty(),
        Some(("host", port)) => port.parse::<std::num::NonZeroU16>().is_ok(),
        _ => false,
    };
    if let Some(bad) = wire.uses.iter().find(|text| !is_usable(text)) {
        return Err(invalid(
            bad,
            "expected network/NAME, secret/NAME, config/NAME, volume/NAME or host/PORT",
        ));
    }
    let [read, deploy, exec, uses] =
        [wire.read, wire.deploy, wire.exec, wire.uses].map(BTreeSet::from_iter);
    let grant = Grant {
        read,
        deploy,
        exec,
        uses,
        routes: wire.routes.iter().map(host).collect::<Result<_, _>>()?,
        ports: wire
            .ports
            .iter()
            .map(|it| u16::try_from(*it).map_err(|_| invalid(it, "is no port")))
            .collect::<Result<_, _>>()?,
        gpus: wire.gpus,
        images: BTreeSet::new(),
        revoked: BTreeSet::new(),
        managers: wire.managers,
        max_tasks: if wire.max_tasks == 0 { TASKS } else { wire.max_tasks },
        max_memory: if wire.max_memory_bytes == 0 { MEMORY } else { wire.max_memory_bytes },
    };
    grant.stacks(Right::Read).next().ok_or_else(|| {
        invalid(&"", "names no stack").hint("give --read, --deploy, --exec or --admin")
    })?;
    grant.stacks(Right::Read).try_for_each(|it| check_name(Field::Grant, it))?;
    Ok(Some(Arc::new(grant)))
}

/// Returns the name of what the encoded request of a method is about.
pub fn subject(path: &str, request: &[u8]) -> Option<String> {
    let (service, method) = path.strip_prefix('/')?.split_once('/')?;
    let method = POOL.get_service_by_name(service)?.methods().find(|it| it.name() == method)?;
    name_in(&DynamicMessage::decode(method.input(), request).ok()?)
}

fn name_in(message: &DynamicMessage) -> Option<String> {
    for key in ["ids", "names"].into_iter().filter(|key| message.has_field_by_name(key)) {
        if let Some(list) = message.get_field_by_name(key)?.as_list() {
            return Some(Vec::from_iter(list.iter().filter_map(|value| value.as_str())).join(","));
        }
    }
    let keys = "container service volume stack name network image secret plugin node fault start directory spec services".split(' ');
    let values = Vec::from_iter(
        keys.filter(|key| message.has_field_by_name(key))
            .filter_map(|key| message.get_field_by_name(key)),
    );
    let inner = || {
        values
            .iter()
            .find_map(|it| name_in(it.as_list().and_then(<[_]>::first).unwrap_or(it).as_message()?))
    };
    values.iter().find_map(|it| it.as_str().map(str::to_owned)).or_else(inner)
}
