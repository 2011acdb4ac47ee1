//! Users and their grants, the record of who changed what, and the receivers of alerts.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::{schema::is_default, secret::SecretData, time::Time};

/// Label of a container that a user with limited rights has deployed.
pub const CONFINED: &str = "weft.confined";
/// Label of such a container, with the TCP ports at which it may connect to nodes.
pub const NODE_PORTS: &str = "weft.confined.ports";
/// Label of such a container, with the IDs of the networks on which only its stack knows its aliases.
pub const FOREIGN_NETWORKS: &str = "weft.confined.networks";
/// Label of its mount of a volume that an administrator has given to it.
pub const GRANTED: &str = "weft.confined.granted";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// The subject of the user's certificates. A later user of the same name has another.
    pub id: String,
    pub name: String,
    pub created: Time,
    /// `None` for an administrator.
    pub grant: Option<Arc<Grant>>,
    /// `None` once an invitation was used.
    pub token: Option<UserToken>,
    /// The last certificate of a person.
    #[serde(default, skip_serializing_if = "is_default")]
    pub login: Option<UserLogin>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserLogin {
    /// SHA-256 of the root certificate that has signed it.
    pub root: [u8; 32],
    pub expires: Time,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserToken {
    /// SHA-256 of its secret.
    pub digest: [u8; 32],
    pub expires: Time,
    /// Whether it can be used again and again.
    pub is_key: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// Names of stacks. `deploy` and `exec` include `read`.
    pub read: BTreeSet<String>,
    pub deploy: BTreeSet<String>,
    pub exec: BTreeSet<String>,
    /// Hosts of routes; `*.` stands for one or more labels.
    pub routes: BTreeSet<String>,
    pub ports: BTreeSet<u16>,
    /// Networks, secrets, configs and volumes of others, and ports of nodes, as `KIND/NAME`.
    pub uses: BTreeSet<String>,
    pub gpus: bool,
    /// Whether tasks may run on managers.
    pub managers: bool,
    /// Tasks of a stack.
    pub max_tasks: u32,
    /// Bytes of a task.
    pub max_memory: u64,
    /// Objects that services still used when the user lost the right, as `KIND/NAME`. Unlike what an
    /// administrator has given to a service, it may not stay.
    #[serde(default, skip_serializing_if = "is_default")]
    pub revoked: BTreeSet<String>,
    /// IDs of the images whose configuration came with the present request. It names all layers, and
    /// so gives what the image would.
    #[serde(skip)]
    pub images: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    Read,
    Deploy,
    Exec,
}

impl Right {
    pub fn flag(self) -> &'static str {
        match self {
            Self::Read => "--read",
            Self::Deploy => "--deploy",
            Self::Exec => "--exec",
        }
    }
}

impl Grant {
    pub fn allows(&self, right: Right, stack: Option<&str>) -> bool {
        stack.is_some_and(|stack| self.stacks(right).any(|it| it == stack))
    }

    pub fn stacks(&self, right: Right) -> impl Iterator<Item = &String> {
        let all =
            [(Right::Read, &self.read), (Right::Deploy, &self.deploy), (Right::Exec, &self.exec)];
        all.into_iter()
            .filter(move |(it, _)| right == Right::Read || *it == right)
            .flat_map(|(_, stacks)| stacks)
    }

    pub(crate) fn routes_host(&self, host: &str) -> bool {
        self.routes
            .iter()
            .any(|own| own == host || own.strip_prefix('*').is_some_and(|end| host.ends_with(end)))
    }

    pub(crate) fn uses(&self, kind: &str, name: &str) -> bool {
        self.uses.contains(&format!("{kind}/{name}"))
    }
}

/// The actor and the changes of an entry of the log, without values of settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    pub actor: String,
    pub deeds: Vec<Deed>,
    /// Shared by the calls that make one release together; empty for a call that stands alone.
    #[serde(default, skip_serializing_if = "crate::schema::is_default")]
    pub batch: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deed {
    pub action: String,
    pub object: String,
    pub stack: String,
    /// The names of the changed fields, or the reason for a refusal.
    pub detail: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertReceiver {
    pub name: String,
    pub created: Time,
    pub url: SecretData,
    pub format: AlertFormat,
    /// Key of the HMAC of each message.
    pub key: Option<SecretData>,
    pub progress: AlertProgress,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlertFormat {
    Json,
    Slack,
    Text,
    /// No problems, but a request each minute.
    Heartbeat,
}

/// What a receiver has been told, so that the next leader does not repeat it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertProgress {
    /// Number of delivered messages.
    pub sent: u64,
    /// The number of its message and its text, by the key of each problem that has not ended.
    pub open: BTreeMap<String, (u64, String)>,
    /// Why the last request failed.
    pub error: String,
}

/// A field of the state that is no part of its value, and is not stored.
#[derive(Clone, Debug, Default)]
pub(crate) struct Transient<T>(pub T);

impl<T> PartialEq for Transient<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}
