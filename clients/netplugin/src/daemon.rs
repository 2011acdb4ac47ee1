//! Attachments by their owner, the key that a plugin derives from its runtime's IDs.

use weft_client::{Client, Connection, Error};
use weft_docker_types::text::escape::what;
use weft_operations::{attachments, networks};
use weft_proto::v1::{AttachRequest, Attachment};

pub struct Daemon(Client);

impl Daemon {
    pub async fn connect(connection: &Connection) -> Result<Self, Error> {
        Client::connect(connection).await.map(Self)
    }

    /// Checks that containers can join a network.
    pub async fn check_network(&self, name: &str) -> Result<(), Error> {
        let what = what("network", name);
        let found = networks::find(&self.0, name).await;
        let (scope, found) = found.map_err(|status| self.0.refused(&what, &status))?;
        if scope == networks::NetworkScope::Cluster
            && found.spec.is_some_and(|spec| spec.attachable)
        {
            return Ok(());
        }
        let error = Error::refused(what, "not an attachable network of the cluster");
        Err(error.or_hint("weft network create -d overlay --attachable NAME"))
    }

    pub async fn attach(&self, mut request: AttachRequest) -> Result<Attachment, Error> {
        for name in request.aliases.iter_mut().chain([&mut request.name]) {
            *name = attachments::label(name);
        }
        request.aliases.retain(|alias| *alias != request.name);
        attachments::create(&self.0, &what("attach to", &request.network), request).await
    }

    pub async fn all(&self) -> Result<Vec<Attachment>, Error> {
        attachments::all(&self.0).await
    }

    pub async fn find(&self, owner: &str) -> Result<Attachment, Error> {
        let found = self.all().await?.into_iter().find(|one| one.owner == owner);
        found.ok_or_else(|| Error::refused(owner, "not attached"))
    }

    /// Removes the attachments whose owner matches. Continues after errors and returns the first.
    pub async fn detach(&self, matches: impl Fn(&str) -> bool) -> Result<(), Error> {
        let mut result = Ok(());
        for one in attachments::all(&self.0).await? {
            if matches(&one.owner)
                && let Err(status) = attachments::remove(&self.0, &one.id).await
                // The daemon removes an attachment by itself when its namespace is gone.
                && status.code() != tonic::Code::NotFound
            {
                result = result.and(Err(self.0.refused(&what("detach", &one.name), &status)));
            }
        }
        result
    }
}

/// Returns the gateway in the family of `address`, if there is one.
pub fn gateway<'a>(gateways: &'a [String], address: &str) -> Option<&'a String> {
    gateways.iter().find(|gateway| gateway.contains(':') == address.contains(':'))
}
