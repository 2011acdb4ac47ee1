//! A request, as handlers see it.

use std::{sync::Arc, time::Duration};

use futures::Stream;
use http::{HeaderMap, Method, Request, StatusCode};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::{body::Incoming, upgrade::OnUpgrade};
use serde_json::Value;
use tokio::sync::{Mutex, OwnedSemaphorePermit};
use weft_client::Client;
use weft_docker_types::{
    read::{self, Object},
    report::Report,
};
use weft_proto::convert::environment::Environment;

use crate::{
    batch::Batch,
    error::{Error, Result},
    execs::Execs,
    query::{self, Query},
};

/// Maximum size of a JSON body; the largest config fits, in base64.
const MAX_BODY: usize = 4 << 20;
/// Maximum time spent on a body that no handler wants.
const DRAIN_TIME: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub struct Call {
    pub connection: Arc<Connection>,
    pub method: Method,
    /// The client's API version, as the number after `1.`.
    pub version: u32,
    /// Decoded path without the version.
    pub path: String,
    pub query: Query,
    pub headers: HeaderMap,
    /// Present if the client has asked for a raw connection.
    pub upgrade: Option<OnUpgrade>,
    body: Arc<Mutex<Incoming>>,
}

impl Call {
    pub fn new(connection: Arc<Connection>, request: Request<Incoming>) -> Self {
        let (mut head, body) = request.into_parts();
        let (version, path) = query::split_version(head.uri.path());
        Self {
            connection,
            method: head.method,
            version,
            path: query::decode(path),
            query: Query::new(head.uri.query().unwrap_or_default()),
            headers: head.headers,
            upgrade: head.extensions.remove(),
            body: Arc::new(Mutex::new(body)),
        }
    }

    pub fn client(&self) -> &Client {
        &self.connection.client
    }

    /// Returns the batch for a change of a service, or of a secret.
    pub(crate) async fn batch(&self, service: Option<&str>) -> Batch {
        Batch::next(&mut *self.connection.batch.lock().await, self.client(), service)
    }

    /// Returns whether a list is asked for the objects of one stack.
    pub(crate) fn filters_by_stack(&self) -> Result<bool> {
        let prefix = format!("{}=", weft_model::stack::NAMESPACE);
        Ok(self
            .query
            .filters()?
            .iter()
            .any(|(key, value)| key == "label" && value.starts_with(&prefix)))
    }

    pub fn is_read_only(&self) -> bool {
        self.connection.access == Access::Read
    }

    /// Removes the values that the caller may not see.
    pub fn visible<T: Environment>(&self, mut object: T) -> T {
        if self.is_read_only() {
            object.hide_environment();
        }
        object
    }

    /// Returns the body; an empty one is `null`.
    pub async fn json(&self) -> Result<Value> {
        let mut body = self.body.lock().await;
        let bytes = match Limited::new(&mut *body, MAX_BODY).collect().await {
            Ok(collected) => collected.to_bytes(),
            Err(error) if error.is::<LengthLimitError>() => {
                let message = format!("the request body is larger than {} MiB", MAX_BODY >> 20);
                return Err(Error::new(StatusCode::PAYLOAD_TOO_LARGE, message));
            }
            Err(error) => return Err(Error::invalid(format!("cannot read the body: {error}"))),
        };
        let text = weft_proto::text::decode(&bytes)
            .map_err(|error| Error::invalid(format!("invalid JSON: {error}")))?;
        match text.as_bytes().trim_ascii() {
            [] => Ok(Value::Null),
            text => weft_image::json::from_slice(text)
                .map_err(|error| Error::invalid(format!("invalid JSON: {error}"))),
        }
    }

    /// Reads the body and converts it, for a request whose response has no place for warnings.
    pub async fn body<T: Object, R>(&self, convert: impl FnOnce(T, &mut Report) -> R) -> Result<R> {
        let (value, warnings) = self.body_with_warnings(convert).await?;
        if warnings.is_empty() { Ok(value) } else { Err(Error::invalid(warnings.join("; "))) }
    }

    pub async fn body_with_warnings<T: Object, R>(
        &self,
        convert: impl FnOnce(T, &mut Report) -> R,
    ) -> Result<(R, Vec<String>)> {
        read::request(self.json().await?, convert).map_err(Error::invalid)
    }

    /// Returns the parts of a body of any size. They end early if the client disconnects.
    pub fn upload(&self) -> impl Stream<Item = Vec<u8>> + Send + use<> {
        futures::stream::unfold(Arc::clone(&self.body), |body| async move {
            let frame = body.lock().await.frame().await?.ok()?;
            Some((frame.into_data().ok()?.into(), body))
        })
    }

    /// Discards the rest of the body. A client that is still sending would otherwise report a
    /// broken pipe instead of the response.
    pub async fn drain(&self) {
        let drain = async {
            let mut body = self.body.lock().await;
            while let Some(Ok(_)) = body.frame().await {}
        };
        // After the timeout, the connection is closed with the response.
        let _ = tokio::time::timeout(DRAIN_TIME, drain).await;
    }
}

/// Permissions of everybody who can open a socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Full,
    /// Objects, logs and events, without files, keys and the values of environment variables.
    Read,
}

/// The kinds of a stack's objects that a connection has listed.
#[derive(Default)]
pub(crate) struct Listed {
    pub services: bool,
    pub networks: bool,
}

impl Listed {
    /// Returns whether a removal leaves the rest of the stack. The request does not tell, but
    /// `docker stack rm` lists all kinds first, and `docker stack deploy --prune` only the services.
    pub(crate) fn is_for_prune(&self) -> bool {
        self.services && !self.networks
    }
}

/// State that the requests of a connection share.
pub struct Connection {
    pub client: Arc<Client>,
    pub access: Access,
    pub execs: Arc<Execs>,
    pub(crate) permit: OwnedSemaphorePermit,
    /// The names of the services that the client has sent, by their stacks. `docker stack deploy` sends
    /// those of one file on one connection.
    pub(crate) deployed: Mutex<std::collections::BTreeMap<String, Vec<String>>>,
    pub(crate) listed: Mutex<Listed>,
    pub(crate) batch: Mutex<Option<Batch>>,
}
