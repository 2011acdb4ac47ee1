//! Lets a context follow the managers of its cluster. What is learned about them is in `managers.json`,
//! by the host of the context.

use std::{collections::BTreeMap, fs, path::PathBuf};

use serde::{Deserialize, Serialize};
use weft_client::{Client, Connection, Error};
use weft_proto::v1;

use super::{file, lock, logins};

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Known {
    pub cluster: String,
    /// The addresses of the managers when `hosts` was made.
    pub addresses: Vec<String>,
    /// URIs of the managers.
    pub hosts: Vec<String>,
    /// The one that has last answered in place of the context's own.
    pub last: Option<String>,
}

fn path() -> Option<PathBuf> {
    Some(file()?.with_file_name("managers.json"))
}

fn all() -> BTreeMap<String, Known> {
    path().and_then(|it| serde_json::from_slice(&fs::read(it).ok()?).ok()).unwrap_or_default()
}

impl Known {
    /// Without the file, the context has only its own host.
    pub(super) fn save(self, host: &str) -> Option<()> {
        let mut all = all();
        all.insert(host.to_owned(), self);
        weft_proto::file::replace(&path()?, &serde_json::to_vec_pretty(&all).ok()?).ok()
    }
}

/// Connects to a manager of the context's cluster, or else as the context says.
pub async fn connect(connection: &Connection) -> Result<Client, Error> {
    let (own, known) = (&connection.host, all().remove(&connection.host).unwrap_or_default());
    let mut hosts = Vec::new();
    for host in known.last.iter().chain([own]).chain(&known.hosts) {
        hosts.extend((!hosts.contains(&host)).then_some(host));
    }
    let mut fallback = Err(Error::unreachable(own, "no manager answers"));
    for &host in &hosts {
        let connection = Connection { host: host.clone(), ..connection.clone() };
        let result = Client::connect_among(&connection, hosts.len() > 1).await;
        if let Ok(client) = &result
            && let Ok(info) = client.cluster().info(v1::InfoRequest {}).await.map(tonic::Response::into_inner)
            // Another server may be in another cluster by now.
            && info.is_manager && (host == own || info.cluster_id == known.cluster)
        {
            let mut next = Known {
                cluster: info.cluster_id,
                addresses: info.managers,
                hosts: known.hosts.clone(),
                last: (host != own).then(|| host.clone()),
            };
            if next.addresses != known.addresses || next.cluster != known.cluster {
                let Some(hosts) = reachable(client, own, &next.addresses).await else {
                    return result;
                };
                next.hosts = hosts;
            }
            if next != known
                && let Some(_lock) = path().and_then(|it| lock(&it).ok())
            {
                next.save(own);
            }

            return result;
        }
        if host == own {
            fallback = result;
        }
    }
    fallback
}

/// Returns the URIs of the managers, in the scheme of `own`.
async fn reachable(client: &Client, own: &str, addresses: &[String]) -> Option<Vec<String>> {
    if own.starts_with("tcp://") {
        return Some(addresses.iter().map(|it| format!("tcp://{it}")).collect());
    }
    let (nodes, logins) = (
        client.nodes().list(v1::ListNodesRequest::default()).await.ok()?.into_inner().nodes,
        logins().ok()?,
    );
    let socket = own.splitn(4, '/').nth(3).map(|it| format!("/{it}")).unwrap_or_default();
    Some(
        nodes
            .iter()
            .filter(|it| it.manager.is_some())
            .filter_map(|it| Some(format!("ssh://{}{socket}", logins.get(&it.id)?)))
            .collect(),
    )
}
