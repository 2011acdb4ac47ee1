//! The single containers that use secrets. The state does not list them, and only managers have any.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use tonic::{Code, Status};
use weft_model::{
    Node,
    id::SecretId,
    secret::{Secret, SecretKind},
    spec::Role,
};
use weft_proto::{
    convert::status::hinted,
    v1::{self, container_service_client::ContainerServiceClient},
};

use super::on_node;
use crate::{manager::Manager, resolve};

const ANSWER: Duration = Duration::from_secs(3);

pub(super) struct ContainerUses {
    kind: SecretKind,
    /// One container for each secret.
    users: BTreeMap<SecretId, User>,
    /// Host names of the managers that have not answered.
    silent: Vec<String>,
}

struct User {
    container: String,
    host: String,
}

impl ContainerUses {
    pub(super) async fn ask(manager: &Manager, kind: SecretKind) -> Self {
        let state = manager.view();
        let nodes = Vec::from_iter(state.nodes().filter(|it| it.spec.role == Role::Manager));
        let answers = join_all(nodes.iter().map(|node| containers_of(manager, node))).await;
        let mut uses = Self { kind, users: BTreeMap::new(), silent: Vec::new() };
        for (node, containers) in nodes.into_iter().zip(answers) {
            let host = &node.description.hostname;
            uses.silent.extend(containers.is_none().then(|| host.clone()));
            for container in containers.into_iter().flatten() {
                let spec = container.run.and_then(|run| run.container).unwrap_or_default();
                let references =
                    if kind == SecretKind::Secret { spec.secrets } else { spec.configs };
                for secret in
                    references.iter().flat_map(|it| resolve::secret(&state, kind, &it.source))
                {
                    let user = User { container: container.name.clone(), host: host.clone() };
                    uses.users.insert(secret.id, user);
                }
            }
        }
        uses
    }

    pub(super) fn check_unused(&self, secret: &Secret) -> Result<(), Status> {
        let Some(User { container, host }) = self.users.get(&secret.id) else { return Ok(()) };
        let (word, name) = (self.kind.word(), &secret.spec.name);
        let text = format!("{word} {name} is in use by container {container} on {host}");
        let hint = format!("weft --node {host} rm {container}");
        Err(hinted(Code::FailedPrecondition, text, Some(&hint)))
    }

    /// Refuses to call anything unused while a manager has not told what it uses.
    pub(super) fn check_complete(&self) -> Result<(), Status> {
        let Some(host) = self.silent.first() else { return Ok(()) };
        let word = self.kind.word();
        let text = format!("manager {host} does not answer, and its containers may use a {word}");
        let hint = format!("start that manager, or name what to remove: weft {word} rm NAME");
        Err(hinted(Code::FailedPrecondition, text, Some(&hint)))
    }
}

async fn containers_of(manager: &Manager, node: &Node) -> Option<Vec<v1::Container>> {
    let (channel, request) = on_node::call(manager, node, v1::ListContainersRequest { all: true })?;
    let mut client = ContainerServiceClient::new(channel).max_decoding_message_size(usize::MAX);
    match tokio::time::timeout(ANSWER, client.list(request)).await.ok()? {
        Ok(answer) => Some(answer.into_inner().containers),
        // A manager without a worker has no containers.
        Err(status) => (status.code() == Code::Unimplemented).then(Vec::new),
    }
}
