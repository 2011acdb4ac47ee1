//! Finds the copy of a volume that a backup or restore is meant for, and never chooses among several.

use weft_client::{Client, call, retry};
use weft_proto::v1;

use crate::{
    commands::{Context, binding, node, notices::warn},
    error::{CliError, Result},
};

const CHOOSE: &str = "weft volume ls shows the copies; choose one with --node";

/// The copies of a volume, as the connected daemon knows them.
pub(super) struct Copies<'a> {
    client: &'a Client,
    what: &'a str,
    name: &'a str,
    pub own: v1::InfoResponse,
    pub found: v1::LocateVolumeResponse,
}

/// A node, with a client for it.
pub(super) struct Place {
    pub client: Client,
    pub id: String,
    pub hostname: String,
}

/// Returns a client for the node whose copy is to be saved.
pub(super) async fn source(
    client: &Client,
    what: &str,
    name: &str,
    context: &mut Context<'_>,
) -> Result<Client> {
    // A broken cluster is a reason for a backup.
    if client.has_target_node() {
        if let Some(bound) = binding::locate(client, name).await.binding {
            let named = Copies::of(client, what, name).await?.named().await?;
            if named.id != bound.node_id {
                let (home, here) = (bound.node_hostname, named.hostname);
                warn(&format!("volume {name} is bound to {home}, not to {here}"), context)?;
            }
            return Ok(named.client);
        }
        return Ok(client.clone());
    }
    match Copies::of(client, what, name).await {
        Ok(copies) if copies.is_own_in_use().await => Ok(copies.here().client),
        Ok(copies) if !copies.found.ambiguity.is_empty() && copies.found.binding.is_none() => {
            Err(CliError::refused(what, &copies.found.ambiguity).or_hint(CHOOSE))
        }
        Ok(copies) => Ok(copies.holder().await?.client),
        Err(error) => {
            local(client, name).await.ok_or(error)?;
            warn("the managers do not answer; another node may have a newer copy", context)?;
            Ok(client.clone())
        }
    }
}

impl<'a> Copies<'a> {
    pub(super) async fn of(client: &'a Client, what: &'a str, name: &'a str) -> Result<Self> {
        let own = call!(client, what, cluster.info(v1::InfoRequest::default()))?;
        if !own.is_manager {
            return Ok(Self {
                client,
                what,
                name,
                own,
                found: binding::locate(client, name).await,
            });
        }
        let request = v1::LocateVolumeRequest { name: name.to_owned() };
        let found = match retry!(client, bindings.locate(request)).await {
            Ok(found) => found,
            Err(status) => {
                // This node's copy may be an old one, unless it is bound.
                if !local(client, name).await.is_some_and(|it| it.bound) {
                    return Err(client.refused(what, &status).into());
                }
                v1::LocateVolumeResponse::default()
            }
        };
        Ok(Self { client, what, name, own, found })
    }

    /// Returns whether the volume is bound to a node that is down or removed.
    pub(super) fn is_lost(&self) -> bool {
        self.found.binding.as_ref().is_some_and(|it| matches!(&*it.node_state, "down" | "removed"))
    }

    /// Returns whether each node has a volume of its own, as for a global service, and this one uses its.
    async fn is_own_in_use(&self) -> bool {
        self.found.binding.is_none()
            && self.found.ambiguity.is_empty()
            && !self.client.stands_in()
            && local(self.client, self.name).await.is_some_and(|volume| !volume.used_by.is_empty())
    }

    /// Returns the node on which the volume is to be restored.
    pub(super) async fn target(&self) -> Result<Place> {
        // Any copy that is left of a lost volume may be the last.
        let is_free = self.found.doubt.is_empty() && !self.found.nodes.contains(&self.own.hostname);
        if self.client.has_target_node() || !self.own.is_manager || (self.is_lost() && is_free) {
            return self.named().await;
        }
        if !self.found.ambiguity.is_empty() {
            return Err(CliError::refused(self.what, &self.found.ambiguity).or_hint(CHOOSE));
        }
        self.holder().await
    }

    /// Returns the node of `--node`, or else the connected one.
    async fn named(&self) -> Result<Place> {
        let Some(name) = self.client.target_node() else { return Ok(self.here()) };
        let node = match node::get_node(self.client, name).await {
            Ok(node) => node,
            // A host that was installed again has the name of its former self, which is down.
            Err(error) => {
                let mut nodes = node::list(self.client).await.unwrap_or_default();
                nodes.retain(|it| {
                    it.hostname.eq_ignore_ascii_case(name) && it.state() != v1::NodeState::Down
                });
                nodes.pop().filter(|_| nodes.is_empty()).ok_or(error)?
            }
        };
        Ok(self.place(&node.id, &node.hostname))
    }

    /// Returns the node that has the one copy that counts.
    async fn holder(&self) -> Result<Place> {
        let v1::LocateVolumeResponse { binding, nodes, doubt, .. } = &self.found;
        let why = match binding {
            Some(_) if !doubt.is_empty() => doubt.clone(),
            Some(it) if it.node_id == self.own.node_id => return Ok(self.here()),
            Some(it) if self.is_lost() => {
                format!("it is on {}, which is {}", it.node_hostname, it.node_state)
            }
            Some(it) if !self.own.is_manager => format!("it is on {}", it.node_hostname),
            Some(it) => return Ok(self.place(&it.node_id, &it.node_hostname)),
            None => {
                let mut nodes = nodes.clone();
                // Nodes report a volume only after it has had files for some seconds.
                if !self.client.stands_in()
                    && !nodes.contains(&self.own.hostname)
                    && local(self.client, self.name).await.is_some()
                {
                    nodes.push(self.own.hostname.clone());
                }
                match &nodes[..] {
                    [] if self.client.stands_in() => {
                        "no node that answers is known to have it".to_owned()
                    }
                    [] => return Ok(self.here()),
                    [only] if *only == self.own.hostname => return Ok(self.here()),
                    [only] => {
                        return Ok(self.place(&node::get_node(self.client, only).await?.id, only));
                    }
                    _ => format!("several nodes have a volume of that name: {}", nodes.join(", ")),
                }
            }
        };
        Err(CliError::refused(self.what, why).or_hint(match self.own.is_manager {
            true => CHOOSE,
            false => "run the command on a manager, or add --node self for the copy on this node",
        }))
    }

    fn here(&self) -> Place {
        self.place(&self.own.node_id, &self.own.hostname)
    }

    fn place(&self, id: &str, hostname: &str) -> Place {
        let client = self.client.on_node(if id == self.own.node_id { "self" } else { id });
        Place { client, id: id.to_owned(), hostname: hostname.to_owned() }
    }
}

async fn local(client: &Client, name: &str) -> Option<v1::Volume> {
    let listed = client.volumes().list(v1::ListVolumesRequest { sizes: false }).await.ok()?;
    listed.into_inner().volumes.into_iter().find(|volume| volume.name == name)
}
