//! Discovery of Docker plugins, and calls over their Unix sockets.

use std::{fmt::Display, fs, path::PathBuf, time::Duration};

use http_body_util::{BodyExt as _, Limited};
use hyper::{Request, client::conn::http1, header};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::{net::UnixStream, time::timeout};
use weft_model::{
    Rejected,
    spec::{Invalid, escape},
};

const SOCKETS: &str = "/run/docker/plugins";
/// Directories of files that contain the URL of a socket.
const SPECS: [&str; 2] = ["/etc/docker/plugins", "/usr/lib/docker/plugins"];
const MEDIA_TYPE: &str = "application/vnd.docker.plugins.v1.2+json";
const DEADLINE: Duration = Duration::from_secs(15);
/// Maximum size of a reply in bytes.
const REPLY_MAX: usize = 1 << 20;

/// A plugin, by its name.
#[derive(Clone, Copy)]
pub(super) struct Plugin<'a>(pub(super) &'a str);

impl Plugin<'_> {
    pub(super) fn error(self, why: impl Display) -> Rejected {
        Rejected::Forbidden {
            what: format!("network plugin {}", self.0),
            why: why.to_string(),
            hint: "see the log of the plugin".to_owned(),
        }
    }

    /// Calls a method of the network driver.
    pub(super) async fn call(self, method: &str, body: &Value) -> Result<Value, Rejected> {
        self.post(&format!("NetworkDriver.{method}"), body).await
    }

    /// Calls a method that removes something. A broken plugin must not prevent the removal.
    pub(super) async fn notify(self, method: &str, body: &Value) {
        if let Err(error) = self.call(method, body).await {
            tracing::warn!(method, %error, "failed to notify a network plugin");
        }
    }

    pub(super) async fn post(self, method: &str, body: &Value) -> Result<Value, Rejected> {
        let reply = timeout(DEADLINE, exchange(self.socket()?, method, body)).await;
        let reply = reply.unwrap_or_else(|_| Err(format!("no reply within {DEADLINE:?}").into()));
        reply.map_err(|error| self.error(format!("{method}: {error}")))
    }

    fn socket(self) -> Result<PathBuf, Invalid> {
        let name = self.0;
        let files = |dir: &str, ending: &str| {
            [format!("{dir}/{name}.{ending}"), format!("{dir}/{name}/{name}.{ending}")]
                .map(PathBuf::from)
        };
        let specs = SPECS.into_iter().flat_map(|dir| files(dir, "spec"));
        let named = specs.filter_map(|spec| {
            fs::read_to_string(spec).ok()?.trim().strip_prefix("unix://").map(PathBuf::from)
        });
        files(SOCKETS, "sock").into_iter().chain(named).find(|path| path.exists()).ok_or_else(
            || {
                let reason = "must be bridge, macvlan, ipvlan, ovs, overlay or a running plugin";
                Invalid::new("--driver", name, reason)
                    .hint(format!("check the spelling; if it is a plugin, start it: there is no {SOCKETS}/{name}.sock"))
            },
        )
    }
}

async fn exchange(
    socket: PathBuf,
    method: &str,
    body: &Value,
) -> Result<Value, Box<dyn std::error::Error + Send + Sync>> {
    let request = Request::post(format!("/{method}"))
        .header(header::HOST, "plugin")
        .header(header::ACCEPT, MEDIA_TYPE)
        .body(if body.is_null() { String::new() } else { body.to_string() })?;
    let stream = TokioIo::new(UnixStream::connect(socket).await?);
    let (mut sender, connection) = http1::handshake(stream).await?;
    tokio::spawn(connection);
    let (head, body) = sender.send_request(request).await?.into_parts();
    let bytes = Limited::new(body, REPLY_MAX).collect().await?.to_bytes();
    let reply: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    match reply["Err"].as_str().unwrap_or_default() {
        "" if head.status.is_success() => Ok(reply),
        "" => {
            Err(format!("{}: {}", head.status, escape(&String::from_utf8_lossy(&bytes), 200))
                .into())
        }
        error => Err(escape(error, 500).into()),
    }
}
