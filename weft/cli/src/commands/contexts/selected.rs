//! Connects a command to the cluster of its context, and to no other.

use std::io::Write;

use jiff::{SignedDuration, Timestamp};
use weft_client::{Client, Connection, Error, Home, once};
use weft_docker_types::text::escape::{one_line, what};
use weft_proto::v1;

use super::{
    Saved,
    managers::{Known, StandIn},
};
use crate::args::scope::Scope;

/// Time for which commands about the cluster do not wait again for a host that has failed.
const PASSED_OVER: SignedDuration = SignedDuration::from_mins(5);

/// The saved context of a command.
pub struct Selected {
    name: String,
    /// The record as it is in the file.
    saved: Option<Known>,
    known: Known,
}

impl Selected {
    pub(super) fn new(name: String, saved: Option<Known>) -> Self {
        let known = saved.clone().unwrap_or_default();
        Self { name, saved, known }
    }

    /// Connects to the context's host, or to a manager that may take its place in this scope.
    pub async fn connect(
        &mut self,
        connection: &Connection,
        scope: Scope,
        err: &mut (dyn Write + Send),
    ) -> Result<Client, Error> {
        let own = &connection.host;
        let mut others = self.known.hosts.clone();
        others.retain(|host| host != own && matches!(scope, Scope::Cluster | Scope::Both));
        let recent = self.known.stand_in.clone().filter(|last| {
            scope == Scope::Cluster
                && Timestamp::now().duration_since(last.since).abs() < PASSED_OVER
        });
        if let Some(last) = recent {
            others.retain(|host| *host != last.host);
            if let Ok(client) = self.manager_at(&last.host, connection).await {
                self.save();
                self.warn(&format!("using {} in place of {own}", last.host), err);
                return Ok(client);
            }
        }
        let (mut fallback, home) = match greet(connection, !others.is_empty()).await {
            Ok((client, info)) if self.accepts(&info, scope) => {
                let client = self.use_own(client, &info, scope).await?;
                if info.is_manager || others.is_empty() {
                    return Ok(client);
                }
                match info.node_id.is_empty() {
                    true if scope == Scope::Both && !info.locked => return Ok(client),
                    true => (Ok(client), Home::Away(format!("{own} serves no cluster"))),
                    false => (Ok(client), Home::Node(info.node_id)),
                }
            }
            // It is not known which of the two clusters is meant.
            Ok((_, info)) if self.known.is_unconfirmed && info.cluster_active => {
                return Err(self.refusal(own, &info));
            }
            Ok((_, info)) => {
                (Err(self.refusal(own, &info)), Home::Away(format!("{own} has left the cluster")))
            }
            Err(error) => {
                let home = Home::Away(error.to_string());
                (Err(error), home)
            }
        };
        for host in others {
            let client = match self.manager_at(&host, connection).await {
                Ok(client) => client,
                // A manager's refusal says more than the silence of another.
                Err(refusal @ Error::Refused { .. })
                    if matches!(fallback, Err(Error::Unreachable { .. })) =>
                {
                    fallback = Err(refusal);
                    continue;
                }
                Err(_) => continue,
            };
            let why =
                if let Home::Away(why) = &home { why } else { &format!("{own} is no manager") };
            self.warn(&format!("using {host}: {why}"), err);
            // Only the host itself, or a certificate, confirms a record.
            if !self.known.is_unconfirmed || own.starts_with("tcp://") {
                self.known.is_unconfirmed = false;
                self.known.stand_in = Some(StandIn { host, since: Timestamp::now() });
                self.save();
            }
            return Ok(client.with_home(home));
        }
        fallback
    }

    /// Follows the host after a command that may have taken it into or out of a cluster.
    pub async fn follow_membership(&mut self, client: &Client, err: &mut (dyn Write + Send)) {
        let Ok(info) = once!(client, "info", cluster.info(v1::InfoRequest {})) else { return };
        if info.cluster_active && info.cluster_id != self.known.cluster {
            if !self.known.cluster.is_empty() {
                self.warn(&format!("now belongs to cluster {:.12}", info.cluster_id), err);
            }
            self.known = Known { cluster: info.cluster_id, ..Known::default() };
        }
        self.known.has_left = !info.cluster_active && !info.locked;
        self.known.stand_in = None;
        self.save();
    }

    /// Returns whether a command may act on the context's host, which has answered with `info`.
    fn accepts(&self, info: &v1::InfoResponse, scope: Scope) -> bool {
        let may_be_alone = self.known.has_left
            || info.locked
            || matches!(scope, Scope::Daemon | Scope::Membership);
        self.known.cluster.is_empty()
            || info.cluster_id == self.known.cluster
            || (info.cluster_id.is_empty() && may_be_alone)
    }

    async fn use_own(
        &mut self,
        client: Client,
        info: &v1::InfoResponse,
        scope: Scope,
    ) -> Result<Client, Error> {
        if info.cluster_id.is_empty() {
            return Ok(client);
        }
        self.known.cluster.clone_from(&info.cluster_id);
        self.known.has_left = false;
        self.known.is_unconfirmed = false;
        self.known.stand_in = None;
        // Commands about the host must not wait for a leader.
        if scope == Scope::Cluster {
            self.known.learn(&client, info, client.host()).await;
        }
        self.save();
        client.in_cluster(&info.cluster_id)
    }

    async fn manager_at(&mut self, host: &str, own: &Connection) -> Result<Client, Error> {
        let connection = Connection { host: host.to_owned(), ..own.clone() };
        let (client, info) = greet(&connection, true).await?;
        if !info.is_manager || info.cluster_id != self.known.cluster {
            return Err(Error::unreachable(host, "it is no manager of the cluster"));
        }
        self.known.learn(&client, &info, &own.host).await;
        let home = Home::Away(format!("{} is not in use", own.host));
        client.with_home(home).in_cluster(&info.cluster_id)
    }

    fn refusal(&self, host: &str, info: &v1::InfoResponse) -> Error {
        let found = match info.cluster_id.as_str() {
            "" => "no cluster".to_owned(),
            id => format!("cluster {id:.12}"),
        };
        let why =
            format!("it belongs to cluster {:.12}, but {host} is in {found}", self.known.cluster);
        let hint =
            format!("if that host was set up anew: weft context update --adopt {}", self.name);
        Error::refused(what("context", &self.name), why).or_hint(hint)
    }

    pub fn warn(&self, text: &str, err: &mut (dyn Write + Send)) {
        let _ = writeln!(err, "warning: context {}: {}", self.name, one_line(text));
    }

    /// A file that cannot be written does not stop the command.
    fn save(&mut self) {
        if self.saved.as_ref() == Some(&self.known) {
            return;
        }
        let before = self.saved.replace(self.known.clone());
        let _ = Saved::edit(|saved| {
            // Another command may have removed or changed the context meanwhile.
            if saved.contexts.contains_key(&self.name)
                && saved.clusters.get(&self.name) == before.as_ref()
            {
                saved.clusters.insert(self.name.clone(), self.known.clone());
            }
            Ok(())
        });
    }
}

pub(super) async fn greet(
    connection: &Connection,
    has_others: bool,
) -> Result<(Client, v1::InfoResponse), Error> {
    let client = Client::connect_among(connection, has_others).await?;
    let info = once!(client, &connection.host, cluster.info(v1::InfoRequest {}))?;
    Ok((client, info))
}
